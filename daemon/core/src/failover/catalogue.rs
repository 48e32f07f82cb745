//! The desired state as whoever carries it out needs it: each resource with what its template says, and what its clone
//! makes of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringbeat_policy::desired::{
    Action, Desired, Fence, Kind, Meta, Moment, OnFail, Operation, Resource, Role,
};
use ringbeat_policy::hold::ResourceHold;
use ringbeat_policy::status::Failed;

use super::interface::Timeout;
use ringbeat_common::fnv;

use super::message::{Definition, Key, Record, Staleness, Version};
use super::news::News;

/// One desired state.
#[derive(Clone, Debug)]
pub(super) struct Catalogue {
    pub(super) version: Version,
    pub(super) desired: Arc<Desired>,
    resources: BTreeMap<String, Entry>,
    /// Which resources have to be looked for on a node whose daemon is new.
    pub(super) foreign: u64,
    /// See [`Config::is_pair`](super::Config::is_pair).
    pub(super) is_pair: bool,
    /// Some resource is a floating IP that the lease protects.
    pub(super) has_leased_address: bool,
    /// See [`Desired::longest_delay_ms`].
    pub(super) longest_delay_ms: u64,
    /// A group, a clone, a template or the defaults have `allow_migrate`.
    may_inherit_migration: bool,
    /// The resources whose primary the lease protects.
    pub(super) leased_primaries: Vec<Key>,
    /// Those, and the systemd units that the lease protects.
    pub(super) leased_agents: Vec<Key>,
}

/// What a node carries orders out by.
#[derive(Clone, Copy)]
pub(super) struct Shelf<'c> {
    /// The last desired state that it can read.
    pub(super) whole: Option<&'c Catalogue>,
    /// What it can read of a later one.
    pub(super) partial: Option<&'c Catalogue>,
}

impl<'c> Shelf<'c> {
    /// What tells of an order that follows from this version, and whether all of it could be read; none: it has not come yet.
    pub(super) fn find(self, version: Version) -> Option<(&'c Catalogue, bool)> {
        let of = |known: Option<&'c Catalogue>| known.filter(|known| known.version >= version);
        of(self.whole).map(|known| (known, true)).or_else(|| Some((of(self.partial)?, false)))
    }
}

#[derive(Clone, Debug)]
struct Entry {
    resource: Arc<Resource>,
    digest: Definition,
    promotable: bool,
    /// Copies hear of one another.
    notifies: bool,
    unique: bool,
    /// The least role in which it may be active only once; none: as often as the policy likes.
    lone: Option<Role>,
    fence: Fence,
    /// So long after the last failure they are forgotten, in ms; 0: never.
    failure_timeout_ms: u64,
}

