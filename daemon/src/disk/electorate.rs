//! The electorates that this node has run, in the state folder: nodes with their votes, and what became of each; and the
//! configuration that is in force, for a node that starts with another one goes on by it until the change is done.
//!
//! What it is for stands in `ringbeat_cluster::membership::{electorate, joint}`: with it a change of nodes or votes never makes
//! two quorums. One line for each, the present one last; node ids, as the configuration has them:
//!
//! ```text
//! confirmed config:5f3a01bc 1:1 2:1 3:1
//! next config:77e0d2f4 1:1 2:1 3:1 4:1 5:1
//! [configuration]
//! ...
//! ```
//! `config` is how views name the configuration. A rule of quorum other than a plain majority stands behind the votes, as its
//! digest and the fewest votes that can be quorate under it: `rule:5f3a…:1`.
//!
//! A change is on disk before this node says anything under it, and so is that it has parted with what was before. That it is
//! confirmed may be on disk later: until then it is found out anew.

mod version;

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use ringbeat_cluster::limits::ELECTORATES_KEPT;
use ringbeat_cluster::membership::electorate::{Electorate, Mark, Record, Standing, Tenure, Unsafe};
use ringbeat_cluster::mutation::Mutation;
use ringbeat_common::limits::NODES_MAX;
use ringbeat_config::{Config, ConfigError, Service};
use thiserror::Error;

pub use self::version::{automatic_version, renumbered};
use crate::configuration::agreed::{config_id, digest_of};
use crate::configuration::guest::parse_saved;
use crate::disk::persist::StateFile;
use crate::disk::reserve::Reserve;

const HEAD: &str = "# The nodes and votes (id:votes) that this node has run with, the present ones last.\n";
/// The line between them and the configuration in force.
const CONFIGURATION: &str = "[configuration]\n";
/// Precedes that line while the address list changes. Older releases refuse such a file; they would take one list for the other.
const LIST_CHANGES: &str = "addresses change\n";
/// Precedes the version of the incoming configuration during a change. To older releases it is a comment.
const NEXT_VERSION: &str = "# next version: ";
const WORDS: [(&str, Tenure); 6] = [
    ("new", Tenure::New),
    ("again", Tenure::Again),
    ("confirmed", Tenure::Confirmed),
    ("left", Tenure::Left),
    ("next", Tenure::Next),
    ("joint", Tenure::Joint),
];

/// Why this node must not run with the configured nodes and votes.
#[derive(Debug, Error)]
pub enum ElectorateError {
    /// The file is not usable.
    #[error("{path}: {source}")]
    Disk {
        /// Which.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The file holds something else.
    #[error(
        "{path} is damaged: expected one set of nodes and votes per line, found {found:?}; restore it, or \
         stop ringbeatd on all nodes and run `ringbeatd --reset voters` on each"
    )]
    Spoiled {
        /// Which.
        path: PathBuf,
        /// What it holds, its beginning.
        found: String,
    },
    /// Nodes that are not configured any more may have a quorum without the others.
    #[error(
        "too many nodes or votes changed at once: the removed nodes {nodes} had a quorum of the previous \
         configuration, and could form a second cluster; change fewer nodes at a time, or stop ringbeatd on \
         all nodes, including the removed ones, and run `ringbeatd --reset voters` on each"
    )]
    Stranded {
        /// Their ids, in words.
        nodes: String,
    },
    /// One change has begun, and the file has another.
    #[error(
        "a change of nodes, votes or quorum options is still in progress, and this node has already left \
         the previous configuration: start it with the configuration that it last ran, and make the next \
         change when `ringbeat quorum` shows none in progress"
    )]
    Lasting,
    /// It was in force once.
    #[error(
        "this node configuration has been superseded; to go back to it, raise `version` in [cluster] above \
         the current one on every node (`config_version` in a corosync.conf)"
    )]
    Left,
    /// An older build left no copy of it.
    #[error(
        "nodes, votes or quorum options changed, but {path} does not record the previous configuration; \
         start this node once with the previous file, or stop ringbeatd on all nodes and run \
         `ringbeatd --reset voters` on each"
    )]
    Unknown {
        /// The file.
        path: PathBuf,
    },
    /// The copy is of something else.
    #[error(
        "{path} is damaged: its saved configuration does not match its recorded votes; restore it, or stop \
         ringbeatd on all nodes and run `ringbeatd --reset voters` on each"
    )]
    Torn {
        /// The file.
        path: PathBuf,
    },
    /// The copy cannot be read.
    #[error("{path}: cannot read the saved configuration: {source}")]
    InForce {
        /// The file.
        path: PathBuf,
        /// Why.
        source: Box<ConfigError>,
    },
    /// Too many changes that were not completed.
    #[error(
        "nodes or votes were changed {ELECTORATES_KEPT} times, and no change was completed by all nodes; go \
         back to a set listed in {path} until `ringbeat status` shows quorum, or stop ringbeatd on all \
         nodes and run `ringbeatd --reset voters` on each"
    )]
    TooMany {
        /// The file.
        path: PathBuf,
    },
}

