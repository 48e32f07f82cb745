//! The gate of services: one for all that the desired state runs on this node under a lease.
//!
//! No view gives it to anybody: who runs what is agreed on by the members of a view, after it is installed, and no two of
//! them run the same. So each node has its own gate open, and what has to hold is that a node whose services may have been
//! started elsewhere does not pass before it has been asked. `docs/design/lease.md` has the rule and the proof.
//!
//! Deliberately not here: who runs what, and who was in front; the failover's and membership's.

use super::{ALONE_FROM_NS, FRONT, GATES, GENERATION_LAST, Installation, Rule, Stamped, UNTIL, Words};
use super::{installed, serving};
use crate::limits::{SERVICE_GATE, SHUT_GATE};
use crate::view::View;

/// Whether the gate may open, and behind it until when a lease that was carried over lasts.
const GATE: usize = GATES + 2 * SERVICE_GATE;
/// Gates that no view gives to anybody.
const NOBODYS: u64 = 1 << SERVICE_GATE | 1 << SHUT_GATE;

/// Opens the gate under `view`: all its members have said in it what they run, and nothing that runs here runs elsewhere.
/// Packets pass once a quorum grants. False if another view is installed by now: then all have to be asked again.
///
/// Only the thread that installs views may call it, and never after a release.
pub fn open_services<R: Rule, W: Words>(words: &W, view: &View) -> bool {
    let is_installed = installed(words) == *view || !R::OPEN_INSTALLED;
    if is_installed && view.is_some() && words.load(GATE) == 0 {
        // What was carried over ended with the gate: only grants that come under this view open it.
        words.store(GATE, 1);
    }
    is_installed && view.is_some()
}

/// Whether a service that is started under `view` may be put behind the gate: the view is installed, and grants of its own
/// have taken the place of any lease that was carried over. Others may live on that one; the former holder of what is
/// started now may, too, until these grants begin. Any thread may ask.
pub fn admits<R: Rule, W: Words>(words: &W, view: &View, now_ns: u64) -> bool {
    let serving = serving(words);
    let (until, carried_us) = (Stamped(words.load(UNTIL)), words.load(GATE + 1));
    let is_granted = until.generation() == serving.generation && until.us() > carried_us;
    let is_alone = now_ns >= words.load(ALONE_FROM_NS);
    // An installation writes the last of these first: what was read before belongs together.
    serving.generation != 0
        && serving.view == *view
        && (is_granted || is_alone || !R::ADMIT_AFRESH)
        && words.load(GENERATION_LAST) == serving.generation
}

/// The epoch of the last view with a quorum of votes that was installed here, by this daemon or one before it; 0 for none. What
/// a node says with its announcements, and is held against.
pub fn front<W: Words>(words: &W) -> u64 {
    words.load(FRONT)
}

/// The gates that are this node's under the new view, as far as is known before leases are carried over.
pub(super) fn kept<R: Rule, W: Words>(words: &W, new: &Installation<'_>) -> u64 {
    let stays = words.load(GATE) != 0 && (new.keeps || !R::KEEP_IN_FRONT);
    new.owned & !NOBODYS | u64::from(stays) << SERVICE_GATE
}

/// Whether any lease has come since the gate was opened, now that what there was is carried over. If none has, a former
/// holder may not have been waited for yet.
pub(super) fn was_leased<R: Rule, W: Words>(words: &W) -> bool {
    words.load(GATE + 1) != 0 || !R::KEEP_LEASED
}

/// Notes the new view, if its members could grant a lease.
pub(super) fn step_forward<W: Words>(words: &W, new: &Installation<'_>) {
    if new.ballot.has_quorum(new.view.members) {
        words.store(FRONT, new.view.epoch);
    }
}
