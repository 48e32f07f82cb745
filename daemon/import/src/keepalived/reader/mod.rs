//! Reads the VRRP settings of one node from its statements, and lists all others.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::IpNet;
use ringbeat_core::policy::desired::{NotifyScript, NotifyState, Route, Track};

use super::keys::unconverted;
use super::model::{Address, Instance, NodeConfig, Notify, SyncGroup, Tracked};
use super::syntax::{Statement, command_words};
use crate::draft::Findings;
use crate::error::{ImportError, Location};
use crate::facts::ClusterFacts;

/// The priority of the router that owns the address.
const OWNER_PRIORITY: i64 = 255;
/// Instances, and sync groups, of one node.
const INSTANCES_MAX: usize = 1024;
/// Lines in one block, and tracks of one node.
const ENTRIES_MAX: usize = 4096;
/// Bytes of a command, a name or any other word.
const WORD_BYTES_MAX: usize = 1024;

/// The longest that the configuration allows, because keepalived has no limit.
const NOTIFY_TIMEOUT_MS: u64 = 86_400_000;

/// A user and a group.
type Account = (Option<String>, Option<String>);

struct Reader<'a> {
    findings: &'a mut Findings,
    account: Account,
    default_interface: Option<String>,
    down_adverts: u64,
    /// `vrrp_script` and `vrrp_track_process` blocks, by the keyword that uses them and their name.
    definitions: BTreeMap<(&'static str, String), Tracked>,
    tracks_read: usize,
}

