//! What the rule of quorum says, told: to the journal, to the disk, and to who asks.
//!
//! Deliberately not here: the rule (`ringbeat_core::quorum`), and what is done without a quorum: membership gives
//! nobody anything then.

use ringbeat_control::{ErrorReply, Event, QuorumChange, QuorumNode, QuorumReport, code};
use ringbeat_core::membership;
use ringbeat_core::membership::choice::bits;
use ringbeat_core::membership::joint::{Stage, Underway};
use ringbeat_core::quorum::{Quorum, Takeover, Verdict};

use super::Runtime;
use crate::failover::News;
use crate::sys::clock::boot_ns;

impl Runtime {
    /// The installed view is judged anew.
    pub(super) fn judged(&mut self, verdict: &Verdict) {
        let was_undecided = std::mem::replace(&mut self.views.is_undecided, verdict.is_open());
        let Some(quorate) = verdict.decided() else { return };
        let has_changed = std::mem::replace(&mut self.views.quorate, quorate) != quorate;
        if has_changed || was_undecided {
            self.started.failover.tell(News::Quorum { quorate });
        }
        if !has_changed {
            return;
        }
        let view = self.views.membership.installed().view;
        let (rule, Verdict { votes, expected, needed, .. }) = (verdict.why.to_string(), *verdict);
        let event = if verdict.quorate {
            Event::QuorumGained {
                rule,
                votes,
                expected,
                needed,
                needs_fencing: verdict.takeover() == Takeover::Fenced,
            }
        } else {
            Event::QuorumLost { rule, votes, expected, needed }
        };
        self.tell_view(event, &view, boot_ns());
    }

    /// What an administrator should know while the cluster rests on one node.
    pub fn survivor_warning(&self) -> Option<String> {
        let membership = &self.views.membership;
        let name = self.name_of(membership.survivor()?);
        let absent = membership.quorum().voters().everybody & !membership.installed().view.members;
        let absent = bits(absent).map(|slot| self.name_of(slot)).collect::<Vec<String>>().join(", ");
        Some(if membership.has_presumed_peer_down() {
            format!(
                "availability_first: {name} runs resources without {absent}, which is unreachable and may \
                 run the same ones. If it is off, run `ringbeat fence {absent} --confirm --reason TEXT`"
            )
        } else {
            format!(
                "{name} continues as the sole survivor: nothing can fail over from it until {absent} can rejoin"
            )
        })
    }

    /// The electorate is confirmed: the first one of this cluster, or one that has taken the place of another.
    pub(super) fn confirmed(&mut self, now_ns: u64) {
        if self.started.electorate.outgoing().is_some() {
            self.tell_change(|from, to| Event::QuorumChanged { from, to }, now_ns);
        } else {
            tracing::info!("all nodes have been seen with these nodes and votes; quorum is now possible");
        }
        self.started.electorate.confirm(&self.started.reserve);
    }

    /// A change of nodes, votes or rule has gone a step further.
    pub(super) fn tell_change(&mut self, event: fn(u64, u64) -> Event, now_ns: u64) {
        let Some((before, _)) = self.started.electorate.outgoing() else { return };
        let (from, to) = (before.cluster().version(), self.started.config.cluster().version());
        let view = self.views.membership.installed().view;
        self.tell_view(event(from, to), &view, now_ns);
    }

    /// The change that is under way.
    pub fn change_report(&self) -> Option<QuorumChange> {
        let Underway { stage, awaited, can_begin } = self.views.membership.underway()?;
        let (before, _) = self.started.electorate.outgoing()?;
        Some(QuorumChange {
            from: before.cluster().version(),
            to: self.started.config.cluster().version(),
            stage: match stage {
                Stage::Ready => "ready".to_owned(),
                Stage::Joint => "joint".to_owned(),
            },
            waits_for: bits(awaited).map(|slot| self.name_of(slot)).collect(),
            can_begin,
        })
    }

    /// What has to outlive this daemon is written as it changes.
    pub(super) fn keep_standing(&mut self) {
        let said = self.views.membership.quorum().own();
        self.started.standing.stand(said, &self.started.reserve);
    }

    /// The quorum device has answered.
    pub fn device_said(&mut self, epoch: u64, votes: bool) -> Result<(), ErrorReply> {
        if self.started.config.quorum().device.is_none() {
            let text = "no quorum device is configured: add [quorum.device] on every node";
            return Err(ErrorReply::new(code::WRONG_STATE, text));
        }
        self.view_input(membership::Input::Device { epoch, votes }, boot_ns());
        Ok(())
    }

    /// All about it.
    pub fn quorum_report(&self) -> QuorumReport {
        let membership = &self.views.membership;
        let (quorum, view) = (membership.quorum(), membership.installed().view);
        let verdict = quorum.verdict();
        let node = |node: &ringbeat_config::Node| QuorumNode {
            id: node.id(),
            name: node.name().to_owned(),
            votes: node.votes().into(),
            witness: node.witness(),
            member: view.has(node.slot()),
        };
        let in_force = self.started.electorate.outgoing().map_or(&self.started.config, |(before, _)| before);
        QuorumReport {
            quorate: verdict.quorate,
            why: verdict.why.to_string(),
            view: view.is_some().then(|| self.view_report(&view)),
            expected_votes: verdict.expected,
            highest_expected: self.started.standing.most(),
            total_votes: verdict.votes,
            quorum: verdict.needed,
            flags: flags(quorum),
            takeover: verdict.takeover().name().to_owned(),
            survivor: membership.survivor().map(|slot| self.name_of(slot)),
            change: self.change_report(),
            nodes: in_force.nodes().iter().map(node).collect(),
        }
    }
}

fn flags(quorum: &Quorum) -> Vec<String> {
    quorum.flags().into_iter().map(str::to_owned).collect()
}
