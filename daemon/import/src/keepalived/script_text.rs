//! Searches a command, and the scripts that it names, for words that rely on keepalived. It does not parse any language.

use std::collections::BTreeMap;

use crate::host_files::HostFiles;

/// Files that are searched for one command.
const FILES_MAX: usize = 32;
const NAMES: [&str; 8] = [
    "keepalived",
    // As patterns of pkill(1), and of `grep [k]eepalived`.
    "keepalive",
    "eepalived",
    "keepalived.service",
    "keepalived.pid",
    "keepalived.data",
    "keepalived.json",
    "vrrp.pid",
];
const STOP_WORDS: [&str; 7] = ["stop", "restart", "disable", "kill", "killall", "pkill", "killproc"];
/// With these, a kill only tests the process, or makes it write its state.
const HARMLESS_SIGNALS: [&str; 3] = ["-0", "-USR1", "-USR2"];

/// How a script relies on keepalived.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Dependency {
    Stops,
    /// Any other use of its process, unit or state.
    Uses,
    /// It names an interface that keepalived created.
    Interface,
}

/// The first place of each dependency. Lines are not quoted, because they may hold passwords.
pub(super) fn dependencies(
    command: &[String],
    files: Option<&HostFiles>,
    interfaces: &[String],
) -> BTreeMap<Dependency, String> {
    let (mut found, mut paths) = (BTreeMap::new(), Vec::new());
    paths.extend(files.zip(command.first()).and_then(|(files, program)| files.find(program)));
    let mut search = |line: &str, place: String, paths: &mut Vec<String>| {
        if let Some(dependency) = classify(line, interfaces) {
            found.entry(dependency).or_insert(place);
        }
        for path in words(line).filter(|word| word.starts_with('/') && !is_name(word)) {
            if paths.len() < FILES_MAX && !paths.iter().any(|known| known == path) {
                paths.push(path.to_owned());
            }
        }
    };
    search(&command.join(" "), "the command".to_owned(), &mut paths);
    let named_by_command = paths.len();
    for index in 0..FILES_MAX {
        let Some(path) = paths.get(index).cloned() else { break };
        let text = files.and_then(|files| files.text(&path)).unwrap_or_default();
        // A script also names logs and other data.
        let is_script =
            index < named_by_command || text.starts_with("#!") || path.rsplit('.').next() == Some("sh");
        if is_script && !text.contains('\0') {
            for (line, number) in
                text.lines().zip(1..).filter(|(line, _)| !line.trim_start().starts_with('#'))
            {
                search(line.split(" # ").next().unwrap_or(line), format!("{path}:{number}"), &mut paths);
            }
        }
    }
    found
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|it: char| !it.is_alphanumeric() && !"/._-".contains(it)).filter(|word| !word.is_empty())
}

fn base_name(word: &str) -> &str {
    word.rsplit('/').next().unwrap_or(word)
}

fn is_name(word: &str) -> bool {
    NAMES.contains(&base_name(word)) && !word.ends_with("etc/keepalived") && !word.contains("/log/")
}

fn classify(line: &str, interfaces: &[String]) -> Option<Dependency> {
    let is_message = |part: &str| {
        words(part)
            .next()
            .is_some_and(|it| ["echo", "logger", "printf", "print", "log"].contains(&base_name(it)))
    };
    let words: Vec<&str> =
        line.split([';', '&', '|']).filter(|part| !is_message(part)).flat_map(words).collect();
    let has = |part: &str, known: &[&str]| self::words(part).any(|word| known.contains(&base_name(word)));
    if words.iter().any(|word| is_name(word)) {
        let mut commands = line.split([';', '&', '|']).filter(|part| !is_message(part));
        return Some(if commands.any(|it| has(it, &STOP_WORDS) && !has(it, &HARMLESS_SIGNALS)) {
            Dependency::Stops
        } else {
            Dependency::Uses
        });
    }
    let mut parts = self::words(line).flat_map(|word| word.split('/'));
    parts.any(|part| interfaces.iter().any(|name| name == part)).then_some(Dependency::Interface)
}
