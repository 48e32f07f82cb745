//! Repeats the `on` after a fencing. A busy device would otherwise leave the node without power.

use std::collections::BTreeMap;

use super::device_order::{DeviceJob, DeviceOrder};

/// The pause before each further attempt, in s.
const PAUSES_S: [u64; 5] = [1, 2, 4, 8, 16];

struct PowerOn {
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

    pub(super) fn poll(&mut self, now_ns: u64) -> Option<DeviceOrder> {
        self.0
            .values_mut()
            .find_map(|it| it.due_ns.take_if(|at_ns| *at_ns <= now_ns).map(|_| it.order.clone()))
    }
}
