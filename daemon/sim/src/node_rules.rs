//! Rules of the node that random histories do not reach.

use ringbeat_common::view::View;
use ringbeat_core::failover::Peer;
use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::controller::{Config, Controller, Roster};
use ringbeat_core::node::messages::{AddressState, ToController, ViewStatus};
use ringbeat_core::node::supervisor::EarlierLeases;

use crate::table::Table;

#[test]
fn unknown_promises_are_awaited_for_the_longest_possible_lease() {
    let quiet = |longest_ns, now_ns| {
        EarlierLeases { has_table: false, is_clean: false, longest_ns }.recover(&Table::default(), now_ns)
    };
    assert_eq!(quiet(0, 0), 2_500_000_000);
    assert_eq!(quiet(0, 90_000_000_000), 92_500_000_000, "a long uptime does not shorten it");
    assert_eq!(quiet(20_000_000, 90_000_000_000), 90_025_000_000);
}

#[test]
fn a_gate_that_was_opened_in_another_view_is_ignored() {
    let peers = [(0, Peer { name: "n0".into(), votes: 1, is_witness: false })].into();
    let roster = Roster { peers, ..Roster::default() };
    let config = Config {
        own: 0,
        roster,
        next: None,
        actions_max: 1,
        witness_entries_max: None,
        has_sysrq: false,
        serves_corosync: false,
    };
    let mut controller = Controller::new(config, Mutation::None);
    let view = |epoch| View::new(epoch, 0, 1, 5000, 1);
    let status = ViewStatus { quorate: Some(true), is_silent: true, ..ViewStatus::default() };
    controller.handle(ToController::Regular { view: view(4), status, protocol: 8 }, 0);
    let mut changes = |epoch| {
        let before = format!("{:?}", controller.machine());
        controller.handle(ToController::Address { id: 0, result: Ok(AddressState::Open(view(epoch))) }, 0);
        before != format!("{:?}", controller.machine())
    };
    assert_eq!([changes(3), changes(4)], [false, true]);
}
