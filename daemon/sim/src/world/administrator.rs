//! The administrator: begins operations, follows or abandons them, takes their host steps, and follows the daemons' advice.

use std::collections::BTreeSet;

use ringbeat_cluster::keyring::Held;
use ringbeat_cluster::slots::bits;
use ringbeat_core::failover::Input;
use ringbeat_core::failover::inspection::{MemberRequest, ResourceReload};
use ringbeat_core::node::admin::{
    AdminProgress, AdminRequest, HostAction, HostStep, RecoveryCause, Requester, WaitReason,
    drill_fencing_reason,
};

use super::controller::Job;
use super::plan::MS;
use super::promises::operations;
use super::resources::Happening;
use super::{Event, Phase, World};

/// What is typed on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// Of the resource, group or clone with this number.
    Restart(u8),
    /// Of the first clone's instance on the node itself.
    RestartInstance,
    /// Of the resource with this number, to this node.
    Move(u8, u8),
    Refresh,
    /// Of the resource with this number, to this node.
    Drill(u8, u8),
    /// Of this node.
    FencingDrill(u8),
    /// A benchmark's real failure of this node, for so many ms.
    Silence(u8, u32),
    /// Of all resources.
    Reload,
    Stop,
    AbortDrill,
    Start,
    /// By mistake: no node is absent, or one of them is heard.
    Recover,
    /// Replaces the key file on one node after the other, and reloads.
    RotateKey,
}

/// An operation that was accepted.
#[derive(Debug)]
pub(crate) struct Followed {
    pub(crate) slot: u8,
    id: u64,
    /// The command is interrupted then.
    until_ns: u64,
    /// Of a restart: the instances that ran before it, and have not been started since.
    pub(crate) old: BTreeSet<(u8, String)>,
    /// Of a drill: the instances that ran before it.
    pub(crate) placement: BTreeSet<(u8, String)>,
    has_fenced: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Administrator {
    pub(crate) followed: Vec<Followed>,
    pub(crate) last_word: super::promises::last_word::LastWord,
    /// The instances whose last action was a stop.
    pub(crate) stopped: BTreeSet<(u8, String)>,
    /// The daemons that are to stay down for a while once they have exited.
    pub(crate) stopping: u64,
    /// The nodes whose key file is the new one.
    pub(crate) rekeyed: u64,
    /// The silences that have begun.
    pub(crate) silences: u32,
    /// The places of those silences among the plan's faults.
    pub(crate) silence_faults: BTreeSet<usize>,
    /// The node of the last silence that was asked for, when that was, and its length in ms.
    pub(crate) last_silence: Option<(u8, u64, u32)>,
}

impl Administrator {
    /// The keys in a node's file.
    pub(crate) const fn keys(&self, slot: u8) -> Held {
        Held { used: 1 + (self.rekeyed >> slot & 1), next: None, former: None }
    }
}

impl World {
    pub(crate) fn command(&mut self, slot: u8, command: Command) {
        let desired = &self.upper.story.desired[0];
        let resources: Vec<String> = desired.resources.iter().map(|it| it.name.clone()).collect();
        let request = match command {
            Command::Restart(which) => {
                let outer =
                    desired.groups.iter().map(|it| &it.name).chain(desired.clones.iter().map(|it| &it.name));
                let names: Vec<&String> = resources.iter().chain(outer).collect();
                AdminRequest::RestartResource(names[usize::from(which) % names.len()].clone())
            }
            Command::RestartInstance => {
                let Some(clone) = desired.clones.first() else { return };
                AdminRequest::RestartInstance(clone.name.clone(), format!("n{slot}"))
            }
            Command::Move(which, to) => {
                let name: &String = &resources[usize::from(which) % resources.len()];
                let clone = desired.clone_of(name);
                let promoted: bool = clone.is_some_and(|clone| clone.promotable);
                AdminRequest::Move {
                    name: clone.map_or(name, |it| &it.name).clone(),
                    node: format!("n{to}"),
                    promoted,
                }
            }
            Command::Drill(which, to) => AdminRequest::Drill(
                Some(resources[usize::from(which) % resources.len()].clone()),
                format!("n{to}"),
                0,
            ),
            Command::FencingDrill(node) => AdminRequest::Drill(None, format!("n{node}"), 0),
            Command::Silence(node, length_ms) => AdminRequest::Silence(format!("n{node}"), length_ms),
            Command::AbortDrill => AdminRequest::AbortDrill,
            Command::Refresh => AdminRequest::Refresh(None, None),
            Command::Stop => AdminRequest::StopCluster,
            Command::Start => AdminRequest::StartCluster,
            Command::Recover => {
                AdminRequest::Recover(RecoveryCause::Command(if operations::hears_absent(self, slot) {
                    u64::MAX
                } else {
                    0
                }))
            }
            Command::Reload => {
                let request = ResourceReload { resources, node: None, signal: None };
                return self.tell_failover(slot, Job::Ask(MemberRequest::Reload(request)));
            }
            Command::RotateKey => {
                return (0..self.plan.nodes)
                    .for_each(|slot| self.host_step_soon(HostAction::ReloadKey, slot, 1500));
            }
        };
        self.tell_failover(slot, Job::Operation(request));
    }

