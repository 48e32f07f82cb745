//! A first electorate: it has a quorum once all of its nodes have been seen, and never beside another one. What is in force
//! changes as `joint` tests.

use super::*;
use crate::membership::electorate::{Electorate, Record, Unsafe};
use crate::membership::joint::{Outgoing, joint_id};

/// Between two looks of the judge at views that stand.
const LOOK_MS: u64 = 10;

/// A cluster whose nodes have disks, watched by a judge.
#[derive(Clone)]
pub(super) struct World {
    pub(super) cluster: Cluster,
    pub(super) disks: BTreeMap<u8, Record>,
    pub(super) mutation: Mutation,
    life: u64,
    /// The config versions under which views had a quorum of nodes, and when each had it last.
    pub(super) quorate: BTreeMap<u32, u64>,
    /// What each config version is of: one electorate, or two.
    names: BTreeMap<u32, Vec<u32>>,
    /// What the judge has to say.
    pub(super) split: Option<String>,
}

/// One vote each, in a configuration of its own.
pub(super) fn ones(slots: impl IntoIterator<Item = u8>) -> Electorate {
    named(Electorate::new(slots.into_iter().map(|slot| (slot, 1))), 1)
}

/// A version of its configuration.
pub(super) fn named(electorate: Electorate, version: u32) -> Electorate {
    let digest = electorate.digest() >> 32;
    electorate.of(digest as u32 ^ version)
}

fn nodes(electorate: &Electorate) -> Vec<NodeConfig> {
    let nodes = electorate.votes().iter();
    nodes.map(|(slot, votes)| NodeConfig { slot: *slot, votes: *votes, witness: false }).collect()
}

impl World {
    fn new() -> Self {
        Self {
            cluster: Cluster::new(0, 1),
            disks: BTreeMap::new(),
            mutation: Mutation::None,
            life: 0,
            quorate: BTreeMap::new(),
            names: BTreeMap::new(),
            split: None,
        }
    }

    /// All of an electorate start, and find one another.
    pub(super) fn of(electorate: &Electorate) -> Self {
        let mut world = Self::new();
        for (slot, _) in electorate.votes() {
            world.start(*slot, electorate).expect("new");
        }
        world.run(3000);
        assert!(world.is_whole(electorate), "{:?}", world.cluster.views());
        world
    }

    pub(super) fn stop(&mut self, slot: u8) {
        self.cluster.machines.remove(&slot);
        self.cluster.parting.retain(|of| *of != slot);
        self.look();
    }

    pub(super) fn start(&mut self, slot: u8, electorate: &Electorate) -> Result<(), Unsafe> {
        self.stop(slot);
        self.start_with(slot, electorate, |_| {})
    }

    /// The same where a daemon may run still, with something else in its configuration.
    pub(super) fn start_with(
        &mut self,
        slot: u8,
        electorate: &Electorate,
        change: impl Fn(&mut Config),
    ) -> Result<(), Unsafe> {
        let configure = self.record(slot, electorate)?;
        self.life += 1;
        self.cluster.mutation = self.mutation;
        self.cluster.boot(slot, 0, self.life, self.life * 5000, |config| {
            configure(config);
            config.resources = vec![ResourceConfig { failback: false }];
            change(config);
        });
        self.cluster.give(slot, Input::Able { resources: 1 });
        self.look();
        Ok(())
    }

    /// Enters an electorate into a node's record, and returns what that means for its configuration.
    pub(super) fn record(
        &mut self,
        slot: u8,
        electorate: &Electorate,
    ) -> Result<impl Fn(&mut Config) + use<>, Unsafe> {
        let disk = self.disks.remove(&slot).unwrap_or_default();
        let started = disk.clone().start(electorate);
        self.disks.insert(slot, started.clone().unwrap_or(disk));
        let record = started?;
        let after = electorate.config();
        self.names.insert(after, vec![after]);
        let outgoing = record.outgoing().map(|(before, has_parted)| {
            let config = before.config();
            self.names.insert(joint_id(config, after), vec![config, after]);
            let (nodes, rule) = (nodes(before), Rule::default());
            Outgoing { config_version: config.into(), nodes, rule, has_parted }
        });
        let electorate = electorate.clone();
        Ok(move |config: &mut Config| {
            (config.nodes, config.standing) = (nodes(&electorate), record.standing());
            (config.config_version, config.outgoing) = (after.into(), outgoing.clone());
        })
    }

    pub(super) fn look(&mut self) {
        self.cluster.look();
        self.judge();
    }

    pub(super) fn run(&mut self, ms: u64) {
        for at in 0..ms {
            let installed = self.cluster.installed.len();
            self.cluster.run(1);
            if at % LOOK_MS == 0 || self.cluster.installed.len() != installed {
                self.judge();
            }
            self.write();
        }
    }

    /// The disks have done what they were asked for.
    fn write(&mut self) {
        for slot in std::mem::take(&mut self.cluster.parting) {
            self.disks.entry(slot).or_default().part();
            self.cluster.give(slot, Input::Parted);
        }
    }

