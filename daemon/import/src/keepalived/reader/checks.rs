//! `vrrp_script`, `vrrp_track_process`, and the lists that track them.

use std::collections::btree_map::Entry;

use ringbeat_policy::desired::Track;

use super::{ENTRIES_MAX, Reader, too_large};
use crate::error::{ImportError, Location};
use crate::keepalived::model::Tracked;
use crate::keepalived::syntax::Statement;

const WEIGHT_MAX: i64 = 253;
/// keepalived only warns of a larger weight in a `vrrp_script`. This one outweighs any priority.
const SCRIPT_WEIGHT_MAX: i64 = 1000;
const PGREP: &str = "/usr/bin/pgrep";
const GLUED_BRACE: &str = "a brace is not set off by a space";

impl Reader<'_> {
    pub(super) fn script(&mut self, section: &Statement) -> Result<(), ImportError> {
        let (user, group) = self.account.clone();
        let track = Track { name: section.argument()?.to_owned(), user, group, ..Track::default() };
        let mut script = Tracked::new(&section.at, track);
        for line in &section.block {
            let track = &mut script.track;
            match line.keyword() {
                "script" => {
                    track.command = self.command(line).unwrap_or_default();
                    script.script_at = Some(line.at.clone());
                    if line.words.len() > 2 {
                        let text =
                            "keepalived ignores the arguments of an unquoted script, and so does the import";
                        self.note(&line.at, "script", text);
                    }
                }
                "interval" => track.interval_ms = self.script_time(line)?,
                "timeout" => track.timeout_ms = self.script_time(line)?,
                "rise" => track.rise = self.number(line, 1..=u32::MAX)?.unwrap_or(1),
                "fall" => track.fall = self.number(line, 1..=u32::MAX)?.unwrap_or(1),
                "user" => {
                    (track.user, track.group) =
                        (Some(line.argument()?.to_owned()), line.words.get(2).cloned());
                }
                "init_fail" => track.start_failed = true,
                "weight" => {
                    let weight = self.number(line, i32::MIN..=i32::MAX)?.unwrap_or(0);
                    script.weight = i64::from(weight).clamp(-SCRIPT_WEIGHT_MAX, SCRIPT_WEIGHT_MAX);
                    self.direction(&mut script, line.words.get(2), &line.at);
                }
                _ => self.list(line)?,
            }
        }
        self.define("track_script", section, script);
        Ok(())
    }

    /// 0 means one second.
    fn script_time(&mut self, line: &Statement) -> Result<Option<u64>, ImportError> {
        Ok(self.milliseconds(line, 0.0..=4294.0)?.map(|ms| if ms == 0 { 1000 } else { ms }))
    }

    /// keepalived follows the kernel's process events. Here pgrep(1) polls once a second.
    pub(super) fn process(&mut self, section: &Statement) -> Result<(), ImportError> {
        let track = Track { name: section.argument()?.to_owned(), ..Track::default() };
        let (mut process, mut wanted) = (Tracked::new(&section.at, track), ProcessMatch::default());
        for line in &section.block {
            match line.keyword() {
                "process" if wanted.words.is_empty() => wanted.words = &line.words[1..],
                "weight" if process.weight == 0 => _ = self.weight(&mut process, &line.words, &line.at),
                keyword @ ("process" | "weight") => {
                    self.ignore(&line.at, keyword, "only the first one counts")
                }
                "full_command" => wanted.is_full = true,
                "param_match" => wanted.mode = Some(line.words.get(1).map_or("", String::as_str)),
                "quorum" => wanted.least = self.number(line, 1..=u16::MAX)?,
                "quorum_max" => wanted.most = self.number(line, 0..=u16::MAX)?,
                keyword @ ("delay" | "fork_delay" | "terminate_delay") => {
                    let delay_ms = self.milliseconds(line, 0.0..=3600.0)?.unwrap_or(0);
                    let polls = u32::try_from(delay_ms.div_ceil(1000) + 1).unwrap_or(1);
                    if keyword != "terminate_delay" {
                        process.track.rise = polls;
                    }
                    if keyword != "fork_delay" {
                        process.track.fall = polls;
                    }
                }
                _ => self.list(line)?,
            }
        }
        if wanted.words.first().is_some_and(|it| it.rsplit('/').next() == Some("keepalived")) {
            let text = "left out, because it would fail on every node once keepalived is stopped";
            self.note(&section.at, "process", text);
            return Ok(());
        }
        if self.facts.files.as_ref().is_some_and(|files| files.find(PGREP).is_none()) {
            self.lost(&section.at, "process", "the check fails without pgrep; install procps on every node");
        }
        process.track.command = wanted.command();
        self.define("track_process", section, process);
        Ok(())
    }

    pub(super) fn define(&mut self, keyword: &'static str, section: &Statement, check: Tracked) {
        match self.definitions.entry((keyword, check.track.name.clone())) {
            Entry::Occupied(_) => self.ignore_block(section, "an earlier block has this name"),
            // keepalived takes the brace as part of the name, which no list then matches.
            _ if section.has_glued_brace => self.ignore_block(section, GLUED_BRACE),
            _ if check.track.command.is_empty() => self.ignore_block(section, "it names nothing to check"),
            Entry::Vacant(entry) => _ = entry.insert(check),
        }
    }

    pub(super) fn tracks(
        &mut self,
        keyword: &'static str,
        list: &Statement,
        tracked: &mut Vec<Tracked>,
    ) -> Result<(), ImportError> {
        if list.has_glued_brace {
            self.ignore(&list.at, keyword, GLUED_BRACE);
            return Ok(());
        }
        for line in self.entries(list)? {
            self.tracks_read += 1;
            if self.tracks_read > ENTRIES_MAX {
                return Err(too_large(&line.at, ENTRIES_MAX, "tracked scripts and interfaces"));
            }
            let name = line.keyword();
            let mut entry = match self.definitions.get(&(keyword, name.to_owned())) {
                _ if keyword == "track_interface" => Tracked::interface(&line.at, name),
                Some(definition) => Tracked { at: line.at.clone(), ..definition.clone() },
                None => {
                    self.ignore(&line.at, keyword, &format!("`{name}` is not defined above this line"));
                    continue;
                }
            };
            if tracked.iter().any(|known| known.track == entry.track) {
                self.ignore(&line.at, keyword, &format!("`{name}` is already tracked"));
            } else if line.words.len() == 1 || self.weight(&mut entry, &line.words[1..], &line.at) {
                tracked.push(if keyword == "track_file" { self.weigh_file(entry) } else { entry });
            }
        }
        Ok(())
    }

    /// Reads `weight NUMBER [reverse|noreverse]`. False if the words have another form.
    pub(super) fn weight(&mut self, tracked: &mut Tracked, words: &[String], at: &Location) -> bool {
        let Some(word) = words.get(1).filter(|_| words[0] == "weight") else {
            self.ignore(at, &tracked.track.name, "the line does not end in `weight NUMBER`");
            return false;
        };
        if let Some(weight) = self.number_in(word, &(-WEIGHT_MAX - 1..=WEIGHT_MAX + 1), at, "weight") {
            tracked.weight = weight.clamp(-WEIGHT_MAX, WEIGHT_MAX);
        }
        self.direction(tracked, words.get(2), at);
        true
    }

    fn direction(&mut self, tracked: &mut Tracked, word: Option<&String>, at: &Location) {
        match word.map(String::as_str) {
            None => {}
            Some("reverse") => tracked.is_reversed = true,
            Some("noreverse") => tracked.is_reversed = false,
            Some(word) => self.ignore(at, word, "only `reverse` or `noreverse` can follow a weight"),
        }
    }
}