pub(super) fn read(
    statements: &[Statement],
    facts: &ClusterFacts,
    findings: &mut Findings,
) -> Result<NodeConfig, ImportError> {
    check_sizes(statements)?;
    let account = (facts.has_script_account.then(|| "keepalived_script".to_owned()), None);
    let definitions = BTreeMap::new();
    let mut reader =
        Reader { findings, account, default_interface: None, down_adverts: 3, definitions, tracks_read: 0 };
    let mut config = NodeConfig::default();
    // Definitions may follow their uses.
    for statement in statements.iter().filter(|it| it.keyword() == "global_defs") {
        reader.globals(statement, &mut config)?;
    }
    for statement in statements {
        match statement.keyword() {
            "vrrp_script" => reader.script(statement)?,
            "vrrp_track_process" => reader.process(statement)?,
            "global_defs" | "vrrp_instance" | "vrrp_sync_group" => {}
            _ => unconverted("", statement, reader.findings)?,
        }
    }
    for statement in statements {
        match statement.keyword() {
            "vrrp_instance" if config.instances.iter().any(|it| statement.words.get(1) == Some(&it.name)) => {
                let help = "rename one, or give each node's file as an argument of its own";
                return Err(statement.at.invalid("another vrrp_instance has this name", help));
            }
            "vrrp_instance" => config.instances.push(reader.instance(statement)?),
            "vrrp_sync_group" => config.groups.push(reader.group(statement)?),
            _ => {}
        }
        if config.instances.len().max(config.groups.len()) > INSTANCES_MAX {
            return Err(too_large(&statement.at, INSTANCES_MAX, "instances or sync groups"));
        }
    }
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
    fn globals(&mut self, section: &Statement, config: &mut NodeConfig) -> Result<(), ImportError> {
        for line in &section.block {
            match line.keyword() {
                "script_user" => {
                    self.account = (Some(line.argument()?.to_owned()), line.words.get(2).cloned())
                }
                "default_interface" => self.default_interface = Some(line.argument()?.to_owned()),
                "vrrp_down_timer_adverts" => self.down_adverts = number(line, 1..=100)?.unsigned_abs(),
                keyword => {
                    if keyword == "router_id" {
                        config.router_id = line.words.get(1).cloned();
                    }
                    unconverted("global_defs", line, self.findings)?;
                }
            }
        }
        Ok(())
    }

    fn script(&mut self, section: &Statement) -> Result<(), ImportError> {
        let name = section.argument()?;
        let (user, group) = self.account.clone();
        let track = Track { name: name.to_owned(), user, group, ..Track::default() };
        let mut script = Tracked { at: section.at.clone(), track, weight: 0, is_reversed: false };
        let title = format!("vrrp_script {name}");
        for line in &section.block {
            let track = &mut script.track;
            match line.keyword() {
                "script" => {
                    track.command = self.command(&title, line)?;
                    if line.words.len() > 2 {
                        let text =
                            "keepalived ignores the arguments of an unquoted script, and so does the import";
                        self.findings.note(&line.at, &format!("{title}: script"), text);
                    }
                }
                "interval" => track.interval_ms = Some(milliseconds(line)?).filter(|ms| *ms > 0),
                "timeout" => track.timeout_ms = Some(milliseconds(line)?).filter(|ms| *ms > 0),
                "rise" => track.rise = u32::try_from(number(line, 1..=10_000)?).unwrap_or(1),
                "fall" => track.fall = u32::try_from(number(line, 1..=10_000)?).unwrap_or(1),
                "user" => {
                    (track.user, track.group) =
                        (Some(line.argument()?.to_owned()), line.words.get(2).cloned())
                }
                "init_fail" => track.start_failed = true,
                "weight" => read_weight(&mut script, &line.words, &line.at)?,
                _ => unconverted(&title, line, self.findings)?,
            }
        }
        if script.track.command.is_empty() {
            return Err(section
                .at
                .invalid(format!("{title} has no `script`"), "add one, or remove the block"));
        }
        self.definitions.insert(("track_script", name.to_owned()), script);
        Ok(())
    }

    /// keepalived follows the kernel's process events. Here pgrep(1) polls.
    fn process(&mut self, section: &Statement) -> Result<(), ImportError> {
        let name = section.argument()?;
        let track = Track { name: name.to_owned(), ..Track::default() };
        let mut process = Tracked { at: section.at.clone(), track, weight: 0, is_reversed: false };
        let (title, mut pattern) = (format!("vrrp_track_process {name}"), name);
        for line in &section.block {
            match line.keyword() {
                "process" if line.words.len() == 2 => pattern = line.argument()?,
                "weight" => read_weight(&mut process, &line.words, &line.at)?,
                keyword => {
                    pattern = if keyword == "process" { line.argument()? } else { pattern };
                    let text = "the check only tests that one process has this name; adapt its [[track]]";
                    self.findings.note(&line.at, &format!("{title}: {keyword}"), text);
                }
            }
        }
        process.track.command = ["/usr/bin/pgrep", "-x", pattern].map(str::to_owned).to_vec();
        self.definitions.insert(("track_process", name.to_owned()), process);
        Ok(())
    }

    /// The first argument of a line as a command that starts with an absolute path.
    fn command(&mut self, section: &str, line: &Statement) -> Result<Vec<String>, ImportError> {
        let text = line.argument()?;
        if text.starts_with('<') {
            // A redirection alone, as in `</dev/tcp/127.0.0.1/80`, is the one case that keepalived gives to a shell.
            return Ok(["/bin/bash", "-c", text].map(str::to_owned).to_vec());
        }
        let words = command_words(text).filter(|words| !words.is_empty());
        let mut words = words
            .ok_or_else(|| line.at.invalid("the command is empty, or a quote is not closed", "correct it"))?;
        if words.iter().any(|it| ["|", "||", "&&", ";", "&"].contains(&it.as_str()) || it.starts_with('>')) {
            let text = "shell operators are passed as plain arguments, as in keepalived 2; if you need a shell, \
                        use [\"/bin/sh\", \"-c\", ...]";
            self.findings.note(&line.at, &format!("{section}: {}", line.keyword()), text);
        }
        if !words[0].starts_with('/') {
            words.insert(0, "/usr/bin/env".to_owned());
        }
        Ok(words)
    }

    /// Reads a keyword that instances and sync groups share, or lists it.
    fn shared(
        &mut self,
        section: &str,
        line: &Statement,
        tracked: &mut Vec<Tracked>,
        scripts: &mut Vec<Notify>,
    ) -> Result<(), ImportError> {
        let on = match line.keyword() {
            "track_interface" => return self.tracks("track_interface", section, line, tracked),
            "track_script" => return self.tracks("track_script", section, line, tracked),
            "track_process" => return self.tracks("track_process", section, line, tracked),
            "notify_master" => vec![NotifyState::Master],
            "notify_backup" => vec![NotifyState::Backup],
            "notify_fault" => vec![NotifyState::Fault],
            "notify_stop" => vec![NotifyState::Stop],
            "notify" => NotifyState::ALL.to_vec(),
            _ => return unconverted(section, line, self.findings),
        };
        if scripts.iter().any(|known| known.script.on == on) {
            let key = format!("{section}: {}", line.keyword());
            self.findings.note(&line.at, &key, "only the first one counts, as in keepalived");
            return Ok(());
        }
        let named = line.words.get(2).map(|user| (Some(user.clone()), line.words.get(3).cloned()));
        let (user, group) = named.unwrap_or_else(|| self.account.clone());
        let is_generic = on.len() > 1;
        let script = NotifyScript {
            on,
            command: self.command(section, line)?,
            user,
            group,
            timeout_ms: NOTIFY_TIMEOUT_MS,
            ..Default::default()
        };
        // The generic script runs after the specific one.
        let place = if is_generic { scripts.len() } else { 0 };
        scripts.insert(place, Notify { at: line.at.clone(), script, is_generic });
        Ok(())
    }

    fn tracks(
        &mut self,
        keyword: &'static str,
        section: &str,
        list: &Statement,
        tracked: &mut Vec<Tracked>,
    ) -> Result<(), ImportError> {
        for line in entries(list)? {
            self.tracks_read += 1;
            if self.tracks_read > ENTRIES_MAX {
                return Err(too_large(&line.at, ENTRIES_MAX, "tracked scripts and interfaces"));
            }
            let name = line.keyword();
            let mut entry = match self.definitions.get(&(keyword, name.to_owned())) {
                _ if keyword == "track_interface" => Tracked::interface(&line.at, name),
                Some(definition) => Tracked { at: line.at.clone(), ..definition.clone() },
                None => {
                    let text = format!("`{name}` is not defined, so it is not tracked");
                    self.findings.note(&line.at, &format!("{section}: {keyword}"), text);
                    continue;
                }
            };
            read_weight(&mut entry, &line.words[1..], &line.at)?;
            tracked.push(entry);
        }
        Ok(())
    }

    fn group(&mut self, section: &Statement) -> Result<SyncGroup, ImportError> {
        let name = section.argument()?.to_owned();
        let title = format!("vrrp_sync_group {name}");
        let (mut members, mut tracked, mut scripts) = (Vec::new(), Vec::new(), Vec::new());
        let mut allows_weights = false;
        for line in &section.block {
            match line.keyword() {
                "group" => members.extend(entries(line)?.iter().flat_map(|it| it.words.clone())),
                "sync_group_tracking_weight" | "global_tracking" => allows_weights = true,
                _ => self.shared(&title, line, &mut tracked, &mut scripts)?,
            }
        }
        Ok(SyncGroup { at: section.at.clone(), name, members, allows_weights, tracked, scripts })
    }

    fn instance(&mut self, section: &Statement) -> Result<Instance, ImportError> {
        let mut it =
            Instance { down_adverts: self.down_adverts, ..Instance::new(&section.at, section.argument()?) };
        let title = format!("vrrp_instance {}", it.name);
        let (mut priority_at, mut nopreempt_at) = (&section.at, &section.at);
        for line in &section.block {
            match line.keyword() {
                "interface" => it.interface = Some(line.argument()?.to_owned()),
                "dont_track_primary" => it.tracks_interface = false,
                "state" => it.starts_as_master = line.argument()? == "MASTER",
                "priority" => (it.priority, priority_at) = (number(line, 1..=OWNER_PRIORITY)?, &line.at),
                "nopreempt" => (it.preempts, nopreempt_at) = (false, &line.at),
                "preempt" => it.preempts = true,
                "advert_int" => it.advert_ms = milliseconds(line)?,
                "down_timer_adverts" => it.down_adverts = number(line, 1..=100)?.unsigned_abs(),
                "unicast_src_ip" | "mcast_src_ip" => it.source = Some(ip(line.argument()?, &line.at)?),
                "unicast_peer" => {
                    for peer in entries(line)? {
                        it.peers.push((ip(peer.keyword(), &peer.at)?, peer.at.clone()));
                    }
                }
                "virtual_ipaddress" | "virtual_ipaddress_excluded" => {
                    entries(line)?.iter().try_for_each(|line| self.address(line, &mut it))?;
                }
                "virtual_routes" => entries(line)?.iter().for_each(|line| self.route(line, &mut it)),
                keyword => {
                    if keyword == "virtual_router_id" {
                        it.router_id = line.words.get(1).cloned();
                    }
                    self.shared(&title, line, &mut it.tracked, &mut it.scripts)?;
                }
            }
        }
        if it.priority == 0 {
            it.priority = if it.starts_as_master { OWNER_PRIORITY } else { 100 };
        }
        if it.priority == OWNER_PRIORITY {
            let text = "255 marks the address owner of VRRP; a floating IP must not be one of the host's own addresses";
            self.findings.note(priority_at, &it.key("priority"), text);
        }
        if !it.preempts && (it.starts_as_master || it.priority == OWNER_PRIORITY) {
            it.preempts = true;
            let text = "keepalived ignores it with `state MASTER` or priority 255, and so does the import";
            self.findings.note(nopreempt_at, &it.key("nopreempt"), text);
        }
        self.track_interfaces(&mut it);
        Ok(it)
    }

    /// An instance also faults with its own interface, and with those of its addresses.
    fn track_interfaces(&self, instance: &mut Instance) {
        let own = instance.interface.as_ref();
        let mut names: Vec<String> = own.filter(|_| instance.tracks_interface).cloned().into_iter().collect();
        for address in &mut instance.addresses {
            address.interface =
                address.interface.take().or_else(|| own.or(self.default_interface.as_ref()).cloned());
            let name = address.interface.as_ref().filter(|name| address.is_tracked && Some(*name) != own);
            names.extend(name.filter(|name| !names.contains(name)).cloned());
        }
        instance.tracked.extend(names.iter().map(|name| Tracked::interface(&instance.at, name)));
    }

    fn address(&mut self, line: &Statement, instance: &mut Instance) -> Result<(), ImportError> {
        let (text, key) = (line.keyword(), instance.key("virtual_ipaddress"));
        let network = match text.parse::<IpNet>() {
            Ok(network) => network,
            Err(_) => ip(text, &line.at)?.into(),
        };
        let mut address =
            Address { at: line.at.clone(), network, interface: None, label: None, is_tracked: true };
        let mut words = line.words[1..].iter();
        while let Some(word) = words.next() {
            let mut value = || {
                let missing = || line.at.invalid(format!("`{word}` has no value"), "add one");
                words.next().cloned().ok_or_else(missing)
            };
            match word.as_str() {
                "dev" => address.interface = Some(value()?),
                "label" => address.label = Some(value()?),
                "no_track" => address.is_tracked = false,
                "use_vmac" => {
                    let alone =
                        Statement { at: line.at.clone(), words: vec![word.clone()], block: Vec::new() };
                    unconverted("", &alone, self.findings)?;
                }
                "scope" | "brd" | "broadcast" | "peer" | "preferred_lft" | "metric" => {
                    let value = value()?;
                    if !["global", "+", "0"].contains(&value.as_str())
                        && value != network.broadcast().to_string()
                    {
                        self.findings.note(&line.at, &key, format!("`{word} {value}` is not supported"));
                    }
                }
                _ => self.findings.note(&line.at, &key, format!("`{word}` is not supported")),
            }
        }
        if instance.addresses.len() == ENTRIES_MAX {
            return Err(too_large(&line.at, ENTRIES_MAX, "addresses"));
        }
        if instance.addresses.iter().any(|known| known.network.addr() == network.addr()) {
            self.findings.note(
                &line.at,
                &key,
                format!("{} is listed twice; the first one counts", network.addr()),
            );
        } else {
            instance.addresses.push(address);
        }
        Ok(())
    }

    fn route(&mut self, line: &Statement, instance: &mut Instance) {
        let words = line.words.iter().filter(|word| !["no_track", "inet", "inet6"].contains(&word.as_str()));
        let words = words.map(|word| match word.as_str() {
            "gw" => "via",
            "priority" | "preference" => "metric",
            "default6" => "::/0",
            word => word,
        });
        let text = words.collect::<Vec<_>>().join(" ");
        match text.parse::<Route>() {
            Ok(route) => {
                let tracked = route.interface.filter(|_| !line.words.iter().any(|word| word == "no_track"));
                instance.tracked.extend(tracked.map(|name| Tracked::interface(&line.at, &name)));
                instance.routes.push((text, line.at.clone()));
            }
            Err(why) => {
                let text = format!("the route is left out, because {why}; add it from a [[notify]] script");
                self.findings.note(&line.at, &instance.key("virtual_routes"), text);
            }
        }
    }
}

