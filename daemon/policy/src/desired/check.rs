//! What is wrong with a desired state beyond its form: names that mean nothing, or two things; what contradicts
//! itself; what is too much.
//!
//! All faults are told at once, each with the place, what is wrong, and what to do. Deliberately not here: whether an
//! agent is installed or its parameters are right; only the nodes know that.

mod constraints;
mod groups;
mod lease;
mod operations;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{Desired, Fence, Kind, Resource, Value};

/// Resources, groups and clones in all.
pub const RESOURCES_MAX: usize = 4096;
/// Constraints in all.
pub const CONSTRAINTS_MAX: usize = 16_384;
/// Fence devices, and levels of them.
pub const DEVICES_MAX: usize = 1024;
/// Members of a group, a tag or a set.
pub const MEMBERS_MAX: usize = 1024;
/// Copies of a clone: some for each of 64 nodes.
pub const COPIES_MAX: u32 = 1024;
/// Bytes of a name.
pub const NAME_BYTES_MAX: usize = 64;
/// Parameters of a resource, attributes of a node.
pub const VALUES_MAX: usize = 256;
/// Bytes of one value.
pub const VALUE_BYTES_MAX: usize = 65_536;
/// Operations of a resource.
pub const OPERATIONS_MAX: usize = 64;
/// Conditions within conditions.
pub const RULE_DEPTH_MAX: usize = 8;
/// The shortest time of a watchdog, in ms: devices count whole seconds.
const WATCHDOG_MS_MIN: u64 = 2000;

/// One fault of a desired state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fault {
    /// Where it is: `resource web`, `order 3 (web-after-db)`.
    pub place: String,
    /// What is wrong.
    pub what: String,
    /// What to do about it.
    pub hint: String,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}; {}", self.place, self.what, self.hint)
    }
}

impl std::error::Error for Fault {}

impl Desired {
    /// All faults, in the order of the file; none is a state that can be planned for.
    ///
    /// `nodes` are the names of the cluster's nodes. With none it is a state that is in force already: names of nodes are not looked
    /// at, nor what can be carried out and was only never meant; else a new build would not go on with what an older one took.
    pub fn check(&self, nodes: &[&str]) -> Vec<Fault> {
        let mut check = Check { desired: self, nodes, faults: Vec::new(), names: BTreeMap::new() };
        check.sizes();
        check.cluster();
        check.watchdog();
        check.agent_environment();
        check.names();
        check.nodes();
        for template in &self.templates {
            check.resource("template", template);
        }
        for resource in &self.resources {
            check.resource("resource", resource);
        }
        check.groups();
        check.clones();
        check.uncolocated_groups();
        check.clone_minimums();
        check.addresses();
        check.tags();
        check.constraints();
        check.devices();
        check.reaches();
        check.alerts();
        check.tracks();
        check.notify_scripts();
        check.faults
    }
}

/// What a name stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Named {
    Template,
    Resource,
    Group,
    Clone,
    Tag,
}

impl Named {
    fn word(self) -> &'static str {
        match self {
            Self::Template => "template",
            Self::Resource => "resource",
            Self::Group => "group",
            Self::Clone => "clone",
            Self::Tag => "tag",
        }
    }
}

pub(super) struct Check<'a> {
    pub(super) desired: &'a Desired,
    pub(super) nodes: &'a [&'a str],
    faults: Vec<Fault>,
    names: BTreeMap<&'a str, Named>,
}

impl<'a> Check<'a> {
    pub(super) fn fault(&mut self, place: &str, what: impl Into<String>, hint: impl Into<String>) {
        self.faults.push(Fault { place: place.to_string(), what: what.into(), hint: hint.into() });
    }

    fn sizes(&mut self) {
        let desired = self.desired;
        let resources =
            desired.resources.len() + desired.groups.len() + desired.clones.len() + desired.templates.len();
        let constraints = desired.locations.len() + desired.colocations.len() + desired.orders.len();
        for (count, most, what) in
            [(resources, RESOURCES_MAX, "resources"), (constraints, CONSTRAINTS_MAX, "constraints")]
        {
            if count > most {
                self.fault(
                    "cluster configuration",
                    format!("{count} {what}"),
                    format!("the limit is {most}"),
                );
            }
        }
    }

    /// Under such limits some things would never be done.
    fn cluster(&mut self) {
        if !self.is_new() {
            return;
        }
        let cluster = &self.desired.cluster;
        if cluster.migration_limit == Some(0) {
            let hint = "set migration_limit to 1 or more, or remove it for no limit";
            self.fault("cluster", "migration_limit = 0 would block every live migration", hint);
        }
        let times = [
            (
                "operation_timeout_ms",
                cluster.operation_timeout_ms.unwrap_or(super::DEFAULT_TIMEOUT_MS),
                "an operation",
            ),
            ("stonith_timeout_ms", cluster.stonith_timeout_ms, "a fence agent"),
        ];
        for (name, _, who) in times.into_iter().filter(|(_, time_ms, _)| *time_ms == 0) {
            self.fault("cluster", format!("the timeout of {who} is 0"), format!("{name} must be 1 or more"));
        }
    }