impl Catalogue {
    pub(super) fn new(version: Version, desired: Arc<Desired>, is_pair: bool) -> Self {
        let templates: BTreeMap<&str, &Resource> =
            desired.templates.iter().map(|template| (template.name.as_str(), template)).collect();
        let grouped = |group: &str| desired.groups.iter().find(|found| found.name == group);
        let (mut promotable, mut unique, mut notifies) = (BTreeSet::new(), BTreeMap::new(), BTreeSet::new());
        // What groups and clones say for those in them.
        let mut outer: BTreeMap<&str, Meta> = BTreeMap::new();
        let mut spread: BTreeMap<&str, Option<Role>> = BTreeMap::new();
        for group in &desired.groups {
            outer.extend(group.members.iter().map(|member| (member.as_str(), group.meta.clone())));
        }
        for clone in &desired.clones {
            let own = std::slice::from_ref(&clone.of);
            for name in grouped(&clone.of).map_or(own, |group| group.members.as_slice()) {
                let one_promoted = clone.promotable && clone.promoted_max.unwrap_or(1) == 1;
                let is_lone = clone.globally_unique || clone.clone_max == Some(1);
                let lone = if is_lone { Some(Role::Started) } else { None };
                spread.insert(name, if one_promoted { Some(Role::Promoted) } else { lone });
                let said = outer.entry(name).or_default();
                *said = said.or(&clone.meta);
                if clone.promotable {
                    promotable.insert(name.clone());
                }
                if clone.globally_unique {
                    unique.insert(name.clone(), clone.clone_max);
                }
                if clone.notify {
                    notifies.insert(name.clone());
                }
            }
        }
        let (mut resources, mut foreign) = (BTreeMap::new(), Digest::default());
        for found in &desired.resources {
            let template = found.template.as_deref().and_then(|name| templates.get(name));
            let mut whole = template.map_or_else(|| found.clone(), |template| found.over(template));
            let said = outer.get(found.name.as_str()).unwrap_or(&desired.defaults);
            let meta = whole.meta.or(said).or(&desired.defaults);
            // Whoever runs a service has to know whether somebody counts its failures, and whether it is to be left alone.
            whole.meta.migration_threshold = meta.migration_threshold;
            whole.meta.default_monitor = meta.default_monitor;
            let is_maintained = desired.cluster.maintenance_mode || meta.maintenance == Some(true);
            (whole.meta.is_managed, whole.meta.maintenance) = (meta.is_managed, Some(is_maintained));
            if !matches!(whole.kind, Some(Kind::Address | Kind::Service)) {
                foreign.add(whole.name.as_bytes());
                if let Some(copies) = unique.get(&whole.name) {
                    // Each of them is looked for by its number.
                    foreign.add(&copies.unwrap_or(0).to_le_bytes());
                }
            }
            let fence = desired.fence_of(&whole, meta.fence, is_pair);
            let entry = Entry {
                fence,
                failure_timeout_ms: meta.failure_timeout_ms.unwrap_or(0),
                lone: spread.get(found.name.as_str()).copied().unwrap_or(Some(Role::Started)),
                digest: digest_of(&whole, fence, &[]),
                promotable: promotable.contains(&whole.name),
                unique: unique.contains_key(&whole.name),
                notifies: notifies.contains(&whole.name),
                resource: Arc::new(whole),
            };
            resources.insert(found.name.clone(), entry);
        }
        let has_leased_address: bool = resources
            .values()
            .any(|entry| entry.resource.kind == Some(Kind::Address) && entry.fence == Fence::Lease);
        let leased_primaries: Vec<Key> = desired.leased_primaries().map(Key::of).collect();
        let leased_agents: Vec<Key> = desired.leased_agents().map(Key::of).collect();
        Self {
            version,
            resources,
            has_leased_address,
            longest_delay_ms: desired.longest_delay_ms(),
            may_inherit_migration: is_inheritable(&desired),
            leased_primaries,
            leased_agents,
            foreign: foreign.0,
            is_pair,
            desired,
        }
    }

    /// What it means that this is the state from now on.
    pub(super) fn news(&self, next: &Desired) -> News {
        let notes = &self.desired.notes;
        if !self.desired.wants_the_same(next) {
            News::Fact
        } else if (&notes.cluster, &notes.nodes) == (&next.notes.cluster, &next.notes.nodes) {
            // What the cluster remembers was true before it was written down.
            News::Nothing
        } else {
            // Agents write down who was promoted while they promote it.
            News::Preference
        }
    }

    pub(super) fn resource(&self, name: &str) -> Option<&Arc<Resource>> {
        self.resources.get(name).map(|entry| &entry.resource)
    }

    /// Whether a resource is configured with another kind or agent than this.
    pub(super) fn has_other_agent(&self, former: &Resource) -> bool {
        self.resource(&former.name).is_some_and(|now| now.kind != former.kind || now.agent != former.agent)
    }

    /// The digest of its definition.
    pub(super) fn digest(&self, name: &str) -> Definition {
        self.resources.get(name).map_or(Definition::Missing, |entry| entry.digest)
    }

    /// The same without some of its parameters.
    pub(super) fn digest_without(&self, name: &str, parameters: &[String]) -> Definition {
        self.resources
            .get(name)
            .map_or(Definition::Missing, |entry| digest_of(&entry.resource, entry.fence, parameters))
    }

    /// What keeps it single; none: it is not configured.
    pub(super) fn fence(&self, name: &str) -> Option<Fence> {
        self.resources.get(name).map(|entry| entry.fence)
    }

    /// The same for all resources, sorted by name.
    pub(super) fn fences(&self) -> impl Iterator<Item = (&str, Fence)> {
        self.resources.iter().map(|(name, entry)| (name.as_str(), entry.fence))
    }

