//! Small clusters in which every message arrives at once, step by step.

mod agents;
mod attributes;
mod blame;
mod builds;
mod deaths;
mod grace;
mod left;
mod loss_plans;
mod memory;
mod migrations;
mod notices;
mod operations;
mod pair;
mod prepared;
mod recovery;
mod repairs;
mod requests;
mod restarts;
mod scale;
mod short_reports;
mod single;
mod unique;
mod witness;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ringbeat_common::view::View;
use ringbeat_policy::desired::{Desired, Memory, Moment, Resource, Role};
use ringbeat_policy::plan::Task;

use super::{Act, Config, Ended, Failover, Input, Key, Output, Peer, PreparedStart, Told, Version};

const S: u64 = 1_000_000_000;

struct Cluster {
    machines: Vec<Option<Failover>>,
    epoch: u64,
    ring: VecDeque<(u8, Bytes)>,
    /// What was begun and has no answer yet.
    acts: Vec<(u8, Act)>,
    /// All that was begun, monitors with an interval left out.
    begun: Vec<(u8, Task, String)>,
    fences: Vec<(u8, u8)>,
    preferred: Vec<bool>,
    /// Half of the nodes have quorum too.
    quorate: bool,
    is_pair: bool,
    /// Its slot, and the bound of its book.
    witness: Option<(u8, usize)>,
    released: Vec<u8>,
    renewed: Vec<(u8, u64)>,
    unwatched: Vec<u8>,
    opened: Vec<(u8, u64)>,
    told: Vec<Told>,
    prepared: BTreeMap<u8, Vec<PreparedStart>>,
    /// Supervisors that were asked to drop them, and have not answered.
    withdrawing: Vec<(u8, View)>,
    /// What was to be written down, the last time.
    remembered: Option<Memory>,
    /// Messages that all members have to have first.
    safe: u64,
    now_ns: u64,
}

impl Cluster {
    fn new(nodes: u8, desired: &str) -> Self {
        Self::under(nodes, false, desired)
    }

    /// Of nodes that are a pair, or are not.
    fn under(nodes: u8, is_pair: bool, desired: &str) -> Self {
        let desired: Desired = toml::from_str(desired).expect("TOML");
        assert!(desired.check(&[]).is_empty(), "{:?}", desired.check(&[]));
        let mut cluster = Self {
            machines: vec![None; usize::from(nodes)],
            epoch: 0,
            ring: VecDeque::new(),
            acts: Vec::new(),
            begun: Vec::new(),
            fences: Vec::new(),
            preferred: Vec::new(),
            quorate: false,
            is_pair,
            witness: None,
            released: Vec::new(),
            renewed: Vec::new(),
            unwatched: Vec::new(),
            opened: Vec::new(),
            told: Vec::new(),
            prepared: BTreeMap::new(),
            withdrawing: Vec::new(),
            remembered: None,
            safe: 0,
            now_ns: S,
        };
        for slot in 0..nodes {
            cluster.boot(slot, &desired);
        }
        cluster.view((1 << nodes) - 1);
        cluster
    }

    fn boot(&mut self, slot: u8, desired: &Desired) {
        self.begin(slot);
        let version = Version { view: View::NONE, index: 1 };
        self.feed(slot, Input::Desired { version, value: Arc::new(desired.clone()) });
    }

    /// A daemon that has yet to hear what is wanted.
    fn begin(&mut self, slot: u8) {
        let bound = |slot: u8| self.witness.filter(|(own, _)| *own == slot).map(|(_, most)| most);
        let peer = |slot: u8| Peer { name: format!("n{slot}"), votes: 1, is_witness: bound(slot).is_some() };
        let peers: BTreeMap<u8, Peer> =
            (0..self.machines.len() as u8).map(|slot| (slot, peer(slot))).collect();
        let config = Config {
            own: slot,
            peers,
            actions_max: 8,
            is_pair: self.is_pair,
            is_two_node: false,
            entries_max: bound(slot),
        };
        self.machines[usize::from(slot)] = Some(Failover::new(config));
        self.feed(slot, Input::Calendar { now: Moment(1_797_499_800) });
    }

    /// These go on together; whoever is left out is off.
    fn view(&mut self, members: u64) {
        self.install(members);
        self.turn();
    }