    /// Others take over once this time has passed, and a device is set to half of it, in whole seconds.
    fn watchdog(&mut self) {
        let wanted_ms = self.desired.cluster.stonith_watchdog_timeout_ms;
        if self.is_new() && (1..WATCHDOG_MS_MIN).contains(&wanted_ms) {
            let what = format!("a watchdog cannot reset a node within {wanted_ms} ms");
            let hint = format!(
                "stonith_watchdog_timeout_ms is in ms and must be at least {WATCHDOG_MS_MIN}: for 10 s \
                 write 10000"
            );
            self.fault("cluster", what, hint);
        }
    }

    /// Somebody wants it from now on.
    fn is_new(&self) -> bool {
        !self.nodes.is_empty()
    }

    fn names(&mut self) {
        let desired = self.desired;
        let templates = desired.templates.iter().map(|template| (template.name.as_str(), Named::Template));
        let resources = desired.resources.iter().map(|resource| (resource.name.as_str(), Named::Resource));
        let groups = desired.groups.iter().map(|group| (group.name.as_str(), Named::Group));
        let clones = desired.clones.iter().map(|clone| (clone.name.as_str(), Named::Clone));
        let tags = desired.tags.iter().map(|tag| (tag.name.as_str(), Named::Tag));
        for (name, named) in templates.chain(resources).chain(groups).chain(clones).chain(tags) {
            let place = format!("{} {name}", named.word());
            self.name(&place, name);
            if let Some(before) = self.names.insert(name, named) {
                let what = format!("the name is taken by a {}", before.word());
                self.fault(
                    &place,
                    what,
                    "every resource, group, clone, template and tag needs a unique name",
                );
            }
        }
        let locations = desired.locations.iter().map(|it| ("location", it.name.as_str()));
        let colocations = desired.colocations.iter().map(|it| ("colocation", it.name.as_str()));
        let orders = desired.orders.iter().map(|it| ("order", it.name.as_str()));
        let mut seen = BTreeSet::new();
        for (word, name) in locations.chain(colocations).chain(orders) {
            let place = format!("{word} {name}");
            self.name(&place, name);
            if !seen.insert(name) {
                self.fault(
                    &place,
                    "the name is taken by another constraint",
                    "give each constraint a unique name",
                );
            }
        }
    }

    pub(super) fn name(&mut self, place: &str, name: &str) {
        let fits = |char: char| char.is_ascii_alphanumeric() || matches!(char, '-' | '_' | '.');
        if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.chars().all(fits) {
            let hint = format!("use 1 to {NAME_BYTES_MAX} of a-z, A-Z, 0-9, '-', '_' and '.'");
            self.fault(place, format!("`{name}` is not a valid name"), hint);
        }
    }

    fn nodes(&mut self) {
        let mut seen = BTreeSet::new();
        for node in &self.desired.nodes {
            let place = format!("node {}", node.name);
            self.node(&place, &node.name);
            if !seen.insert(&node.name) {
                self.fault(&place, "the node is listed twice", "merge its settings into one [[node]]");
            }
            self.values(&place, &node.attributes);
            if let Some((name, _)) = node.utilization.iter().find(|(_, room)| **room < 0) {
                self.fault(&place, format!("utilization `{name}` is less than 0"), "use 0 or more");
            }
        }
    }

    pub(super) fn node(&mut self, place: &str, name: &str) {
        if !self.nodes.is_empty() && !self.nodes.contains(&name) {
            let hint = format!("the nodes are {}", self.nodes.join(", "));
            self.fault(place, format!("there is no node `{name}`"), hint);
        }
    }

    pub(super) fn values(&mut self, place: &str, values: &BTreeMap<String, Value>) {
        if values.len() > VALUES_MAX {
            self.fault(place, format!("{} values", values.len()), format!("the limit is {VALUES_MAX}"));
        }
        for (name, value) in values {
            if value.size() > VALUE_BYTES_MAX {
                self.fault(
                    place,
                    format!("`{name}` is too long"),
                    format!("the limit is {VALUE_BYTES_MAX} bytes"),
                );
            }
            if name.is_empty() || value.list().iter().any(|text| text.contains('\0')) {
                self.fault(
                    place,
                    format!("`{name}` has an empty name, or a zero byte in its value"),
                    "give it a name, and remove any zero byte",
                );
            }
        }
    }

