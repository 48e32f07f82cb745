//! The commands that read a node's event history: `events` and `why`.

pub(crate) mod events;
pub(crate) mod why;

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use ringbeat_admin::{event_filter, event_log};
use ringbeat_control::{EventLogReport, EventRecord, Request};

use crate::cluster::Cluster;
use crate::failure::Failure;

/// The log on disk, completed by the daemon's memory. If the daemon is down, the log alone.
pub(crate) fn load(cluster: &Cluster<'_>) -> Result<Vec<EventRecord>, Failure> {
    let mut client = match cluster.client() {
        Ok(client) => client,
        Err(failure) => {
            let Ok(config) = crate::node_config::load(cluster.config) else { return Err(failure) };
            let logged = event_log::read(&event_log::directory(config.cluster().state())).unwrap_or_default();
            if logged.is_empty() {
                return Err(failure);
            }
            cluster.output.warn("the daemon does not answer; this is its event log on disk");
            return Ok(logged);
        }
    };
    let EventLogReport { directory, error, .. } = client.ask(Request::EventLog)?;
    if let Some(error) = error {
        cluster.output.warn(&format!("the event log is incomplete, because it cannot be written: {error}"));
    }
    let logged = event_log::read(&directory).unwrap_or_else(|error| {
        cluster.output.warn(&match error.kind() {
            std::io::ErrorKind::PermissionDenied => {
                "only root can read this node's events from before the daemon's start".to_owned()
            }
            _ => format!("cannot read the event log in {}: {error}", directory.display()),
        });
        Vec::new()
    });
    Ok(event_log::merge(logged, client.events(None, None)?))
}

/// The resources that a name stands for: itself, unless the cluster configuration makes it a group or a clone.
fn resources_of(cluster: &Cluster<'_>, name: &str) -> Vec<String> {
    event_filter::resources_of(&cluster.desired().unwrap_or_default(), name)
}

fn parse_time(text: &str) -> Result<Timestamp, String> {
    event_filter::parse_time(text, &ZonedDateTime::now())
}

/// An event's time in the local time zone, to the millisecond.
pub(crate) fn local_time(wall: &str) -> String {
    let local = |time: Timestamp| {
        time.to_zoned_datetime(TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S%.3f").to_string()
    };
    wall.parse().map_or_else(|_| crate::table::one_line(wall), local)
}
