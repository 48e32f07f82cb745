//! Compares the scripts of a configuration with this machine's files.
//!
//! keepalived disables a script that it cannot run, and serves all the same. Converted as it stands, such a check would fail
//! on every node, and no node would hold the addresses.

use std::collections::BTreeSet;

use super::model::{NodeConfig, Notify, Tracked};
use super::script_text::{self, Dependency};
use crate::draft::Findings;
use crate::error::Location;
use crate::facts::{ClusterFacts, NamedNode};
use crate::host_files::HostFiles;

/// Starts a command whose program has no absolute path.
pub(super) const PATH_SEARCH: &str = "/usr/bin/env";
/// Runs a check that is installed, and passes otherwise. Only a file counts: `command -v` would also find `exit` or `if`.
const IF_INSTALLED: [&str; 3] = [
    "/bin/sh",
    "-c",
    r#"case $0 in */*) d=/;; *) d=$PATH;; esac; IFS=:; for p in $d; do test -f "$p/$0" && test -x "$p/$0" && exec "$0" "$@"; done; exit 0"#,
];
const LOCAL_ACCOUNT: &str =
    "if it comes from a directory service, write the numeric ids as `user` and `group`";

/// What keepalived does with a script on this machine.
enum ScriptFate {
    /// From this path.
    Runs(String),
    /// It is missing or not executable.
    NotInstalled(String),
    /// Its account is missing, or its permissions are unsafe.
    Refused(String),
    /// keepalived may find its account in a directory service, which Ringbeat does not ask.
    RemoteAccount(String),
    /// execve(2) fails, which keepalived counts as a success.
    NoInterpreter(String),
}

struct ScriptInspector<'a> {
    files: Option<&'a HostFiles>,
    /// The commands in this machine's own configuration. The other nodes are assumed to have the same files for them.
    own_commands: &'a BTreeSet<Vec<String>>,
    has_security: bool,
    virtual_interfaces: Vec<String>,
    findings: &'a mut Findings,
}

pub(super) fn inspect(
    configs: &mut [NodeConfig],
    nodes: &[NamedNode],
    facts: &ClusterFacts,
    findings: &mut Findings,
) {
    let mut own_commands = BTreeSet::new();
    let own = configs.iter_mut().zip(nodes).filter(|(_, node)| facts.is_this_host(&node.name));
    for (tracked, scripts) in own.flat_map(|(config, _)| config.lists_mut()) {
        own_commands.extend(tracked.iter().map(|it| it.track.command.clone()));
        own_commands.extend(scripts.iter().map(|it| it.script.command.clone()));
    }
    for config in configs {
        let mut inspector = ScriptInspector {
            files: facts.files.as_ref(),
            own_commands: &own_commands,
            has_security: config.has_script_security,
            virtual_interfaces: config.virtual_interfaces.clone(),
            findings,
        };
        for (tracked, scripts) in config.lists_mut() {
            tracked.retain_mut(|check| inspector.keeps_check(check));
            scripts.retain(|script| inspector.keeps_notify(script));
        }
    }
}

fn without_search(command: &[String]) -> &[String] {
    match command {
        [first, program, ..]
            if first == PATH_SEARCH && !program.starts_with('-') && !program.contains('=') =>
        {
            &command[1..]
        }
        _ => command,
    }
}

