//! The top-level help and that of `cluster`, with the commands grouped by task. clap can only list them under one heading.

use std::fmt::Write as _;

use clap::Command;

/// Where the packages install it.
pub(crate) const MANUAL: &str = "/usr/share/doc/ringbeat/html/index.html";

/// A title, and the names of its commands.
type CommandGroup = (&'static str, &'static [&'static str]);

const GROUPS: [CommandGroup; 4] = [
    ("Daily commands", &["mon", "top", "resource", "node", "why", "events", "doctor", "fence"]),
    (
        "Setup commands",
        &["cluster", "stonith", "agent", "constraint", "property", "attribute", "config", "reload", "import"],
    ),
    (
        "Diagnostic commands",
        &[
            "status", "quorum", "link", "trace", "peers", "explain", "simulate", "bench", "tune", "probe",
            "report",
        ],
    ),
    ("Specialist commands", &["key", "keygen", "metrics", "stats", "handover", "cpg", "completions"]),
];

const CLUSTER_GROUPS: [CommandGroup; 6] = [
    ("Setup, start and stop commands", &["setup", "start", "stop", "reboot", "destroy"]),
    ("Node and link commands", &["add-node", "remove-node", "replace-node", "add-link", "timeout"]),
    ("Test commands", &["qualify", "drill"]),
    ("Migration commands", &["trial", "takeover"]),
    ("Repair commands", &["recover", "reset-store"]),
    ("Corosync discovery commands", &["nodes", "confirm"]),
];

/// Examples for the common tasks whose description has none. Each is for the longest command that it begins with.
const EXAMPLES: [&str; 52] = [
    "mon -1",
    "top",
    "status",
    "why web",
    "events --since 1h",
    "doctor",
    "link hb0",
    "explain web",
    "reload --check",
    "reload --all",
    "report",
    "import /etc/keepalived/keepalived.conf",
    "bench --html bench.html",
    "bench --profile lan --profile 200ms --markdown bench.md",
    "bench crash --html crash.html",
    "bench crash web --runs 100 --compare keepalived.json",
    "tune --duration 10m",
    "probe 192.0.2.100",
    "probe 192.0.2.100 --tcp 80 --duration 5m -o json",
    "cluster start --all",
    "cluster stop --all",
    "cluster reboot --all --run /usr/local/sbin/patch",
    "cluster remove-node n3",
    "cluster add-link --link eno2 --tune",
    "cluster timeout 100ms",
    "cluster qualify",
    "cluster trial cluster.toml",
    "cluster takeover",
    "cluster drill web --to n2",
    "cluster recover",
    "cluster reset-store n3",
    "resource show web",
    "resource remove web",
    "resource move web n2 --for 1h",
    "resource ban web n1",
    "resource clear web",
    "resource enable web",
    "resource disable web",
    "resource cleanup web",
    "resource restart web",
    "node standby n2 --wait",
    "node unstandby n2",
    "node maintenance n2",
    "node unmaintenance n2",
    "constraint colocation web vip",
    "constraint order db web",
    "config check cluster.toml",
    "config apply cluster.toml --check",
    "config edit",
    "config backup web.tar.gz",
    "config history",
    "config rollback 3.1.20",
];

/// Appends the examples to the help of their commands.
pub(crate) fn with_examples(command: Command) -> Command {
    EXAMPLES.into_iter().fold(command, |command, example| add_example(command, example, example))
}

/// `rest` is the part of the example behind the name of `command`.
fn add_example(command: Command, example: &str, rest: &str) -> Command {
    let (word, rest): (&str, &str) = rest.split_once(' ').unwrap_or((rest, ""));
    if command.find_subcommand(word).is_some() {
        return command.mut_subcommand(word, |below| add_example(below, example, rest));
    }
    let line: String = format!("Example: ringbeat {example}");
    let text: String = match command.get_after_help().map(ToString::to_string) {
        Some(before) if before.starts_with("Example") => format!("{before}\n{line}"),
        Some(before) => format!("{before}\n\n{line}"),
        None => line,
    };
    command.after_help(text)
}

/// Replaces the lists of subcommands with the groups.
pub(crate) fn grouped(command: Command) -> Command {
    let command: Command = command.mut_subcommand("cluster", |cluster| with_groups(cluster, &CLUSTER_GROUPS));
    with_groups(with_examples(command), &GROUPS)
}

fn with_groups(command: Command, groups: &[CommandGroup]) -> Command {
    let (header, literal) = (*command.get_styles().get_header(), *command.get_styles().get_literal());
    let width: usize = groups.iter().flat_map(|(_, names)| *names).map(|name| name.len()).max().unwrap_or(0);
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in groups {
        let _ = writeln!(template, "\n{header}{title}:{header:#}");
        for name in *names {
            let about =
                command.find_subcommand(name).and_then(Command::get_about).cloned().unwrap_or_default();
            let _ = writeln!(template, "  {literal}{name:<width$}{literal:#}  {about}");
        }
    }
    let _ = write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    command.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::arguments::Arguments;

    #[test]
    fn each_example_is_a_valid_command_and_is_in_its_help() {
        for example in EXAMPLES {
            let words = || ["ringbeat"].into_iter().chain(example.split(' '));
            Arguments::command()
                .try_get_matches_from(words())
                .unwrap_or_else(|error| panic!("{example}: {error}"));
            let help =
                grouped(Arguments::command()).try_get_matches_from(words().chain(["--help"])).unwrap_err();
            assert!(help.to_string().contains(&format!("Example: ringbeat {example}")), "{help}");
        }
    }

    #[test]
    fn each_command_is_in_one_group() {
        let top = Arguments::command();
        for (command, groups) in
            [(&top, &GROUPS[..]), (top.find_subcommand("cluster").unwrap(), &CLUSTER_GROUPS)]
        {
            let mut all: Vec<_> =
                command.get_subcommands().filter(|it| !it.is_hide_set()).map(Command::get_name).collect();
            let mut listed: Vec<_> = groups.iter().flat_map(|(_, names)| names.iter().copied()).collect();
            all.sort_unstable();
            listed.sort_unstable();
            assert_eq!(all, listed);
        }
    }
}
