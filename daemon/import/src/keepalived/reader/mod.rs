//! Reads the VRRP settings of one node from its statements, and lists all others.
//!
//! The model is keepalived 2.2.7. It reads a file once from the top, and logs and skips most mistakes. A running cluster may
//! rely on that, so the reader takes the same fallback, and lists it.

mod addresses;
mod checks;
mod instance;
mod track_file;
mod values;

use std::collections::BTreeMap;

use ringbeat_policy::desired::{NotifyScript, NotifyState};

use super::keys::unconverted;
use super::model::{NodeConfig, Notify, NotifyFifo, SyncGroup, Tracked};
use super::syntax::{Statement, command_words};
use super::{lvs, virtual_mac};
use crate::draft::Findings;
use crate::error::{ImportError, Location};
use crate::facts::ClusterFacts;
use crate::host_files::HostFiles;

/// Instances, and sync groups, of one node.
const INSTANCES_MAX: usize = 1024;
/// Lines in one block, and tracks of one node.
const ENTRIES_MAX: usize = 4096;
/// Bytes of a command, a name or any other word.
const WORD_BYTES_MAX: usize = 1024;

/// The longest that the configuration allows, because keepalived has no limit.
const NOTIFY_TIMEOUT_MS: u64 = 86_400_000;
const SCRIPT_ACCOUNT: &str = "keepalived_script";

/// A user and a group.
type Account = (Option<String>, Option<String>);

struct Reader<'a> {
    facts: &'a ClusterFacts,
    findings: &'a mut Findings,
    config: NodeConfig,
    /// The block that is being read, for notes. Empty at the top of the file.
    section: String,
    account: Account,
    default_interface: Option<String>,
    down_adverts: u64,
    /// `vrrp_script` and `vrrp_track_process` blocks, by the keyword that uses them and their name.
    definitions: BTreeMap<(&'static str, String), Tracked>,
    tracks_read: usize,
    /// IPv4 and IPv6 rules without a priority.
    unnumbered_rules: [u32; 2],
}

pub(super) fn read(
    statements: &[Statement],
    facts: &ClusterFacts,
    findings: &mut Findings,
) -> Result<NodeConfig, ImportError> {
    check_sizes(statements)?;
    let virtual_server =
        statements.iter().find(|it| it.keyword() == "virtual_server").map(|it| it.at.clone());
    let mut reader = Reader {
        facts,
        findings,
        config: NodeConfig { virtual_server, ..NodeConfig::default() },
        section: String::new(),
        account: (facts.has_script_account.then(|| SCRIPT_ACCOUNT.to_owned()), None),
        default_interface: None,
        down_adverts: 3,
        definitions: BTreeMap::new(),
        tracks_read: 0,
        unnumbered_rules: [0; 2],
    };
    statements.iter().try_for_each(|statement| reader.top_level(statement))?;
    // These defaults also apply to the instances above `global_defs`.
    let globals = statements.iter().filter(|it| it.keyword() == "global_defs").flat_map(|it| &it.block);
    let global = |keyword: &str| globals.clone().rfind(|it| it.keyword() == keyword);
    let value = |keyword: &str| global(keyword).and_then(|it| it.words.get(1)).map(String::as_str);
    let (is_strict, is_version_3) = (global("vrrp_strict").is_some(), value("vrrp_version") == Some("3"));
    let mut config = std::mem::take(&mut reader.config);
    config.instances.iter_mut().for_each(|instance| reader.complete(instance, is_strict, is_version_3));
    virtual_mac::assign(&mut config, value("vmac_prefix").unwrap_or("vrrp"), findings)?;
    Ok(config)
}

fn check_sizes(block: &[Statement]) -> Result<(), ImportError> {
    if let Some(statement) = block.get(ENTRIES_MAX) {
        return Err(too_large(&statement.at, ENTRIES_MAX, "lines in one block"));
    }
    block.iter().try_for_each(|statement| {
        if statement.words.iter().map(String::len).sum::<usize>() > WORD_BYTES_MAX {
            return Err(too_large(&statement.at, WORD_BYTES_MAX, "bytes in one line"));
        }
        check_sizes(&statement.block)
    })
}

fn too_large(at: &Location, limit: usize, what: &str) -> ImportError {
    at.error("import.too_large", format!("there are more than {limit} {what}"), "shorten the configuration")
}

