//! What runs where, and why something does not: what is true beside what is wanted.
//!
//! The planner says what comes next and why, on the same two texts as the daemon's. Deliberately not here: how it is printed.

use ringbeat_control::{ActReport, FailedAction, FailoverReport, FenceDeviceReport};
use ringbeat_core::policy::desired::{Action, Desired, Fence};
use ringbeat_core::policy::plan;
use ringbeat_core::policy::plan::{Placement, Plan, Task};
use ringbeat_core::policy::status::{Instance, Migration, NodeState, Status};
use serde::Serialize;

use crate::desired::edits::effective;
use crate::desired::outlook::{is_felt, is_stopped, named};
use crate::failed_actions;
use crate::stale::Stale;

const NO_QUORUM: &str = "no quorum; it may run on other nodes";
const NO_RING: &str = "the ring is not operational; see `ringbeat status`";

/// The cluster's resources on one page.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Overview {
    pub(crate) standing: String,
    pub(crate) coordinator: Option<String>,
    pub(crate) version: Option<String>,
    /// Why this node runs nothing, if there is a reason.
    pub(crate) trouble: Option<String>,
    /// What this node is doing.
    pub(crate) acts: Vec<ActReport>,
    /// Whether everybody has said what they run.
    pub(crate) is_known: bool,
    pub(crate) resources: Vec<Row>,
    pub(crate) quorate: bool,
    /// Why all this may be out of date.
    pub(crate) stale: Option<String>,
    /// The failures that still count.
    pub(crate) failed_actions: Vec<FailedAction>,
    /// The last test of each fence device, from each node that tests it.
    pub(crate) fence_devices: Vec<FenceDeviceReport>,
}

/// A resource, or a copy of one, on a node; without a node if it runs nowhere.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Row {
    /// With the number of its copy, as in `web:1`.
    pub(crate) resource: String,
    /// The groups, clones and tags that it is in.
    pub(crate) within: Vec<String>,
    pub(crate) node: Option<String>,
    /// `started`, `unpromoted`, `promoted`, `stopped`; `failed`; `failing`: its node is restarting it; `gated`: it runs behind a closed gate;
    /// `lost`: it may still run on a lost node; `unknown`.
    pub(crate) state: &'static str,
    /// Since the last cleanup.
    pub(crate) failures: u32,
    /// What is being done to it, or will be next.
    pub(crate) next: Option<String>,
    /// Why it is so, where there is something to say.
    pub(crate) why: String,
    /// It is as it is wanted.
    pub(crate) is_well: bool,
}

impl Row {
    /// Its own name, without the number of the copy.
    pub(crate) fn own(&self) -> String {
        self.resource.split_once(':').map_or(self.resource.as_str(), |(own, _)| own).to_owned()
    }

    /// Whether a failure is one of this resource on this node.
    pub(crate) fn has_failed_by(&self, failure: &FailedAction) -> bool {
        self.resource == failure.resource && self.node.as_ref() == Some(&failure.node)
    }

    /// Whether a name stands for it.
    pub(crate) fn is_of(&self, name: &str) -> bool {
        self.own() == name || self.within.iter().any(|outer| outer == name)
    }
}

impl Overview {
    pub(crate) fn new(
        desired: &Desired,
        report: FailoverReport,
        status: Option<&Status>,
        stale: Option<&Stale>,
    ) -> Self {
        // Without a committed configuration the status is blank, and without a ring it is that of an earlier view.
        let is_blank = stale.is_some() && report.version.is_none();
        let is_apart = report.standing == "apart";
        let status = status.filter(|_| !is_blank && !is_apart);
        let mut resources =
            status.map_or_else(|| unknown(desired, &report, stale), |status| rows(desired, status));
        let failed_actions =
            status.map(|status| failed_actions::current(&report, status)).unwrap_or_default();
        mark_failing(&mut resources, &failed_actions);
        Self {
            resources,
            failed_actions,
            fence_devices: report.fence_devices,
            quorate: stale != Some(&Stale::NoQuorum),
            stale: stale.map(Stale::reason).or_else(|| is_apart.then(|| NO_RING.to_owned())),
            is_known: status.is_some(),
            standing: match stale {
                Some(Stale::NoQuorum) if report.standing == "empty" => "no quorum".to_owned(),
                Some(_) if report.standing == "empty" => "reporting".to_owned(),
                _ => report.standing,
            },
            coordinator: report.coordinator,
            version: report.version,
            trouble: report.trouble,
            acts: report.acts,
        }
    }

