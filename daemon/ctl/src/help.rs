//! The top-level help, with the commands grouped by task. clap can only list them under one heading.

use std::fmt::Write as _;

use clap::Command;

const GROUPS: [(&str, &[&str]); 4] = [
    ("Daily", &["mon", "resource", "node", "why", "events", "doctor", "fence"]),
    (
        "Setup",
        &["cluster", "stonith", "agent", "constraint", "property", "attribute", "config", "reload", "import"],
    ),
    (
        "Diagnostic",
        &[
            "status", "top", "quorum", "link", "trace", "peers", "explain", "simulate", "bench", "tune",
            "report",
        ],
    ),
    ("Specialist", &["key", "keygen", "metrics", "stats", "handover", "cpg", "completions"]),
];

/// Replaces the command's list of subcommands with the groups.
pub(crate) fn grouped(command: Command) -> Command {
    let (header, literal) = (*command.get_styles().get_header(), *command.get_styles().get_literal());
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        let _ = writeln!(template, "\n{header}{title} commands:{header:#}");
        for name in names {
            let about =
                command.find_subcommand(name).and_then(Command::get_about).cloned().unwrap_or_default();
            let _ = writeln!(template, "  {literal}{name:<11}{literal:#}  {about}");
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
    fn each_command_is_in_one_group() {
        let command = Arguments::command();
        let mut all: Vec<_> =
            command.get_subcommands().filter(|it| !it.is_hide_set()).map(Command::get_name).collect();
        let mut listed = GROUPS.map(|(_, names)| names).concat();
        all.sort_unstable();
        listed.sort_unstable();
        assert_eq!(all, listed);
    }
}
