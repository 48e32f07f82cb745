//! The work of a failover does not depend on the resources that it leaves alone, and that of a change grows in line with it.

use std::fmt::Write as _;
use std::sync::Arc;

use ringbeat_common::view::View;

use super::prepared::{ADDRESS, idle};
use super::{Cluster, Desired, Ended, Input, Task, Version, WEB};
use crate::work::Work;

const NODES: u8 = 5;

#[derive(Clone, Copy, Debug)]
enum Shape {
    /// Groups of an address, an agent and two services.
    Groups,
    /// Agents, each ordered after the one before it.
    Chain,
    /// Services without constraints.
    Singles,
}

const SHAPES: [Shape; 3] = [Shape::Groups, Shape::Chain, Shape::Singles];

/// So many resources whose names begin with `bulk`, and that never run on the node `avoided`.
fn bulk(shape: Shape, count: usize, avoided: u8) -> String {
    let mut text = String::from(
        "[cluster]\nstonith_enabled = false\nnode_action_limit = 2\n[defaults]\nresource_stickiness = 100\n",
    );
    for number in 0..count {
        let kind: String = match (shape, number % 4) {
            (Shape::Groups, 0) => {
                format!(
                    "kind = 'address'\nparameters.address = '10.1.{}.{}/16'",
                    number / 200,
                    1 + number % 200
                )
            }
            (Shape::Groups, 1) | (Shape::Chain, _) => "kind = 'ocf'\nagent = 'heartbeat:Dummy'".to_owned(),
            _ => "kind = 'service'\nparameters.command = ['/bin/web']".to_owned(),
        };
        let _ = writeln!(text, "[[resource]]\nname = 'bulk{number}'\n{kind}");
        let _ = match shape {
            Shape::Groups if number % 4 == 3 => {
                let members: Vec<String> =
                    (number - 3..=number).map(|member| format!("bulk{member}")).collect();
                writeln!(text, "[[group]]\nname = 'bulk-group{number}'\nmembers = {members:?}")
            }
            Shape::Chain if number > 0 => {
                writeln!(
                    text,
                    "[[order]]\nname = 'o{number}'\nfirst = 'bulk{}'\nthen = 'bulk{number}'",
                    number - 1
                )
            }
            _ => Ok(()),
        };
    }
    text + &format!(
        "[[location]]\nname = 'off'\nresource_pattern = '^bulk'\nnode = 'n{avoided}'\nscore = '-INFINITY'\n"
    )
}

/// An idle cluster in which `holder` runs only a group of an address and a service.
fn beside_bulk(shape: Shape, count: usize, holder: u8) -> Cluster {
    let group = format!(
        "{ADDRESS}{WEB}\n[[group]]\nname = 'small'\nmembers = ['ip', 'web']\n\
         [[location]]\nname = 'home'\nresource = 'small'\nnode = 'n{holder}'\nscore = 1000\n\
         [[location]]\nname = 'next'\nresource = 'small'\nnode = 'n2'\nscore = 500\n"
    );
    idle(NODES, &(bulk(shape, count, holder) + &group))
}

/// What the cluster does from the loss of a node to the dispatch of the service's start.
#[derive(Debug, PartialEq, Eq)]
struct FailoverCost {
    plans: u64,
    steps: u64,
    messages: usize,
    bytes: usize,
}

/// `address_result`: the prepared start of the address has ended before the reports are delivered.
fn fail_over(mut cluster: Cluster, lost: u8, address_result: Option<Ended>) -> FailoverCost {
    let (plans, steps) = (Work::Plan.total(), Work::Step.total());
    let starts =
        cluster.prepared[&2].iter().filter(|start| start.holder == lost).cloned().collect::<Vec<_>>();
    let address_id: u64 = starts[0].act.id;
    cluster.feed(2, Input::TakenOver(starts));
    cluster.install(((1 << NODES) - 1) & !(1 << lost));
    let end_address = |cluster: &mut Cluster, ended: Ended| {
        cluster.feed(2, Input::Outcome { id: address_id, ended, reason: String::new() });
    };
    if let Some(ended) = address_result {
        end_address(&mut cluster, ended);
        // The update overtakes the reports of the other members.
        cluster.ring.make_contiguous().sort_by_key(|(from, _)| *from != 2);
    }

    let (mut messages, mut bytes) = (0, 0);
    while !cluster.begun.contains(&(2, Task::Start, "web".to_owned())) {
        if cluster.ring.is_empty() {
            assert_eq!(address_result, None, "the failover is stuck");
            end_address(&mut cluster, Ended::Well);
            assert!(!cluster.ring.is_empty(), "the failover is stuck");
        }
        messages += cluster.ring.len();
        bytes += cluster.ring.iter().map(|(_, message)| message.len()).sum::<usize>();
        cluster.pass();
    }
    let cost = FailoverCost {
        plans: Work::Plan.total() - plans,
        steps: Work::Step.total() - steps,
        messages,
        bytes,
    };
    assert_eq!(cluster.tasks(), [(2, Task::Start)], "nothing else is touched");
    cost
}