impl ElectorateError {
    /// Whether another configuration would do.
    pub const fn is_of_configuration(&self) -> bool {
        !matches!(self, Self::Disk { .. } | Self::Spoiled { .. } | Self::Torn { .. } | Self::InForce { .. })
    }
}

/// The record and its file.
#[derive(Debug)]
pub struct Kept {
    path: PathBuf,
    record: Record,
    /// The text of what this daemon is configured with, and of what is in force.
    own: String,
    in_force: String,
    /// The version in `own`, with the Corosync service; see [`automatic_version`].
    own_version: Option<u64>,
    /// What is in force until a change is done.
    outgoing: Option<Config>,
    /// What a daemon before this one may have been configured with that hands over to it.
    before: Vec<u32>,
    /// That one is known to have run with these nodes and votes, or with what they are to take the place of.
    goes_on: bool,
    is_change: bool,
    /// The outgoing configuration has another address list.
    changes_list: bool,
    /// For [`Reserve::is_written`].
    last_write: u64,
}

/// The position that each `[[address]]` of `before` has in `after`.
pub fn address_positions(before: &Config, after: &Config) -> Vec<Option<u8>> {
    let position = |old: &Service| {
        (0..).zip(after.services()).find(|(_, new)| net_of(new) == net_of(old)).map(|(at, _)| at)
    };
    before.services().iter().map(position).collect()
}

fn net_of(service: &Service) -> (IpAddr, u8) {
    (service.address(), service.prefix_len())
}

fn changes_list(outgoing: Option<&Config>, config: &Config) -> bool {
    outgoing
        .is_some_and(|before| !before.services().iter().map(net_of).eq(config.services().iter().map(net_of)))
}

/// The node configuration that was last in force in this state directory, if it is known.
pub fn saved_config(state: &Path, hostname: Option<&str>) -> Option<Config> {
    parse_saved(&read(&state.join("electorate")).ok()?.1?, hostname).ok()
}

/// Whether this node has the profile `guest` in force, or was changing to this very configuration with that profile.
pub fn has_been_guest(config: &Config) -> bool {
    let Ok((record, copy)) = read(&config.cluster().state().join("electorate")) else { return false };
    let in_force = copy.and_then(|text| parse_saved(&text, Some(config.own().name())).ok());
    !record.is_change(&electorate_of(config)) || in_force.is_some_and(|in_force| in_force.is_guest())
}

/// How votes are counted by a configuration.
pub fn electorate_of(config: &Config) -> Electorate {
    let votes = config.nodes().iter().map(|node| (node.slot(), node.votes()));
    Electorate::new(votes).under(config.quorum()).of(digest_of(config_id(config)))
}

impl Kept {
    /// Reads what former daemons ran with, and adds what this one is to. Nothing is written yet. `text` is that of `config`, and
    /// `hostname` as it was read with.
    pub fn open(config: &Config, text: &str, hostname: Option<&str>) -> Result<Self, ElectorateError> {
        let path = config.cluster().state().join("electorate");
        let (found, copy) = read(&path)?;
        let next = electorate_of(config);
        let known = copy.as_deref().map(|text| parse_saved(text, hostname));
        let known = known.transpose();
        let copied = known.as_ref().ok().and_then(Option::as_ref);
        let record = start(found.clone(), &next, config, copied, &path)?;
        if let (Some(copied), Some((in_force, _))) = (copied, record.outgoing())
            && !electorate_of(copied).counts_like(in_force)
        {
            return Err(ElectorateError::Torn { path });
        }
        // A daemon that was no witness may have left addresses, which a witness has nobody to take off.
        let hands_over = !config.own().witness() || copied.is_some_and(|copied| copied.own().witness());
        // During a change, the gates of a running daemon may be those of either list.
        let is_changing = found.outgoing().or(record.outgoing()).is_some();
        let hands_over = hands_over && !(is_changing && changes_list(copied, config));
        let outgoing = match record.outgoing() {
            None => None,
            Some(_) => known.map_err(|source| ElectorateError::InForce {
                path: path.clone(),
                source: Box::new(source),
            })?,
        };
        let changes_list = changes_list(outgoing.as_ref(), config);
        let in_force = if outgoing.is_some() { copy.clone() } else { None };
        let in_force = in_force.unwrap_or_else(|| text.to_owned());
        // A daemon that handed over had the one in force, or what was to take its place.
        let former = match (found.outgoing(), record.outgoing()) {
            _ if !hands_over => 0,
            (Some(_), _) => 2,
            (None, Some(_)) => 1,
            (None, None) => 0,
        };
        let before: Vec<_> =
            found.0.iter().rev().take(former).map(|(_, electorate)| electorate.config()).collect();
        let is_alike = found.in_force().is_some_and(|before| before.counts_like(&next));
        let goes_on = hands_over && (former != 0 || is_alike);
        let is_change = record != found || copy.as_ref() != Some(&in_force);
        Ok(Self {
            path,
            record,
            own: text.to_owned(),
            own_version: config.corosync().map(|_| config.cluster().version()),
            in_force,
            outgoing,
            before,
            goes_on,
            is_change,
            changes_list,
            last_write: 0,
        })
    }

