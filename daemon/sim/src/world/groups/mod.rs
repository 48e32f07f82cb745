//! What process groups promise beyond what the ring below them does, a file for each.

mod company;
mod members;
mod once_in_order;

use crate::invariants::Broken;
use crate::world::World;

/// A promise, as its file looks for it.
type Look = fn(&World) -> Option<String>;

const ALL: [(&str, Look); 3] = [
    ("group_order", once_in_order::broken),
    ("group_members", members::broken),
    ("group_company", company::broken),
];

/// All that are broken.
pub(crate) fn broken(world: &World) -> impl Iterator<Item = Broken> {
    ALL.iter().filter_map(|(name, look)| Some((*name, look(world)?)))
}