    fn install(&mut self, members: u64) {
        self.epoch += 1;
        self.ring.clear();
        let view = View::new(self.epoch, 0, members, 5000, 1);
        let quorate = self.quorate || 2 * members.count_ones() > self.machines.len() as u32;
        for slot in 0..self.machines.len() as u8 {
            if members >> slot & 1 == 0 {
                self.machines[usize::from(slot)] = None;
                self.acts.retain(|(of, _)| *of != slot);
            }
            self.feed(slot, Input::Transitional);
            self.feed(slot, Input::Regular { view, quorate });
        }
    }

    fn feed(&mut self, slot: u8, mut input: Input) {
        grace::turn_off_default(&mut input);
        let Some(machine) = &mut self.machines[usize::from(slot)] else { return };
        machine.handle(input, self.now_ns);
        while let Some(output) = machine.poll_output() {
            match output {
                Output::Submit { bytes, safe } => {
                    self.safe += u64::from(safe);
                    self.ring.push_back((slot, bytes));
                }
                Output::Act(act) => {
                    if !matches!(act.task, Task::Monitor(_)) {
                        self.begun.push((slot, act.task, act.key.resource.clone()));
                    }
                    self.acts.push((slot, act));
                }
                Output::Fence { slot: target, is_preferred, .. } => {
                    self.fences.push((slot, target));
                    self.preferred.push(is_preferred);
                }
                Output::Starve { .. } => self.fences.push((slot, slot)),
                Output::Open { view } => self.opened.push((slot, view.epoch)),
                Output::Remember(memory) => self.remembered = Some(*memory),
                Output::Renew { view } => self.renewed.push((slot, view.epoch)),
                Output::Unwatched => self.unwatched.push(slot),
                Output::Released => self.released.push(slot),
                Output::Prepare { starts, .. } => drop(self.prepared.insert(slot, starts)),
                Output::Withdraw { view } => self.withdrawing.push((slot, view)),
                Output::Told(told) => self.told.push(told),
                Output::Cancel { id } => self.acts.retain(|(of, act)| (*of, act.id) != (slot, id)),
            }
        }
    }

    /// Delivers until nobody says anything.
    fn turn(&mut self) {
        while let Some((from, bytes)) = self.ring.pop_front() {
            for slot in 0..self.machines.len() as u8 {
                self.feed(slot, Input::Deliver { from, bytes: bytes.clone() });
            }
        }
    }

    /// One pass of the token: everybody says what he has to say.
    fn pass(&mut self) {
        for (from, bytes) in std::mem::take(&mut self.ring) {
            for slot in 0..self.machines.len() as u8 {
                self.feed(slot, Input::Deliver { from, bytes: bytes.clone() });
            }
        }
    }

    /// Answers the first action of this kind.
    fn answer(&mut self, task: Task, ended: Ended) -> u8 {
        let place = self.acts.iter().position(|(_, act)| act.task == task).expect("there is one");
        let (slot, act) = self.acts.remove(place);
        self.feed(slot, Input::Outcome { id: act.id, ended, reason: "for a test".to_string() });
        self.turn();
        slot
    }

    /// All goes well until there is nothing left to do; what was begun since.
    fn run(&mut self) -> Vec<(u8, Task, String)> {
        while let Some((_, act)) = self.acts.iter().find(|(_, act)| !matches!(act.task, Task::Monitor(_))) {
            let task = act.task;
            self.answer(task, if task == Task::Probe { Ended::Stopped } else { Ended::Well });
        }
        std::mem::take(&mut self.begun)
    }

    fn tasks(&mut self) -> Vec<(u8, Task)> {
        let begun = self.run().into_iter().filter(|(_, task, _)| *task != Task::Probe);
        begun.map(|(slot, task, _)| (slot, task)).collect()
    }

    /// What has no answer yet, without monitors.
    fn pending(&self) -> Vec<(u8, Act)> {
        self.acts.iter().filter(|(_, act)| !matches!(act.task, Task::Monitor(_))).cloned().collect()
    }

    fn coordinator(&self) -> &Failover {
        self.machines.iter().flatten().next().expect("there is one")
    }
}

const WEB: &str = r#"
    [[resource]]
    name = "web"
    kind = "service"
    parameters = { command = ["/bin/web"] }
    operations = [{ action = "monitor", interval_ms = 1000 }]