    /// Addresses and services that fencing keeps single, though a lease could.
    pub(super) fn unleased(&self) -> impl Iterator<Item = &String> {
        let all = self.resources.iter();
        all.filter(|(name, entry)| entry.fence == Fence::Required && !self.is_foreign(name))
            .map(|(name, _)| name)
    }

    /// Failures of a resource count no more, if this was the last one.
    pub(super) fn is_over(&self, name: &str, last: Option<Moment>, now: Moment) -> bool {
        is_past(last, self.resources.get(name).map_or(0, |entry| entry.failure_timeout_ms), now)
    }

    /// Its node runs nothing as long as this failure counts.
    pub(super) fn is_standby(&self, key: &Key, record: &Record, now: Moment) -> bool {
        let known = record.failure().and_then(|failed| on_fail(self.resource(&key.resource)?, failed));
        known == Some(OnFail::Standby) && !self.is_over(&key.resource, record.last_failure, now)
    }

    /// Whoever starts anew does not know by himself whether it runs there.
    pub(super) fn is_foreign(&self, name: &str) -> bool {
        let kind = self.resource(name).and_then(|resource| resource.kind);
        !matches!(kind, Some(Kind::Address | Kind::Service))
    }

    /// Whether it is configured, and the cluster starts and stops it on this node.
    pub(super) fn is_managed_on(&self, name: &str, node: &str) -> bool {
        let is_maintained: bool =
            self.desired.nodes.iter().any(|found| found.maintenance && found.name == node);
        self.resource(name).is_some_and(|resource| ResourceHold::of(&resource.meta, is_maintained).is_none())
    }

    /// A probe without a timeout of its own gets at least that of the most frequent monitor, as in Pacemaker.
    pub(super) fn timeout(
        &self,
        resource: &Resource,
        action: Action,
        interval_ms: u64,
        is_planned: bool,
    ) -> Timeout {
        let monitors = resource
            .operations
            .iter()
            .filter(|it| interval_ms == 0 && it.action == action && it.interval_ms != 0);
        let least_ms = monitors.min_by_key(|it| it.interval_ms).and_then(|it| it.timeout_ms).unwrap_or(0);
        let own_ms = operation(resource, action, interval_ms).and_then(|it| it.timeout_ms);
        match own_ms.or(self.desired.cluster.operation_timeout_ms.map(|ms| ms.max(least_ms))) {
            Some(ms) => Timeout::Configured(ms),
            None => Timeout::Default(resource.default_timeout_ms(action, is_planned).max(least_ms)),
        }
    }

    /// A node that has run it is asked for it when its daemon is new.
    pub(super) fn is_probed(&self, key: &Key) -> bool {
        self.resources.contains_key(&key.resource)
            && self.is_foreign(&key.resource)
            && !self.is_stray(key)
            && self.desired.cluster.enable_startup_probes
    }

    /// The least role in which it may be active only once; none: there is no such role. What is not configured any more
    /// may not run twice.
    pub(super) fn lone(&self, name: &str) -> Option<Role> {
        self.resources.get(name).map_or(Some(Role::Started), |entry| entry.lone)
    }

    /// What it is when it runs and is not promoted.
    pub(super) fn plain(&self, name: &str) -> Role {
        let promotable = self.resources.get(name).is_some_and(|entry| entry.promotable);
        if promotable { Role::Unpromoted } else { Role::Started }
    }

    /// Its copies hear of what is done to others.
    pub(super) fn notifies(&self, name: &str) -> bool {
        self.resources.get(name).is_some_and(|entry| entry.notifies)
    }

    /// It has a number, or none, by another desired state: its clone has become `globally_unique` since, or is not so any more, or
    /// is gone. No plan knows it by that key.
    pub(super) fn is_stray(&self, key: &Key) -> bool {
        key.copy.is_some() != self.resources.get(&key.resource).is_some_and(|entry| entry.unique)
    }

    pub(super) fn is_address(&self, name: &str) -> bool {
        self.resource(name).is_some_and(|resource| resource.kind == Some(Kind::Address))
    }

    pub(super) fn is_leased_address(&self, name: &str) -> bool {
        self.is_address(name) && self.fence(name) == Some(Fence::Lease)
    }

    /// Copies that are all alike are known by their node alone.
    pub(super) fn key(&self, resource: &str, copy: Option<u32>) -> Key {
        let unique = self.resources.get(resource).is_some_and(|entry| entry.unique);
        Key { resource: resource.to_string(), copy: copy.filter(|_| unique) }
    }
}

