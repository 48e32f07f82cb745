//! Under faults, the status on the control socket parses with the types of every release from 0.2.0 on, and loses nothing.
//!
//! Release 0.1.0 parses it while none of the four fields that 0.2.0 added is set.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ringbeat_adapters::released_status;
use ringbeat_control::{DetailedFailoverReport, StatusDetails};
use ringbeat_core::mutation::Mutation;
use ringbeat_core::policy::Score;
use ringbeat_core::policy::Status;
use ringbeat_core::policy::desired::{Health, Moment, Value};
use serde::Deserialize;

use crate::runner::seeds;
use crate::stack::Seed;
use crate::table::Functions;
use crate::world::plan::{Fault, MS};
use crate::world::{BEGIN_NS, World};

/// A table with required fields, and optional ones after the semicolon.
macro_rules! table {
    ($name:ident { $($required:ident: $of:ty),*; $($field:ident: $kind:ty),* $(,)? }) => {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        #[expect(dead_code, reason = "it is only parsed")]
        struct $name { $($required: $of,)* $($field: Option<$kind>),* }
    };
}

macro_rules! words {
    ($($name:ident: $($word:ident)*;)*) => {$(
        #[derive(Deserialize)]
        #[serde(rename_all = "snake_case")]
        enum $name { $($word),* }
    )*};
}

// As in `policy/status.rs` of the releases. Never change these.
words! {
    NodeState: Online Pending Offline Unclean Unseen;
    Role: Stopped Started Unpromoted Promoted;
    Action: Start Stop Monitor Promote Demote Notify ReloadAgent MigrateTo MigrateFrom;
    Migration: Ordered Sent Awaited Arrived;
    Changed: Reload Restart;
    HardError: Node Cluster;
}
table!(Failed { action: Action; interval_ms: u64 });
table!(Lock { resource: String, node: String, since: Moment; });

/// The parser of a release that has these fields beyond those of 0.1.0.
macro_rules! parser {
    (node { $($node:tt)* } instance { $($instance:tt)* }) => {|text| {
        table!(Node {
            name: String; state: NodeState, standby: bool, flapping: bool, outdated: bool, leaving: bool, released: bool,
            probed: bool, silent: bool, notes: BTreeMap<String, Value>, attributes: BTreeMap<String, Value>,
            health: BTreeMap<String, Health>, $($node)*
        });
        table!(Instance {
            resource: String, node: String; copy: u32, role: Role, failed: Failed, cleaned: bool, fail_count: u32,
            start_failed: bool, last_failure: Moment, in_flight: Action, migration: Migration, promotion_score: Score,
            changed: Changed, monitors: Vec<u64>, addresses: Vec<IpAddr>, unleased: bool, untold: Action,
            unsought: bool, unverified: bool, $($instance)*
        });
        table!(Whole {
            ; now: Moment, quorate: bool, majority: bool, pair: bool, node: Vec<Node>, instance: Vec<Instance>,
            lock: Vec<Lock>
        });
        toml::from_str::<Whole>(text).map(drop)
    }};
}

type StatusParser = fn(&str) -> Result<(), toml::de::Error>;

const FIRST_RELEASE: StatusParser = parser!(node {} instance {});
const RELEASES: [(&str, StatusParser); 2] = [
    (
        "0.2.0",
        parser!(node { left_blocked: bool, unreachable_ms: u64, may_rejoin: bool } instance { hard_error: HardError }),
    ),
    (
        "0.3.0 and 0.4.0",
        parser!(node { left_blocked: bool, unreachable_ms: u64, may_rejoin: bool, rejoin_ms: u64 } instance { hard_error: HardError }),
    ),
];

/// Two of three nodes are cut off at a short timeout, and one of them returns at once.
fn brief_loss_of_quorum() -> Seed {
    let seed = Seed::quiet(0, 3, "").edit(0, |it| it.cluster.grace_period_ms = 3000);
    let mut seed = seed.with([(500, 60, Fault::Parted(0b010)), (500, 500, Fault::Parted(0b100))]);
    (seed.plan.interval_ns, seed.plan.trouble_ns) = (MS, 1000 * MS);
    seed
}

fn statuses(seed: Seed) -> Vec<Status> {
    let mut world = World::new(seed.plan, seed.story, Mutation::None, Functions::whole(), seed.dice);
    let mut all = Vec::new();
    for (turn, ms) in (0..world.plan.trouble_ns / MS).step_by(20).enumerate() {
        world.run_until(BEGIN_NS + ms * MS);
        let slot = turn % world.nodes.len();
        all.extend(
            world.nodes[slot].daemon.failover.controller().machine().status(world.local_ns(slot as u8)),
        );
    }
    all.dedup();
    all
}

/// A status with each field that 0.2.0 added, whatever the seeds happen to produce.
fn with_all_added_fields() -> Status {
    let text = "node = [{ name = 'n1', left_blocked = true, unreachable_ms = 7, may_rejoin = true }]
        instance = [{ resource = 'a', node = 'n1', hard_error = 'node' }, { resource = 'b', node = 'n1', hard_error = 'cluster' }]";
    toml::from_str(text).unwrap()
}

#[test]
fn every_release_parses_the_status_under_faults() {
    let mut refusing = BTreeSet::new();
    let simulated = seeds(150).map(Seed::new).chain([brief_loss_of_quorum()]).flat_map(statuses);
    for status in simulated.chain([with_all_added_fields()]) {
        let mut answer = DetailedFailoverReport::default();
        released_status::write(status.clone(), &mut answer).unwrap();
        let answer: DetailedFailoverReport =
            serde_json::from_str(&serde_json::to_string(&answer).unwrap()).unwrap();
        let internal = toml::to_string(&status).unwrap();
        for (release, parse) in RELEASES {
            parse(answer.report.status.as_ref().unwrap())
                .unwrap_or_else(|error| panic!("{release}: {error}"));
            refusing.extend(parse(&internal).is_err().then_some(release));
        }
        // A reader that does not know `status_details` misses only `rejoin_ms` and `fence_turn`.
        let text = answer.report.status.as_ref().unwrap();
        let mut expected = status.clone();
        for node in &mut expected.nodes {
            (node.rejoin_ms, node.fence_turn) = (None, None);
        }
        assert_eq!(toml::from_str::<Status>(text).unwrap(), expected);
        if answer.status_details == StatusDetails::default() {
            FIRST_RELEASE(text).unwrap();
        }
        assert_eq!(released_status::read(&answer).unwrap(), Some(status));
    }
    // The mutation: the planner's own type on the socket.
    assert!(refusing.contains("0.2.0"), "only {refusing:?} met a newer field");
}