/// The lines of a list such as `track_script { ... }`.
fn entries(list: &Statement) -> Result<&[Statement], ImportError> {
    let keyword = list.keyword();
    match list.block.iter().find(|line| !line.block.is_empty()) {
        Some(line) => {
            Err(line.at.invalid(format!("`{keyword}` cannot contain a block"), "check for a missing `}`"))
        }
        None if list.words.len() > 1 => Err(list
            .at
            .invalid(format!("`{keyword}` takes a block"), format!("write it as `{keyword} {{ ... }}`"))),
        None => Ok(&list.block),
    }
}

/// `[weight NUMBER [reverse|noreverse]]`
fn read_weight(tracked: &mut Tracked, words: &[String], at: &Location) -> Result<(), ImportError> {
    let invalid =
        || at.invalid("the weight is invalid", "write it as `weight -253..253 [reverse]`, one entry a line");
    let (weight, direction) = match words {
        [] => return Ok(()),
        [keyword, weight, direction @ ..] if keyword == "weight" => (weight, direction),
        _ => return Err(invalid()),
    };
    tracked.weight = weight.parse().ok().filter(|it| (-254..=254).contains(it)).ok_or_else(invalid)?;
    match direction {
        [] => {}
        [word] if word == "reverse" => tracked.is_reversed = true,
        [word] if word == "noreverse" || word == "no_reverse" => tracked.is_reversed = false,
        _ => return Err(invalid()),
    }
    Ok(())
}

fn number(line: &Statement, range: RangeInclusive<i64>) -> Result<i64, ImportError> {
    let help = format!("use a whole number from {} to {}", range.start(), range.end());
    let number = line.argument()?.parse().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| line.at.invalid(format!("the value of `{}` is invalid", line.keyword()), help))
}

/// Seconds with an optional fraction, up to a day.
fn milliseconds(line: &Statement) -> Result<u64, ImportError> {
    let seconds = line.argument()?.parse().ok().filter(|it: &f64| (0.0..=86_400.0).contains(it));
    let invalid =
        || line.at.invalid(format!("the value of `{}` is invalid", line.keyword()), "use 0 to 86400 seconds");
    seconds.map(|seconds| (seconds * 1000.0).round() as u64).ok_or_else(invalid)
}

fn ip(text: &str, at: &Location) -> Result<IpAddr, ImportError> {
    text.parse().map_err(|_| at.invalid(format!("{text:?} is not an IP address"), "write it as in 10.0.0.7"))
}
