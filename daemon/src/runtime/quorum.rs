//! What the rule of quorum says, told: to the journal, to the disk, and to who asks.
//!
//! Deliberately not here: the rule (`ringbeat_cluster::quorum`), and what is done without a quorum: membership gives
//! nobody anything then.

use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::membership::joint::{Stage, Underway};
use ringbeat_cluster::membership::{self, Output};
use ringbeat_cluster::quorum::{Quorum, Takeover};
use ringbeat_control::{
    ChangeStage, ErrorReply, Event, QuorumChange, QuorumNode, QuorumReport, TakeoverRule, code,
};
use ringbeat_core::node::supervisor::Input;
use ringbeat_health::{Fault, FaultKind};
use ringbeat_import::corosync::SAVED_FILE;

use super::Runtime;
use crate::messages::RingMessage;
use crate::sys::clock::boot_ns;

impl Runtime {
    /// Carries out what membership has for the disk, the ring's port and the journal.
    pub(super) fn persist_or_tell(&mut self, output: Output) {
        match output {
            Output::Reserve { ceiling } => self.files.reserve.want(ceiling),
            Output::Track { expected } => self.files.standing.track(expected, &self.files.reserve),
            Output::Recovery(mark) => {
                self.stored_survivor.write(self.info.config.cluster().state(), mark, &self.files.reserve);
            }
            Output::Confirmed => self.confirmed(self.now_ns),
            Output::Parted => {
                self.tell_change(|from, to| Event::QuorumJoint { from, to }, self.now_ns);
                self.writes.parting = Some(self.files.electorate.part(&self.files.reserve));
            }
            Output::Differs { slot, config, lease_us, same_votes } => {
                let node = self.events.name_of(slot);
                let text = "cannot form a membership with a node whose node configuration differs; compare \
                     ringbeat.toml on both";
                tracing::warn!(node, config, lease_us, same_votes, "{text}");
            }
            Output::ProbeRing { peers } => self.threads.ring.send(RingMessage::Probe(peers)),
            Output::RingReach { slot, is_reachable } => {
                let event = if is_reachable { Event::RingReachable } else { self.ring_unreachable() };
                self.events.journal.tell(self.events.record_of(slot, event, boot_ns()));
            }
            // The supervisor has carried out all others.
            _ => {}
        }
    }

    /// Names the ports on which a peer does not answer.
    pub(super) fn ring_warning(&self, slot: u8) -> String {
        self.ring_unreachable().text(&self.events.name_of(slot)).unwrap_or_default()
    }

    fn ring_unreachable(&self) -> Event {
        let ring = self.info.config.ring();
        Event::RingUnreachable { ports: self.kernel.links.iter().map(|it| ring.port_on(it.id)).collect() }
    }

    /// What an administrator should know while the cluster rests on one node.
    pub fn survivor_warning(&self) -> Option<String> {
        let membership = self.supervisor.membership();
        let name = self.events.name_of(membership.survivor()?);
        let absent = membership.quorum().voters().everybody & !membership.installed().view.members;
        let absent = bits(absent).map(|slot| self.events.name_of(slot)).collect::<Vec<String>>().join(", ");
        Some(
            if membership.has_presumed_peer_down() && !self.threads.ring.state().condition().role.is_current {
                format!(
                    "availability_first: {name} has started without {absent}, which may run the same resources and may have a \
                 later configuration. Changes fail until it is back. If it is gone for good, run `ringbeat cluster recover`"
                )
            } else if membership.has_presumed_peer_down() {
                format!(
                    "availability_first: {name} runs resources without {absent}, which is unreachable and may \
                 run the same ones. If it is off, run `ringbeat fence {absent} --confirm --reason TEXT`"
                )
            } else if membership.is_breaking_tie() {
                format!(
                    "{name} continues without {absent} by the tie-breaking vote, and would not after a restart. If \
                     {absent} is off, run `ringbeat fence {absent} --confirm --reason TEXT`"
                )
            } else {
                format!(
                    "{name} continues as the sole survivor: nothing can fail over from it until {absent} can rejoin"
                )
            },
        )
    }

    /// Why a node that has never joined has no quorum.
    pub(super) fn unconfirmed_fault(&self) -> Option<Fault> {
        let membership = Some(self.supervisor.membership()).filter(|it| !it.is_confirmed())?;
        let unmet: Vec<String> = bits(membership.unmet()).map(|slot| self.events.name_of(slot)).collect();
        let fault = Fault::new(FaultKind::VotersUnconfirmed);
        Some(if unmet.is_empty() {
            fault.with(": all have been seen; waiting for the previous leases to expire")
        } else {
            fault.with(format_args!("; not seen yet: {}", unmet.join(", ")))
        })
    }