"#;

const DUMMY: &str = r#"
    [[resource]]
    name = "db"
    kind = "ocf"
    agent = "heartbeat:Dummy"
"#;

#[test]
fn a_service_starts_once_and_moves_when_its_node_is_lost() {
    let mut cluster = Cluster::new(3, WEB);
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
    assert!(matches!(cluster.acts[..], [(0, Act { task: Task::Monitor(1000), .. })]));
    // What the lease keeps single needs no fencing.
    cluster.view(0b110);
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
    assert!(cluster.fences.is_empty());
    let key = Key { resource: "web".to_string(), copy: None };
    assert!(cluster.told.contains(&Told::Started { slot: 1, key, from: Some(0) }));
}

#[test]
fn a_wish_for_another_view_is_for_the_view_in_which_it_was_said() {
    let mut cluster = Cluster::new(3, "");
    cluster.feed(1, Input::Renew);
    cluster.turn();
    let epoch = cluster.coordinator().context.view.epoch;
    assert_eq!(cluster.renewed, [(0, epoch), (1, epoch), (2, epoch)]);
    cluster.feed(1, Input::Renew);
    // It is on its way when that view ends by itself.
    let late = std::mem::take(&mut cluster.ring);
    cluster.view(0b111);
    cluster.ring.extend(late);
    cluster.turn();
    assert_eq!(cluster.renewed.len(), 3);
}

#[test]
fn what_runs_nowhere_is_told_unless_somebody_wants_that() {
    let told = |desired: &str| {
        let mut cluster = Cluster::new(2, desired);
        cluster.run();
        cluster.told.iter().filter(|told| matches!(told, Told::Nowhere { .. })).count()
    };
    let banned = "[[location]]\nname = \"ban\"\nresource = \"db\"\nscore = \"-INFINITY\"\nnode = ";
    assert_eq!(told(&format!("{DUMMY}\n{banned}\"n0\"\n{}\"n1\"", banned.replace("ban\"", "ban2\""))), 1);
    assert_eq!(told(&format!("{DUMMY}meta = {{ target_role = \"stopped\" }}")), 0);
    assert_eq!(told(&format!("[cluster]\nstop_all_resources = true\n{DUMMY}")), 0);
}

#[test]
fn what_is_under_way_when_the_coordinator_dies_is_waited_for() {
    let desired =
        format!("{WEB}\n[[location]]\nname = \"there\"\nresource = \"web\"\nnode = \"n1\"\nscore = 100");
    let mut cluster = Cluster::new(3, &desired);
    assert_eq!(cluster.begun, [(1, Task::Start, "web".to_string())]);
    cluster.view(0b110);
    assert_eq!(cluster.begun.len(), 1, "begun again: {:?}", cluster.begun);
    assert_eq!(cluster.answer(Task::Start, Ended::Well), 1);
    assert_eq!(cluster.run().len(), 1, "there is nothing more to do");
    assert!(cluster.coordinator().plan().expect("there is one").is_idle());
}

#[test]
fn what_needs_fencing_waits_for_it_whoever_does_it() {
    let mut cluster = Cluster::new(4, DUMMY);
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
    cluster.view(0b1110);
    assert_eq!(cluster.fences, [(1, 0)]);
    assert!(cluster.begun.is_empty());
    // Once it has failed it is tried again.
    cluster.feed(1, Input::Fenced { slot: 0, began: None, is_dead: false, reason: "no answer".to_string() });
    cluster.turn();
    assert_eq!(cluster.fences, [(1, 0), (2, 0)]);
    let told = |slot: usize| cluster.machines[slot].iter().flat_map(Failover::unfenced).collect::<Vec<_>>();
    assert_eq!(told(3), [(0, "no answer")], "anybody can say what stands in the way");
    cluster.feed(2, Input::Fenced { slot: 0, began: None, is_dead: true, reason: String::new() });
    cluster.turn();
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
    assert_eq!(cluster.coordinator().unfenced().count(), 0);
}