    /// The request has reached the failover thread.
    pub(crate) fn begin_operation(&mut self, slot: u8, request: &AdminRequest) {
        let before = self.daemon(slot).failover.controller().operations(None);
        let reason: String = match request {
            AdminRequest::Drill(..) if self.statements.are_judged() => "cluster drill".to_owned(),
            AdminRequest::StopCluster if self.statements.are_judged() => "cluster stop".to_owned(),
            AdminRequest::StartCluster if self.statements.are_judged() => "cluster start".to_owned(),
            _ => String::new(),
        };
        let by = Requester { author: "somebody".to_owned(), reason };
        let begun = self.daemon(slot).failover.controller_mut().begin_operation(request, Some(by));
        self.note(|| format!("{slot}: {begun:?}"));
        let Some(id) = begun.id else {
            let broken = operations::refused(self, slot, &before);
            return self.wrong.extend(broken);
        };
        if let AdminRequest::Recover(_) = request {
            let absent = !self.daemon(slot).failover.controller().view().members & self.slots(|_| true);
            let broken =
                bits(absent).find_map(|it| super::promises::undisturbed::by_confirmation(self, slot, it));
            self.wrong.extend(broken);
        }
        if *request == AdminRequest::StopCluster {
            self.nodes.iter_mut().for_each(|it| it.daemon.has_started_into_stop = false);
        }
        if let AdminRequest::Silence(name, length_ms) = request {
            let node: Option<u8> = (0..self.plan.nodes).find(|slot| *name == format!("n{slot}"));
            self.upper.admin.last_silence = node.map(|node| (node, self.now_ns, *length_ms));
        }
        super::promises::last_word::note_request(self, request);
        let until_ns =
            if self.dice.permille(300) { self.now_ns + self.dice.within(0, 1500 * MS) } else { u64::MAX };
        let is_drill = matches!(request, AdminRequest::Drill(..) | AdminRequest::Silence(..));
        let placement = operations::running(self, if is_drill { u64::MAX } else { 0 }).collect();
        let old = operations::instances(self, request);
        self.upper.admin.followed.push(Followed { slot, id, until_ns, old, placement, has_fenced: false });
    }

    pub(crate) fn fence_by_hand(&mut self, by: u8, slot: u8, reason: String) {
        self.facts.episode.dead |= 1 << slot;
        self.tell_failover(by, Job::Input(Input::Fence { slot, reason }));
    }

    fn answers(&self, slot: u8) -> bool {
        self.nodes[usize::from(slot)].is_alive && !self.stands_still(slot)
    }