    /// Everything that should run does.
    pub(crate) fn is_well(&self) -> bool {
        self.trouble.is_none() && self.stale.is_none() && self.resources.iter().all(|row| row.is_well)
    }
}

/// A service that its node is restarting counts as running in the status.
pub(crate) fn mark_failing(rows: &mut [Row], failures: &[FailedAction]) {
    for failure in failures.iter().filter(|failure| failure.is_restarting) {
        for row in rows.iter_mut().filter(|row| row.has_failed_by(failure) && row.state == "started") {
            (row.state, row.is_well) = ("failing", false);
            row.why = format!("{}; its node is restarting it", failure.reason);
        }
    }
}

fn unknown(desired: &Desired, report: &FailoverReport, stale: Option<&Stale>) -> Vec<Row> {
    let why = match report.standing.as_str() {
        FailoverReport::UNSEEN => "this is a witness",
        _ if stale == Some(&Stale::NoQuorum) => NO_QUORUM,
        "apart" => NO_RING,
        _ => "not all members have said yet what they run",
    };
    let row = |name: &String| Row {
        resource: name.clone(),
        within: around(desired, name),
        node: None,
        state: "unknown",
        failures: 0,
        next: None,
        why: why.to_owned(),
        is_well: false,
    };
    desired.resources.iter().map(|resource| row(&resource.name)).collect()
}

/// A row for each place where something runs, has failed, or will run; and for what runs nowhere.
pub(crate) fn rows(desired: &Desired, status: &Status) -> Vec<Row> {
    let plan = plan(desired, status);
    let mut names: Vec<&str> = plan.placements.iter().map(|placement| placement.resource.as_str()).collect();
    names.dedup();
    names.iter().flat_map(|name| Scene { desired, status, plan: &plan, name }.rows()).collect()
}

/// One resource with all its copies.
struct Scene<'a> {
    desired: &'a Desired,
    status: &'a Status,
    plan: &'a Plan,
    name: &'a str,
}

