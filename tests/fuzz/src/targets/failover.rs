//! Messages of failover and of inspection, as the ring delivers them: what members run, orders of who coordinates, questions.
//!
//! Members are trusted not to lie, so an order may do harm; what must not suffer is the node itself, and its rule to begin nothing
//! without quorum.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ringbeat_cluster::protocol::Versions;
use ringbeat_common::view::View;
use ringbeat_core::failover::{
    Config, Ended, Failover, Input, Output, Peer, Version,
    inspection::{self, Inspection, is_of_inspection},
};
use ringbeat_policy::desired::Desired;
use ringbeat_policy::plan::Task;

use crate::steps::{put, steps};

const S: u64 = 1_000_000_000;
const NODES: u8 = 3;
/// What one input may make a node say or begin.
const OUTPUTS_MAX: usize = 2000;
/// In `what`: from whom the message is; or what happens instead.
const FROM: u8 = 0b11;
const OUTCOME: u8 = 4;
const REGULAR: u8 = 8;
const TRANSITIONAL: u8 = 16;
const LOST: u8 = 32;
const ASK: u8 = 64;

const DESIRED: &str = r#"
[[resource]]
name = "web"
kind = "service"
parameters = { command = ["/bin/web"] }
operations = [{ action = "monitor", interval_ms = 1000 }]

[[resource]]
name = "address"
kind = "address"
parameters = { address = "10.0.0.1/24", interface = "svc0" }

[[resource]]
name = "db"
kind = "ocf"
agent = "heartbeat:pgsql"

[[clone]]
name = "dbs"
of = "db"
promotable = true
notify = true
"#;

struct Node {
    slot: u8,
    failover: Failover,
    inspection: Inspection,
    /// Messages of its own, on their way round the ring.
    sent: Vec<Bytes>,
    acts: VecDeque<u64>,
    /// Resources that it was told to start.
    begun: usize,
}

impl Node {
    fn new(slot: u8, desired: &Arc<Desired>) -> Self {
        let peer = |slot: u8| (slot, Peer { name: format!("n{slot}"), votes: 1, is_witness: false });
        let config = Config {
            own: slot,
            peers: (0..NODES).map(peer).collect(),
            actions_max: 8,
            is_pair: false,
            is_two_node: false,
            entries_max: None,
        };
        let mut node = Self {
            slot,
            failover: Failover::new(config),
            inspection: Inspection::new(slot),
            sent: Vec::new(),
            acts: VecDeque::new(),
            begun: 0,
        };
        let version = Version { view: View::NONE, index: 1 };
        node.give(Input::Desired { version, value: Arc::clone(desired) });
        node
    }

    fn give(&mut self, input: Input) {
        self.failover.handle(input, S);
        let mut outputs = 0;
        while let Some(output) = self.failover.poll_output() {
            outputs += 1;
            assert!(outputs <= OUTPUTS_MAX, "no end of outputs");
            match output {
                Output::Submit { bytes, .. } => self.sent.push(bytes),
                Output::Act(act) => {
                    self.begun += usize::from(act.task == Task::Start);
                    self.acts.push_back(act.id);
                }
                Output::Cancel { id } => self.acts.retain(|act| *act != id),
                _ => {}
            }
        }
    }

    fn inspect(&mut self, input: inspection::Input) {
        self.inspection.handle(input, S);
        while let Some(output) = self.inspection.poll_output() {
            match output {
                inspection::Output::Submit { bytes } => self.sent.push(bytes),
                inspection::Output::Look { question, .. } => {
                    self.inspection.handle(inspection::Input::Looked { question, findings: Vec::new() }, S);
                }
                inspection::Output::Answer { .. } => {}
            }
        }
    }

    /// As the daemon tells them apart.
    fn deliver(&mut self, from: u8, bytes: Bytes) {
        if is_of_inspection(&bytes) {
            self.inspect(inspection::Input::Deliver { from, bytes });
        } else {
            self.give(Input::Deliver { from, bytes });
        }
    }

    fn view(&mut self, epoch: u64, members: u64) {
        let quorate = members.count_ones() >= 2;
        self.give(Input::Transitional);
        self.give(Input::Regular { view: View::new(epoch, 0, members, 5000, 1), quorate });
        self.inspect(inspection::Input::Regular { members });
    }

