//! All members of a view know the same at the same place of its order.

use std::collections::BTreeMap;

use ringbeat_core::policy::Status;
use ringbeat_core::policy::desired::Moment;

use super::Broken;

/// What was known at each place of each ring, for one version of the desired state.
#[derive(Default)]
pub(crate) struct Statuses(BTreeMap<(usize, usize, u64), (u8, Status)>);

impl Statuses {
    pub(crate) fn broken(
        &mut self,
        place: (usize, usize, u64),
        slot: u8,
        mut status: Status,
    ) -> Option<Broken> {
        // Clocks differ.
        status.now = Moment(0);
        status.nodes.iter_mut().for_each(|node| (node.unreachable_ms, node.may_rejoin) = (None, false));
        let (first, before) = self.0.entry(place).or_insert_with(|| (slot, status.clone()));
        let how = || format!("at {place:?} {first} knows\n{before:#?}\nand {slot}\n{status:#?}");
        (*before != status).then(|| ("same_status", how()))
    }
}
