//! What the event stream needs to know about a committed cluster configuration.

use ringbeat_cluster::state::{Entry, Place};
use ringbeat_control::Event;
use ringbeat_failover_node::events::config_change;
use ringbeat_policy::desired::Desired;

use crate::control::state::version;
use crate::messages::MainMessage;
use crate::sys::clock::wall_ns;

/// The messages for the main loop when `entry` replaces `before`. Notes count only where an operation holds or releases
/// resources. `shown` is the version under which the history lists the entry.
pub(super) fn config_events(
    before: Option<&Desired>,
    after: &Desired,
    entry: &Entry,
    shown: Place,
) -> impl Iterator<Item = MainMessage> + use<> {
    let has_other_alerts = before.map_or(&[][..], |before| &before.alerts) != after.alerts;
    let event: Option<Event> =
        config_change(before, after, &entry.change, version(shown), wall_ns() / 1_000_000);
    let alerts = has_other_alerts.then(|| MainMessage::Alerts(after.alerts.clone()));
    alerts.into_iter().chain(event.map(MainMessage::ConfigChanged))
}