/// The processes that a `vrrp_track_process` counts.
#[derive(Default)]
struct ProcessMatch<'a> {
    /// The name and the arguments.
    words: &'a [String],
    is_full: bool,
    /// The argument of `param_match`, which may be empty.
    mode: Option<&'a str>,
    least: Option<u16>,
    most: Option<u16>,
}

impl ProcessMatch<'_> {
    fn command(&self) -> Vec<String> {
        let mut pattern = String::new();
        for char in self.words.join(" ").chars() {
            pattern.extend(r"\.[()*+?{|^$".contains(char).then_some('\\'));
            pattern.push(char);
        }
        let has_arguments = self.words.len() > 1;
        let (flag, end) = match self.mode {
            _ if self.words.is_empty() => return Vec::new(),
            Some("initial") if has_arguments => ("-xf", ".*"),
            Some("initial" | "partial") => ("-xf", "( .*)?"),
            None if !has_arguments && self.is_full => ("-xf", "( .*)?"),
            None if !has_arguments => ("-x", ""),
            _ => ("-xf", ""),
        };
        pattern += end;
        if pattern.starts_with('-') {
            pattern.replace_range(..1, "[-]");
        }
        let least = self.least.unwrap_or(u16::from(self.most != Some(0)));
        let most = self.most.unwrap_or(u16::MAX);
        if (least, most) == (1, u16::MAX) {
            return vec![PGREP.to_owned(), flag.to_owned(), pattern];
        }
        let count = format!("n=$({PGREP} -c {flag} \"$0\"); [ $n -ge {least} ] && [ $n -le {most} ]");
        vec!["/bin/sh".to_owned(), "-c".to_owned(), count, pattern]
    }
}
