//! Takeovers from keepalived and Pacemaker and their ways back, with a fault at any step.
//!
//! Service has to return while the fault lasts. Afterwards the administrator follows the advice, which is to run the command again.
//! Exactly one engine is in charge then, and it survives the loss of the holder.

use ringbeat_cluster::slots::bits;
use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::admin::takeover::{EngineKind, ResourceOwner, TakeoverStep};
use ringbeat_policy::FENCE_TURN_MS;
use ringbeat_policy::Score;
use ringbeat_policy::desired::{Migration, NoQuorumPolicy};

use super::holds::ADDRESS;
use super::scenes::FENCED;
use super::{Seed, SplitMix};
use crate::exemptions::Exemption;
use crate::invariants::Broken;
use crate::runner::{assert_caught, sweep};
use crate::world::World;
use crate::world::plan::{Fault, MS};
use crate::world::story::Deed;

/// From a fault until clients are served again: the daemons' wait, a fencing, and the former engine's election.
const SERVICE_MS: u64 = 15_000;
/// Longer than any history.
const LASTING_NS: u64 = 1_000_000 * MS;

/// One history. `None` from a method means that a promise is broken.
struct EngineChange {
    world: World,
    dice: SplitMix,
    equipped: Vec<u8>,
}

impl EngineChange {
    fn new(number: u64, mutation: Mutation) -> Self {
        let mut dice = SplitMix::new(number.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x7461_6b65);
        let kind: EngineKind = EngineKind::ALL[dice.index(2)];
        let nodes: u8 = [2, 2, 3, 3, 3, 4][dice.index(6)];
        let has_fencing: bool = kind == EngineKind::Pacemaker && (nodes > 2 || dice.permille(700));
        let mut seed: Seed =
            Seed::quiet(number, nodes, if kind == EngineKind::Keepalived { ADDRESS } else { FENCED }).edit(
                0,
                |desired| {
                    desired.migration = Some(Migration::default());
                    desired.defaults.resource_stickiness = Some(Score::new(100));
                    desired.cluster.no_quorum_policy = NoQuorumPolicy::Stop;
                    desired.cluster.stonith_enabled = has_fencing;
                    desired.cluster.availability_first = (nodes == 2 && !has_fencing).then_some(true);
                },
            );
        seed.plan.interval_ns = 20 * MS;
        seed.plan.two_node = nodes == 2 && (kind == EngineKind::Pacemaker || dice.permille(300));
        seed.story.witness = (nodes == 3 && dice.permille(400)).then_some(2);
        seed.story.witness_entries_max = 2048;
        seed.story.keeps_power_off = true;
        let equipped: Vec<u8> = (0..nodes).filter(|slot| seed.story.witness != Some(*slot)).collect();
        let mut world: World = seed.at(1000, mutation);
        world.install_engine(kind, equipped[dice.index(equipped.len())]);
        world.former().serves_fencing = has_fencing && dice.permille(100);
        Self { world, dice, equipped }
    }

    fn play(&mut self, aim: ResourceOwner) -> Option<()> {
        if self.world.former().serves_fencing {
            let end: TakeoverStep = self.run_command(ResourceOwner::Ringbeat)?;
            self.crash_holder()?;
            return self.check("advice", end == TakeoverStep::Failed(Some(ResourceOwner::Former)));
        }
        if aim == ResourceOwner::Former {
            self.follow_advice(ResourceOwner::Ringbeat)?;
        }
        self.world.former().fails_permille = [0, 0, 60][self.dice.index(3)];
        self.begin_command(aim)?;
        let steps: u64 = self.dice.within(0, if aim == ResourceOwner::Former { 6 } else { 12 });
        self.until("progress", 60_000, |world| {
            world
                .former()
                .command
                .as_ref()
                .is_none_or(|command| command.steps >= steps || command.has_ended())
        })?;
        let longest_ms: u64 = [100, 300, 3000][self.dice.index(3)];
        let delay_ms: u64 = self.dice.within(0, longest_ms);
        self.wait(delay_ms)?;
        self.strike()?;
        self.world.former().fails_permille = 0;
        self.await_service()?;
        self.mend()?;
        self.follow_advice(aim)?;
        self.crash_holder()
    }