#[test]
fn a_node_that_forgot_is_a_doubt_unless_enough_remember() {
    // n2 leaves, clean, and n1 starts anew: it and n2 may have been alone together.
    let (desired, mut cluster) = (toml::from_str(DUMMY).expect("TOML"), Cluster::new(3, DUMMY));
    cluster.run();
    cluster.feed(2, Input::Leaving);
    cluster.turn();
    assert_eq!(cluster.released, [2]);
    cluster.view(0b011);
    assert!(cluster.fences.is_empty(), "it said that it goes");
    cluster.view(0b001);
    cluster.boot(1, &desired);
    cluster.view(0b011);
    assert_eq!(cluster.fences, [(0, 2)]);
    // Of five nodes, three remember: the other two had no quorum.
    let mut cluster = Cluster::new(5, DUMMY);
    cluster.run();
    cluster.feed(4, Input::Leaving);
    cluster.turn();
    cluster.view(0b00111);
    cluster.fences.clear();
    cluster.boot(3, &desired);
    cluster.view(0b01111);
    assert!(!cluster.fences.contains(&(0, 4)), "{:?}", cluster.fences);
}

#[test]
fn a_failure_is_cleared_away_and_counts_until_it_is_forgotten() {
    let mut cluster =
        Cluster::new(2, &format!("[defaults]\nmigration_threshold = 2\nfailure_timeout_ms = 5000\n{WEB}"));
    cluster.run();
    for expected in [vec![(0, Task::Stop), (0, Task::Start)], vec![(0, Task::Stop), (1, Task::Start)]] {
        cluster.answer(Task::Monitor(1000), Ended::Failed);
        assert_eq!(cluster.tasks(), expected);
    }
    let status = cluster.coordinator().status(cluster.now_ns).expect("there is one");
    let counts: Vec<u32> = status.instances.iter().map(|instance| instance.fail_count).collect();
    assert_eq!(counts, [2, 0]);
    let due_ns = cluster.coordinator().coordinator.recheck_ns();
    assert_eq!(due_ns, Some(cluster.now_ns + 5 * S), "failures are forgotten then");
    cluster.feed(0, Input::Cleanup { resource: Some("web".to_string()), slot: None });
    cluster.turn();
    let status = cluster.coordinator().status(cluster.now_ns).expect("there is one");
    assert!(status.instances.iter().all(|instance| instance.fail_count == 0));
}

#[test]
fn no_more_at_once_than_a_node_may_have() {
    let one = |number| WEB.replace("\"web\"", &format!("\"web{number}\""));
    let all: String = (0..9).map(one).collect();
    let mut cluster = Cluster::new(3, &format!("[cluster]\nnode_action_limit = 2\nbatch_limit = 5\n{all}"));
    let (mut begun, mut most) = (0, [0; 2]);
    loop {
        let starts: Vec<u8> =
            cluster.acts.iter().filter(|(_, act)| act.task == Task::Start).map(|(slot, _)| *slot).collect();
        let on_one =
            (0..3).map(|slot| starts.iter().filter(|of| **of == slot).count()).max().expect("there is one");
        most = [most[0].max(starts.len()), most[1].max(on_one)];
        if starts.is_empty() {
            break;
        }
        cluster.answer(Task::Start, Ended::Well);
        begun += 1;
    }
    assert_eq!((begun, most), (9, [5, 2]));
}

#[test]
fn a_changed_definition_restarts_and_a_removed_one_stops() {
    let mut cluster = Cluster::new(2, WEB);
    cluster.run();
    let changed: Desired = toml::from_str(&WEB.replace("/bin/web", "/bin/other")).expect("TOML");
    for (index, value, expected) in [
        (2, changed, vec![(0, Task::Stop), (0, Task::Start)]),
        (3, Desired::default(), vec![(0, Task::Stop)]),
    ] {
        let value = Arc::new(value);
        for slot in 0..2 {
            let version = Version { view: View::NONE, index };
            cluster.feed(slot, Input::Desired { version, value: value.clone() });
        }
        cluster.turn();
        assert_eq!(cluster.tasks(), expected);
    }
}

#[test]
fn an_order_waits_for_the_desired_state_that_it_follows_from() {
    let mut cluster = Cluster::new(2, "");
    let value: Arc<Desired> = Arc::new(toml::from_str(WEB).expect("TOML"));
    let input = || Input::Desired { version: Version { view: View::NONE, index: 2 }, value: value.clone() };
    let there =
        format!("{WEB}\n[[location]]\nname = \"there\"\nresource = \"web\"\nnode = \"n1\"\nscore = 100");
    let first = Input::Desired {
        version: Version { view: View::NONE, index: 2 },
        value: Arc::new(toml::from_str(&there).expect("TOML")),
    };
    cluster.feed(0, first);
    cluster.turn();
    assert!(cluster.begun.is_empty());
    cluster.feed(1, input());
    assert_eq!(cluster.begun, [(1, Task::Start, "web".to_string())]);
}

