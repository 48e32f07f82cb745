//! The policy engine: what is wanted and what is true go in, what to do about it comes out.
//!
//! [`desired`] is what a user writes, [`status`] what the nodes report, [`plan()`] makes of both a [`Plan`]: a place
//! for each resource, and steps with what each waits for. The rules are those that Pacemaker's users know. What is
//! ours: a resource that the kernel's lease keeps single may start elsewhere as soon as there is a view without its old
//! node, and nobody is fenced for it.
//!
//! | file | question |
//! |---|---|
//! | `board`, `build` | which nodes and resources are there, and what became of them? |
//! | `grace` | which resources wait for an unreachable node? |
//! | `hold` | which instances does a maintenance protect? |
//! | `criteria`, `gateways`, `cut_off`, `failback`, `provider` | what speaks for each node? |
//! | `bond`, `inherit`, `merge`, `ties` | what do resources want of one another? |
//! | `place`, `copies`, `capacity`, `promotion` | where does each go, and in which role? |
//! | `rival_primaries` | which of too many promoted instances stay? |
//! | `turn`, `course` | who waits for whom, and can it be done? |
//! | `address` | who has an address that another one is to have? |
//! | `migration` | how far has a live migration come? |
//! | `steps`, `notice`, `graph` | what is done, and in which order? |
//! | `preference` | who should win if two halves fence each other? |
//! | `startup_fencing` | does a node that was never seen have to be fenced? |
//! | `repeated_fencing` | has a reboot failed to cure a resource? |
//! | `explain` | why? |
//!
//! The same input gives the same plan. Planning again after a plan was carried out gives nothing to do.
//!
//! Deliberately not here: doing it. The coordinator runs a plan, and what its actions did comes back as a new status.
#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod address;
mod board;
mod bond;
mod build;
mod capacity;
mod copies;
mod course;
mod criteria;
mod cut_off;
pub mod desired;
mod explain;
mod failback;
mod gateways;
mod grace;
mod graph;
pub mod hold;
mod inherit;
mod lookout;
mod lost_tie;
mod merge;
mod migration;
#[doc(hidden)]
pub mod mutation;
mod notice;
mod place;
pub mod plan;
mod preference;
mod promotion;
mod provider;
mod repeated_fencing;
mod rival_primaries;
pub mod scene;
pub mod score;
mod shut_gate;
pub mod signal;
mod startup_fencing;
pub mod status;
mod steps;
mod ties;
mod turn;
pub mod utilization;

use std::collections::{BTreeMap, BTreeSet};

use board::{Board, Cause, HostId, Shape, UnitId};
use course::Course;
use desired::Desired;
pub use grace::BOOT_WAIT_MS;
pub use grace::REJOIN_MS;
pub use plan::{Failback, Motive, Placement, Plan, Step, Task};
pub use preference::{FENCE_TURN_MS, longest_turn_wait_ms, unplanned_turn_wait_ms};
pub use score::Score;
pub use status::Status;
use steps::Drawing;
pub use ties::independent_of;
use turn::Turn;

use crate::mutation::Mutation;

/// Plans for a desired state without [faults](Desired::check) from what is true now.
pub fn plan(desired: &Desired, status: &Status) -> Plan {
    plan_with(desired, status, &|_| false, Mutation::None)
}

/// The same for the coordinator, which knows the failbacks whose delay has passed.
pub fn plan_with(
    desired: &Desired,
    status: &Status,
    is_due: &dyn Fn(&Failback) -> bool,
    mutation: Mutation,
) -> Plan {
    let desired = &*utilization::effective(desired, status);
    let (mut board, turns, courses, failbacks) = place(desired, status, is_due, mutation);
    let (mut steps, mut broken) = Drawing::new(&board, &courses).finish(&turns);
    if board.spare_unseen(&steps) {
        (steps, broken) = Drawing::new(&board, &courses).finish(&turns);
    }
    for constraint in broken {
        let name = desired.orders.get(constraint).map(|order| order.name.as_str());
        let name = name.map_or("the order of a group".to_string(), |name| format!("order {name}"));
        board.remarks.push(format!("{name} conflicts with other orders, and is ignored where it conflicts"));
    }
    for host in (0..board.hosts.len()).filter(|host| board.hosts[*host].leaving).collect::<Vec<_>>() {
        if let Some(unit) = board.keeping_host(host, &courses).filter(|it| board.units[*it].blocked.is_some())
        {
            let (node, name) = (board.hosts[host].name, &board.units[unit].name);
            board.remarks.push(format!(
                "{node} cannot shut down cleanly: {name} is blocked; fix it and run `ringbeat resource cleanup {name}`"
            ));
        }
    }
    Plan {
        now: status.now,
        nodes: board.hosts.iter().map(|host| host.name.to_string()).collect(),
        placements: placements(&board, &courses),
        steps,
        locks: board.locks,
        waits: board.waits,
        remarks: board.remarks,
        failbacks,
    }
}

