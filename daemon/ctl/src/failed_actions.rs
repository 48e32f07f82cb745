//! The failures that still count, with their details, for `resources`, `resource show` and `explain`.

pub(crate) use ringbeat_admin::overview::current_failures as current;
use ringbeat_control::FailedAction;
use ringbeat_policy::desired::Moment;

use crate::table::one_line;

/// A line for the failure, and one for each line of output that the reason does not repeat.
pub(crate) fn lines(failure: &FailedAction) -> Vec<String> {
    let FailedAction { resource, node, operation, time_ms, exit_code, reason, output, .. } = failure;
    let time = if *time_ms == 0 { String::new() } else { format!(" at {}", Moment(time_ms / 1000)) };
    let code = exit_code.map(|code| format!(", exit code {code}")).unwrap_or_default();
    let why = if reason.is_empty() { String::new() } else { format!(": {reason}") };
    let first = format!("failed: {operation} of {resource} on {node}{time}{code}{why}");
    let output = output.iter().filter(|line| reason.is_empty() || !line.ends_with(reason.as_str()));
    std::iter::once(first)
        .chain(output.map(|line| format!("  output: {line}")))
        .map(|it| one_line(&it))
        .collect()
}

/// All of them below a table; nothing if there are none.
pub(crate) fn section(failures: &[FailedAction]) -> String {
    let text: String = failures.iter().flat_map(lines).map(|line| line + "\n").collect();
    if text.is_empty() { text } else { format!("\n{text}") }
}

#[cfg(test)]
mod tests {
    use ringbeat_control::FailoverReport;
    use ringbeat_policy::status::{Instance, Status};

    use super::*;

    #[test]
    fn a_failure_is_shown_until_it_is_cleaned_up_and_its_output_stays_text() {
        let failure = FailedAction {
            resource: "web".to_owned(),
            node: "n1".to_owned(),
            operation: "start".to_owned(),
            time_ms: 1_797_465_600_000,
            exit_code: Some(1),
            reason: "no port".to_owned(),
            output: vec!["\x1b[2Jbind failed".to_owned(), "ocf-exit-reason:no port".to_owned()],
            is_restarting: false,
        };
        let report = FailoverReport { failed_actions: vec![failure], ..FailoverReport::default() };
        let shown = |node: &str, fail_count| {
            let (resource, node) = ("web".to_owned(), node.to_owned());
            let instance =
                Instance { resource, node, fail_count, start_failed: fail_count > 0, ..Instance::default() };
            section(&current(&report, &Status { instances: vec![instance], ..Status::default() }))
        };
        let wanted = "\nfailed: start of web on n1 at 2026-12-17T00:00:00Z, exit code 1: no port\n  output:  [2Jbind failed\n";
        assert_eq!(shown("n1", 1), wanted);
        assert_eq!(shown("n1", 0), "");
        assert_eq!(shown("n2", 1), "\nfailed: start of web on n2: see `journalctl -u ringbeatd` on n2\n");
    }
}