#[test]
fn nothing_is_begun_between_two_views() {
    let mut cluster = Cluster::new(2, "");
    let value: Arc<Desired> = Arc::new(toml::from_str(WEB).expect("TOML"));
    let version = Version { view: View::NONE, index: 2 };
    cluster.feed(0, Input::Desired { version, value: value.clone() });
    cluster.feed(1, Input::Desired { version, value });
    let order = cluster.ring.pop_front().expect("there is one");
    cluster.feed(0, Input::Transitional);
    cluster.feed(0, Input::Deliver { from: order.0, bytes: order.1 });
    assert!(cluster.begun.is_empty());
}

#[test]
fn it_moves_alive_and_is_cleared_away_if_that_breaks_off() {
    let alive = format!("{DUMMY}\nmeta = {{ allow_migrate = true }}\n[[node]]\nname = \"n0\"");
    let standby = alive.replace("name = \"n0\"", "name = \"n0\"\nstandby = true");
    let move_away = |cluster: &mut Cluster| {
        cluster.run();
        let value: Arc<Desired> = Arc::new(toml::from_str(&standby).expect("TOML"));
        for slot in 0..3 {
            let version = Version { view: View::NONE, index: 2 };
            cluster.feed(slot, Input::Desired { version, value: value.clone() });
        }
        cluster.turn();
    };
    let mut cluster = Cluster::new(3, &alive);
    move_away(&mut cluster);
    assert_eq!(cluster.pending()[0].1.target, Some(1));
    assert_eq!(cluster.tasks(), [(0, Task::MigrateTo), (1, Task::MigrateFrom), (0, Task::Stop)]);
    let mut cluster = Cluster::new(3, &alive);
    move_away(&mut cluster);
    cluster.answer(Task::MigrateTo, Ended::Failed);
    let tasks = cluster.tasks();
    let starts = tasks.iter().position(|(_, task)| *task == Task::Start).expect("there is one");
    let stops: Vec<u8> =
        tasks[..starts].iter().filter(|(_, task)| *task == Task::Stop).map(|(slot, _)| *slot).collect();
    assert!(stops.contains(&0) && stops.contains(&1), "{tasks:?}");
}

#[test]
fn without_quorum_nothing_starts_where_it_was_not() {
    let frozen = format!("[cluster]\nno_quorum_policy = \"freeze\"\n{DUMMY}");
    let mut cluster = Cluster::new(5, &frozen);
    cluster.run();
    cluster.view(0b00011);
    assert_eq!(cluster.tasks(), []);
    let elsewhere =
        format!("{frozen}\n[[location]]\nname = \"there\"\nresource = \"db\"\nnode = \"n1\"\nscore = 100");
    let changed = frozen.replace("heartbeat:Dummy", "pacemaker:Dummy");
    for (index, text, expected) in
        [(2, elsewhere, vec![]), (3, changed, vec![(0, Task::Stop), (0, Task::Start)])]
    {
        let value: Arc<Desired> = Arc::new(toml::from_str(&text).expect("TOML"));
        for slot in 0..2 {
            let version = Version { view: View::NONE, index };
            cluster.feed(slot, Input::Desired { version, value: value.clone() });
        }
        cluster.turn();
        assert_eq!(cluster.tasks(), expected);
    }
}

#[test]
fn a_node_is_fenced_when_somebody_wants_it() {
    let mut cluster = Cluster::new(3, DUMMY);
    cluster.run();
    cluster.feed(2, Input::Fence { slot: 0, reason: "é".repeat(999) });
    cluster.turn();
    assert_eq!(cluster.fences, [(2, 0)]);
    cluster.feed(2, Input::Fenced { slot: 0, began: None, is_dead: true, reason: String::new() });
    cluster.view(0b110);
    assert_eq!(cluster.fences, [(2, 0)], "once is enough");
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
}

