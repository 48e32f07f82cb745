//! A test that every command which a message or a comment of the product advises exists, with its options.

use std::path::{Path, PathBuf};

use clap::{Command, CommandFactory};

use crate::arguments::Arguments;

fn sources(directory: &Path, found: &mut Vec<PathBuf>) {
    for path in
        std::fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path())
    {
        if path.is_dir() && !path.ends_with("tests") {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") && !path.ends_with(file!()) {
            found.push(path);
        }
    }
}

/// The first word that the command does not know. A word with braces or capitals stands for a value or a subcommand.
fn unknown_word<'a>(mut command: &Command, line: &'a str) -> Option<&'a str> {
    let mut words = line.split_whitespace().take_while(|word| !matches!(*word, "--" | "|" | "&&"));
    while let Some(word) = words.next() {
        let is_placeholder = word.contains(|it: char| it.is_ascii_uppercase() || "{<[.…".contains(it));
        if word.starts_with('-') {
            let name = word.split(['=', '{']).next().unwrap_or_default();
            let option = command.get_arguments().find(|option| {
                option
                    .get_long_and_visible_aliases()
                    .into_iter()
                    .flatten()
                    .any(|long| name == format!("--{long}"))
                    || option.get_short().is_some_and(|short| name == format!("-{short}"))
            });
            match option {
                None if name != "--" => return Some(word),
                Some(option)
                    if option.get_action().takes_values()
                        && !option.is_require_equals_set()
                        && !word.contains('=') =>
                {
                    words.next();
                }
                _ => {}
            }
        } else if let Some(subcommand) = command.find_subcommand(word.split('{').next().unwrap_or_default()) {
            command = subcommand;
        } else if command.get_positionals().next().is_none() {
            return (!is_placeholder).then_some(word);
        }
    }
    None
}

#[test]
fn every_advised_command_exists() {
    let mut root = Arguments::command();
    root.build();
    for (line, word) in [("setup", "setup"), ("mon --once", "--once"), ("node standby n1 --now", "--now")] {
        assert_eq!(unknown_word(&root, line), Some(word));
    }

    let mut files = Vec::new();
    sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), &mut files);
    let (mut count, mut wrong) = (0, Vec::new());
    for file in files {
        // Strings and comments go on in the next line.
        let text = std::fs::read_to_string(&file).expect("a source file");
        let lines =
            text.lines().map(|line| line.trim().trim_start_matches(['/', '!']).trim_end_matches('\\'));
        let text = lines.collect::<Vec<_>>().join(" ");
        for line in text.split("`ringbeat ").skip(1).filter_map(|rest| rest.split('`').next()) {
            count += 1;
            wrong.extend(
                unknown_word(&root, line).map(|word| format!("{}: {word:?} in `{line:.80}`", file.display())),
            );
        }
    }
    assert!(count > 300 && wrong.is_empty(), "of {count}:\n{}", wrong.join("\n"));
}
