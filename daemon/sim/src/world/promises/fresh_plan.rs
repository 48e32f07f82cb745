//! A prepared start never begins by a plan that is out of date: its address was not started or stopped in the plan's view after
//! the successor was given the plan.

use std::collections::BTreeMap;

use ringbeat_common::view::View;
use ringbeat_core::failover::{Act, Key, PreparedStart};
use ringbeat_policy::plan::Task;

use crate::invariants::Broken;

/// Plans and actions, each with the number of actions that had begun by then.
#[derive(Debug, Default)]
pub(crate) struct PlanLog {
    /// The last plan of each successor.
    plans: BTreeMap<u8, (View, u64)>,
    /// The last start or stop of each resource in each view.
    actions: BTreeMap<(Key, View), u64>,
}

impl PlanLog {
    pub(crate) fn prepared(&mut self, slot: u8, view: View, number: u64) {
        self.plans.insert(slot, (view, number));
    }

    pub(crate) fn begun(&mut self, act: &Act, number: u64) {
        if matches!(act.task, Task::Start | Task::Stop) {
            self.actions.insert((act.key.clone(), act.view), number);
        }
    }

    pub(crate) fn broken(&self, slot: u8, start: &PreparedStart) -> Option<Broken> {
        let (view, number) = self.plans.get(&slot)?;
        self.actions.get(&(start.act.key.clone(), *view)).filter(|later| *later > number)?;
        Some((
            "fresh_plan",
            format!("{slot} takes {} over by a plan that is out of date", start.act.key.resource),
        ))
    }
}
