//! The failures of resources and fence devices, and what the configuration makes of them.

use std::collections::BTreeSet;

use ringbeat_policy::desired::{Action, Desired, OnFail, Role};

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Failure {
    slot: u8,
    /// None for the service network, on which addresses and location rules depend.
    resource: Option<String>,
    action: Action,
}

#[derive(Debug, Default)]
pub(crate) struct Failures {
    all: BTreeSet<Failure>,
    /// Runs of fence agents that have not done their work.
    pub(crate) devices: u32,
}

impl Failure {
    fn concerns(&self, desired: &Desired, names: &BTreeSet<&str>) -> bool {
        let has_address =
            || desired.resources.iter().any(|it| it.address().is_some() && names.contains(&*it.name));
        self.resource.as_deref().map_or_else(
            || has_address() || desired.locations.iter().any(|it| it.rule.is_some()),
            |it| names.contains(it),
        )
    }

    fn leads_to(&self, desired: &Desired, response: OnFail) -> bool {
        let resources =
            desired.resources.iter().filter(|it| self.resource.as_ref().is_none_or(|name| *name == it.name));
        resources.flat_map(|it| &it.operations).any(|it| it.on_fail == Some(response))
    }
}

impl Failures {
    pub(crate) fn add(&mut self, slot: u8, resource: Option<&str>, action: Action) {
        self.all.insert(Failure { slot, resource: resource.map(str::to_owned), action });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether the service network has failed on one of these nodes.
    pub(crate) fn any_of_network(&self, nodes: u64) -> bool {
        self.all.iter().any(|failure| failure.resource.is_none() && nodes >> failure.slot & 1 == 1)
    }

    pub(crate) fn any_of(&self, desired: &Desired, names: &BTreeSet<&str>) -> bool {
        self.all.iter().any(|it| it.concerns(desired, names))
    }

    /// Whether the node is to be fenced.
    pub(crate) fn condemn(&self, desired: &Desired, slot: u8) -> bool {
        self.all
            .iter()
            .any(|it| it.slot == slot && (it.action == Action::Stop || it.leads_to(desired, OnFail::Fence)))
    }

    /// Whether these resources may be left as they are until a cleanup.
    pub(crate) fn block(&self, desired: &Desired, names: &BTreeSet<&str>) -> bool {
        let blocks = |it: &Failure| {
            it.action == Action::Stop
                || it.leads_to(desired, OnFail::Block)
                || it.leads_to(desired, OnFail::Fence)
        };
        self.all.iter().any(|it| it.concerns(desired, names) && blocks(it))
    }

    /// Whether these resources may have to stay away from a node until a cleanup.
    pub(crate) fn ban(&self, desired: &Desired, names: &BTreeSet<&str>, slot: u8) -> bool {
        let has_threshold = desired
            .resources
            .iter()
            .any(|it| names.contains(&*it.name) && it.meta.migration_threshold.is_some());
        let bans =
            |it: &Failure| it.concerns(desired, names) && (it.action != Action::Monitor || has_threshold);
        self.condemn(desired, slot)
            || self
                .all
                .iter()
                .any(|it| it.slot == slot && (bans(it) || it.leads_to(desired, OnFail::Standby)))
    }
}

/// A resource, and all that groups and constraints tie it to.
pub(crate) fn related<'a>(desired: &'a Desired, name: &'a str) -> BTreeSet<&'a str> {
    let groups = desired.groups.iter().map(|it| it.members.iter().chain([&it.name]).collect());
    let orders = desired.orders.iter().map(|it| it.first.iter().chain(&it.then).collect());
    let colocations = desired.colocations.iter().map(|it| it.resource.iter().chain(&it.with).collect());
    let is_followed = |clone: &String| {
        desired
            .colocations
            .iter()
            .any(|it| it.with.as_ref() == Some(clone) && it.with_role == Some(Role::Promoted))
    };
    let primaries = desired.clones.iter().filter(|it| is_followed(&it.name)).map(|it| vec![&it.name, &it.of]);
    let ties: Vec<Vec<&String>> = groups.chain(orders).chain(colocations).chain(primaries).collect();
    let mut names = BTreeSet::from([name]);
    for tie in ties.iter().cycle().take(ties.len() * ties.len()) {
        if tie.iter().any(|it| names.contains(it.as_str())) {
            names.extend(tie.iter().map(|it| it.as_str()));
        }
    }
    names
}
