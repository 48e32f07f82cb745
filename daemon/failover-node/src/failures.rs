//! The details of failures on this node: operation, time, exit code and the last output of the agent or service.
//!
//! The coordinator's machine counts failures, and its messages carry one line of reason. The rest is collected here, and
//! [`health`](super::health) sends it to the other nodes.

use std::collections::BTreeMap;

use ringbeat_agents::{Agent, Exit, Outcome, Report};
use ringbeat_control::FailedAction;

/// So many failures are kept, the latest.
const FAILURES_MAX: usize = 64;
/// So many lines of output are kept, and so many bytes of each.
const LINES_MAX: usize = 3;
const LINE_BYTES_MAX: usize = 300;
/// A service's output is read beside its exit, so its last lines may come this much later, in ms.
const LATE_OUTPUT_MS: u64 = 250;

/// What is known of a resource's last exit, before it counts as a failure.
#[derive(Default)]
struct Evidence {
    exit_code: Option<i32>,
    /// How the process of a service has ended, if it has since its start.
    death: Option<String>,
    output: Vec<String>,
}

/// See the file.
#[derive(Default)]
pub(super) struct Failures {
    evidence: BTreeMap<String, Evidence>,
    /// The last one of each resource, the oldest first.
    latest: Vec<FailedAction>,
}

impl Failures {
    pub(super) fn latest(&self) -> &[FailedAction] {
        &self.latest
    }

    /// A resource is started: older output says nothing of it.
    pub(super) fn forget_evidence(&mut self, resource: &str) {
        self.evidence.remove(resource);
    }

    /// An action of an agent has ended, and not with success.
    pub(super) fn agent_ended(&mut self, agent: &Agent, outcome: &Outcome) {
        if matches!(agent, Agent::Service(_)) {
            return;
        }
        let mut output = Vec::new();
        append(&mut output, if outcome.errors.trim().is_empty() { &outcome.output } else { &outcome.errors });
        let evidence = Evidence { exit_code: outcome.exit_status, death: None, output };
        self.evidence.insert(outcome.resource.clone(), evidence);
    }

    /// Takes what a service's supervisor reports. Whether [`Self::latest`] has changed.
    pub(super) fn supervised(&mut self, report: &Report, now_ms: u64) -> bool {
        match report {
            Report::Log { resource, text, .. } => {
                let output = &mut self.evidence.entry(resource.clone()).or_default().output;
                append(output, text);
                let is_fresh = |it: &&mut FailedAction| now_ms <= it.time_ms + LATE_OUTPUT_MS;
                let failure = self.latest.iter_mut().find(|it| it.resource == *resource).filter(is_fresh);
                failure.map(|failure| failure.output.clone_from(output)).is_some()
            }
            Report::Died { resource, exit, why, .. } => {
                let evidence = self.evidence.entry(resource.clone()).or_default();
                evidence.exit_code = if let Exit::Exited(code) = exit { Some(*code) } else { None };
                evidence.death = Some(why.clone());
                false
            }
            Report::Restarted { resource, .. } => {
                let evidence = self.evidence.entry(resource.clone()).or_default();
                (evidence.exit_code, evidence.death) = (None, None);
                false
            }
            Report::Failing { resource, is_failing: true } => {
                let reason = self.evidence.get(resource).and_then(|it| it.death.clone()).unwrap_or_default();
                self.record(resource, None, &reason, now_ms).is_restarting = true;
                true
            }
            Report::Failing { resource, is_failing: false } => {
                let failure = self.latest.iter_mut().find(|it| it.resource == *resource);
                failure.is_some_and(|failure| std::mem::take(&mut failure.is_restarting))
            }
            _ => false,
        }
    }

    /// An operation has failed; none: a running resource was found to have failed.
    pub(super) fn record(
        &mut self,
        resource: &str,
        operation: Option<String>,
        reason: &str,
        time_ms: u64,
    ) -> &mut FailedAction {
        let none = Evidence::default();
        let evidence = self.evidence.get(resource).unwrap_or(&none);
        let found_by = if evidence.death.is_some() { "run" } else { "monitor" };
        self.latest.retain(|it| it.resource != resource);
        self.latest.drain(..self.latest.len().saturating_sub(FAILURES_MAX - 1));
        let at = self.latest.len();
        self.latest.push(FailedAction {
            resource: resource.to_owned(),
            operation: operation.unwrap_or_else(|| found_by.to_owned()),
            time_ms,
            exit_code: evidence.exit_code,
            reason: cut(reason).to_owned(),
            output: evidence.output.clone(),
            ..FailedAction::default()
        });
        &mut self.latest[at]
    }
}

/// Adds the last lines of a text. A line that repeats, as in a crash loop, is kept once.
fn append(lines: &mut Vec<String>, text: &str) {
    let last: Vec<&str> =
        text.lines().rev().map(str::trim).filter(|line| !line.is_empty()).take(LINES_MAX).collect();
    for line in last.into_iter().rev().map(cut) {
        lines.retain(|known| known != line);
        lines.push(line.to_owned());
    }
    lines.drain(..lines.len().saturating_sub(LINES_MAX));
}

pub(super) fn cut(line: &str) -> &str {
    &line[..line.floor_char_boundary(LINE_BYTES_MAX)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_has_the_last_output_even_if_that_comes_after_the_exit() {
        let (mut failures, resource) = (Failures::default(), || "web".to_owned());
        let log = |text: &str| Report::Log { resource: resource(), text: text.to_owned(), dropped: 0 };
        failures.supervised(&log("one\ntwo\n\nthree\n"), 0);
        let died = Report::Died {
            resource: resource(),
            exit: Exit::Exited(3),
            why: Exit::Exited(3).to_string(),
            again_in: None,
            at_ns: 0,
        };
        failures.supervised(&died, 1000);
        assert!(failures.supervised(&Report::Failing { resource: resource(), is_failing: true }, 1000));
        assert!(failures.supervised(&log("three\nfatal\n"), 1002));
        assert!(!failures.supervised(&log("of a later run\n"), 5000));
        let [failure] = failures.latest() else { panic!("one failure") };
        assert_eq!((&*failure.operation, failure.exit_code, failure.is_restarting), ("run", Some(3), true));
        assert_eq!(failure.output, ["two", "three", "fatal"]);
    }

    #[test]
    fn only_the_latest_are_kept() {
        let mut failures = Failures::default();
        for number in 0..2 * FAILURES_MAX {
            failures.record(&format!("r{number}"), None, &"é".repeat(999), 0);
        }
        assert_eq!(failures.latest().len(), FAILURES_MAX);
        assert!(
            failures.latest()[0].resource == "r64" && failures.latest()[0].reason.len() <= LINE_BYTES_MAX
        );
    }
}
