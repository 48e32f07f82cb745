//! What the daemon pays for a message of one of 64 nodes: one whose row changes the choice, and one that brings nothing new.
//! Where all hear one another, and in the worst cluster that there is.

use std::hint::black_box;

use criterion::{Criterion, criterion_group, criterion_main};
use ringbeat_cluster::limits::CONFIRM_WAIT_NS;
use ringbeat_cluster::membership::electorate::{Electorate, Standing};
use ringbeat_cluster::membership::message::{Message, Shown};
use ringbeat_cluster::membership::row::Row;
use ringbeat_cluster::membership::{Config, Input, Membership, NodeConfig, ResourceConfig, Timing};
use ringbeat_common::limits::NODES_MAX;

const LIFE: u64 = 1 << 32;
const MS: u64 = 1_000_000;

/// Whom each hears.
type Heard = fn(u8) -> u64;

/// 21 triples whose nodes miss one another, and one who hears all: 3^21 groups.
const fn triples(slot: u8) -> u64 {
    let missed = if slot == 63 { 0 } else { 0b111 << (slot / 3 * 3) };
    !missed | 1 << slot
}

const fn everybody(_: u8) -> u64 {
    !0
}

fn row(slot: u8, number: u64, electorate: u64, heard: Heard) -> Row {
    // What it holds changes with the number, and with that the choice.
    let holds = number & 1;
    Row {
        slot,
        incarnation: LIFE,
        number,
        heard: heard(slot),
        config: 1,
        lease_us: 5000,
        floor: 1,
        holds,
        electorate,
        ..Row::default()
    }
}

fn said(rows: Vec<Row>) -> Input {
    let message = Message { lives: 0, asks: false, shown: Shown::NOTHING, announced: None, front: 0, rows };
    let from = message.rows.first().map_or(0, |row| row.slot);
    Input::Message { from, incarnation: LIFE, bytes: message.to_bytes(1) }
}

/// The machine of node 1 that knows all others.
fn machine(nodes: &[NodeConfig], electorate: u64, heard: Heard) -> Membership {
    let mut machine = Membership::new(Config {
        own: 0,
        incarnation: LIFE,
        config_version: 1,
        lease_us: 5000,
        nodes: nodes.to_vec(),
        rule: ringbeat_cluster::quorum::Rule::default(),
        tracked: 0,
        resources: vec![ResourceConfig { failback: false }],
        interval_ns: MS,
        timing: Timing::default(),
        ceiling: 0,
        announced_floor: 0,
        front: 0,
        mute_ns: u64::MAX,
        promised_ns: CONFIRM_WAIT_NS,
        quiet_until_ns: 0,
        started_ns: 0,
        standing: Standing { confirmed: true, again: false, sole: true },
        outgoing: None,
        adopted: None,
    });
    machine.handle(Input::Reserved { ceiling: 1 << 40 }, 1);
    for slot in 1..NODES_MAX as u8 {
        machine.handle(Input::Accepted { slot, incarnation: LIFE }, 1);
    }
    machine.handle(Input::Row { heard: heard(0) }, 1);
    for slot in 1..NODES_MAX as u8 {
        machine.handle(said(vec![row(slot, 2, electorate, heard)]), 1);
    }
    machine
}

fn messages(bench: &mut Criterion) {
    let nodes = (0..NODES_MAX as u8).map(|slot| NodeConfig { slot, votes: 1, witness: false });
    let nodes: Vec<_> = nodes.collect();
    let electorate = Electorate::new(nodes.iter().map(|node| (node.slot, node.votes))).digest();
    let kinds = [("changed_row", 1), ("unchanged_row", 0)];
    let graphs: [(&str, Heard); 2] = [("21x3", triples), ("64", everybody)];
    for ((name, step), (graph, heard)) in kinds.into_iter().flat_map(|kind| graphs.map(|graph| (kind, graph)))
    {
        bench.bench_function(&format!("membership/{name}/{graph}"), |run| {
            let mut machine = machine(&nodes, electorate, heard);
            let mut number = 2;
            run.iter(|| {
                number += step;
                machine.handle(black_box(said(vec![row(3, number, electorate, heard)])), 2);
                std::iter::from_fn(|| machine.poll_output()).count()
            });
        });
    }
}

criterion_group!(benches, messages);
criterion_main!(benches);
