//! Fence devices: they switch machines, answer tests, fail or lie. Some allow only one session at a time.

use std::collections::BTreeMap;

use ringbeat_agents::{Action, Code, Order};

use super::hands::Fate;
use super::plan::{Fault, MS};
use super::promises::{fencing, needless, undisturbed};
use super::resources::Happening;
use super::{BEGIN_NS, Event, World};

/// A machine that is off boots by itself after so long: somebody looks after it.
const OFF_NS: u64 = 20_000 * MS;

/// From the start of an agent to its connection.
const CONNECT_NS: u64 = 30 * MS;
/// A device that has this parameter refuses every login.
pub(crate) const WRONG_PASSWORD: &str = "wrong_password";

/// One run of a fence agent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeviceCall {
    pub(crate) slot: u8,
    pub(crate) boot: u32,
    session: u32,
    job: u64,
    action: Action,
    target: u8,
    is_test: bool,
    /// See [`fencing::is_by_turn`].
    is_by_turn: bool,
    fate: Fate,
}

/// The one switch behind all devices of a history.
#[derive(Default)]
pub(crate) struct PowerSwitch {
    /// The last agent that has logged in, if it allows only one.
    user: Option<DeviceCall>,
    /// The nodes that have passed a test, a bit for each.
    pub(crate) testers: u64,
    /// How often each node was powered off.
    power_offs: BTreeMap<u8, u32>,
    /// The slot and the boot of each node that has lost a partition's race.
    losers: Vec<(u8, u32)>,
}

impl World {
    /// A fence agent starts.
    pub(crate) fn call_device(&mut self, slot: u8, order: &Order, is_test: bool) {
        let target: u8 = order.parameters["nodename"][1..].parse().expect("the name of a node");
        let mut fate: Fate = self.fate(self.upper.story.devices);
        let is_busy: bool =
            order.action == Action::OnAgain && self.now_ns - BEGIN_NS < self.upper.story.refuses_power_on_ns;
        let lacks_corosync: bool = self
            .upper
            .former
            .as_ref()
            .is_some_and(|former| former.serves_fencing && former.running() >> slot & 1 == 0);
        if is_busy || lacks_corosync || order.parameters.contains_key(WRONG_PASSWORD) {
            fate = Fate::Fails;
        }
        let wait_ns: u64 = if fate == Fate::Hangs { 2000 * MS } else { self.dice.within(5, 300) * MS };
        if !is_test {
            self.observe();
            self.wrong.extend(undisturbed::by_fencing(self, target));
            if order.action == Action::Off {
                self.wrong.extend(needless::fencing(self, target));
            }
            self.facts.failures.devices += u32::from(fate != Fate::Well);
            self.busy_for(self.upper.story.session_ns.unwrap_or(wait_ns));
        }
        let call = DeviceCall {
            slot,
            boot: self.upper.machines[usize::from(slot)].boot,
            session: self.nodes[usize::from(slot)].session,
            job: order.id,
            action: order.action,
            target,
            is_test,
            is_by_turn: fencing::is_by_turn(self, target),
            fate,
        };
        match self.upper.story.session_ns {
            Some(_) => self.after(CONNECT_NS, Event::Above(Happening::Login(call))),
            None => self.after(wait_ns, Event::Above(Happening::Switched(call))),
        }
    }

    pub(crate) fn log_in(&mut self, call: DeviceCall) {
        if !self.is_calling(&call) {
            return;
        }
        let Some(user) = self.upper.switch.user.filter(|user| self.is_calling(user)) else {
            self.upper.switch.user = Some(call);
            return self.after(
                self.upper.story.session_ns.unwrap_or_default(),
                Event::Above(Happening::Switched(call)),
            );
        };
        if user.is_test && !call.is_test {
            self.wrong.push((
                "test_yields",
                format!("a test of {} keeps {} from {:?}", user.slot, call.slot, call.action),
            ));
        }
        self.end_device_call(DeviceCall { fate: Fate::Fails, ..call });
    }

    /// A device that was asked to cut the power does so even if the caller has lost the race meanwhile.
    pub(crate) fn outlives_caller(&self, call: &DeviceCall) -> bool {
        call.action == Action::Off && self.upper.switch.losers.contains(&(call.slot, call.boot))
    }

    /// A cancelled agent is killed, which ends its session.
    fn is_calling(&self, call: &DeviceCall) -> bool {
        self.is_present(call.slot, call.session)
            && self.nodes[usize::from(call.slot)].daemon.agent_jobs.contains_key(&call.job)
    }

    pub(crate) fn end_device_call(&mut self, call: DeviceCall) {
        let DeviceCall { slot, job, action, target, is_test, fate, .. } = call;
        if action == Action::Off && fate == Fate::Well {
            self.judge_power_off(call);
        }
        let code: Code = self.switched(target, action, fate);
        if !is_test {
            self.moment(slot);
            self.note(|| format!("the device of {slot}: {action:?} {target}: {code:?}, it {fate:?}"));
        }
        if self.is_calling(&call) {
            self.upper.switch.testers |= u64::from(is_test && code == Code::Success) << slot;
            self.end_job(slot, job, code);
        }
    }

    fn judge_power_off(&mut self, DeviceCall { slot, boot, target, is_by_turn, .. }: DeviceCall) {
        if is_by_turn && self.nodes[usize::from(target)].is_up {
            let losers = &mut self.upper.switch.losers;
            self.wrong.extend(losers.contains(&(slot, boot)).then(|| fencing::mutual(slot, target)));
            losers.push((target, self.upper.machines[usize::from(target)].boot));
        }
        let count = *self.upper.switch.power_offs.entry(target).and_modify(|count| *count += 1).or_insert(1);
        self.wrong.extend(fencing::repeated(self, target, count));
    }

    fn has_wrong_outlet(&self) -> bool {
        self.upper.story.has_wrong_outlet && self.is_stormy()
    }

    fn switched(&mut self, target: u8, act: Action, fate: Fate) -> Code {
        // One that took too long may have done its work.
        let is_done = fate == Fate::Well || fate == Fate::Hangs && self.dice.permille(500);
        match act {
            Action::Status if self.has_wrong_outlet() => return Code::NotRunning,
            Action::Off if self.has_wrong_outlet() => self.facts.failures.devices += 1,
            Action::Status if fate != Fate::Well => return Code::Generic,
            Action::Status if self.nodes[usize::from(target)].is_up => return Code::Success,
            Action::Status => return Code::NotRunning,
            _ if self.upper.story.keeps_power_off && !self.nodes[usize::from(target)].is_up => {}
            Action::Off if is_done => self.befall(OFF_NS, Fault::Crash(target)),
            Action::On | Action::OnAgain if is_done => {
                let is_off = |fault: &&usize| self.plan.faults[**fault].2 == Fault::Crash(target);
                if let Some(fault) = self.in_force.iter().find(is_off).copied() {
                    let wait_ns = self.dice.within(100, 600) * MS;
                    self.after(wait_ns, Event::End { fault });
                }
            }
            _ => {}
        }
        if matches!(fate, Fate::Well | Fate::Lies) { Code::Success } else { Code::Generic }
    }
}