impl ScriptInspector<'_> {
    fn fate(&self, command: &[String], user: Option<&str>, group: Option<&str>) -> Option<ScriptFate> {
        let (files, program) = (self.files?, without_search(command).first()?);
        let identity = match files.identity(user, group) {
            Ok(identity) => identity,
            Err(why) if files.has_remote_accounts() => return Some(ScriptFate::RemoteAccount(why)),
            Err(why) => return Some(ScriptFate::Refused(why)),
        };
        let Some(path) = files.find(program) else {
            return Some(ScriptFate::NotInstalled(format!("{program} is not installed")));
        };
        let text = files.text(&path).unwrap_or_default();
        // The kernel takes a carriage return as part of the name.
        let interpreter = text
            .strip_prefix("#!")
            .and_then(|it| it.trim_start_matches([' ', '\t']).split([' ', '\t', '\n']).next());
        let is_privileged = identity.user == 0 || identity.group == 0;
        Some(if !files.is_executable(&path, identity) {
            ScriptFate::NotInstalled(format!("{path} is not executable for {}", user.unwrap_or("root")))
        } else if self.has_security && is_privileged && files.is_unprotected(&path) {
            ScriptFate::Refused(format!("a user other than root can change {path}"))
        } else if let Some(name) = interpreter.filter(|name| files.find(&format!("/{name}")).is_none()) {
            ScriptFate::NoInterpreter(format!("the interpreter {name:?} of {path} is missing"))
        } else {
            ScriptFate::Runs(path)
        })
    }

    fn keeps_check(&mut self, check: &mut Tracked) -> bool {
        let Some(at) = check.script_at.clone() else { return true };
        // A check whose failure changes nothing needs no guard.
        let needs_guard = !check.applies_while_up();
        let track = &mut check.track;
        let (key, is_own) =
            (format!("vrrp_script {}", track.name), self.own_commands.contains(&track.command));
        let words = without_search(&track.command).to_vec();
        match self.fate(&track.command, track.user.as_deref(), track.group.as_deref()) {
            None => {}
            Some(ScriptFate::RemoteAccount(why)) => {
                self.findings.open(&at, format!("{key}: {why}"), LOCAL_ACCOUNT)
            }
            Some(ScriptFate::Runs(path)) => {
                self.note_format(&path, &at, &key);
                // `config apply` warns of a node that lacks an absolute path.
                if is_own {
                    track.command = [&[path], &words[1..]].concat();
                }
            }
            Some(ScriptFate::NotInstalled(why) | ScriptFate::Refused(why)) if is_own => {
                return self.leave_out(&why, &at, &key);
            }
            Some(ScriptFate::NoInterpreter(why)) if is_own => {
                let text =
                    format!("the check always passes in keepalived, because {why}; it is now /bin/true");
                self.findings.note(&at, &key, text);
                track.command = vec!["/bin/true".to_owned()];
                return true;
            }
            Some(ScriptFate::NotInstalled(why)) => {
                let text = format!(
                    "{why} on this machine. On such a node keepalived has disabled the check, and it still has no \
                     effect; run the import on the node to have the script inspected"
                );
                self.findings.note(&at, &key, text);
                if needs_guard {
                    track.command = [&IF_INSTALLED.map(str::to_owned)[..], &words].concat();
                }
            }
            Some(ScriptFate::Refused(why) | ScriptFate::NoInterpreter(why)) => {
                let help = "if the node is the same, remove the check from the result, or it may fail on every node; run the import \
                            on the node to find out";
                self.findings.open(&at, format!("{key}: {why} on this machine"), help);
            }
        }
        self.note_dependencies(&words, true, &at, &key);
        true
    }

    fn keeps_notify(&mut self, Notify { at, key, script, .. }: &Notify) -> bool {
        match self.fate(&script.command, script.user.as_deref(), script.group.as_deref()) {
            None => {}
            Some(ScriptFate::RemoteAccount(why)) => {
                self.findings.open(at, format!("{key}: {why}"), LOCAL_ACCOUNT)
            }
            Some(ScriptFate::Runs(path)) => self.note_format(&path, at, key),
            Some(
                ScriptFate::NotInstalled(why) | ScriptFate::Refused(why) | ScriptFate::NoInterpreter(why),
            ) => {
                if self.own_commands.contains(&script.command) {
                    return self.leave_out(&why, at, key);
                }
                self.note_unknown(&why, at, key);
            }
        }
        self.note_dependencies(without_search(&script.command), false, at, key);
        true
    }

    fn leave_out(&mut self, why: &str, at: &Location, key: &str) -> bool {
        let text = format!(
            "left out: keepalived has disabled this script on this node, because {why}. To use it, correct that and \
             import again"
        );
        self.findings.note(at, key, text);
        false
    }

    fn note_unknown(&mut self, why: &str, at: &Location, key: &str) {
        let text = format!(
            "{why} on this machine. If the node is the same, keepalived does not run the script, and you should \
             remove it from the result; run the import on the node to find out"
        );
        self.findings.note(at, key, text);
    }

    fn note_format(&mut self, path: &str, at: &Location, key: &str) {
        let text = match self.files.and_then(|files| files.text(path)) {
            Some(text) if text.starts_with("#!") || text.starts_with("\x7fELF") => return,
            Some(_) => format!(
                "{path} has no #! line, so /bin/sh runs it. Test it first: a keepalived without libmagic, such as \
                 Debian's, reports success without running it"
            ),
            None => format!("{path} cannot be read; run the import as root to have it inspected"),
        };
        self.findings.note(at, key, text);
    }

    fn note_dependencies(&mut self, command: &[String], is_check: bool, at: &Location, key: &str) {
        for (dependency, place) in script_text::dependencies(command, self.files, &self.virtual_interfaces) {
            let is_needed: bool = is_check || !matches!(dependency, Dependency::Uses);
            let (what, help) = match dependency {
                Dependency::Stops if is_check => (
                    "stops keepalived, which no longer causes a failover",
                    "let the check exit with 1 instead, remove its weight, and import again",
                ),
                Dependency::Stops => (
                    "stops keepalived, which no longer causes a failover",
                    "let a tracked check fail instead",
                ),
                Dependency::Uses => ("refers to keepalived, which no longer runs VRRP", "correct the script"),
                Dependency::Interface => {
                    ("names a virtual MAC's interface, which no longer exists", "correct the script")
                }
            };
            if is_needed {
                self.findings.open(at, format!("{key}: {place} {what}"), help);
            } else {
                self.findings.note(at, key, format!("{place} {what}; {help}"));
            }
        }
    }
}
