//! Looks up a resource's group, clone, tags and effective meta attributes without scanning the configuration.

use std::collections::BTreeMap;

use ringbeat_policy::desired::{self, Desired, Group, Meta, Resource, Role};

use crate::event_filter::resources_of;

/// An index over one cluster configuration.
#[derive(Debug)]
pub struct ResourceIndex<'a> {
    desired: &'a Desired,
    /// With the position in the configuration.
    resources: BTreeMap<&'a str, (usize, &'a Resource)>,
    templates: BTreeMap<&'a str, &'a Resource>,
    /// By member.
    groups: BTreeMap<&'a str, &'a Group>,
    /// By the resource or group that is cloned.
    clones: BTreeMap<&'a str, &'a desired::Clone>,
    /// Positions of tags, by member.
    tags: BTreeMap<&'a str, Vec<usize>>,
}

impl<'a> ResourceIndex<'a> {
    /// Indexes `desired`.
    pub fn new(desired: &'a Desired) -> Self {
        let mut tags: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (position, tag) in desired.tags.iter().enumerate() {
            tag.members.iter().for_each(|member| tags.entry(member).or_default().push(position));
        }
        let members = |group: &'a Group| group.members.iter().map(move |member| (member.as_str(), group));
        Self {
            desired,
            resources: desired.resources.iter().enumerate().map(|it| (it.1.name.as_str(), it)).collect(),
            templates: desired.templates.iter().map(|it| (it.name.as_str(), it)).collect(),
            groups: desired.groups.iter().flat_map(members).collect(),
            clones: desired.clones.iter().map(|it| (it.of.as_str(), it)).collect(),
            tags,
        }
    }

    /// The resource of this name.
    pub fn resource(&self, name: &str) -> Option<&'a Resource> {
        self.resources.get(name).map(|(_, resource)| *resource)
    }

    /// Its position among the configured resources.
    pub fn position(&self, name: &str) -> Option<usize> {
        self.resources.get(name).map(|(position, _)| *position)
    }

    /// Its template.
    pub fn template(&self, name: &str) -> Option<&'a Resource> {
        self.templates.get(self.resource(name)?.template.as_deref()?).copied()
    }

    /// Its group.
    pub fn group(&self, name: &str) -> Option<&'a Group> {
        self.groups.get(name).copied()
    }

    /// The clone of the resource or of its group.
    pub fn clone_of(&self, name: &str) -> Option<&'a desired::Clone> {
        self.clones.get(self.group(name).map_or(name, |group| &group.name)).copied()
    }

    /// The names of its group, its clone, and the tags of all three.
    pub fn containers(&self, name: &str) -> Vec<String> {
        let (group, clone) = (self.group(name).map(|it| &it.name), self.clone_of(name).map(|it| &it.name));
        let outer = group.into_iter().chain(clone);
        let tagged = outer.clone().map(String::as_str).chain([name]);
        let mut tags: Vec<usize> = tagged.filter_map(|it| self.tags.get(it)).flatten().copied().collect();
        tags.sort_unstable();
        tags.dedup();
        outer.chain(tags.into_iter().map(|position| &self.desired.tags[position].name)).cloned().collect()
    }

    /// Its meta attributes, including inherited ones.
    pub fn meta(&self, name: &str) -> Meta {
        let layers = [
            self.resource(name).map(|it| &it.meta),
            self.template(name).map(|it| &it.meta),
            self.group(name).map(|it| &it.meta),
            self.clone_of(name).map(|it| &it.meta),
            Some(&self.desired.defaults),
        ];
        layers.into_iter().flatten().fold(Meta::default(), |meta, outer| meta.or(outer))
    }

    /// Whether the configuration says that it must not run, or no longer has it.
    pub fn is_stopped(&self, name: &str) -> bool {
        self.desired.cluster.stop_all_resources
            || self.meta(name).target_role == Some(Role::Stopped)
            || self.resource(name).is_none()
    }

    /// Whether it is unmanaged or in maintenance mode on every node.
    pub fn is_unmanaged(&self, name: &str) -> bool {
        let meta = self.meta(name);
        meta.is_managed == Some(false)
            || meta.maintenance == Some(true)
            || self.desired.cluster.maintenance_mode
    }
}

/// The resources that start before this one.
pub fn predecessors(desired: &Desired, index: &ResourceIndex<'_>, name: &str) -> Vec<String> {
    let is_own = |other: &&String| *other == name || index.containers(name).contains(other);
    let group = index.group(name).map(|group| group.members.iter().collect::<Vec<_>>());
    let orders = desired.orders.iter().map(|order| {
        order
            .first
            .iter()
            .chain(&order.then)
            .chain(order.sets.iter().flat_map(|set| &set.resources))
            .collect()
    });
    let earlier = group.into_iter().chain(orders).flat_map(|mut sequence: Vec<&String>| {
        sequence.truncate(sequence.iter().position(is_own).unwrap_or(0));
        sequence
    });
    earlier.flat_map(|it| resources_of(desired, it)).collect()
}