impl Reader<'_> {
    fn top_level(&mut self, statement: &Statement) -> Result<(), ImportError> {
        self.section = statement.words.join(" ");
        let (config, name) = (&self.config, statement.words.get(1));
        let is_repeated = match statement.keyword() {
            "vrrp_instance" => config.instances.iter().any(|it| Some(&it.name) == name),
            "vrrp_sync_group" => config.groups.iter().any(|it| Some(&it.name) == name),
            _ => false,
        };
        match statement.keyword() {
            "vrrp_instance" | "vrrp_sync_group" if statement.words.len() != 2 => {
                self.ignore_block(statement, "the name is not one word");
            }
            _ if is_repeated => self.ignore_block(statement, "an earlier block has this name"),
            "global_defs" => self.globals(statement)?,
            "vrrp_script" => self.script(statement)?,
            "vrrp_track_process" => self.process(statement)?,
            "track_file" | "vrrp_track_file" => self.file(statement)?,
            "vrrp_instance" => self.instance(statement)?,
            "vrrp_sync_group" => self.group(statement)?,
            _ => unconverted("", statement, self.findings)?,
        }
        if self.config.instances.len().max(self.config.groups.len()) > INSTANCES_MAX {
            return Err(too_large(&statement.at, INSTANCES_MAX, "instances or sync groups"));
        }
        Ok(())
    }

    fn note(&mut self, at: &Location, keyword: &str, text: impl Into<String>) {
        self.findings.note(at, &format!("{}: {keyword}", self.section), text);
    }

    fn lost(&mut self, at: &Location, keyword: &str, text: impl Into<String>) {
        self.findings.lost(at, &format!("{}: {keyword}", self.section), text);
    }

    fn ignore(&mut self, at: &Location, keyword: &str, why: &str) {
        self.note(at, keyword, format!("ignored, as in keepalived, because {why}"));
    }

    fn ignore_block(&mut self, block: &Statement, why: &str) {
        self.findings.note(&block.at, &self.section, format!("ignored, as in keepalived, because {why}"));
    }

    fn list(&mut self, line: &Statement) -> Result<(), ImportError> {
        if line.keyword().starts_with("lvs_sync_daemon") {
            if let Some(text) = lvs::sync_difference(line, self.config.virtual_server.is_some()) {
                let report = if self.config.virtual_server.is_some() { Self::lost } else { Self::note };
                report(self, &line.at, line.keyword(), text);
            }
            return Ok(());
        }
        unconverted(&self.section, line, self.findings)
    }

    fn globals(&mut self, section: &Statement) -> Result<(), ImportError> {
        for line in &section.block {
            match line.keyword() {
                "script_user" => self.account = (line.words.get(1).cloned(), line.words.get(2).cloned()),
                "default_interface" => self.default_interface = line.words.get(1).cloned(),
                "vrrp_down_timer_adverts" => self.down_adverts = self.number(line, 1..=100)?.unwrap_or(3),
                "enable_script_security" => {
                    // There is then no fallback to root.
                    self.account.0.get_or_insert_with(|| SCRIPT_ACCOUNT.to_owned());
                    self.config.has_script_security = true;
                    self.list(line)?;
                }
                "router_id" => {
                    self.config.router_id = line.words.get(1).cloned();
                    self.list(line)?;
                }
                "notify_fifo" | "vrrp_notify_fifo" | "notify_fifo_script" | "vrrp_notify_fifo_script" => {}
                _ => self.list(line)?,
            }
        }
        for keyword in ["notify_fifo", "vrrp_notify_fifo"] {
            let find = |keyword: &str| section.block.iter().find(|it| it.keyword() == keyword);
            let (Some(line), script) = (find(keyword), find(&format!("{keyword}_script"))) else { continue };
            let named = script.into_iter().chain([line]).find(|it| it.words.len() > 2);
            let account = named.map_or_else(
                || self.account.clone(),
                |it| (it.words.get(2).cloned(), it.words.get(3).cloned()),
            );
            let reader: Vec<String> = script.and_then(|it| self.command(it)).unwrap_or_default();
            if keyword == "notify_fifo" && self.config.virtual_server.is_some() {
                self.lost(
                    &line.at,
                    keyword,
                    "the checker would start a second reader; use lvs_notify_fifo in its file",
                );
            }
            self.config
                .fifos
                .push((NotifyFifo { path: line.argument()?.to_owned(), reader, account }, line.at.clone()));
        }
        Ok(())
    }

    /// The first argument of a line as a command that starts with an absolute path.
    fn command(&mut self, line: &Statement) -> Option<Vec<String>> {
        let text = line.words.get(1).map_or("", String::as_str);
        let Some(mut words) = command_words(text).filter(|words| !words.is_empty()) else {
            self.ignore(&line.at, line.keyword(), "the command is empty, or a quote is not closed");
            return None;
        };
        let is_operator = |word: &String| {
            let starts = ["|", "&", ">", "1>", "2>", "$(", "`"].iter().any(|it| word.starts_with(it));
            !word.contains(' ') && (starts || word.ends_with(';'))
        };
        if words[0].starts_with('<') {
            let has_operator: bool = words.get(1).is_some_and(is_operator);
            return self.redirection(line, &words, has_operator);
        }
        if words.iter().any(is_operator) {
            let text = "shell operators are passed as plain arguments, as in keepalived 2; if you need a shell, \
                        use [\"/bin/sh\", \"-c\", ...]";
            self.note(&line.at, line.keyword(), text);
        }
        if !words[0].starts_with('/') {
            if words[0].contains('=') || words[0].starts_with('-') {
                self.ignore(
                    &line.at,
                    line.keyword(),
                    "its first word is not a program, and no shell is used",
                );
                return None;
            }
            words.insert(0, super::scripts::PATH_SEARCH.to_owned());
        }
        Some(words)
    }

    /// A first word such as `</dev/tcp/127.0.0.1/80` is the one case that keepalived gives to a shell. It quotes the other words.
    fn redirection(&mut self, line: &Statement, words: &[String], has_operator: bool) -> Option<Vec<String>> {
        let (first, arguments) = words.split_first()?;
        let path: &str = first[1..].trim_start();
        if !path.starts_with('/') {
            self.ignore(
                &line.at,
                line.keyword(),
                "`<` is taken for a program unless an absolute path follows without a space",
            );
            return None;
        }
        let is_socket: bool = path.starts_with("/dev/tcp/") || path.starts_with("/dev/udp/");
        if is_socket && self.facts.files.as_ref().is_some_and(HostFiles::has_other_shell) {
            self.note(
                &line.at,
                line.keyword(),
                "bash now opens the connection; under keepalived it always fails where \
                 /bin/sh is not bash, as on this machine",
            );
        }
        let mut script: String = first.clone();
        if has_operator {
            // The shell finds no command of that name, which keepalived counts as a success.
            self.note(
                &line.at,
                line.keyword(),
                "only the redirection counts, as in keepalived, which quotes the operator after it",
            );
        } else {
            for argument in arguments {
                script += &format!(" '{argument}'");
            }
        }
        Some(vec!["/bin/bash".to_owned(), "-c".to_owned(), script])
    }

    /// Reads a keyword that instances and sync groups share, or lists it.
    fn shared(
        &mut self,
        line: &Statement,
        tracked: &mut Vec<Tracked>,
        scripts: &mut Vec<Notify>,
    ) -> Result<(), ImportError> {
        let on = match line.keyword() {
            "track_interface" => return self.tracks("track_interface", line, tracked),
            "track_script" => return self.tracks("track_script", line, tracked),
            "track_process" => return self.tracks("track_process", line, tracked),
            "track_file" => return self.tracks("track_file", line, tracked),
            "notify_master" => vec![NotifyState::Master],
            "notify_backup" => vec![NotifyState::Backup],
            "notify_fault" => vec![NotifyState::Fault],
            "notify_stop" => vec![NotifyState::Stop],
            "notify" => NotifyState::ALL.to_vec(),
            _ => return self.list(line),
        };
        if scripts.iter().any(|known| known.script.on == on) {
            self.ignore(&line.at, line.keyword(), "only the first one counts");
            return Ok(());
        }
        let Some(command) = self.command(line) else { return Ok(()) };
        let named = line.words.get(2).map(|user| (Some(user.clone()), line.words.get(3).cloned()));
        let (user, group) = named.unwrap_or_else(|| self.account.clone());
        let is_generic = on.len() > 1;
        let script =
            NotifyScript { on, command, user, group, timeout_ms: NOTIFY_TIMEOUT_MS, ..Default::default() };
        // The generic script runs after the specific one.
        let place = if is_generic { scripts.len() } else { 0 };
        let key = format!("{}: {}", self.section, line.keyword());
        scripts.insert(place, Notify { at: line.at.clone(), key, script, is_generic });
        Ok(())
    }

    fn group(&mut self, section: &Statement) -> Result<(), ImportError> {
        let name = section.argument()?.to_owned();
        let (mut members, mut tracked, mut scripts) = (Vec::new(), Vec::new(), Vec::new());
        let mut allows_weights = false;
        for line in &section.block {
            match line.keyword() {
                "group" if !members.is_empty() => self.ignore(&line.at, "group", "only the first one counts"),
                "group" => members.extend(self.entries(line)?.iter().flat_map(|it| it.words.clone())),
                "sync_group_tracking_weight" | "global_tracking" => allows_weights = true,
                _ => self.shared(line, &mut tracked, &mut scripts)?,
            }
        }
        let at = section.at.clone();
        self.config.groups.push(SyncGroup { at, name, members, allows_weights, tracked, scripts });
        Ok(())
    }

    /// The lines of a list such as `track_script { ... }`.
    fn entries<'b>(&mut self, list: &'b Statement) -> Result<&'b [Statement], ImportError> {
        let keyword = list.keyword();
        if let Some(line) = list.block.iter().find(|line| !line.block.is_empty()) {
            return Err(line
                .at
                .invalid(format!("`{keyword}` cannot contain a block"), "check for a missing `}`"));
        }
        if let Some(word) = list.words.get(1) {
            self.ignore(&list.at, &format!("{keyword} {word}"), "the entries belong between braces");
        }
        Ok(&list.block)
    }
}