/// So long ago that it is forgotten; 0: never.
pub(super) fn is_past(last: Option<Moment>, timeout_ms: u64, now: Moment) -> bool {
    let age_s = last.map_or(0, |last| now.0.saturating_sub(last.0));
    timeout_ms != 0 && last.is_some() && age_s.saturating_mul(1000) >= timeout_ms
}

/// The operation that a user has described for an action, or for a monitor with its interval.
pub(super) fn operation(resource: &Resource, action: Action, interval_ms: u64) -> Option<&Operation> {
    resource.operations.iter().find(|found| (found.action, found.interval_ms) == (action, interval_ms))
}

/// What the user wants to follow from a failure, if that was said.
pub(super) fn on_fail(resource: &Resource, failed: Failed) -> Option<OnFail> {
    operation(resource, failed.action, failed.interval_ms).and_then(|found| found.on_fail)
}

/// What a node goes on with that was handed over to it, by what each state on its disk has for it, the last one first. None if they call
/// it by different names: the last state may never be committed, and what has the name there may run elsewhere.
pub fn known_as(states: impl IntoIterator<Item = Option<Resource>>) -> Option<Resource> {
    let mut states = states.into_iter();
    let last = states.next()??;
    states.flatten().all(|before| before.name == last.name).then_some(last)
}

/// The monitor whose `on_fail` follows when a resource dies and nobody had to look for that; none: it is started again. Of several
/// it is the strictest, so one death is ignored only where all monitors ignore it.
pub fn on_death(resource: &Resource) -> Option<&Operation> {
    let monitors = resource
        .operations
        .iter()
        .filter(|found| found.action == Action::Monitor && found.role != Some(Role::Stopped));
    let strictest = monitors.max_by_key(|found| found.on_fail.unwrap_or(OnFail::Restart));
    strictest.filter(|found| !matches!(found.on_fail, None | Some(OnFail::Demote | OnFail::Restart)))
}

/// What an agent is told. Operations and meta attributes can change without a restart, but for the way behind the gate of the
/// lease, or out of it.
pub(super) fn digest_of(resource: &Resource, fence: Fence, without: &[String]) -> Definition {
    let mut digest = Digest::default();
    digest.add(&[resource.kind.map_or(0, |kind| 1 + kind as u8)]);
    digest.add(resource.agent.as_deref().unwrap_or_default().as_bytes());
    // These take effect while the address is held.
    let is_idle = |name: &str| {
        resource.kind == Some(Kind::Address)
            && (matches!(name, "hot_standby" | "reset_connections" | "conflict_probes")
                || name.starts_with("claim"))
    };
    for (name, value) in
        resource.parameters.iter().filter(|(name, _)| !without.contains(name) && !is_idle(name))
    {
        digest.add(name.as_bytes());
        for text in value.list() {
            digest.add(text.as_bytes());
        }
        digest.add(&[]);
    }
    if fence != Fence::Lease && resource.kind.map(Kind::fence) == Some(Fence::Lease) {
        digest.add(b"unleased");
    }
    if resource.is_leased_agent() {
        digest.add(b"leased");
    }
    Definition::from_hash(digest.0)
}

/// FNV-1a with 64 bits (Fowler, Noll, Vo): it tells changes apart, and keeps nobody from forging one.
struct Digest(u64);

impl Default for Digest {
    fn default() -> Self {
        Self(fnv::EMPTY_64)
    }
}

impl Digest {
    /// A piece, with its length, so that two pieces are not one.
    fn add(&mut self, piece: &[u8]) {
        self.0 = fnv::extend_64(fnv::extend_64(self.0, &(piece.len() as u64).to_le_bytes()), piece);
    }
}

impl Staleness {
    /// The mark that this configuration gives to a resource on a node.
    pub(super) fn of(resource: &str, node: &str, catalogue: &Catalogue) -> Option<Self> {
        if !catalogue.is_foreign(resource) {
            None
        } else if catalogue.is_managed_on(resource, node) {
            catalogue.desired.nodes.iter().any(|it| it.maintenance).then_some(Self::PeerMaintenance)
        } else {
            Some(Self::Unmanaged)
        }
    }
}