    /// The oldest action ends.
    fn end(&mut self, how: u8) {
        let all =
            [Ended::Well, Ended::Stopped, Ended::Promoted, Ended::Failed, Ended::Unable, Ended::Refused];
        if let Some(id) = self.acts.pop_front() {
            let ended = all[usize::from(how) % all.len()];
            self.give(Input::Outcome { id, ended, reason: String::new() });
        }
    }
}

fn desired() -> Arc<Desired> {
    match toml::from_str(DESIRED) {
        Ok(desired) => Arc::new(desired),
        Err(error) => panic!("{error}"),
    }
}

pub(super) fn run(input: &[u8]) {
    (Versions::OWN.oldest..=Versions::OWN.newest).for_each(|protocol| run_speaking(protocol, input));
}

fn run_speaking(protocol: u8, input: &[u8]) {
    let mut node = Node::new(0, &desired());
    node.give(Input::Speak { protocol });
    let mut epoch = 1;
    node.view(epoch, 0b111);
    for (what, bytes) in steps(input) {
        let first = bytes.first().copied().unwrap_or(0);
        match what & !FROM {
            OUTCOME => node.end(first),
            REGULAR => {
                epoch += 1;
                node.view(epoch, u64::from(first) & 0b111 | 1);
            }
            TRANSITIONAL => node.give(Input::Transitional),
            LOST => node.sent.clear(),
            ASK => {
                node.inspection.ask(
                    &inspection::MemberRequest::Validate(String::from_utf8_lossy(bytes).into_owned()),
                    S,
                );
            }
            _ if what & FROM == 0 => {
                for bytes in std::mem::take(&mut node.sent) {
                    node.deliver(0, bytes);
                }
            }
            _ => node.deliver(what & FROM, Bytes::copy_from_slice(bytes)),
        }
    }
    let _ = node.failover.status(S);
    // Alone: whatever it was told, it begins nothing.
    node.view(epoch + 1, 0b1);
    node.begun = 0;
    while !node.sent.is_empty() || !node.acts.is_empty() {
        node.end(0);
        for bytes in std::mem::take(&mut node.sent) {
            node.deliver(0, bytes);
        }
    }
    assert_eq!(node.begun, 0, "it has begun something without quorum");
}

/// What the first of three nodes hears while they start all, and while the second one is lost.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let desired = desired();
    let mut nodes: Vec<Node> = (0..NODES).map(|slot| Node::new(slot, &desired)).collect();
    let mut ends = BTreeMap::new();
    let mut play = |epoch: u64, members: u64, seed: &mut Vec<u8>| {
        let there = |node: &&mut Node| members >> node.slot & 1 != 0;
        nodes.iter_mut().filter(there).for_each(|node| node.view(epoch, members));
        for _ in 0..12 {
            for from in (0..NODES).filter(|slot| members >> slot & 1 != 0) {
                let sent = std::mem::take(&mut nodes[usize::from(from)].sent);
                if from == 0 && !sent.is_empty() {
                    put(seed, 0, &[]);
                }
                for bytes in sent {
                    if from != 0 {
                        put(seed, from, &bytes);
                    }
                    nodes.iter_mut().filter(there).for_each(|node| node.deliver(from, bytes.clone()));
                }
            }
            for node in nodes.iter_mut().filter(there).filter(|node| !node.acts.is_empty()) {
                let how = u8::from(ends.insert((node.slot, node.acts[0]), ()).is_none());
                node.end(how);
                if node.slot == 0 {
                    put(seed, OUTCOME, &[how]);
                }
            }
        }
    };
    let (mut start, mut loss) = (Vec::new(), Vec::new());
    play(1, 0b111, &mut start);
    put(&mut loss, REGULAR, &[0b101]);
    play(2, 0b101, &mut loss);
    let mut question = Vec::new();
    let mut asker = Inspection::new(1);
    asker.handle(inspection::Input::Regular { members: 0b111 }, S);
    asker.ask(&inspection::MemberRequest::Validate(DESIRED.to_owned()), S);
    while let Some(output) = asker.poll_output() {
        if let inspection::Output::Submit { bytes } = output {
            put(&mut question, 1, &bytes);
        }
    }
    put(&mut question, ASK, b"name = 1");
    put(&mut question, 0, &[]);
    vec![start, loss, question]
}
