//! The resources of a history: what is wanted, what really runs, and what was met.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_cluster::membership::electorate::Electorate;
use ringbeat_core::failover::Act;
use ringbeat_core::node::admin::HostAction;
use ringbeat_failover_node::node::NodeInput;

use super::administrator::Administrator;
use super::database::Database;
use super::fence_devices::{DeviceCall, PowerSwitch};
use super::former_engine::FormerEngine;
use super::hands::Fate;
use super::machine::Machine;
use super::plan::{MS, Plan};
use super::promises::agreed_status::Statuses;
use super::promises::fresh_plan::PlanLog;
use super::promises::notified::ScriptRun;
use super::promises::single_active::Doubles;
use super::provider::{Provider, ProviderCall};
use super::story::{Deed, Story, Trap};
use super::{Event, World, promises};
use crate::adversaries::state::log::Log;

/// What happens up here.
#[derive(Clone, Debug)]
pub(crate) enum Happening {
    First,
    Deed(usize),
    /// The database's servers, client and agents take a step.
    Database,
    HostStep(HostAction, u8),
    /// A job of the agents' thread has a result, other than an action or a fence agent.
    JobEnds {
        slot: u8,
        session: u32,
        id: u64,
    },
    /// The service interface has its carrier back.
    Plugged(u8),
    /// Somebody applies a desired state.
    Apply {
        version: usize,
    },
    /// He has lost patience.
    GivenUp {
        slot: u8,
        session: u32,
        number: u64,
    },
    /// An action on a resource ends.
    Acted {
        slot: u8,
        boot: u32,
        session: u32,
        number: u64,
        act: Box<Act>,
        fate: Fate,
    },
    /// A notify script ends.
    Notified {
        slot: u8,
        session: u32,
        resource: String,
    },
    /// A request reaches the provider.
    Provider(ProviderCall),
    /// A monitor looks.
    Looks {
        slot: u8,
        session: u32,
        id: u64,
    },
    /// A track runs.
    Checks {
        slot: u8,
        session: u32,
        id: u64,
    },
    /// A fence agent connects to its device.
    Login(DeviceCall),
    /// A fence device has done something, or has not.
    Switched(DeviceCall),
    /// A slow watchdog confirms that it is armed.
    Armed {
        slot: u8,
        session: u32,
        timeout_s: u32,
    },
    /// The hardware looks whether it was fed.
    Watchdog {
        slot: u8,
        boot: u32,
    },
}

/// What was met.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Met {
    pub(crate) acts: u64,
    pub(crate) refused: u64,
    pub(crate) fenced: u64,
    pub(crate) watched: u64,
    pub(crate) ended_itself: u64,
    pub(crate) committed: u64,
    pub(crate) opened: u64,
    pub(crate) lost_stores: u64,
    pub(crate) migrated: u64,
    pub(crate) survived: u64,
    pub(crate) taken_over: u64,
    pub(crate) deeds: [u64; Deed::KINDS],
}

impl Met {
    fn all(&mut self) -> impl Iterator<Item = &mut u64> {
        let fencing = [&mut self.fenced, &mut self.watched, &mut self.ended_itself, &mut self.survived];
        let actions = [&mut self.acts, &mut self.refused, &mut self.opened, &mut self.migrated];
        let others = [&mut self.taken_over, &mut self.committed, &mut self.lost_stores];
        fencing.into_iter().chain(actions).chain(others).chain(&mut self.deeds)
    }

    pub(crate) fn add(&mut self, mut other: Self) {
        self.all().zip(other.all()).for_each(|(sum, more)| *sum += *more);
    }

    /// Whether everything was met.
    pub(crate) fn has_all(mut self) -> bool {
        self.all().all(|met| *met > 0)
    }
}

/// The whole of it.
pub(crate) struct Upper {
    pub(crate) story: Story,
    /// Resources of which several copies may run.
    pub(crate) cloned: BTreeSet<String>,
    pub(crate) machines: Vec<Machine>,
    pub(crate) electorate: Electorate,
    pub(crate) log: Log,
    /// Somebody still wants to apply something.
    pub(crate) wishes: u32,
    /// Who waits for an answer: at which daemon, to which proposal, for which desired state.
    pub(crate) asked: BTreeMap<(u8, u32, u64), usize>,
    /// For actions.
    pub(crate) number: u64,
    /// How many things have happened.
    moments: u64,
    /// Something runs twice, heard or not.
    pub(crate) is_doubled: bool,
    pub(crate) doubles: Doubles,
    pub(crate) tenures: promises::newest_primary::Tenures,
    pub(crate) database: Option<Database>,
    /// The node on which each resource was started last.
    pub(crate) last_starts: BTreeMap<String, u8>,
    pub(crate) plans: PlanLog,
    pub(crate) statuses: Statuses,
    pub(crate) scripts: Vec<ScriptRun>,
    pub(crate) provider: Provider,
    pub(crate) switch: PowerSwitch,
    pub(crate) former: Option<FormerEngine>,
    pub(crate) admin: Administrator,
    pub(crate) met: Met,
}

