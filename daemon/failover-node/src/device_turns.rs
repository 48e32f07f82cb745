//! Many power switches allow one session at a time, so the members take turns to test each.
//!
//! A member lists a ticket in its health report until its test has ended. The ring delivers the reports in one order, so all
//! members have the same queue. A member of an older release takes no ticket.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// One member's use of fence devices.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct DeviceUse {
    /// By switch: the number of the test that runs or waits.
    pub(super) tickets: BTreeMap<String, u64>,
    /// It fences a node, powers one on, or asks for a lost one's power, which goes before all tests.
    pub(super) is_switching: bool,
}

#[derive(PartialEq)]
struct TestTicket {
    slot: u8,
    switch: String,
    number: u64,
}

/// What the members have reported in this view.
#[derive(Default)]
pub(super) struct DeviceTurns {
    /// In the order of delivery.
    queue: Vec<TestTicket>,
    /// A bit for each member.
    switching: u64,
}

impl DeviceTurns {
    pub(super) fn take_report(&mut self, slot: u8, used: DeviceUse) {
        self.switching &= !(1 << slot);
        self.switching |= u64::from(used.is_switching) << slot;
        self.queue
            .retain(|ticket| ticket.slot != slot || used.tickets.get(&ticket.switch) == Some(&ticket.number));
        for (switch, number) in used.tickets {
            let ticket = TestTicket { slot, switch, number };
            if !self.queue.contains(&ticket) {
                self.queue.push(ticket);
            }
        }
    }

    pub(super) fn is_first(&self, slot: u8, switch: &str, number: u64) -> bool {
        let first: Option<&TestTicket> = self.queue.iter().find(|ticket| ticket.switch == switch);
        first.is_some_and(|ticket| ticket.slot == slot && ticket.number == number)
    }

    pub(super) const fn is_any_switching(&self) -> bool {
        self.switching != 0
    }
}
