//! Once all has settled, the holder has run MASTER last, and no other node's scripts take it for master.
//!
//! Runs are ordered by the view that their controller knew, and then by time. A script has no gate, so nothing can keep a
//! controller that has yet to hear of the end of its view from starting one.

use ringbeat_common::view::View;
use ringbeat_core::policy::desired::{NotifyState, Resource};

use crate::invariants::Broken;
use crate::world::World;

/// The start of a notify script.
#[derive(Debug)]
pub(crate) struct ScriptRun {
    pub(crate) slot: u8,
    pub(crate) view: View,
    pub(crate) resource: String,
    pub(crate) state: NotifyState,
}

pub(crate) fn broken(world: &World) -> Option<Broken> {
    let desired = world.upper.story.value(&world.nodes[0].replica().committed()?.change.value)?;
    let how = desired
        .notify_scripts
        .iter()
        .find_map(|script| wrong(world, desired.resources.iter().find(|it| it.name == script.resource)?))?;
    Some(("notified", how))
}

fn wrong(world: &World, address: &Resource) -> Option<String> {
    let resource = address.name.as_str();
    let runs = world.upper.scripts.iter().filter(|run| run.resource == resource);
    let holder = super::floating::holders(world, address.address()?).next()?;
    let last = runs.clone().filter(|run| run.state == NotifyState::Master).max_by_key(|run| run.view);
    if last.is_none_or(|run| run.slot != holder) {
        return Some(format!("{holder} holds {resource}, and the last MASTER is {last:?}"));
    }
    (0..world.plan.nodes).filter(|slot| world.upper.story.witness != Some(*slot)).find_map(|slot| {
        let state = runs.clone().rfind(|run| run.slot == slot).map(|run| run.state);
        let expected = if slot == holder { NotifyState::Master } else { NotifyState::Backup };
        (state != Some(expected))
            .then(|| format!("{holder} holds {resource}, and {slot} was last told {state:?}"))
    })
}