/// Says in lines of text why a resource, or all in a group or clone, is where the plan has it: the scores on each node,
/// and where they come from. No lines: there is no such resource.
pub fn explain(desired: &Desired, status: &Status, resource: &str) -> Vec<String> {
    let desired = &*utilization::effective(desired, status);
    let (board, _, courses, _) = place(desired, status, &|_| false, Mutation::None);
    board.explain(resource, &courses)
}

/// By resource without a node: each member, and what keeps the resource from it.
pub fn exclusions(desired: &Desired, status: &Status) -> BTreeMap<String, Vec<(String, String)>> {
    let desired = &*utilization::effective(desired, status);
    let (board, _, courses, _) = place(desired, status, &|_| false, Mutation::None);
    board.exclusions(&courses)
}

fn place<'a>(
    desired: &'a Desired,
    status: &'a Status,
    is_due: &dyn Fn(&Failback) -> bool,
    mutation: Mutation,
) -> (Board<'a>, Vec<Turn>, Vec<Course>, Vec<Failback>) {
    // Whether a migration can go on shows only once all are placed. Each further round has one fewer at the least.
    let (mut stranded, mut delayed, mut failbacks) = (Vec::new(), Vec::new(), Vec::new());
    let mut exempt = Vec::new();
    let mut unclaimable: BTreeSet<UnitId> = BTreeSet::new();
    loop {
        let mut board = Board::new(desired, status, &stranded, mutation);
        board.apply_criteria();
        board.avoid_shut_gates();
        board.avoid_relapsed_hosts();
        board.apply_gateways(&exempt);
        let avoiding = board.avoid_cut_off_nodes(&exempt);
        delayed.iter().for_each(|unit| board.delay_failback(*unit));
        for address in &unclaimable {
            let holder: HostId = board.units[*address].active[0];
            board.add(*address, holder, Score::INFINITY, Cause::ProviderUnreachable);
        }
        board.place_all();
        let count = delayed.len() + exempt.len() + unclaimable.len();
        unclaimable.extend(board.unclaimable_moves());
        exempt.extend(board.stranded_by_gateways());
        exempt.extend(avoiding.into_iter().filter(|unit| board.is_stranded_by_cut_off(*unit)));
        for (unit, failback) in board.failbacks() {
            delayed.extend((!is_due(&failback) && !delayed.contains(&unit)).then_some(unit));
            failbacks.push(failback);
        }
        if delayed.len() + exempt.len() + unclaimable.len() > count {
            continue;
        }
        let turns = board.turns();
        let courses = board.courses(&turns);
        let more = board.stranded(&courses);
        if more.is_empty() {
            return (board, turns, courses, failbacks);
        }
        stranded.extend(more);
    }
}

fn placements(board: &Board<'_>, courses: &[Course]) -> Vec<Placement> {
    let singles = board.top.iter().flat_map(|top| board.singles(*top));
    let mut singles: Vec<usize> = singles.collect();
    singles.sort_by_key(|single| (board.units[*single].resource, board.units[*single].copy));
    let placements = singles.into_iter().map(|single| {
        let (unit, course) = (&board.units[single], &courses[single]);
        debug_assert_eq!(unit.shape, Shape::Single, "only singles run");
        let reason = board.reason_of(single, course);
        Placement {
            resource: unit.name.clone(),
            copy: unit.copy,
            node: course.host.map(|host| board.hosts[host].name.to_string()),
            role: course.role,
            scores: unit.scores.clone(),
            reason: board.reason_text(single, reason),
            is_wish: matches!(reason, board::Reason::TargetRole | board::Reason::AllStopped)
                || matches!(reason, board::Reason::Orphan) && unit.copy.is_none(),
        }
    });
    placements.collect()
}
