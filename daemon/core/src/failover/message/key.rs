//! The name of a resource instance.

use ringbeat_policy::plan::named;

use super::codec::wire_struct;

/// A resource, or one copy of a globally unique clone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// The resource's own name, not that of its group or clone.
    pub resource: String,
    /// The number of the copy, where copies are not all alike.
    pub copy: Option<u32>,
}

wire_struct!(Key { resource, copy });

impl Key {
    /// As in `web:1`, or `web` where copies have no numbers.
    pub fn name(&self) -> String {
        named(&self.resource, self.copy)
    }

    /// What has this name.
    pub fn of(name: &str) -> Self {
        let copy = name.rsplit_once(':').and_then(|(resource, copy)| Some((resource, copy.parse().ok()?)));
        let (resource, copy) = copy.map_or((name, None), |(resource, copy)| (resource, Some(copy)));
        Self { resource: resource.to_string(), copy }
    }
}
