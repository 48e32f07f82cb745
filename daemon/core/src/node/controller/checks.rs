//! The repeated checks of this node, and the attributes that they set: ping checks, `[[track]]` entries and the gateways.

use std::collections::{BTreeMap, VecDeque};

use ringbeat_policy::desired::{Desired, Reach, Track};
use ringbeat_policy::signal::SignalKind;

/// A check that is repeated until it is stopped.
#[derive(Clone, Debug, PartialEq)]
pub enum Check {
    /// Pings some addresses.
    Ping(Reach),
    /// Runs a script, or reads the state of an interface.
    Track(Track),
}

impl Check {
    /// Its attribute.
    pub fn name(&self) -> &str {
        match self {
            Self::Ping(reach) => &reach.name,
            Self::Track(track) => &track.name,
        }
    }
}

/// One result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckResult {
    /// So many addresses have answered. This is reported only when it changes.
    Reached(u32),
    /// A track has passed.
    Passed,
    /// A track has failed, or a ping check cannot be run.
    Failed(String),
}

/// What the controller is to do.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum CheckStep {
    Start(u64, Check),
    Stop(u64),
    Set(String, Option<String>),
}

#[derive(Debug)]
struct Running {
    id: u64,
    check: Check,
    value: Option<u64>,
    /// Results in a row that contradict a track's value, or failures to run a ping check.
    streak: u32,
    /// How many addresses were reached, and since when no more. The first entry counts, and each is less than the one before.
    counts: VecDeque<(u32, u64)>,
}

impl Running {
    /// When a lower count will have lasted for long enough. A higher one counts at once.
    fn falls_at_ns(&self) -> Option<u64> {
        let (Check::Ping(reach), Some((_, since_ns))) = (&self.check, self.counts.get(1)) else {
            return None;
        };
        Some(since_ns.saturating_add(reach.dampen_ms.saturating_mul(1_000_000)))
    }

    fn set(&mut self, value: u64) -> Option<CheckStep> {
        let is_new = self.value.replace(value) != Some(value);
        is_new.then(|| CheckStep::Set(self.check.name().to_owned(), Some(value.to_string())))
    }

    fn count(&mut self, reached: u32, now_ns: u64) {
        let mut since_ns = now_ns;
        while let Some((_, since)) = self.counts.pop_back_if(|(count, _)| *count <= reached) {
            since_ns = since;
        }
        self.counts.push_back((reached, since_ns));
        self.streak = 0;
    }

    /// The first result of a track counts at once.
    fn track(&mut self, needed: u32, failure: Option<String>) -> Option<CheckStep> {
        let (value, track) = (u64::from(failure.is_none()), self.check.name());
        self.streak = if self.value == Some(value) { 0 } else { self.streak + 1 };
        if self.streak == 0 || self.value.is_some() && self.streak < needed {
            return None;
        }
        match failure {
            None => tracing::info!(track, "the tracked check passes"),
            Some(reason) => tracing::warn!(track, reason, "the tracked check fails"),
        }
        self.streak = 0;
        self.set(value)
    }
}

/// The checks that run, by the names of their attributes.
#[derive(Debug, Default)]
pub(super) struct Checks {
    running: BTreeMap<String, Running>,
    count: u64,
}

impl Checks {
    /// The checks of a node.
    pub(super) fn of(desired: &Desired, node: &str, needs_gateway: bool) -> Vec<Check> {
        let gateways = needs_gateway.then(|| Reach {
            name: SignalKind::Gateways.name().attribute().to_owned(),
            addresses: desired.cluster.gateways.clone(),
            interval_ms: 250,
            timeout_ms: 600,
            dampen_ms: 0,
            ..Reach::default()
        });
        let tracks = desired.tracks.iter().filter(|track| track.runs_on(node)).cloned().map(Check::Track);
        desired.reaches.iter().cloned().chain(gateways).map(Check::Ping).chain(tracks).collect()
    }

    /// An attribute keeps its value through a change of its check, and through a graceful restart.
    pub(super) fn configure(
        &mut self,
        wanted: Vec<Check>,
        attributes: &BTreeMap<String, String>,
    ) -> Vec<CheckStep> {
        let (mut before, mut steps) = (std::mem::take(&mut self.running), Vec::new());
        for check in wanted {
            let name = check.name().to_owned();
            let running = match before.remove(&name) {
                Some(running) if running.check == check => running,
                old => {
                    steps.extend(old.as_ref().map(|old| CheckStep::Stop(old.id)));
                    self.start(check, old, attributes.get(&name), &mut steps)
                }
            };
            self.running.insert(name, running);
        }
        for (name, old) in before {
            steps.extend([CheckStep::Stop(old.id), CheckStep::Set(name, None)]);
        }
        steps
    }

    fn start(
        &mut self,
        check: Check,
        old: Option<Running>,
        value: Option<&String>,
        steps: &mut Vec<CheckStep>,
    ) -> Running {
        let id = self.count;
        self.count += 1;
        steps.push(CheckStep::Start(id, check.clone()));
        let mut running = Running { id, check, value: None, streak: 0, counts: VecDeque::new() };
        match (&running.check, old) {
            (Check::Track(track), _) if value.is_none() && track.start_failed => steps.extend(running.set(0)),
            (Check::Track(_), _) => running.value = value.map(|value| u64::from(value == "1")),
            (Check::Ping(_), Some(old)) => (running.value, running.counts) = (old.value, old.counts),
            (Check::Ping(_), None) => {}
        }
        running
    }

    /// Whether a running check has this id.
    pub(super) fn has(&self, id: u64) -> bool {
        self.running.values().any(|running| running.id == id)
    }