impl Upper {
    pub(crate) fn new(story: Story, plan: &Plan) -> Self {
        let votes = plan.votes.iter().enumerate().map(|(slot, votes)| (slot as u8, *votes));
        Self {
            cloned: story.cloned().into_iter().map(str::to_owned).collect(),
            machines: (0..plan.nodes).map(|_| Machine::default()).collect(),
            electorate: Electorate::new(votes),
            log: Log::default(),
            wishes: 0,
            asked: BTreeMap::new(),
            number: 0,
            moments: 0,
            is_doubled: false,
            doubles: Doubles::new(),
            tenures: BTreeMap::new(),
            database: story.database.map(|agent| Database::new(agent, plan.nodes)),
            last_starts: BTreeMap::new(),
            plans: PlanLog::default(),
            statuses: Statuses::new(),
            scripts: Vec::new(),
            provider: Provider::default(),
            switch: PowerSwitch::default(),
            admin: Administrator::default(),
            former: None,
            met: Met::default(),
            story,
        }
    }
}

impl World {
    /// Something happens on a node; perhaps somebody has waited for that.
    pub(crate) fn moment(&mut self, slot: u8) {
        if !self.is_stormy() {
            return;
        }
        self.upper.moments += 1;
        let moments = self.upper.moments;
        let due: Vec<Trap> =
            self.upper.story.traps.iter().filter(|(at, _)| *at == moments).map(|(_, trap)| *trap).collect();
        for trap in due {
            let lasts_ns =
                if self.dice.permille(300) { self.dice.within(300, 3000) } else { self.dice.within(1, 300) };
            self.plan.faults.push((0, lasts_ns * MS, trap.fault(slot)));
            let (wait_ns, fault) = (self.dice.within(0, MS), self.plan.faults.len() - 1);
            self.after(wait_ns, Event::Begin { fault });
        }
    }

    /// Something runs or is open that was not before.
    pub(crate) fn look_at_all(&mut self, slot: u8) {
        if self.upper.is_doubled && self.wrong.is_empty() {
            let broken = promises::single_active::broken(self, slot);
            self.wrong.extend(broken);
        }
        if !self.upper.machines[usize::from(slot)].leased_promotions.is_empty() && self.wrong.is_empty() {
            let broken = promises::newest_primary::broken(self, slot);
            self.wrong.extend(broken);
        }
    }

    pub(crate) fn happens(&mut self, event: Happening) {
        let (slot, session, id) = match &event {
            Happening::First => return self.first_of_all(),
            Happening::Deed(number) => return self.deed(*number),
            Happening::Database => return self.tick_database(),
            Happening::HostStep(action, slot) => return self.host_step(*action, *slot),
            Happening::Plugged(slot) => return self.set_carrier(*slot, true),
            Happening::Provider(call) => return self.answer_call(*call),
            Happening::Apply { version } => return self.apply(*version),
            Happening::GivenUp { slot, session, number } => return self.give_up(*slot, *session, *number),
            Happening::Switched(call) if self.outlives_caller(call) => return self.agent_ends(event),
            Happening::Acted { slot, boot, .. }
            | Happening::Login(DeviceCall { slot, boot, .. })
            | Happening::Switched(DeviceCall { slot, boot, .. }) => {
                if self.upper.machines[usize::from(*slot)].boot != *boot {
                    return;
                }
                // Agents are processes of their own.
                if self.frozen >> slot & 1 == 1 {
                    return self.parked.push((self.now_ns, Event::Above(event)));
                }
                return self.agent_ends(event);
            }
            Happening::Notified { slot, session, resource } => {
                if self.is_present(*slot, *session) {
                    promises::notified::note_end(self, *slot, resource);
                    self.tell_failover(
                        *slot,
                        NodeInput::ScriptEnded {
                            resource: resource.clone(),
                            script: String::new(),
                            result: Ok(()),
                        },
                    );
                }
                return;
            }
            Happening::Watchdog { slot, boot } => return self.bites(*slot, *boot),
            Happening::Armed { slot, session, .. } => (*slot, *session, 0),
            Happening::Looks { slot, session, id }
            | Happening::Checks { slot, session, id }
            | Happening::JobEnds { slot, session, id } => (*slot, *session, *id),
        };
        if self.is_present(slot, session) && self.stands_still(slot) {
            self.parked.push((self.now_ns, Event::Above(event)));
        } else if self.is_present(slot, session)
            && let Happening::Armed { timeout_s, .. } = event
        {
            self.supervise(slot, ringbeat_core::node::supervisor::Input::WatchdogArmed(Some(timeout_s)));
        } else if self.is_present(slot, session) && matches!(event, Happening::Checks { .. }) {
            self.run_track(slot, id);
        } else if self.is_present(slot, session) && matches!(event, Happening::JobEnds { .. }) {
            self.run_job(slot, id);
        } else if self.is_present(slot, session) {
            self.monitor(slot, id);
        }
    }

    /// What its disk was writing is there, or is not.
    pub(crate) fn died(&mut self, slot: u8) {
        if let Some(armed) = self.upper.machines[usize::from(slot)].watchdog.as_mut().filter(|it| it.is_open)
        {
            (armed.fed_ns, armed.is_open) = (self.now_ns, false);
        }
        self.upper.machines[usize::from(slot)].agents.monitors.clear();
        self.upper.machines[usize::from(slot)].agents.promoted.clear();
        let is_written = self.dice.permille(500) && !self.has_failed_disk(slot);
        if let Some(record) = self.daemon(slot).writing.take().filter(|_| is_written) {
            self.write(slot, record);
        }
    }
}