    /// The record after a reload from `running` to `config`, not written yet.
    pub fn reloaded(&self, running: &Config, config: &Config, text: &str) -> Result<Self, ElectorateError> {
        let (next, before) = (electorate_of(config), self.outgoing.as_ref().unwrap_or(running));
        if self.record.is_change(&next) && config.cluster().version() < before.cluster().version() {
            return Err(ElectorateError::Left);
        }
        let mut record = self.record.clone();
        if !record.is_confirmed() {
            record.rename(&next);
        }
        let record = record.start(&next).map_err(|error| refusal(error, &self.path))?;
        let outgoing = record.outgoing().map(|_| before.clone());
        Ok(Self {
            path: self.path.clone(),
            own: text.to_owned(),
            own_version: config.corosync().map(|_| config.cluster().version()),
            in_force: if outgoing.is_some() { &self.in_force } else { text }.to_owned(),
            changes_list: changes_list(outgoing.as_ref(), config),
            record,
            outgoing,
            before: Vec::new(),
            ..*self
        })
    }

    /// The text of the configuration that was loaded last.
    pub fn own_text(&self) -> &str {
        &self.own
    }

    /// Whether the change under way has another address list.
    pub const fn changes_list(&self) -> bool {
        self.changes_list
    }

    /// Has the record written in a while.
    pub fn save(&mut self, reserve: &Reserve) {
        self.last_write = reserve.write(self.path.clone(), self.text());
    }

    /// The number of the last [`Self::save`], for [`Reserve::is_written`].
    pub const fn last_write(&self) -> u64 {
        self.last_write
    }

    /// Whether this daemon could go on for one before it.
    pub const fn goes_on(&self) -> bool {
        self.goes_on
    }

    /// How views named the configurations of such a daemon, where that was not the present one.
    pub fn before(&self) -> &[u32] {
        &self.before
    }

    /// What is in force until a change is done, and whether this node has parted with it.
    pub fn outgoing(&self) -> Option<(&Config, bool)> {
        let (_, has_parted) = self.record.outgoing()?;
        Some((self.outgoing.as_ref()?, has_parted))
    }

    /// Has a change on disk.
    pub fn write(&self) -> Result<(), ElectorateError> {
        if !self.is_change {
            return Ok(());
        }
        StateFile::durable(&self.path)
            .write(&self.text())
            .map_err(|source| ElectorateError::Disk { path: self.path.clone(), source })
    }

    /// The present one is confirmed; the thread that writes has it on disk soon.
    pub fn confirm(&mut self, reserve: &Reserve) {
        self.record.confirm();
        (self.outgoing, self.changes_list) = (None, false);
        self.in_force.clone_from(&self.own);
        self.save(reserve);
    }

    /// This node has parted with what was in force; gives the number for [`Reserve::is_written`].
    pub fn part(&mut self, reserve: &Reserve) -> u64 {
        self.record.part();
        self.save(reserve);
        self.last_write
    }

    /// What the record says of the present one.
    pub fn standing(&self) -> Standing {
        self.record.standing()
    }

    fn text(&self) -> String {
        let next = self.own_version.filter(|_| self.outgoing.is_some());
        text(&self.record)
            + &next.map(|version| format!("{NEXT_VERSION}{version}\n")).unwrap_or_default()
            + if self.changes_list { LIST_CHANGES } else { "" }
            + CONFIGURATION
            + &self.in_force
    }
}

