//! Pacemaker's environment on this node, which its agents inherit, to `[agent_environment]`.
//!
//! No message quotes a value, because it may be a password.

use std::collections::BTreeMap;

use ringbeat_policy::desired::{Desired, Value, is_reserved_variable};

use crate::environment_file::{Assignment, UNCLOSED_QUOTE, assignments};
use crate::error::{ImportError, Location};
use crate::host_files::HostFiles;
use crate::imported::Note;

const SETTINGS_PATHS: [&str; 2] = ["/etc/default/pacemaker", "/etc/sysconfig/pacemaker"];
const DROP_INS: &str = "/etc/systemd/system/pacemaker.service.d/*.conf";
/// These configure or debug Pacemaker's own daemons.
const DAEMON_PREFIXES: [&str; 6] =
    ["PCMK_", "VALGRIND_OPTS", "G_SLICE", "MALLOC_PERTURB_", "MALLOC_CHECK_", "LRMD_MAX_CHILDREN"];

#[derive(Default)]
pub(super) struct PacemakerEnvironment {
    pub(super) variables: BTreeMap<String, Value>,
    pub(super) notes: Vec<Note>,
    pub(super) open: Vec<ImportError>,
}

impl PacemakerEnvironment {
    pub(super) fn read(files: &HostFiles, cib: &Location) -> Self {
        let mut found = Self::default();
        if let Err(error) = found.add_all(files) {
            found.open.push(error);
        }
        let alone = Desired { agent_environment: found.variables.clone(), ..Desired::default() };
        for fault in alone.check(&[]) {
            found.open.push(cib.invalid(format!("{}: {}", fault.place, fault.what), fault.hint));
        }
        found
    }

    /// As in systemd, a file overrides `Environment=`, and the last assignment counts.
    fn add_all(&mut self, files: &HostFiles) -> Result<(), ImportError> {
        let mut paths: Vec<String> = SETTINGS_PATHS.map(str::to_owned).to_vec();
        for path in files.matching(DROP_INS)? {
            let text: String = files.settings(&path)?.unwrap_or_default().replace("\\\n", " ");
            for (key, value) in text.lines().filter_map(|line| line.split_once('=')) {
                match (key.trim(), value.trim()) {
                    ("Environment", "") => self.variables.clear(),
                    ("Environment", words) => self.add_words(words, &Location::of_file(&path)),
                    ("EnvironmentFile", "") => paths.clear(),
                    ("EnvironmentFile", pattern) => {
                        paths.extend(files.matching(pattern.trim_start_matches('-'))?)
                    }
                    _ => {}
                }
            }
        }
        for path in paths {
            for assignment in assignments(&files.settings(&path)?.unwrap_or_default()) {
                self.add(&Location::of_file(&path).at_line(assignment.line), assignment);
            }
        }
        Ok(())
    }

    fn add_words(&mut self, words: &str, at: &Location) {
        let Some(words) = shlex::split(words) else {
            return self.note(at, "Environment", "not converted: a quote is not closed");
        };
        for (name, value) in words.iter().filter_map(|word| word.split_once('=')) {
            let doubt: Option<&str> =
                value.replace("%%", "").contains('%').then_some("its value has a specifier of systemd");
            self.add(
                at,
                Assignment {
                    name: name.to_owned(),
                    value: value.replace("%%", "%"),
                    doubt,
                    ..Assignment::default()
                },
            );
        }
    }

    fn add(&mut self, at: &Location, assignment: Assignment) {
        let Assignment { name, value, has_shell_syntax, doubt, .. } = assignment;
        let is_for_daemons: bool = DAEMON_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        if is_for_daemons && doubt != Some(UNCLOSED_QUOTE) {
            return;
        }
        if name.is_empty() {
            self.note(at, "environment", "not converted: the line is not of the form NAME=value");
        } else if let Some(doubt) = doubt {
            let message: String = format!("the variable {name} is left out, because {doubt}");
            self.open.push(at.error(
                "import.incomplete",
                message,
                "if agents need it, add its literal value to [agent_environment]",
            ));
        } else if is_reserved_variable(&name) {
            self.note(at, &name, "not converted: Ringbeat sets this variable itself");
        } else {
            if has_shell_syntax {
                self.note(
                    at,
                    &name,
                    "converted as a shell reads it; systemd ignores a line with `export`, \
                     and keeps a trailing comment in the value",
                );
            }
            self.variables.insert(name, Value::Text(value));
        }
    }

    fn note(&mut self, at: &Location, key: &str, text: &str) {
        self.notes.push(Note { at: at.clone(), key: key.to_owned(), text: text.to_owned() });
    }
}
