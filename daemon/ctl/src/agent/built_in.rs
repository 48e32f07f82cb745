//! The descriptions of the resource kinds that need no agent.

use super::{Description, Parameter};

/// Each with its default and its summary. The first one is required.
type ParameterTable = [(&'static str, Option<&'static str>, &'static str)];

const ADDRESS: &ParameterTable = &[
    ("address", None, "The IP address with its prefix, as in 10.0.0.9/24"),
    ("interface", None, "Its interface, if not the one whose network contains it"),
    ("label", None, "The label of an IPv4 address, as in eth0:web"),
    ("routes", None, "A list of routes that follow the address"),
    ("reset_connections", Some("true"), "Whether the new holder resets the clients' TCP connections"),
    ("hot_standby", None, "Whether the next holder keeps the address behind a closed gate"),
    ("rules", None, "A list of routing rules that follow the address"),
    ("mac", None, "A virtual MAC address"),
    ("conflict_probes", None, "Whether to look for other hosts that use the address"),
    ("claim", None, "The command that has a provider send the address to this node"),
    ("claim_check", None, "The command that asks the provider where it sends the address"),
    ("claim_interval_ms", None, "The interval of claim_check"),
    ("claim_timeout_ms", None, "The timeout of both commands"),
    ("claim_attempts", None, "The number of failed claims after which the address moves"),
    ("claim_calls_per_hour", None, "The budget of calls to the provider"),
];
const SERVICE: &ParameterTable = &[
    ("command", None, "The executable and its arguments, after `--`. It must stay in the foreground"),
    ("check", None, "tcp:ADDRESS:PORT, http://ADDRESS:PORT/PATH, unix:PATH, pidfile:PATH, or a command"),
    ("check_status", Some("200-399"), "The HTTP statuses that pass"),
    ("check_interval_ms", Some("1000"), "The interval of the check; 0 checks only at the start"),
    ("check_patience_ms", Some("10000"), "How long the check may keep failing"),
    ("user", None, "The user of the process"),
    ("group", None, "Its group"),
    ("directory", Some("/"), "Its working directory"),
    (
        "runtime_directory",
        None,
        "The name of a directory in /run that is made for its user, or a list of them",
    ),
    ("environment", None, "A list of NAME=value"),
    ("stop_signal", Some("TERM"), "The signal that stops it"),
    (
        "stop_patience_ms",
        Some("90000"),
        "The timeout until it is killed; by default 10000 once it has failed",
    ),
    ("open_files", None, "Its limit of open files"),
    ("processes", None, "The limit of its user's processes"),
    ("core_bytes", None, "Its limit for a core dump"),
    ("address_bytes", None, "Its limit of address space"),
    ("locked_bytes", None, "Its limit of locked memory"),
];

pub(super) fn describe(kind: &str) -> Option<Description> {
    let (summary, table): (&str, &ParameterTable) = match kind {
        "address" => ("A floating IP", ADDRESS),
        "service" => ("A process that the daemon runs and restarts", SERVICE),
        _ => return None,
    };
    let parameters = table.iter().enumerate().map(|(position, (name, default, summary))| Parameter {
        name: (*name).to_owned(),
        summary: (*summary).to_owned(),
        required: position == 0,
        default: default.map(str::to_owned),
        options: Vec::new(),
    });
    Some(Description {
        name: kind.to_owned(),
        summary: summary.to_owned(),
        description: "It is built in. See reference/agents.md in the manual.".to_owned(),
        parameters: parameters.collect(),
        operations: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use ringbeat_policy::desired::{ADDRESS_PARAMETERS, SERVICE_PARAMETERS};

    #[test]
    fn every_parameter_is_described() {
        for (table, names) in
            [(super::ADDRESS, &ADDRESS_PARAMETERS[..]), (super::SERVICE, &SERVICE_PARAMETERS)]
        {
            assert_eq!(table.iter().map(|(name, ..)| *name).collect::<Vec<_>>(), names);
        }
    }
}