#[test]
fn a_failover_costs_the_same_beside_five_times_the_resources() {
    // Node 0 is the coordinator. Both sizes are beyond that at which debug builds plan again for a comparison.
    for (shape, lost, address_result) in [
        (Shape::Groups, 4, None),
        (Shape::Groups, 0, Some(Ended::Well)),
        (Shape::Chain, 0, None),
        (Shape::Singles, 4, Some(Ended::Well)),
    ] {
        let [few, many] =
            [80, 400].map(|count| fail_over(beside_bulk(shape, count, lost), lost, address_result));
        assert_eq!(few, many, "{shape:?} without node {lost}");
        assert_eq!(many.plans, 0, "{shape:?} without node {lost}");
    }
}

/// Commits a configuration and carries it out. Returns the records and steps that all members have read, and the plans.
fn apply(cluster: &mut Cluster, index: u64, text: &str) -> [u64; 3] {
    let kinds: [Work; 3] = [Work::Record, Work::Step, Work::Plan];
    let before: [u64; 3] = kinds.map(Work::total);
    let value: Arc<Desired> = Arc::new(toml::from_str(text).expect("TOML"));
    for slot in 0..NODES {
        cluster.feed(
            slot,
            Input::Desired { version: Version { view: View::NONE, index }, value: Arc::clone(&value) },
        );
    }
    cluster.turn();
    assert!(!cluster.run().is_empty());
    assert!(cluster.coordinator().plan().expect("a plan").is_idle());
    [0, 1, 2].map(|kind| kinds[kind].total() - before[kind])
}

#[test]
fn ten_times_the_job_costs_at_most_eleven_times_the_work() {
    for shape in SHAPES {
        let [small, large] = [80, 800].map(|count| {
            let (mut cluster, text) = (Cluster::new(NODES, ""), bulk(shape, count, 4));
            let started: [u64; 3] = apply(&mut cluster, 2, &text);
            [started, apply(&mut cluster, 3, &(text + "[[node]]\nname = 'n1'\nstandby = true\n"))]
        });
        for ([records, steps, plans], large) in small.into_iter().zip(large) {
            let is_linear: bool = large[0] <= 11 * records && large[1] <= 11 * steps && large[2] == plans;
            assert!(is_linear, "{shape:?}: {large:?} after {:?}", [records, steps, plans]);
        }
    }
}

#[test]
fn the_status_for_agents_is_renewed_only_where_records_have_changed() {
    let mut cluster = beside_bulk(Shape::Groups, 80, 4);
    let update = |cluster: &Cluster, mark| {
        cluster.coordinator().agent_status_since(mark, cluster.now_ns).expect("a status")
    };
    let first = update(&cluster, None);
    assert_eq!(
        (first.resources, Some(first.status)),
        (None, cluster.coordinator().agent_status(cluster.now_ns))
    );

    let key = super::Key::of("web");
    cluster.feed(4, Input::Changed { key, ended: Ended::Failed, reason: String::new() });
    cluster.turn();
    let records: u64 = Work::Record.total();
    let second = update(&cluster, Some(first.mark));
    assert!(Work::Record.total() - records < 10);
    assert_eq!(second.resources, Some(["web".to_owned()].into()));
    assert!(matches!(&second.status.instances[..], [instance] if instance.failed.is_some()));

    cluster.view(0b11111);
    assert_eq!(update(&cluster, Some(second.mark)).resources, None);
}