    fn resource(&mut self, word: &str, resource: &'a Resource) {
        let place = format!("{word} {}", resource.name);
        let mut whole = Cow::Borrowed(resource);
        if let Some(name) = &resource.template {
            match self.desired.templates.iter().find(|template| template.name == *name) {
                Some(_) if word == "template" => {
                    self.fault(
                        &place,
                        "a template cannot use another template",
                        "remove `template`, and copy its settings here",
                    );
                }
                Some(template) => {
                    whole = Cow::Owned(resource.over(template));
                    self.inherited(&place, resource, template, &whole);
                }
                None => self.fault(
                    &place,
                    format!("there is no template `{name}`"),
                    "add it, or correct the name",
                ),
            }
        }
        self.values(&place, &resource.parameters);
        if resource.meta.fence == Some(Fence::Lease) {
            self.lease(&place, &whole, word == "template");
        }
        self.operations(&place, resource, whole.kind);
        if let Some((name, _)) = resource.utilization.iter().find(|(_, need)| **need < 0) {
            self.fault(&place, format!("utilization `{name}` is less than 0"), "use 0 or more");
        }
        if word == "template" {
            return;
        }
        let Some(kind) = whole.kind else {
            let hint = "add kind = \"address\", \"service\", \"postgres\", \"systemd\", \"ocf\" or \"lsb\"";
            return self.fault(&place, "`kind` is missing", hint);
        };
        match (kind, &whole.agent) {
            (Kind::Address | Kind::Service | Kind::Postgres, Some(_)) => {
                self.fault(&place, "a built-in kind has no agent", "remove `agent`");
            }
            (Kind::Systemd | Kind::Lsb | Kind::Ocf, None) => {
                self.fault(
                    &place,
                    "`agent` is missing",
                    "set agent to the systemd unit, the LSB script, or PROVIDER:NAME for ocf",
                );
            }
            (Kind::Ocf, Some(agent)) if agent.split(':').filter(|part| !part.is_empty()).count() != 2 => {
                self.fault(
                    &place,
                    format!("`{agent}` is not a valid OCF agent name"),
                    "write PROVIDER:NAME, as in heartbeat:nginx",
                );
            }
            _ => {}
        }
        self.built_in(&place, kind, &whole);
    }

    fn devices(&mut self) {
        let desired = self.desired;
        if desired.fence_devices.len() + desired.fence_levels.len() > DEVICES_MAX {
            self.fault(
                "cluster configuration",
                "too many fence devices and levels",
                format!("the limit is {DEVICES_MAX}"),
            );
        }
        let mut seen = BTreeSet::new();
        for device in &desired.fence_devices {
            let place = format!("fence device `{}`", device.name);
            self.name(&place, &device.name);
            self.values(&place, &device.parameters);
            if !seen.insert(device.name.as_str()) {
                self.fault(&place, "the name is used twice", "rename one of them");
            }
            if device.agent.is_empty() {
                self.fault(&place, "`agent` is missing", "add one, for example agent = \"fence_ipmilan\"");
            }
            for node in device.nodes.iter().chain(device.plugs.keys()) {
                self.node(&place, node);
            }
        }
        for level in &desired.fence_levels {
            let place = format!("fence level of `{}`", level.node);
            self.node(&place, &level.node);
            if level.devices.is_empty() {
                self.fault(&place, "it has no devices", "list its devices, or remove the level");
            }
            for device in level.devices.iter().filter(|device| !seen.contains(device.as_str())) {
                self.fault(
                    &place,
                    format!("there is no fence device `{device}`"),
                    "add it, or correct the name",
                );
            }
        }
    }

    fn groups(&mut self) {
        let mut owner = BTreeMap::new();
        for group in &self.desired.groups {
            let place = format!("group {}", group.name);
            if group.members.is_empty() || group.members.len() > MEMBERS_MAX {
                self.fault(
                    &place,
                    "it has no members, or too many",
                    format!("list 1 to {MEMBERS_MAX} members"),
                );
            }
            for member in &group.members {
                self.expect(&place, member, &[Named::Resource]);
                if let Some(other) = owner.insert(member, &group.name) {
                    let what = format!("`{member}` is already in group `{other}`");
                    self.fault(&place, what, "list each resource once, in one group");
                }
            }
        }
    }