/// It has `allow_migrate`, or may inherit it.
pub(super) fn is_migratable(key: &Key, catalogue: &Catalogue) -> bool {
    let own = catalogue.resource(&key.resource).and_then(|it| it.meta.allow_migrate);
    own == Some(true) || catalogue.may_inherit_migration
}

fn is_inheritable(desired: &Desired) -> bool {
    let outer = desired.groups.iter().map(|it| &it.meta).chain(desired.clones.iter().map(|it| &it.meta));
    let templates = desired.templates.iter().map(|it| &it.meta);
    outer.chain(templates).chain([&desired.defaults]).any(|meta| meta.allow_migrate == Some(true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_handed_over_has_one_name() {
        let named = |name: &str| {
            (!name.is_empty()).then(|| Resource { name: name.to_string(), ..Resource::default() })
        };
        let known = |names: &[&str]| known_as(names.iter().map(|name| named(name))).map(|it| it.name);
        assert_eq!(known(&["left", "", "left"]).as_deref(), Some("left"));
        assert_eq!([known(&["right", "left"]), known(&["", "left"]), known(&[])], [None, None, None]);
    }

    #[test]
    fn the_strictest_monitor_says_what_follows_a_death() {
        let follows = |all: &str| {
            let monitor = |(number, on_fail): (usize, &str)| {
                format!("{{ action = \"monitor\", interval_ms = {number}, on_fail = \"{on_fail}\" }}")
            };
            let monitors: Vec<String> = all.split_whitespace().enumerate().map(monitor).collect();
            let text = format!("name = \"web\"\noperations = [{}]", monitors.join(", "));
            on_death(&toml::from_str(&text).expect("TOML")).and_then(|found| found.on_fail)
        };
        for (all, expected) in [
            ("", None),
            ("ignore", Some(OnFail::Ignore)),
            ("ignore restart", None),
            ("ignore demote", None),
            ("ignore block fence", Some(OnFail::Block)),
        ] {
            assert_eq!(follows(all), expected, "{all}");
        }
    }

    /// Of a service, with what is said around it.
    fn meta(text: &str) -> Meta {
        let web = "[[resource]]\nname = \"web\"\nkind = \"service\"\n";
        let desired = Arc::new(toml::from_str(&format!("{text}{web}")).expect("TOML"));
        let catalogue = Catalogue::new(Version::default(), desired, false);
        catalogue.resource("web").expect("it is there").meta.clone()
    }

    #[test]
    fn who_is_left_alone_is_said_near_it_or_for_all() {
        let left = |text: &str| {
            let meta = meta(text);
            (meta.is_managed == Some(false), meta.maintenance == Some(true))
        };
        let group = "[[group]]\nname = \"shop\"\nmembers = [\"web\"]\n";
        let clone = "[[clone]]\nname = \"all\"\nof = \"shop\"\n";
        let free = "meta = { is_managed = false }\n";
        assert_eq!(left(group), (false, false));
        assert_eq!(left("[defaults]\nis_managed = false\n"), (true, false));
        assert_eq!(left(&format!("{group}{free}")), (true, false));
        assert_eq!(left(&format!("{clone}{free}{group}")), (true, false));
        assert_eq!(left(&format!("{clone}{free}{group}meta = {{ is_managed = true }}\n")), (false, false));
        assert_eq!(left(&format!("{group}meta = {{ maintenance = true }}\n")), (false, true));
        assert_eq!(left("[cluster]\nmaintenance_mode = true\n"), (false, true));
    }

    #[test]
    fn the_nearest_that_says_a_threshold_counts() {
        let threshold = |text: &str| meta(text).migration_threshold;
        let defaults = "[defaults]\nmigration_threshold = 1\n";
        let clone = format!(
            "{defaults}[[clone]]\nname = \"all\"\nof = \"shop\"\nmeta = {{ migration_threshold = 2 }}\n"
        );
        let group = "[[group]]\nname = \"shop\"\nmembers = [\"web\"]\n";
        assert_eq!(threshold(""), None);
        assert_eq!(threshold(defaults), Some(1));
        assert_eq!(threshold(&format!("{clone}{group}")), Some(2));
        assert_eq!(threshold(&format!("{clone}{group}meta = {{ migration_threshold = 3 }}\n")), Some(3));
    }
}