#[test]
fn nobody_leaves_before_all_was_looked_for() {
    let mut cluster = Cluster::new(2, DUMMY);
    cluster.feed(1, Input::Leaving);
    cluster.turn();
    assert_eq!(cluster.released, []);
    while let Some((slot, _)) = cluster.acts.iter().find(|(_, act)| act.task == Task::Probe) {
        let ended = if *slot == 1 { Ended::Well } else { Ended::Stopped };
        cluster.answer(Task::Probe, ended);
    }
    assert_eq!(cluster.released, []);
    assert_eq!(cluster.tasks(), [(1, Task::Stop), (0, Task::Start)]);
    assert_eq!(cluster.released, [1]);
}

#[test]
fn an_unasked_death_is_a_failure() {
    let mut cluster = Cluster::new(2, WEB);
    cluster.run();
    let key = Key { resource: "web".to_string(), copy: None };
    let gone = Input::Changed { key, ended: Ended::Stopped, reason: "signal 9".to_string() };
    cluster.feed(0, gone);
    cluster.turn();
    assert_eq!(cluster.tasks(), [(0, Task::Stop), (0, Task::Start)]);
    let status = cluster.coordinator().status(cluster.now_ns).expect("there is one");
    assert_eq!((status.instances[0].role, status.instances[0].fail_count), (Role::Started, 1));
}

#[test]
fn definitions_come_with_their_templates() {
    let mut cluster = Cluster::new(
        1,
        "[[template]]\nname = \"base\"\nkind = \"ocf\"\nagent = \"heartbeat:Dummy\"\n\
         [[resource]]\nname = \"db\"\ntemplate = \"base\"",
    );
    while cluster.acts[0].1.task == Task::Probe {
        cluster.answer(Task::Probe, Ended::Stopped);
    }
    let resource: &Resource = &cluster.acts[0].1.resource;
    assert_eq!(resource.agent.as_deref(), Some("heartbeat:Dummy"));
}

/// How long it takes, in passes of the token.
#[test]
fn a_lost_service_starts_after_the_reports_and_one_order() {
    let at = |name| {
        format!("[[location]]\nname = \"{name}-there\"\nresource = \"{name}\"\nnode = \"n0\"\nscore = 100\n")
    };
    let mut cluster = Cluster::new(3, &format!("{WEB}\n{DUMMY}\n{}{}", at("web"), at("db")));
    cluster.run();
    cluster.install(0b110);
    cluster.pass();
    assert_eq!(cluster.opened.iter().filter(|(_, epoch)| *epoch == cluster.epoch).count(), 2, "at once");
    assert!(cluster.begun.is_empty());
    cluster.pass();
    assert_eq!(cluster.begun, [(1, Task::Start, "web".to_string())]);
    assert_eq!(cluster.fences, [(1, 0)], "the other one waits for that");
}

#[test]
fn a_dead_service_starts_again_after_the_news_and_one_order() {
    let mut cluster = Cluster::new(3, WEB);
    cluster.run();
    cluster.safe = 0;
    let key = Key { resource: "web".to_string(), copy: None };
    cluster.feed(0, Input::Changed { key, ended: Ended::Stopped, reason: "signal 9".to_string() });
    cluster.pass();
    cluster.pass();
    assert_eq!(cluster.begun, [(0, Task::Stop, "web".to_string())]);
    // The rest waits on the node itself, and nobody has to be asked.
    for task in [Task::Stop, Task::Start] {
        let place = cluster.acts.iter().position(|(_, act)| act.task == task).expect("there is one");
        let (slot, act) = cluster.acts.remove(place);
        cluster.feed(slot, Input::Outcome { id: act.id, ended: Ended::Well, reason: String::new() });
    }
    assert_eq!(cluster.begun.len(), 2);
    assert!(cluster.acts.iter().all(|(_, act)| act.task == Task::Monitor(1000)), "{:?}", cluster.acts);
    assert_eq!(cluster.safe, 0, "nothing waits until all have it");
    cluster.turn();
    assert!(cluster.run().len() == 2 && cluster.coordinator().plan().expect("there is one").is_idle());
}