    /// Whether a check sets this attribute.
    pub(super) fn sets(&self, name: &str) -> bool {
        name.starts_with("#health") || self.running.contains_key(name)
    }

    pub(super) fn take_result(&mut self, id: u64, result: CheckResult, now_ns: u64) -> Option<CheckStep> {
        let running = self.running.values_mut().find(|running| running.id == id)?;
        match (&running.check, result) {
            (Check::Track(track), CheckResult::Failed(reason)) => {
                return running.track(track.fall, Some(reason));
            }
            (Check::Track(track), _) => return running.track(track.rise, None),
            (Check::Ping(_), CheckResult::Reached(count)) => running.count(count, now_ns),
            (Check::Ping(reach), CheckResult::Failed(reason)) if running.streak == 0 => {
                tracing::warn!(
                    attribute = reach.name,
                    reason,
                    "cannot run the ping check; the attribute keeps its last value"
                );
                running.streak = 1;
            }
            (Check::Ping(_), _) => {}
        }
        None
    }

    /// The attributes of ping checks that have a new value.
    pub(super) fn poll(&mut self, now_ns: u64) -> Vec<CheckStep> {
        let changed = self.running.values_mut().filter_map(|running| {
            while running.falls_at_ns().is_some_and(|at_ns| at_ns <= now_ns) {
                running.counts.pop_front();
            }
            let (Check::Ping(reach), Some((count, _))) = (&running.check, running.counts.front()) else {
                return None;
            };
            running.set(u64::from(*count) * u64::from(reach.multiplier))
        });
        changed.collect()
    }

    pub(super) fn next_timeout(&self) -> Option<u64> {
        self.running.values().filter_map(Running::falls_at_ns).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST_CHECK: u64 = 0;
    const MS: u64 = 1_000_000;

    fn ping(name: &str, attempts: u32) -> Check {
        Check::Ping(Reach {
            name: name.to_owned(),
            multiplier: 10,
            dampen_ms: 5000,
            attempts,
            ..Reach::default()
        })
    }

    fn value(step: CheckStep) -> String {
        let CheckStep::Set(_, Some(value)) = step else { panic!("{step:?}") };
        value
    }

    /// The changes of the attribute, if so many addresses are reached from these times on, in ms.
    fn pinged(results: &[(u64, u32)]) -> String {
        let (mut checks, mut changes) = (Checks::default(), Vec::new());
        checks.configure(vec![ping("lan", 2)], &BTreeMap::new());
        for ms in 0..20_000 {
            for (_, count) in results.iter().filter(|it| it.0 == ms) {
                checks.take_result(FIRST_CHECK, CheckResult::Reached(*count), ms * MS);
            }
            checks.take_result(FIRST_CHECK, CheckResult::Failed("no permission".to_owned()), ms * MS);
            if results.iter().any(|it| it.0 == ms) || checks.next_timeout() == Some(ms * MS) {
                changes.extend(checks.poll(ms * MS).into_iter().map(|step| format!("{}@{ms}", value(step))));
            }
        }
        changes.join(" ")
    }

    #[test]
    fn a_lower_count_has_to_last_and_a_higher_one_counts_at_once() {
        assert_eq!(pinged(&[(0, 3), (1000, 0), (2000, 3)]), "30@0");
        assert_eq!(pinged(&[(0, 3), (1000, 0), (7000, 1)]), "30@0 0@6000 10@7000");
        assert_eq!(pinged(&[(0, 3), (1000, 1), (4000, 2), (5000, 0)]), "30@0 20@6000 0@10000");
        assert_eq!(pinged(&[(0, 0)]), "0@0");
    }

    #[test]
    fn only_consecutive_results_change_a_track() {
        let changes = |before: Option<&str>, results: &str| {
            let mut checks = Checks::default();
            let track = Track { name: "db".to_owned(), rise: 2, fall: 3, ..Track::default() };
            checks.configure(
                vec![Check::Track(track)],
                &before.map(|it| ("db".to_owned(), it.to_owned())).into_iter().collect(),
            );
            let results = results
                .chars()
                .map(|it| if it == '+' { CheckResult::Passed } else { CheckResult::Failed(String::new()) });
            results
                .map(|it| checks.take_result(FIRST_CHECK, it, 0).map_or(".".to_owned(), value))
                .collect::<String>()
        };
        assert_eq!(changes(None, "+--+---+-++"), "1.....0...1");
        assert_eq!(changes(None, "-++"), "0.1");
        assert_eq!(changes(Some("0"), "+++"), ".1.");
    }

    #[test]
    fn checks_follow_the_configuration() {
        let (mut checks, none) = (Checks::default(), BTreeMap::new());
        let [lan, wan, again] = [0, 1, 2].map(|number| FIRST_CHECK + number);
        assert_eq!(checks.configure(vec![ping("lan", 2), ping("wan", 2)], &none).len(), 2);
        checks.take_result(lan, CheckResult::Reached(3), 0);
        assert_eq!(checks.poll(0).len(), 1);
        assert_eq!(checks.configure(vec![ping("wan", 2), ping("lan", 2)], &none), []);
        assert_eq!(
            checks.configure(vec![ping("lan", 1)], &none),
            [
                CheckStep::Stop(lan),
                CheckStep::Start(again, ping("lan", 1)),
                CheckStep::Stop(wan),
                CheckStep::Set("wan".to_owned(), None)
            ]
        );
        checks.take_result(lan, CheckResult::Reached(0), 0);
        checks.take_result(again, CheckResult::Reached(2), 0);
        assert_eq!(checks.poll(0), [], "the old count is dampened like any other");
        assert_eq!(checks.poll(5000 * MS).into_iter().map(value).collect::<Vec<_>>(), ["20"]);
    }
}