    /// The commands poll their daemons. Once the faults have ended, the administrator also reads `mon`.
    pub(crate) fn follow_operations(&mut self) {
        for followed in std::mem::take(&mut self.upper.admin.followed) {
            let slot = followed.slot;
            let report = self.daemon(slot).failover.controller().operations(Some(followed.id)).pop();
            match report.map(|it| it.progress).filter(|_| self.answers(slot)) {
                _ if self.now_ns > followed.until_ns => {}
                Some(AdminProgress::Waiting(WaitReason::Host(HostStep {
                    action: HostAction::Fence,
                    nodes,
                }))) if !followed.has_fenced && self.is_stormy() => {
                    self.busy_for(0);
                    bits(nodes).for_each(|target| {
                        self.fence_by_hand(slot, target, drill_fencing_reason(followed.id))
                    });
                    self.upper.admin.followed.push(Followed { has_fenced: true, ..followed });
                }
                Some(AdminProgress::Waiting(WaitReason::Host(HostStep {
                    action: action @ HostAction::StopDaemon,
                    nodes,
                }))) => {
                    self.wrong.extend(operations::stopped(self, nodes));
                    bits(nodes)
                        .for_each(|it| self.host_step_soon(action, it, if it == slot { 600 } else { 200 }));
                }
                None | Some(AdminProgress::Waiting(_)) => self.upper.admin.followed.push(followed),
                Some(result) => {
                    self.note(|| format!("{slot}: operation {}: {result:?}", followed.id));
                    self.wrong.extend(operations::ended(self, &followed, &result));
                }
            }
        }
        for slot in bits(self.slots(|slot| self.phase == Phase::Mended && self.answers(slot))) {
            for operation in self.daemon(slot).failover.controller().operations(None) {
                match operation.progress {
                    AdminProgress::Waiting(WaitReason::Host(HostStep {
                        action: HostAction::Recover,
                        nodes,
                    })) => {
                        bits(nodes).for_each(|it| self.host_step(HostAction::Recover, it));
                    }
                    // Of the two ways out of an abandoned stop, this is the one that serves.
                    AdminProgress::Waiting(WaitReason::Host(HostStep {
                        action: HostAction::StopDaemon,
                        ..
                    }))
                    | AdminProgress::Failed(_) => self.command(slot, Command::Start),
                    _ => {}
                }
            }
        }
    }

    fn host_step_soon(&mut self, action: HostAction, slot: u8, within_ms: u64) {
        let wait_ns = self.dice.within(0, within_ms * MS);
        self.after(wait_ns, Event::Above(Happening::HostStep(action, slot)));
    }

    pub(crate) fn host_step(&mut self, action: HostAction, slot: u8) {
        self.note(|| format!("{action:?} on {slot}"));
        let is_running = self.answers(slot) && !self.nodes[usize::from(slot)].is_stopping();
        match action {
            HostAction::StopDaemon if is_running && self.is_stormy() && !self.daemon(slot).is_leaving => {
                self.upper.admin.stopping |= 1 << slot;
                self.busy_for(0);
                self.shut_down(slot);
            }
            HostAction::Recover => {
                self.tell_failover(slot, Job::Operation(AdminRequest::Recover(RecoveryCause::Command(0))))
            }
            HostAction::ReloadKey => {
                self.upper.admin.rekeyed |= 1 << slot;
                let keys = self.upper.admin.keys(slot);
                self.daemon(slot).key_change.begin(keys);
            }
            _ => {}
        }
    }

    /// How long a daemon that has just exited stays down. Some machines are not switched on again for a long time.
    pub(crate) fn downtime_ns(&mut self, slot: u8) -> u64 {
        let is_stopped = self.upper.admin.stopping >> slot & 1 == 1 && self.is_stormy();
        self.upper.admin.stopping &= !(1 << slot);
        match is_stopped {
            true if self.dice.permille(300) => self.plan.trouble_ns,
            true => self.dice.within(1000, 3000) * MS,
            false => MS,
        }
    }
}
