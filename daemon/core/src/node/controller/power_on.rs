//! Repeats the `on` after a fencing. A busy device would otherwise leave the node without power.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::device_order::{DeviceJob, DeviceOrder};

/// The pause before each further attempt, in s.
const PAUSES_S: [u64; 5] = [1, 2, 4, 8, 16];

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PowerOn {
    order: DeviceOrder,
    failures: usize,
    /// None while the agent runs.
    due_ns: Option<u64>,
}

/// By the id of the order.
#[derive(Default)]
pub(super) struct PowerOnRetries(BTreeMap<DeviceJob, PowerOn>);

impl PowerOnRetries {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn begin(&mut self, order: &DeviceOrder) {
        self.0.insert(order.id, PowerOn { order: order.clone(), failures: 0, due_ns: None });
    }

    /// Returns whether the order has succeeded after a failure.
    pub(super) fn end(&mut self, id: DeviceJob, has_failed: bool, now_ns: u64) -> bool {
        let Some(PowerOn { order, failures, .. }) = self.0.remove(&id) else { return false };
        if let Some(pause_s) = PAUSES_S.get(failures).filter(|_| has_failed) {
            self.0.insert(
                id,
                PowerOn { order, failures: failures + 1, due_ns: Some(now_ns + pause_s * 1_000_000_000) },
            );
        }
        failures > 0 && !has_failed
    }

    /// The node is back, or is fenced again and perhaps meant to stay off.
    pub(super) fn cancel(&mut self, is_meant: impl Fn(u8) -> bool) {
        self.0.retain(|_, it| !is_meant(it.order.target));
    }

    /// `has_reports`: all members have reported in this view. Before that, a new daemon cannot tell whether the node is being fenced again.
    pub(super) fn poll(&mut self, has_reports: bool, now_ns: u64) -> Option<DeviceOrder> {
        let is_due = |attempt: &&mut PowerOn| {
            let is_inherited: bool = matches!(attempt.order.id, DeviceJob::Inherited(_));
            attempt.due_ns.is_some_and(|due_ns| due_ns <= now_ns) && (has_reports || !is_inherited)
        };
        let attempt: &mut PowerOn = self.0.values_mut().find(is_due)?;
        attempt.due_ns = None;
        Some(attempt.order.clone())
    }

    pub(super) fn save(&self) -> Vec<PowerOn> {
        self.0.values().cloned().collect()
    }

    pub(super) fn restore(&mut self, saved: Vec<PowerOn>) {
        for (id, mut attempt) in (0..).map(DeviceJob::Inherited).zip(saved) {
            attempt.order.id = id;
            // The restart has killed a running agent.
            attempt.due_ns.get_or_insert(0);
            self.0.insert(id, attempt);
        }
    }
}