impl Scene<'_> {
    fn rows(&self) -> Vec<Row> {
        let instances = self.status.instances.iter().filter(|instance| instance.resource == self.name);
        let placements: Vec<&Placement> = self.plan.of(self.name).collect();
        let runs = instances.clone().any(|instance| instance.role.is_active());
        let has_place = placements.iter().any(|placement| placement.node.is_some());
        let shown: Vec<&Instance> = instances
            .filter(|it| {
                it.role.is_active() || it.fail_count > 0 || it.failed.is_some() || it.in_flight.is_some()
            })
            .collect();
        let mut rows: Vec<Row> = shown.iter().map(|it| self.of_instance(it, &placements, runs)).collect();
        for placement in &placements {
            let Some(node) = &placement.node else { continue };
            let is_shown =
                |it: &&Instance| it.node == *node && (it.copy.is_none() || it.copy == placement.copy);
            if !shown.iter().any(is_shown) {
                let next = self.next(node, placement.copy);
                rows.push(self.row((Some(node), placement.copy), "stopped", next, &placement.reason));
            }
        }
        // Copies without a node are no fault while others run: there are as many as there can be.
        let is_configured = self.desired.resources.iter().any(|resource| resource.name == self.name);
        if let Some(first) = placements.first().filter(|_| !runs && !has_place && is_configured) {
            // The absent nodes may have quorum.
            let is_unknown = !self.status.quorate
                && !is_stopped(self.desired, self.name)
                && self.status.nodes.iter().any(|node| node.state != NodeState::Online);
            let (state, why) = if is_unknown { ("unknown", NO_QUORUM) } else { ("stopped", &*first.reason) };
            rows.push(self.row((None, None), state, None, why));
        }
        rows
    }

    fn of_instance(&self, instance: &Instance, placements: &[&Placement], runs: bool) -> Row {
        let node = &instance.node;
        let state = self.status.nodes.iter().find(|known| known.name == *node).map(|known| known.state);
        let is_lost = matches!(state, Some(NodeState::Unclean | NodeState::Unseen));
        let place = placements.iter().find(|placement| {
            placement.node.as_ref() == Some(node)
                && (instance.copy.is_none() || placement.copy == instance.copy)
        });
        let next = match instance.in_flight {
            Some(action) if !matches!(action, Action::Monitor | Action::Notify) => {
                let why = self.next(node, instance.copy).map(|(_, why)| why);
                Some((format!("{} under way", action.word()), why.unwrap_or_default()))
            }
            _ => self.next(node, instance.copy),
        };
        let is_active = instance.role.is_active();
        let word = match instance.role {
            _ if is_active && is_lost => "lost",
            _ if instance.failed.is_some()
                && (is_active || !runs && !is_stopped(self.desired, self.name)) =>
            {
                "failed"
            }
            _ if instance.migration.is_some_and(Migration::is_partial) => "migrating",
            _ if is_active && self.is_gated(instance) => "gated",
            role => role.word(),
        };
        let reason = match place {
            _ if word == "gated" => "its node's gate is closed, so it serves no client".to_owned(),
            Some(place) => place.reason.clone(),
            None if is_active => placements.first().map(|place| place.reason.clone()).unwrap_or_default(),
            None => format!("it failed here; `ringbeat resource cleanup {}` forgets that", self.name),
        };
        let mut row = self.row((Some(node), instance.copy), word, next, &reason);
        row.failures = instance.fail_count;
        if !is_active && runs {
            // It runs elsewhere.
            row.is_well = row.next.is_none();
        } else if word == instance.role.word() && is_active && row.next.is_none() {
            row.is_well = true;
            if !self.is_left_alone(node) {
                row.why.clear();
            }
        }
        row
    }

    fn row(
        &self,
        (node, copy): (Option<&String>, Option<u32>),
        state: &'static str,
        next: Option<(String, String)>,
        reason: &str,
    ) -> Row {
        let (next, why) = next.unzip();
        Row {
            resource: named(self.name, copy),
            within: around(self.desired, self.name),
            node: node.cloned(),
            state,
            failures: 0,
            is_well: state == "stopped" && next.is_none() && is_stopped(self.desired, self.name),
            next,
            why: why.unwrap_or_else(|| reason.to_owned()),
        }
    }

    /// The first thing that the plan does to it there, and why.
    fn next(&self, node: &str, copy: Option<u32>) -> Option<(String, String)> {
        let of_node = self.plan.steps.iter().filter(|step| step.node == node && is_felt(step.task));
        let mut own = of_node.filter(|step| match &step.resource {
            None => step.task == Task::Fence,
            Some(resource) => resource == self.name && (copy.is_none() || step.copy == copy),
        });
        let step = own.next()?;
        let starts_again = own.any(|step| step.task == Task::Start);
        let what = match step.task {
            Task::Fence => "fence its node".to_owned(),
            Task::Stop if starts_again => "restart".to_owned(),
            task => task.to_string(),
        };
        Some((what, step.reason.clone()))
    }

    /// Whether it depends on the lease, and its node has none or has not opened its gate.
    fn is_gated(&self, instance: &Instance) -> bool {
        let Status { quorate, majority, pair, nodes, .. } = self.status;
        let is_closed = !quorate || !majority || nodes.iter().any(|it| it.name == instance.node && it.silent);
        let is_leased = || {
            let resource = self.desired.resources.iter().find(|resource| resource.name == self.name);
            let kind = resource.and_then(|resource| self.desired.whole(resource).kind);
            self.desired.fence(kind, effective(self.desired, self.name).fence, *pair) == Fence::Lease
        };
        is_closed && !instance.unleased && is_leased()
    }

    /// Whether the cluster does not look after it there.
    fn is_left_alone(&self, node: &str) -> bool {
        let meta = effective(self.desired, self.name);
        meta.is_managed == Some(false)
            || meta.maintenance == Some(true)
            || self.desired.cluster.maintenance_mode
            || self.desired.nodes.iter().any(|wanted| wanted.name == node && wanted.maintenance)
    }
}