#[test]
fn what_waits_for_something_that_fails_does_not_begin() {
    let group = "[[group]]\nname = \"all\"\nmembers = [\"web\", \"more\"]";
    let mut cluster = Cluster::new(2, &format!("{WEB}\n{}\n{group}", WEB.replace("\"web\"", "\"more\"")));
    assert_eq!(cluster.begun, [(0, Task::Start, "web".to_string())]);
    cluster.answer(Task::Start, Ended::Failed);
    let begun: Vec<Task> =
        cluster.run().into_iter().filter(|(slot, ..)| *slot == 0).map(|(_, task, _)| task).collect();
    assert_eq!(begun, [Task::Start, Task::Stop], "it did not start there, and is cleared away");
    let status = cluster.coordinator().status(cluster.now_ns).expect("there is one");
    let there = status.instances.iter().filter(|instance| instance.role.is_active() && instance.node == "n1");
    assert_eq!(there.count(), 2);
    assert!(status.instances.iter().all(|instance| instance.in_flight.is_none()));
}

#[test]
fn a_gate_opens_when_what_was_doubled_has_stopped() {
    let mut cluster = Cluster::new(3, WEB);
    cluster.run();
    // n0 was away, and silent; n1 runs the service meanwhile.
    let away = cluster.machines[0].take();
    cluster.view(0b110);
    cluster.run();
    cluster.machines[0] = away;
    cluster.feed(0, Input::Silent { is_silent: true });
    cluster.opened.clear();
    cluster.view(0b111);
    let epoch = cluster.epoch;
    assert_eq!(cluster.opened, [(2, epoch)]);
    assert_eq!(cluster.tasks(), [(0, Task::Stop)], "the one that serves goes on");
    assert_eq!(cluster.opened, [(2, epoch), (0, epoch), (1, epoch)]);
}

#[test]
fn a_demotion_that_fails_ends_with_a_stop() {
    let clone = "[[clone]]\nname = \"all\"\nof = \"db\"\npromotable = true";
    let mut cluster = Cluster::new(2, &format!("{DUMMY}\n{clone}"));
    let wanted = |cluster: &mut Cluster, slot: u8, value: &str| {
        let (name, value) = ("master-db".to_string(), Some(value.to_string()));
        cluster.feed(slot, Input::Attribute { name, value });
        cluster.turn();
    };
    cluster.run();
    wanted(&mut cluster, 0, "10");
    assert_eq!(cluster.tasks(), [(0, Task::Promote)]);
    wanted(&mut cluster, 1, "20");
    assert_eq!(cluster.answer(Task::Demote, Ended::Failed), 0);
    let tasks = cluster.tasks();
    assert_eq!(tasks[..2], [(0, Task::Demote), (0, Task::Stop)]);
    assert_eq!(tasks.iter().filter(|(_, task)| *task == Task::Demote).count(), 1, "{tasks:?}");
    assert!(tasks.contains(&(1, Task::Promote)), "{tasks:?}");
}

#[test]
fn who_has_more_to_lose_gets_time_to_fence() {
    let db = format!("{DUMMY}{}", DUMMY.replace("\"db\"", "\"log\"\nmeta = { priority = 5 }"));
    for (members, expected) in [(0b10, true), (0b01, false)] {
        let mut cluster = Cluster::new(2, &format!("[cluster]\npriority_fencing_delay_ms = 9000\n{db}"));
        cluster.run();
        cluster.quorate = true;
        cluster.view(members);
        assert_eq!(cluster.preferred, [expected]);
    }
}

#[test]
fn orders_are_cut_where_nothing_waits_on_its_node() {
    let key = |name: &str| Key { resource: name.to_string(), copy: None };
    let order = |name: &str, task, after| super::message::Order {
        motive: None,
        slot: 0,
        task,
        key: Some(key(name)),
        target: 0,
        after,
        meta: BTreeMap::new(),
        is_preferred: false,
        stays_off: false,
        is_final_probe: false,
        version: Version::default(),
        address: None,
        is_unleased: false,
        reason: String::new(),
    };
    let restart = |name: &str| {
        [order(name, Task::Stop, Vec::new()), order(name, Task::Start, vec![(key(name), Task::Stop)])]
    };
    let orders = [restart("a"), restart("b"), restart("c")].concat();
    assert_eq!(super::message::cut(&orders), Some(4), "not in the middle of b");
    assert_eq!(super::message::cut(&restart("a")), None, "one cannot go without the other");
}
