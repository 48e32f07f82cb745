//! What agents write down for good, and what the cluster remembers, on its way to the disks of a majority.
//!
//! It goes the way of every change of the cluster's state: made from the last version, and made anew if somebody else was faster.
//! What an action has written is committed before its end is told, as far as that can be: whoever acts next, on whatever node, then
//! finds it. Without a majority nothing waits for it; it is written as soon as there is one. For what the cluster remembers nothing
//! waits at all.
//!
//! Deliberately not here: what the notes mean; agents alone know that. When something is worth remembering; the machine says so,
//! again and again until it stands there.

use std::collections::BTreeMap;

use ringbeat_agents::Outcome;
use ringbeat_core::limits::STATE_TEXT_MAX;
use ringbeat_core::policy::desired::{Memory, Notes};
use ringbeat_core::state::{Change, OWN_AUTHOR, Standing};
use tokio::sync::oneshot::{Receiver, error::TryRecvError};

use crate::messages::{Answer, StateDoor};
use crate::sys::clock::wall_ns;

/// The end of an action waits no longer for what it has written, in ns.
const PATIENCE_NS: u64 = 4_000_000_000;
/// How often it is looked for an answer, in ns.
const LOOK_NS: u64 = 5_000_000;
/// The node, or none for the whole cluster, and the name.
type Place = (Option<String>, String);

/// Nothing comes about until nodes or their disks are back. While a view begins it is only a matter of milliseconds.
pub(super) const fn is_held_up(standing: Standing) -> bool {
    matches!(standing, Standing::Apart | Standing::Short(_))
}

#[derive(Default)]
pub(super) struct Ledger {
    /// What is not known to be committed.
    wanted: BTreeMap<Place, Option<String>>,
    /// The same of what the cluster remembers.
    memory: Option<Box<Memory>>,
    /// The answer to what was proposed.
    asked: Option<Receiver<Answer>>,
    /// Ends of actions, and until when they wait.
    waiting: Vec<(Outcome, u64)>,
}

impl Ledger {
    /// An agent wants this to be written down.
    pub(super) fn write(&mut self, node: Option<String>, name: String, value: Option<String>) {
        self.wanted.insert((node, name), value);
    }

    /// The cluster remembers this from now on.
    pub(super) fn remember(&mut self, memory: Box<Memory>) {
        self.memory = Some(memory);
    }

    fn has_nothing_to_write(&self) -> bool {
        self.wanted.is_empty() && self.memory.is_none()
    }

    /// Whether nothing is left that could be committed now.
    pub(super) fn is_idle(&self, state: &StateDoor) -> bool {
        self.has_nothing_to_write() || is_held_up(state.now().standing)
    }

    /// Keeps the end of an action back until what was written is committed. None: it does.
    pub(super) fn hold(&mut self, outcome: Outcome, state: &StateDoor, now_ns: u64) -> Option<Outcome> {
        if self.wanted.is_empty() || is_held_up(state.now().standing) {
            return Some(outcome);
        }
        self.waiting.push((outcome, now_ns + PATIENCE_NS));
        None
    }

    /// When it wants to be asked again, in ns.
    pub(super) fn next_timeout(&self, now_ns: u64) -> Option<u64> {
        let is_new = self.asked.is_none() && !self.has_nothing_to_write();
        if is_new { Some(now_ns) } else { (!self.waiting.is_empty()).then_some(now_ns + LOOK_NS) }
    }

    /// Proposes what is wanted. The ends of actions that wait no more.
    pub(super) fn poll(&mut self, state: &StateDoor, now_ns: u64) -> Vec<Outcome> {
        if self.has_nothing_to_write() && self.waiting.is_empty() {
            return Vec::new();
        }
        let answer = self.asked.as_mut().map_or(Err(TryRecvError::Empty), Receiver::try_recv);
        let answered = match answer {
            Err(TryRecvError::Empty) => Ok(()),
            Err(TryRecvError::Closed) => Err("the ring has stopped".to_owned()),
            Ok(Err(error)) => Err(error.to_string()),
            Ok(Ok(_)) => {
                // It came about, or somebody else was faster: the state shows it.
                self.asked = None;
                Ok(())
            }
        };
        let proposed =
            answered.and_then(|()| if self.asked.is_none() { self.propose(state) } else { Ok(()) });
        if let Err(why) = proposed {
            if !self.wanted.is_empty() {
                tracing::warn!(why, "cannot persist the attributes that agents set; they are lost");
            }
            if self.memory.is_some() {
                tracing::warn!(
                    why,
                    "cannot persist fail counts and fencing history; they are lost if all nodes restart"
                );
            }
            (self.asked, self.wanted, self.memory) = (None, BTreeMap::new(), None);
        }
        let is_held_up = is_held_up(state.now().standing);
        let is_over = |until_ns: u64| now_ns >= until_ns || is_held_up;
        let (done, waiting): (Vec<_>, Vec<_>) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition(|(_, until_ns)| self.wanted.is_empty() || is_over(*until_ns));
        self.waiting = waiting;
        if !done.is_empty() && !self.wanted.is_empty() {
            tracing::warn!("attributes that agents set are not persisted on a majority of the nodes yet");
        }
        done.into_iter().map(|(outcome, _)| outcome).collect()
    }

    fn propose(&mut self, state: &StateDoor) -> Result<(), String> {
        let last = state.now().committed.ok_or("there is no cluster configuration to store it in")?;
        let last_text = last.change.text();
        let (text, notes) = Notes::split(&last_text);
        let mut notes: Notes = toml::from_str(notes).map_err(|error| error.to_string())?;
        let mut names = Vec::new();
        self.wanted.retain(|(node, name), value| {
            if notes.find(node.as_deref(), name) == value.as_deref() {
                return false;
            }
            names.push(name.clone());
            let has_room = notes.note(node.as_deref(), name, value.as_deref());
            if !has_room {
                tracing::warn!(name, "cannot persist an attribute that an agent set: too many attributes");
            }
            has_room
        });
        if self.memory.as_ref().is_some_and(|memory| notes.memory == **memory) {
            self.memory = None;
        }
        if self.has_nothing_to_write() {
            return Ok(());
        }
        if let Some(memory) = &self.memory {
            notes.memory = Memory::clone(memory);
            names.push("fail counts and fencing history".to_owned());
        }
        let written = toml::to_string(&notes).map_err(|error| error.to_string())?;
        let mut reason = format!("persisted: {}", names.join(", "));
        reason.truncate(reason.floor_char_boundary(STATE_TEXT_MAX));
        self.asked = Some(state.propose(Change {
            from: last.version,
            author: OWN_AUTHOR.to_owned(),
            time_ms: wall_ns() / 1_000_000,
            reason,
            value: Notes::join(text, &written).into(),
        }));
        Ok(())
    }
}