    fn clones(&mut self) {
        let grouped: BTreeSet<&String> =
            self.desired.groups.iter().flat_map(|group| &group.members).collect();
        let mut owner = BTreeMap::new();
        for clone in &self.desired.clones {
            let place = format!("clone {}", clone.name);
            self.expect(&place, &clone.of, &[Named::Resource, Named::Group]);
            if let Some(other) = owner.insert(&clone.of, &clone.name) {
                self.fault(
                    &place,
                    format!("`{}` is already cloned by `{other}`", clone.of),
                    "remove one of the clones",
                );
            }
            if grouped.contains(&clone.of) {
                self.fault(&place, format!("`{}` is a member of a group", clone.of), "clone the group");
            }
            let counts = [clone.clone_max, clone.clone_node_max, clone.promoted_max, clone.promoted_node_max];
            if counts.iter().flatten().any(|count| *count > COPIES_MAX) {
                self.fault(&place, "too many clone instances", format!("the limit is {COPIES_MAX}"));
            }
            if clone.clone_node_max.is_some_and(|most| most > 1) && !clone.globally_unique {
                let hint = "add globally_unique = true, or remove clone_node_max";
                self.fault(&place, "an anonymous clone runs at most one instance per node", hint);
            }
            if !clone.promotable && (clone.promoted_max.is_some() || clone.promoted_node_max.is_some()) {
                self.fault(
                    &place,
                    "promoted_max or promoted_node_max is set, but the clone is not promotable",
                    "add promotable = true",
                );
            }
        }
    }

    fn tags(&mut self) {
        for tag in &self.desired.tags {
            let place = format!("tag {}", tag.name);
            if tag.members.is_empty() || tag.members.len() > MEMBERS_MAX {
                self.fault(
                    &place,
                    "it has no members, or too many",
                    format!("list 1 to {MEMBERS_MAX} members"),
                );
            }
            for member in &tag.members {
                self.expect(&place, member, &[Named::Resource, Named::Group, Named::Clone]);
            }
        }
    }

    fn expect(&mut self, place: &str, name: &str, wanted: &[Named]) {
        let words: Vec<&str> = wanted.iter().map(|named| named.word()).collect();
        match self.names.get(name) {
            Some(named) if wanted.contains(named) => {}
            Some(named) => {
                let what = format!("`{name}` is a {}", named.word());
                self.fault(place, what, format!("name a {}", words.join(" or ")));
            }
            None => {
                self.fault(
                    place,
                    format!("there is no {} `{name}`", words.join(" or ")),
                    "add it, or correct the name",
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(text: &str, nodes: &[&str]) -> Vec<String> {
        let desired: Desired = toml::from_str(text).expect("a desired state");
        desired.check(nodes).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_watchdog_has_two_seconds_at_the_least() {
        let of = |timeout_ms: u64, nodes: &[&str]| {
            faults(&format!("[cluster]\nstonith_watchdog_timeout_ms = {timeout_ms}\n"), nodes)
        };
        for timeout_ms in [0, 2000, 10_000] {
            assert_eq!(of(timeout_ms, &["n1"]), [""; 0]);
        }
        let told = "cluster: a watchdog cannot reset a node within 10 ms; stonith_watchdog_timeout_ms is in ms \
                    and must be at least 2000: for 10 s write 10000";
        assert_eq!(of(10, &["n1"]), [told]);
        assert_eq!(of(1999, &["n1"]).len(), 1);
        assert_eq!(of(10, &[]), [""; 0], "it is in force");
    }

    #[test]
    fn a_monitor_that_would_never_run_is_refused() {
        let of = |kind: &str, nodes: &[&str]| {
            let text = format!(
                "[[resource]]\nname = \"db\"\nkind = \"{kind}\"\nagent = \"heartbeat:pgsql\"\n\
                 operations = [{{ action = \"monitor\", interval_ms = 5000, role = \"stopped\" }}]\n"
            );
            faults(&text, nodes)
        };
        assert_eq!(of("ocf", &["n1"]), [""; 0]);
        let found = of("service", &["n1"]);
        assert!(
            found.iter().any(|it| it.starts_with("resource db, operation monitor: a monitor with role")),
            "{found:?}"
        );
    }

    #[test]
    fn what_is_in_force_is_read_though_nobody_may_write_it_any_more() {
        let text = r#"
            [cluster]
            migration_limit = 0
            [[template]]
            name = "base"
            kind = "ocf"
            agent = "heartbeat:Dummy"
            operations = [{ action = "monitor", interval_ms = 5000, role = "promoted" }]
            [[resource]]
            name = "a"
            template = "base"
            operations = [{ action = "monitor", interval_ms = 5000 }]
            [[resource]]
            name = "b"
            template = "base"
            [[location]]
            name = "at-night"
            resource = "a"
            rule = { score = 1, all = [{ calendar = { hours = [25, 30] } }] }
            [[colocation]]
            name = "a-with-b"
            resource = "a"
            with = "b"
            role = "stopped"
            [[order]]
            name = "a-then-b"
            first_action = "start"
            sets = [{ resources = ["a", "b"] }]
        "#;
        assert_eq!(faults(text, &[]), [""; 0]);
        let found = faults(text, &["n1"]);
        let places = ["cluster", "resource a", "location at-night", "colocation a-with-b", "order a-then-b"];
        assert_eq!(found.len(), places.len(), "{found:?}");
        assert!(found.iter().zip(places).all(|(fault, place)| fault.starts_with(place)), "{found:?}");
    }
}
