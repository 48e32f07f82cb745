//! Every fault that one node can observe reaches every screen of a peer and of a witness, and leaves it again.

use std::sync::Arc;

use ringbeat_admin::snapshot::metrics;
use ringbeat_control::{Event, HealthLevel};
use ringbeat_core::mutation::Mutation;
use ringbeat_failover_node::health::Obstacles;
use ringbeat_failover_node::node::NodeInput;
use ringbeat_health::{Fault, FaultKind, FaultLevel, FaultScope, Observer};

use super::IncidentHistory;
use crate::world::World;
use crate::world::plan::MS;

/// In `mon`, `doctor` and the metrics.
fn is_shown(world: &mut World, slot: u8, fault: &Fault) -> [bool; 3] {
    let row = fault.kind.row();
    let snapshot = world.mon(slot);
    let list = if fault.level == FaultLevel::Notice { &snapshot.notices } else { &snapshot.problems };
    let line = list.iter().find(|problem| problem.kind == row.name).map(|problem| problem.text.clone());
    let is_serious = line.is_some() && fault.level > FaultLevel::Notice;
    assert_eq!(snapshot.health != HealthLevel::Ok, is_serious, "{:?}", snapshot.problems);
    let series = format!("ringbeat_fault{{kind=\"{}\",level=\"{}\"}} 1", row.name, row.level.name());
    [
        line.is_some_and(|text| text.contains("n0")),
        world
            .doctor(slot)
            .iter()
            .any(|finding| finding.found.contains(&fault.text("n0")) && !finding.advice.is_empty()),
        metrics::encode(Arc::new(snapshot)).contains(&series),
    ]
}

#[test]
fn every_kind_begins_and_ends_on_a_peer_and_a_witness() {
    let is_fit =
        |world: &mut World| world.upper.story.witness.is_some() && world.mon(0).health == HealthLevel::Ok;
    let mut worlds = (0..200).map(|number| IncidentHistory::new(number, Mutation::None).world);
    let mut world =
        worlds.find_map(|mut world| is_fit(&mut world).then_some(world)).expect("a cluster with a witness");
    let askers = [0, 1, world.plan.nodes - 1];
    for kind in FaultKind::ALL.iter().filter(|kind| kind.row().scope == FaultScope::Host) {
        let fault = Fault::new(*kind).on_link(1).about("n1").with("a detail");
        let logged = world.event_log(0).len();
        for (faults, is_due) in [(vec![fault.clone()], true), (Vec::new(), false)] {
            world.tell_failover(0, NodeInput::Obstacles(Obstacles::Faults(Observer::Daemon, faults)));
            world.run_for_statements((u64::from(is_due) * kind.row().delay_s * 1100 + 300) * MS);
            for slot in askers {
                assert_eq!(is_shown(&mut world, slot, &fault), [is_due; 3], "{kind:?} on n{slot}");
            }
        }
        let is_of_fault =
            |event: &&Event| matches!(event, Event::FaultBegan { .. } | Event::FaultEnded { .. });
        let events = world.event_log(0)[logged..].iter().map(|record| &record.details).filter(is_of_fault);
        assert_eq!(events.count(), if fault.level == FaultLevel::Notice { 0 } else { 2 }, "{kind:?}");
    }
}