    fn strike(&mut self) -> Option<()> {
        let slot: u8 = if let Some(holder) = bits(self.world.serving_nodes()).next()
            && self.dice.permille(400)
        {
            holder
        } else {
            self.dice.index(self.world.nodes.len()) as u8
        };
        let lasts_ns: u64 =
            if self.dice.permille(600) { LASTING_NS } else { self.dice.within(50, 6000) * MS };
        match (self.dice.index(6), &mut self.world.former().command) {
            (0 | 1, command) => *command = None,
            (2, Some(command)) => command.is_suspended = true,
            _ => {}
        }
        // Such a pair has accepted two holders, and two engines, while its nodes cannot hear each other.
        let may_split: bool = self.world.upper.story.desired[0].cluster.availability_first.is_none()
            || self.world.former().kind == EngineKind::Keepalived;
        match self.dice.index(12) {
            0..4 => self.world.befall(lasts_ns, Fault::Crash(slot)),
            4 | 5 if may_split => self.world.befall(lasts_ns, Fault::Parted(1 << slot)),
            // systemd starts the daemon again.
            6 if may_split => self.world.befall(self.dice.within(200, 1000) * MS, Fault::Kill(slot)),
            7 => self.world.befall(lasts_ns, Fault::DiskFails(slot)),
            8 => self.deed(Deed::Restart(slot)),
            9 => self.deed(Deed::StopDaemon(slot)),
            10 => self.world.former().unfit = 1 << slot,
            _ => {}
        }
        let delay_ms: u64 = self.dice.within(3000, 7000);
        self.wait(delay_ms)?;
        if let Some(command) = &mut self.world.former().command {
            command.is_suspended = false;
        }
        Some(())
    }

    fn deed(&mut self, deed: Deed) {
        self.world.upper.story.deeds.push((0, deed));
        self.world.deed(self.world.upper.story.deeds.len() - 1);
    }

    fn await_service(&mut self) -> Option<()> {
        self.until("service", SERVICE_MS - 3000, |world| {
            // The store of a pair needs both disks.
            world.serving_nodes() != 0
                || Exemption::FailedDisk
                    .excuses(world.plan.nodes == 2 && world.slots(|slot| world.has_failed_disk(slot)) != 0)
        })
    }

    /// Without any command, the daemons leave one engine in charge. A command that has ended has named that engine.
    fn mend(&mut self) -> Option<()> {
        self.world.former().unfit = 0;
        self.world.upper.story.keeps_power_off = false;
        self.until("one_in_charge", 90_000, |world| {
            world.end_faults();
            world.former().command.as_ref().is_none_or(|command| command.has_ended())
                && sole_owner(world).is_some()
        })?;
        match self.world.former().command.take().map(|command| command.machine.step()) {
            Some(TakeoverStep::Failed(named @ Some(_))) => {
                let is_true: bool = sole_owner(&mut self.world) == named;
                self.check("advice", is_true)
            }
            _ => Some(()),
        }
    }

    fn follow_advice(&mut self, aim: ResourceOwner) -> Option<()> {
        let end: TakeoverStep = self.run_command(aim)?;
        self.check("advice", end == TakeoverStep::Done)?;
        self.until("one_in_charge", 4000, |world| sole_owner(world) == Some(aim))
    }

    fn begin_command(&mut self, aim: ResourceOwner) -> Option<()> {
        let slot: u8 = self.equipped[self.dice.index(self.equipped.len())];
        self.wait(500)?;
        self.until("advice", SERVICE_MS, |world| world.begin_takeover(slot, aim))
    }

    fn run_command(&mut self, aim: ResourceOwner) -> Option<TakeoverStep> {
        self.begin_command(aim)?;
        let holder: u64 = self.world.serving_nodes();
        let mut silent_ticks: u32 = 0;
        self.until("advice", 30_000, |world| {
            silent_ticks += u32::from(world.serving_nodes() != holder);
            world.former().command.as_ref().is_some_and(|command| command.has_ended())
        })?;
        // keepalived removes the address when it starts, and the daemon adds it again.
        self.check("undisturbed", silent_ticks <= u32::from(aim == ResourceOwner::Former))?;
        Some(self.world.former().command.take()?.machine.step())
    }

