//! Names Ringbeat's command for a pcs or crm command line that it does not accept.

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// The first words of a command line, and what to run instead. The first match counts.
const EQUIVALENTS: &[(&str, &str)] = &[
    ("cluster status", "`ringbeat mon -1`"),
    ("cluster enable", "`systemctl enable ringbeatd` on each node"),
    ("cluster disable", "`systemctl disable ringbeatd` on each node"),
    ("cluster init", "`ringbeat cluster setup web n1 n2 n3`"),
    ("cluster join", "`ringbeat cluster add-node NODE` on a member"),
    ("cluster node add", "`ringbeat cluster add-node NODE`"),
    ("cluster node remove", "`ringbeat cluster remove-node NODE`"),
    ("cluster cib", "`ringbeat config show`"),
    ("cluster edit", "`ringbeat config edit`"),
    ("configure show", "`ringbeat config show`"),
    ("configure primitive", "`ringbeat resource add NAME AGENT KEY=VALUE`"),
    ("configure property", "`ringbeat property set NAME=VALUE`"),
    ("configure rsc_defaults", "`ringbeat resource defaults set NAME=VALUE`"),
    ("configure group", "`ringbeat resource group add GROUP RESOURCE`"),
    ("configure", "`ringbeat config edit`"),
    ("node online", "`ringbeat node unstandby NODE`"),
    ("node ready", "`ringbeat node unmaintenance NODE`"),
    ("node fence", "`ringbeat fence NODE --reason TEXT`"),
    ("quorum status", "`ringbeat quorum`"),
    ("ra info", "`ringbeat agent describe AGENT`"),
    ("ra", "`ringbeat agent list`"),
    ("resource agents", "`ringbeat agent list ocf`"),
    ("resource describe", "`ringbeat agent describe AGENT`"),
    ("resource config", "`ringbeat resource show NAME`"),
    ("resource defaults", "`ringbeat resource defaults set NAME=VALUE`"),
    ("resource meta", "`ringbeat resource set NAME meta.KEY=VALUE`"),
    ("resource clone", "`ringbeat resource set NAME --clone`"),
    ("resource promotable", "`ringbeat resource set NAME --promotable`"),
    ("resource op", "`ringbeat resource set NAME --op monitor:interval=10s`"),
    ("resource ungroup", "`ringbeat resource group remove GROUP RESOURCE`"),
    ("stonith describe", "`ringbeat agent describe AGENT`"),
    ("stonith fence", "`ringbeat fence NODE --reason TEXT`"),
    ("stonith confirm", "`ringbeat fence NODE --confirm --reason TEXT`"),
    ("stonith history", "`ringbeat fence history`"),
    ("stonith level", "`ringbeat config edit`, and write a [[fence_level]]"),
];

/// Replaces clap's guess at an unknown subcommand with the equivalent, if there is one.
pub(crate) fn suggest(mut error: clap::Error, arguments: impl Iterator<Item = String>) -> clap::Error {
    if error.kind() == ErrorKind::InvalidSubcommand
        && let Some(equivalent) = find(arguments)
    {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![format!("run {equivalent}").into()]),
        );
    }
    error
}

fn find(mut arguments: impl Iterator<Item = String>) -> Option<&'static str> {
    let mut line = String::new();
    while let Some(word) = arguments.next() {
        if ["-o", "--output", "--socket", "--config"].contains(&word.as_str()) {
            arguments.next();
        } else if !word.starts_with('-') {
            line.extend([&word, " "]);
        }
    }
    EQUIVALENTS
        .iter()
        .find(|(words, _)| line.starts_with(&format!("{words} ")))
        .map(|(_, equivalent)| *equivalent)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::arguments::Arguments;

    #[test]
    fn each_spelling_names_a_valid_command() {
        for (words, equivalent) in EQUIVALENTS {
            let line = format!("ringbeat -o json {words} x");
            let error = Arguments::try_parse_from(line.split(' ')).unwrap_err();
            let text = suggest(error, line.split(' ').skip(1).map(str::to_owned)).to_string();
            assert!(text.contains(equivalent) && !text.contains("similar"), "{line}: {text}");
            let command = equivalent.split('`').nth(1).unwrap();
            if command.starts_with("ringbeat") {
                Arguments::try_parse_from(command.split(' ')).expect(command);
            }
        }
    }
}
