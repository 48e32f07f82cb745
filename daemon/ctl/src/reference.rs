//! Tests that generate the references of commands, events and problems, and fail when the pages are out of date.
//!
//! Run them with `BLESS=1` to rewrite the pages.

use std::fmt::Write;
use std::path::Path;

use clap::{Arg, Args, Command, CommandFactory};
use ringbeat_control::{EventKind, Severity};
use ringbeat_health::FaultKind;

use crate::arguments::Arguments;
use crate::desired::change::Manner;

/// Everything below this line of a page is generated.
const MARK: &str =
    "<!-- Generated from the source. To update: BLESS=1 cargo test -p ringbeat reference -->\n";

fn check_page(name: &str, generated: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(name);
    let page = std::fs::read_to_string(&path).expect("the page");
    let (head, old) = page.split_once(MARK).expect("the mark");
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(&path, format!("{head}{MARK}{generated}")).expect("written");
    } else {
        assert!(old == generated, "docs/{name} is out of date; run this test with BLESS=1");
    }
}

/// Help text as Markdown, on one line.
fn inline(text: &str) -> String {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let escape = |(at, part): (usize, &str)| match at % 2 {
        0 => part.replace('<', "\\<").replace('[', "\\[").replace('*', "\\*"),
        _ => part.to_owned(),
    };
    text.split('`').enumerate().map(escape).collect::<Vec<_>>().join("`")
}

fn option(argument: &Arg) -> String {
    let short = argument.get_short().filter(|_| argument.get_long().is_some());
    let short = short.map_or_else(String::new, |short| format!("-{short}, "));
    let help = argument.get_long_help().or(argument.get_help());
    let mut help = inline(&help.map(ToString::to_string).unwrap_or_default());
    let defaults: Vec<_> =
        argument.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    if argument.get_action().takes_values() && !defaults.is_empty() {
        help = format!("{} (default: {})", help.trim_end_matches('.'), inline(&defaults.join(", ")));
    }
    format!("* `{short}{argument}`: {help}\n")
}

/// The lines of the options that all commands share that change the cluster configuration.
fn change_options() -> String {
    let mut command = Manner::augment_args(Command::new("change")).disable_help_flag(true);
    command.build();
    command.get_arguments().map(option).collect()
}

/// A line for each command, with its subcommands.
fn index(command: &Command) -> String {
    let line = |it: &Command| {
        let below: Vec<String> = it
            .get_subcommands()
            .filter(|it| !it.is_hide_set())
            .map(|it| format!("`{}`", it.get_name()))
            .collect();
        let about = inline(&it.get_about().map(ToString::to_string).unwrap_or_default());
        format!("| `{}` | {about} | {} |\n", it.get_name(), below.join(", "))
    };
    command.get_subcommands().filter(|it| !it.is_hide_set()).map(line).collect()
}

#[test]
fn the_command_reference_is_current() {
    let (commands, options) = (index(&Arguments::command()), change_options());
    check_page(
        "reference/commands.md",
        &format!(
            "\n| command | purpose | subcommands |\n|---|---|---|\n{commands}\n## Change options\n\n{options}"
        ),
    );
}

#[test]
fn the_event_reference_is_current() {
    let mut page = "\n| Kind | Meaning | What to do | Fields of `details` |\n|---|---|---|---|\n".to_owned();
    for kind in EventKind::all() {
        let level = if kind.severity == Severity::Warning { " (WARN)" } else { "" };
        let fields: Vec<String> = kind.fields.iter().map(|field| format!("`{field}`")).collect();
        let _ = writeln!(
            page,
            "| `{}`{level} | {} | {} | {} |",
            kind.name,
            kind.meaning,
            kind.advice,
            fields.join(", ")
        );
    }
    check_page("reference/events.md", &page);
}

#[test]
fn the_index_of_problems_is_current() {
    let mut kinds = FaultKind::ALL.to_vec();
    kinds.sort_by_key(|kind| kind.row().name);
    let mut page = "\n| kind | level | meaning | what to do |\n|---|---|---|---|\n".to_owned();
    for row in kinds.into_iter().map(FaultKind::row) {
        let code = if row.code == row.name { String::new() } else { format!(" (code `{}`)", row.code) };
        let advice = inline(row.advice);
        let _ =
            writeln!(page, "| `{}`{code} | {} | {} | {advice} |", row.name, row.level.name(), row.meaning);
    }
    check_page("how-to/troubleshooting.md", &page);
}
