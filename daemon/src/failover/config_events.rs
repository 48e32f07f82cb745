//! What the event stream needs to know about a committed cluster configuration.

use ringbeat_control::Event;
use ringbeat_core::policy::desired::{Desired, Notes};
use ringbeat_core::state::{Entry, Place};

use crate::messages::MainMessage;
use crate::state::version;
use crate::sys::clock::wall_ns;

/// The first configuration that a daemon sees counts as a change if it is younger than this, in ms. An older one is only loaded.
const FRESH_MS: u64 = 2000;

/// The messages for the main loop when `entry` replaces `before`. Notes count only where an operation holds or releases
/// resources. `shown` is the version under which the history lists the entry.
pub(super) fn config_events(
    before: Option<&Desired>,
    after: &Desired,
    entry: &Entry,
    shown: Place,
) -> impl Iterator<Item = MainMessage> + use<> {
    let has_other_alerts = before.map_or(&[][..], |before| &before.alerts) != after.alerts;
    let change = &entry.change;
    let is_changed = match before {
        Some(before) => !before.wants_the_same(after),
        None => {
            after.notes == Notes::default() && (wall_ns() / 1_000_000).abs_diff(change.time_ms) < FRESH_MS
        }
    };
    let event = || Event::ConfigChanged {
        version: version(shown),
        author: change.author.clone(),
        reason: change.reason.clone(),
    };
    let alerts = has_other_alerts.then(|| MainMessage::Alerts(after.alerts.clone()));
    alerts.into_iter().chain(is_changed.then(|| MainMessage::ConfigChanged(event())))
}