    /// The status line of `systemctl status`: the quorum, or the step that it waits for.
    pub(super) fn unit_status(&self) -> String {
        let verdict = self.supervisor.membership().quorum().verdict();
        let step = crate::discovery::warnings().into_iter().next();
        let text = step.or_else(|| Some(self.unconfirmed_fault().or_else(|| self.awaited_fault())?.text("")));
        let text = text.unwrap_or_else(|| {
            let state =
                if verdict.quorate { "quorate".to_owned() } else { format!("no quorum: {}", verdict.why) };
            format!("{state}, {} of {} votes", verdict.votes, verdict.expected)
        });
        let change = self
            .supervisor
            .membership()
            .underway()
            .map_or("", |_| "; a change of nodes or votes is not complete, see `ringbeat quorum`");
        format!("{text}{change} ({})", self.info.config_path.display())
    }

    /// What to do about a sole survivor that keeps this node from having quorum.
    pub(super) fn awaited_fault(&self) -> Option<Fault> {
        let name = self.events.name_of(self.supervisor.membership().survivor_outside()?);
        Some(Fault::new(FaultKind::SurvivorAwaited).about(name))
    }

    /// The electorate is confirmed: the first one of this cluster, or one that has taken the place of another.
    pub(super) fn confirmed(&mut self, now_ns: u64) {
        if self.files.electorate.outgoing().is_some() {
            self.tell_change(|from, to| Event::QuorumChanged { from, to }, now_ns);
        } else {
            tracing::info!("all nodes have been seen with these nodes and votes; quorum is now possible");
        }
        let changes_list = self.files.electorate.changes_list();
        self.files.electorate.confirm(&self.files.reserve);
        if self.info.has_automatic_version {
            // `ringbeat import` takes the version from there.
            let saved = self.info.config.cluster().state().join(SAVED_FILE);
            self.files.reserve.write(saved, self.files.electorate.own_text().to_owned());
        }
        if changes_list {
            self.writes.new_list = self.files.electorate.last_write();
        }
        self.follow_addresses();
    }

    /// A change of nodes, votes or rule has gone a step further.
    pub(super) fn tell_change(&mut self, event: fn(u64, u64) -> Event, now_ns: u64) {
        let Some((before, _)) = self.files.electorate.outgoing() else { return };
        let (from, to) = (before.cluster().version(), self.info.config.cluster().version());
        let view = self.supervisor.membership().installed().view;
        self.events.tell_view(event(from, to), &view, None, now_ns);
    }

    /// The change that is under way.
    pub fn change_report(&self) -> Option<QuorumChange> {
        let Underway { stage, awaited, can_begin } = self.supervisor.membership().underway()?;
        let (before, _) = self.files.electorate.outgoing()?;
        Some(QuorumChange {
            from: before.cluster().version(),
            to: self.info.config.cluster().version(),
            stage: match stage {
                Stage::Ready => ChangeStage::Ready,
                Stage::Joint => ChangeStage::Joint,
            },
            waits_for: bits(awaited).map(|slot| self.events.name_of(slot)).collect(),
            can_begin,
        })
    }

    /// The quorum device has answered.
    pub fn device_said(&mut self, epoch: u64, votes: bool) -> Result<(), ErrorReply> {
        if self.info.config.quorum().device.is_none() {
            let text = "no quorum device is configured: add [quorum.device] on every node";
            return Err(ErrorReply::new(code::WRONG_STATE, text));
        }
        self.feed(Input::Membership(membership::Input::Device { epoch, votes }));
        Ok(())
    }

    /// All about it.
    pub fn quorum_report(&self) -> QuorumReport {
        let membership = self.supervisor.membership();
        let (quorum, view) = (membership.quorum(), membership.installed().view);
        let verdict = quorum.verdict();
        let node = |node: &ringbeat_config::Node| QuorumNode {
            id: node.id(),
            name: node.name().to_owned(),
            votes: node.votes().into(),
            witness: node.witness(),
            member: view.has(node.slot()),
        };
        let in_force = self.files.electorate.outgoing().map_or(&*self.info.config, |(before, _)| before);
        let survivor = membership.survivor().filter(|_| !membership.is_breaking_tie());
        QuorumReport {
            quorate: verdict.quorate,
            why: verdict.why.to_string(),
            view: view.is_some().then(|| self.events.view_report(&view)),
            expected_votes: verdict.expected,
            highest_expected: self.files.standing.most(),
            total_votes: verdict.votes,
            quorum: verdict.needed,
            flags: flags(quorum),
            takeover: match verdict.takeover() {
                Takeover::Lease => TakeoverRule::Lease,
                Takeover::Fenced => TakeoverRule::Fenced,
                Takeover::Never => TakeoverRule::Never,
            },
            survivor: survivor.map(|slot| self.events.name_of(slot)),
            stored_survivor: self
                .stored_survivor
                .slot(&self.files.reserve)
                .map(|slot| self.events.name_of(slot)),
            tie_breaker: membership.tie_breaker().map(|slot| self.events.name_of(slot)),
            change: self.change_report(),
            nodes: in_force.nodes().iter().map(node).collect(),
        }
    }
}

fn flags(quorum: &Quorum) -> Vec<String> {
    quorum.flags().into_iter().map(str::to_owned).collect()
}