/// The groups, clones and tags that a resource is in.
fn around(desired: &Desired, name: &str) -> Vec<String> {
    let mut outer: Vec<String> = Vec::new();
    let is_in = |members: &[String], outer: &[String]| {
        members.iter().any(|member| member == name || outer.iter().any(|outer| outer == member))
    };
    outer.extend(desired.groups.iter().filter(|it| is_in(&it.members, &[])).map(|it| it.name.clone()));
    let clones: Vec<String> = desired
        .clones
        .iter()
        .filter(|it| is_in(std::slice::from_ref(&it.of), &outer))
        .map(|it| it.name.clone())
        .collect();
    outer.extend(clones);
    let tags: Vec<String> =
        desired.tags.iter().filter(|it| is_in(&it.members, &outer)).map(|it| it.name.clone()).collect();
    outer.extend(tags);
    outer
}

/// How many resources run on a node.
pub(crate) fn count_on(status: &Status, node: &str) -> usize {
    let is_there = |instance: &&Instance| instance.node == node && instance.role.is_active();
    status.instances.iter().filter(is_there).count()
}

#[cfg(test)]
mod tests {
    use ringbeat_core::policy::scene::{beginning, settle};
    use ringbeat_core::policy::status::Failed;

    use super::*;
    use crate::render::{self, assert_golden};
    use crate::table::Screen;

    const WANTED: &str = r#"
[[resource]]
name = "db"
kind = "ocf"
agent = "heartbeat:pgsql"
[[resource]]
name = "web"
kind = "service"
parameters = { command = "/usr/bin/web" }
[[resource]]
name = "log"
kind = "service"
parameters = { command = "/usr/bin/log" }
[[resource]]
name = "old"
kind = "service"
parameters = { command = "/usr/bin/old" }
meta = { target_role = "stopped" }
[[clone]]
name = "logs"
of = "log"
[[colocation]]
name = "web-with-db"
resource = "web"
with = "db"
"#;

    fn page(desired: &Desired, status: &Status) -> String {
        let report = FailoverReport {
            standing: "working".to_owned(),
            coordinator: Some("n1".to_owned()),
            version: Some("7.1.2".to_owned()),
            ..FailoverReport::default()
        };
        let stale = (!status.quorate).then_some(Stale::NoQuorum);
        render::overview(&Overview::new(desired, report, Some(status), stale.as_ref()), Screen::PIPE)
    }

    /// `golden/resources.txt`
    #[test]
    fn golden() {
        let mut desired: Desired = toml::from_str(WANTED).expect("a desired state");
        let (_, status) = settle(&desired, beginning(["n1", "n2"]));
        let mut text = format!("all is well\n{}", page(&desired, &status));
        assert!(rows(&desired, &status).iter().all(|row| row.is_well), "{text}");

        let mut failing = status.clone();
        for instance in failing.instances.iter_mut().filter(|instance| instance.resource == "db") {
            instance.failed = Some(Failed { action: Action::Monitor, interval_ms: 0 });
            instance.fail_count = 2;
        }
        text.push_str(&format!("\nits monitor says that db has failed\n{}", page(&desired, &failing)));
        assert!(!rows(&desired, &failing).iter().all(|row| row.is_well));

        let mut lost = status.clone();
        lost.nodes[0].state = NodeState::Unclean;
        text.push_str(&format!("\nn1 is lost\n{}", page(&desired, &lost)));

        let mut stopping = status.clone();
        for instance in stopping.instances.iter_mut().filter(|instance| instance.resource == "web") {
            instance.in_flight = Some(Action::Stop);
        }
        text.push_str(&format!("\nweb is being stopped\n{}", page(&desired, &stopping)));

        desired.cluster.maintenance_mode = true;
        text.push_str(&format!("\nnobody looks after them\n{}", page(&desired, &status)));
        desired.cluster.maintenance_mode = false;

        let mut gated = status.clone();
        gated.nodes[0].silent = true;
        text.push_str(&format!("\nthe gate of n1 is closed\n{}", page(&desired, &gated)));

        let mut alone = status;
        alone.quorate = false;
        let (_, alone) = settle(&desired, alone);
        text.push_str(&format!("\nwithout quorum\n{}", page(&desired, &alone)));
        assert_golden("resources.txt", &text);
    }

    #[test]
    fn a_row_is_found_by_what_it_is_in() {
        let desired: Desired = toml::from_str(WANTED).expect("a desired state");
        let (_, status) = settle(&desired, beginning(["n1", "n2"]));
        let of = |name: &str| rows(&desired, &status).iter().filter(|row| row.is_of(name)).count();
        assert_eq!((of("logs"), of("log"), of("db"), of("nothing")), (2, 2, 1, 0));
    }
}