    /// A view counts while nodes with a quorum have it installed, for they grant under it, and as each of them counts. There are
    /// never two such views at once; nor are there two of configurations that have no electorate in common, before what may have
    /// been granted under the first is over.
    fn judge(&mut self) {
        for (slot, _) in self.cluster.confirmed.drain(..) {
            self.disks.entry(slot).or_default().confirm();
        }
        let now_ns = self.cluster.now_ns;
        let mut quorate: Option<View> = None;
        for machine in self.cluster.machines.values() {
            let view = machine.installed().view;
            let with = self.cluster.machines.iter().filter(|(_, other)| other.installed().view == view);
            let with = with.fold(0, |set, (slot, _)| set | 1 << slot);
            if !view.is_some() || !machine.ballot(&view).has_quorum(view.members & with) {
                continue;
            }
            if let Some(other) = quorate.filter(|other| *other != view) {
                self.split.get_or_insert(format!("{other:?} and {view:?} at once"));
            }
            quorate = Some(view);
            self.quorate.insert(view.config(), now_ns);
            let of = |config: u32| self.names.get(&config).cloned().unwrap_or_default();
            let own = of(view.config());
            for (other, at_ns) in &self.quorate {
                let is_apart = of(*other).iter().all(|config| !own.contains(config));
                if is_apart && now_ns - at_ns < CONFIRM_WAIT_NS - LOOK_MS * MS {
                    let ms = (now_ns - at_ns) / MS;
                    self.split.get_or_insert(format!("quorums of {other:x} and {own:x?} within {ms} ms"));
                }
            }
        }
        assert!(self.split.is_none() || self.mutation != Mutation::None, "{:?}", self.split);
    }

    /// Whether all of an electorate are in one view of it.
    pub(super) fn is_whole(&self, electorate: &Electorate) -> bool {
        let members = electorate.votes().iter().fold(0, |set, (slot, _)| set | 1 << slot);
        electorate.votes().iter().all(|(slot, _)| {
            self.cluster.machines.get(slot).is_some_and(|machine| {
                machine.is_quorate()
                    && machine.installed().view.members == members
                    && machine.installed().view.config() == electorate.config()
                    && machine.underway().is_none()
            })
        })
    }
}

#[test]
fn a_new_cluster_has_a_quorum_once_all_have_been_seen() {
    let three = ones(0..3);
    let mut world = World::new();
    world.start(0, &three).expect("new");
    world.start(1, &three).expect("new");
    world.run(5000);
    assert!(world.quorate.is_empty());
    assert_eq!(world.cluster.machines[&0].unmet(), 0b100);
    world.start(2, &three).expect("new");
    world.run(200);
    assert!(world.is_whole(&three), "at once, for nobody has run another");
    world.stop(0);
    world.stop(1);
    world.stop(2);
    world.start(2, &three).expect("again");
    world.start(0, &three).expect("again");
    world.run(300);
    assert!(world.cluster.machines[&0].is_quorate(), "it is known for good");
}

/// Two of three start, and the list is put right: there are five.
#[test]
fn a_first_list_can_be_put_right() {
    let (three, five) = (ones(0..3), ones(0..5));
    let mut world = World::new();
    world.start(0, &three).expect("new");
    world.start(1, &three).expect("new");
    world.run(300);
    for slot in [2, 3, 4, 1] {
        world.start(slot, &five).expect("new");
    }
    world.run(5000);
    assert!(world.quorate.is_empty());
    world.start(0, &five).expect("new");
    world.run(1000);
    assert!(world.quorate.is_empty(), "what may have been promised before is waited for");
    world.run(3000);
    assert!(world.is_whole(&five), "{:?}", world.cluster.views());
}

#[test]
fn a_replaced_disk_is_told_by_one_while_another_is_down() {
    let three = ones(0..3);
    let mut world = World::of(&three);
    world.stop(2);
    world.disks.remove(&1);
    world.start(1, &three).expect("as new");
    world.run(500);
    assert_eq!(world.cluster.views(), [0b011; 2]);
    assert!(world.cluster.machines[&0].is_quorate());
    assert!(world.disks[&1].standing().confirmed);
}

#[test]
fn a_hand_over_keeps_the_confirmation() {
    let three = ones(0..3);
    let mut world = World::of(&three);
    let machine = &world.cluster.machines[&1];
    let adopted = Adopted {
        installed: *machine.installed(),
        announced: machine.announced(),
        heard: 0b111,
        standing: None,
    };
    let (life, count) = (machine.config.incarnation >> 32, world.cluster.announced.len());
    world.cluster.boot(1, 3, life, 5000 * life, |config| {
        config.config_version = three.config().into();
        config.adopted = Some(adopted);
        config.resources = vec![ResourceConfig { failback: false }];
        // The record was not written before the hand-over.
        config.standing = Standing { confirmed: false, again: false, sole: true };
    });
    world.cluster.give(1, Input::Able { resources: 1 });
    world.look();
    world.run(1000);
    assert_eq!(world.cluster.announced.len(), count);
    assert!(world.is_whole(&three));
}

#[test]
fn another_electorate_under_the_same_version_is_no_company() {
    let three = ones(0..3);
    let mut world = World::of(&three);
    world.disks.remove(&2);
    let other = Electorate::new([(0, 1), (1, 1), (2, 3)]).of(three.config());
    world.start(2, &other).expect("two of three stay");
    world.run(3000);
    assert_eq!(
        world.cluster.views(),
        [0b011, 0b011, 0],
        "and no view of its own, though it has a quorum in itself"
    );
}
