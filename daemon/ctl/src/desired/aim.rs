//! What a command is meant to bring about. A cluster can be healthy and idle without that.

use std::collections::BTreeSet;

use ringbeat_admin::edits::effective;
use ringbeat_admin::view::ClusterView;
use ringbeat_control::InstanceState;
use ringbeat_policy::desired::{Desired, Moment, Role};
use ringbeat_policy::hold::ResourceHold;
use ringbeat_policy::status::Status;
use serde::Serialize;

use crate::overview::Row;

/// The aim for the resources that a command names, or for all if it names none.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Aim<'a> {
    /// They run as the configuration says.
    Configured,
    Running,
    Stopped,
    On {
        node: &'a str,
        promoted: bool,
    },
    Off {
        node: &'a str,
        promoted: bool,
    },
}

/// A resource that misses the aim.
#[derive(Debug, Serialize)]
pub(crate) struct Obstacle {
    resource: String,
    node: Option<String>,
    pub(crate) text: String,
}

fn may_run(row: &Row) -> bool {
    row.node.is_some() && row.state != InstanceState::Stopped
}

impl Aim<'_> {
    pub(crate) fn obstacles(self, rows: &[Row]) -> Vec<Obstacle> {
        let is_on = |row: &Row, node: &str, promoted: bool| {
            may_run(row)
                && row.node.as_ref().is_some_and(|it| it.eq_ignore_ascii_case(node))
                && (!promoted || row.state == InstanceState::Promoted)
        };
        let is_reached = match self {
            Self::Configured => true,
            Self::Running => rows.iter().any(may_run),
            Self::On { node, promoted } => rows.iter().any(|it| is_on(it, node, promoted)),
            Self::Stopped | Self::Off { .. } => false,
        };
        let missed = rows.iter().filter(|row| match self {
            Self::Stopped => may_run(row),
            Self::Off { node, promoted } => is_on(row, node, promoted),
            _ => !is_reached,
        });
        let obstacles = missed.map(|row| {
            let place = row.node.as_ref().map(|it| format!(" on {it}")).unwrap_or_default();
            let why = if row.why.is_empty() {
                format!("; see `ringbeat why {}`", row.own())
            } else {
                format!(": {}", row.why)
            };
            Obstacle {
                resource: row.resource.clone(),
                node: row.node.clone(),
                text: format!("{} is {}{place}{why}", row.resource, row.state),
            }
        });
        obstacles.collect()
    }

    /// The promotable clones among `about`, or among all, that run without the primary that they should have.
    pub(crate) fn missing_primaries(self, view: &ClusterView, about: &[String]) -> Vec<Obstacle> {
        let (Ok(desired), Some(status), false) =
            (view.desired(), &view.status, matches!(self, Self::Stopped))
        else {
            return Vec::new();
        };
        if desired.is_trial() {
            return Vec::new();
        }
        let asked: BTreeSet<String> = about.iter().flat_map(|name| desired.primitives_of(name)).collect();
        let clones = desired.clones.iter().filter(|clone| clone.promotable && clone.promoted_max != Some(0));
        let missing = clones.flat_map(|clone| desired.primitives_of(&clone.name)).filter(|name| {
            let meta = effective(desired, name);
            let is_wanted = !matches!(meta.target_role, Some(Role::Stopped | Role::Unpromoted))
                && ResourceHold::of(&meta, desired.cluster.maintenance_mode).is_none();
            let has = |role: Role| status.instances.iter().any(|it| it.resource == *name && it.role == role);
            (about.is_empty() || asked.contains(name))
                && is_wanted
                && has(Role::Unpromoted)
                && !has(Role::Promoted)
        });
        let obstacle = |name: String| Obstacle {
            text: format!("{name} has no promoted instance; see `ringbeat explain {name}`"),
            resource: name,
            node: None,
        };
        missing.map(obstacle).collect()
    }
}

/// The instances of clones among `rows` that have failed since `began`, and do not run. No other node makes up for them.
pub(crate) fn failed_instances(
    desired: &Desired,
    status: &Status,
    rows: &[Row],
    began: Moment,
) -> Vec<Obstacle> {
    let failed = status
        .instances
        .iter()
        .filter(|it| it.start_failed && !it.role.is_active() && it.last_failure >= Some(began));
    let missed = failed.filter(|it| {
        desired.clone_of(&it.resource).is_some_and(|clone| clone.clone_max.is_none())
            && rows.iter().any(|row| row.own() == it.resource)
    });
    let obstacles = missed.map(|it| Obstacle {
        resource: it.resource.clone(),
        node: Some(it.node.clone()),
        text: format!("{} has failed to start on {}", it.resource, it.node),
    });
    obstacles.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn healthy_resources_can_miss_the_aim() {
        let rows = [
            ("n1", InstanceState::Promoted),
            ("n2", InstanceState::Unpromoted),
            ("n3", InstanceState::Stopped),
        ]
        .map(|(node, state)| Row {
            action: None,
            resource: "db".into(),
            within: Vec::new(),
            node: Some(node.into()),
            state,
            failures: 0,
            next: None,
            why: String::new(),
            is_well: true,
        });
        for (node, promoted, is_there) in
            [("n1", true, true), ("n2", true, false), ("N2", false, true), ("n3", false, false)]
        {
            assert_eq!(Aim::On { node, promoted }.obstacles(&rows).is_empty(), is_there);
            assert_eq!(Aim::Off { node, promoted }.obstacles(&rows).is_empty(), !is_there);
        }
        assert_eq!([Aim::Running, Aim::Stopped].map(|it| it.obstacles(&rows).len()), [0, 2]);
        assert_eq!([Aim::Running, Aim::Stopped].map(|it| it.obstacles(&rows[2..]).len()), [1, 0]);
    }
}