/// The record of a node that starts with this configuration; `known` is the one in force, if there is a copy of it.
fn start(
    mut record: Record,
    next: &Electorate,
    config: &Config,
    known: Option<&Config>,
    path: &Path,
) -> Result<Record, ElectorateError> {
    let has_parted = record.outgoing().is_some_and(|(_, has_parted)| has_parted);
    let in_force =
        record.in_force().filter(|in_force| *in_force != next && record.is_change(next) && !has_parted);
    let Some(has_same_voters) = in_force.map(|in_force| in_force.counts_like(next)) else {
        return record.start(next).map_err(|error| refusal(error, path));
    };
    let started = match known {
        // Without a copy of the configuration in force, this node cannot go on by it.
        None if has_same_voters => {
            record.rename(next);
            Ok(record)
        }
        None if record.is_confirmed() => return Err(ElectorateError::Unknown { path: path.to_owned() }),
        None => record.start(next),
        Some(known) => {
            let has_same_terms =
                (known.lease_us(), known.services()) == (config.lease_us(), config.services());
            // A record forgets what is long over; versions that only rise do not.
            let is_older = record.is_confirmed() && config.cluster().version() < known.cluster().version();
            if is_older && (has_same_terms || !has_same_voters) {
                Err(Unsafe::Left)
            } else if has_same_terms && record.is_confirmed() {
                record.start(next)
            } else {
                record.start_with_terms(next, Mutation::None)
            }
        }
    };
    started.map_err(|error| refusal(error, path))
}

fn refusal(error: Unsafe, path: &Path) -> ElectorateError {
    match error {
        Unsafe::Stranded(slots) => {
            let ids: Vec<_> = slots.iter().map(|slot| (u32::from(*slot) + 1).to_string()).collect();
            let word = if ids.len() == 1 { "node" } else { "nodes" };
            ElectorateError::Stranded { nodes: format!("{word} {}", ids.join(", ")) }
        }
        Unsafe::TooMany => ElectorateError::TooMany { path: path.to_owned() },
        Unsafe::Lasting => ElectorateError::Lasting,
        Unsafe::Left => ElectorateError::Left,
    }
}

fn text(record: &Record) -> String {
    let mut text = HEAD.to_owned();
    for (tenure, electorate) in &record.0 {
        let word = WORDS.iter().find(|(_, there)| there == tenure).map_or("new", |(word, _)| word);
        text.push_str(word);
        if electorate.config() != 0 {
            text.push_str(&format!(" config:{:x}", electorate.config()));
        }
        for (slot, votes) in electorate.votes() {
            text.push_str(&format!(" {}:{votes}", u32::from(*slot) + 1));
        }
        if let Some(Mark { digest, least }) = electorate.rule() {
            text.push_str(&format!(" rule:{digest:x}:{least}"));
        }
        text.push('\n');
    }
    text
}

fn read(path: &Path) -> Result<(Record, Option<String>), ElectorateError> {
    let disk = |source| ElectorateError::Disk { path: path.to_owned(), source };
    let Some(text) = StateFile::durable(path).read().map_err(disk)? else {
        return Ok((Record::default(), None));
    };
    // An older build kept no copy.
    let (lines, copy) = match text.find(CONFIGURATION) {
        Some(at) => (&text[..at], Some(text[at + CONFIGURATION.len()..].to_owned())),
        None => (&text[..], None),
    };
    let record = parse(lines.strip_suffix(LIST_CHANGES).unwrap_or(lines)).ok_or_else(|| {
        let found = text.chars().take(40).collect();
        ElectorateError::Spoiled { path: path.to_owned(), found }
    })?;
    Ok((record, copy))
}

fn parse(text: &str) -> Option<Record> {
    let mut entries = Vec::new();
    for line in text.strip_suffix('\n')?.lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split(' ');
        let word = words.next()?;
        let (_, tenure) = WORDS.iter().find(|(known, _)| *known == word)?;
        let (mut votes, mut rule, mut config) = (Vec::new(), None, 0);
        for pair in words {
            if let Some(id) = pair.strip_prefix("config:").filter(|_| votes.is_empty() && config == 0) {
                config = u32::from_str_radix(id, 16).ok().filter(|id| *id != 0)?;
                continue;
            }
            // The last word of a line.
            if rule.is_some() {
                return None;
            }
            if let Some((digest, least)) = pair.strip_prefix("rule:").and_then(|pair| pair.split_once(':')) {
                rule =
                    Some(Mark { digest: u64::from_str_radix(digest, 16).ok()?, least: least.parse().ok()? });
                continue;
            }
            let (id, count) = pair.split_once(':')?;
            let slot = id.parse::<u8>().ok()?.checked_sub(1).filter(|slot| usize::from(*slot) < NODES_MAX)?;
            // In the order of slots, each once: else it is not what was written.
            if votes.last().is_some_and(|(before, _)| *before >= slot) {
                return None;
            }
            votes.push((slot, count.parse::<u8>().ok()?));
        }
        entries.push((*tenure, Electorate::new(votes).marked(rule).of(config)));
    }
    let is_whole = (1..=ELECTORATES_KEPT).contains(&entries.len())
        && entries.iter().all(|(_, electorate)| !electorate.votes().is_empty());
    is_whole.then_some(Record(entries))
}

#[cfg(test)]
mod tests;