    fn crash_holder(&mut self) -> Option<()> {
        self.wait(500)?;
        self.world.upper.story.keeps_power_off = true;
        for holder in bits(self.world.serving_nodes()) {
            self.world.befall(LASTING_NS, Fault::Crash(holder));
        }
        let turn_ms = if self.world.plan.two_node { FENCE_TURN_MS } else { 0 };
        self.until("next_failover", 5000 + turn_ms, |world| world.serving_nodes() != 0)
    }

    fn wait(&mut self, ms: u64) -> Option<()> {
        let end_ns: u64 = self.world.now_ns + ms * MS;
        self.until("progress", ms, |world| world.now_ns >= end_ns)
    }

    fn until(
        &mut self,
        promise: &'static str,
        ms: u64,
        mut is_done: impl FnMut(&mut World) -> bool,
    ) -> Option<()> {
        let end_ns: u64 = self.world.now_ns + ms * MS;
        while !is_done(&mut self.world) {
            self.check(promise, self.world.now_ns < end_ns)?;
            self.world.tick_engines();
        }
        self.check(promise, true)
    }

    fn check(&mut self, promise: &'static str, is_kept: bool) -> Option<()> {
        if !is_kept && self.world.wrong.is_empty() {
            self.world.wrong.push((
                promise,
                format!("{:b} serve beside {:?}", self.world.serving_nodes(), self.world.upper.former),
            ));
        }
        self.world.wrong.is_empty().then_some(())
    }
}

/// The engine that is in charge on all nodes, now and after their next boot.
fn sole_owner(world: &mut World) -> Option<ResourceOwner> {
    let owner: ResourceOwner = world.settled_owner(0)?;
    let is_whole: bool =
        world.nodes.iter().all(|node| node.is_alive && node.ring().view().members == world.slots(|_| true));
    let has_one_holder: bool = world.resource_nodes().count_ones() == 1 && world.serving_nodes() != 0;
    let former = world.former();
    let is_former: bool = owner == ResourceOwner::Former;
    let is_alike = |slot: u8| {
        let node = &former.nodes[usize::from(slot)];
        node.is_running == is_former && node.is_enabled == is_former && node.claim.is_none()
    };
    (is_whole && has_one_holder && bits(former.equipped).all(is_alike) && (former.active() != 0) == is_former)
        .then_some(owner)
}

fn history(number: u64, aim: ResourceOwner, mutation: Mutation) -> (Vec<Broken>, Vec<String>) {
    let mut change = EngineChange::new(number, mutation);
    change.play(aim);
    (change.world.wrong, change.world.trace)
}

fn keeps_promises(aim: ResourceOwner) {
    sweep(
        300,
        |number| history(number, aim, Mutation::None),
        |number, _| {
            let (broken, trace) = history(number, aim, Mutation::None);
            format!("{}\n{broken:#?}", trace.join("\n"))
        },
    );
}

#[test]
fn a_takeover_keeps_its_promises() {
    keeps_promises(ResourceOwner::Ringbeat);
}

#[test]
fn the_way_back_keeps_its_promises() {
    keeps_promises(ResourceOwner::Former);
}

macro_rules! caught {
    ($($test:ident: $promise:ident by $mutation:ident towards $aim:ident;)*) => {
        $(
            #[test]
            fn $test() {
                assert_caught(stringify!($promise), 2000, |number| history(number, ResourceOwner::$aim, crate::mutations::$mutation.into()).0);
            }
        )*
    };
}

caught! {
    takeover_unwatched: service by TakeoverUnwatched towards Ringbeat;
    way_back_unwatched: service by TakeoverUnwatched towards Former;
    master_unyielding: service by MasterUnyielding towards Ringbeat;
    engine_unobserved: one_engine by EngineUnobserved towards Ringbeat;
    engine_resumed_early: one_engine by EngineResumedEarly towards Former;
    last_step_skipped: one_in_charge by LastStepSkipped towards Ringbeat;
    engine_not_resumed: one_in_charge by EngineNotResumed towards Former;
    fencing_untested: next_failover by FencingUntested towards Ringbeat;
}
