//! Finds out when the cluster has gone quiet, for clients that wait until it has carried a change out.
//!
//! The status alone cannot show that: a cleanup, a result or a health report may be on its way while no action is in flight. So the
//! client's node asks all members over the ring, and each answers only once it has nothing left to do. The ring keeps each node's
//! messages in order. So every member has the client's requests before the question, and the client's node has every member's reports
//! before the answer. A member may get new work after its answer, so a round counts only if nothing has changed while it was open.
//!
//! No step reads the status or makes a plan, and all clients of a node share its rounds.

use std::collections::BTreeMap;

use ringbeat_cluster::protocol;
use ringbeat_cluster::state::{Standing, StoreCondition};
use ringbeat_common::view::View;
use ringbeat_core::failover::Version;
use ringbeat_core::failover::inspection::{MemberRequest, PATIENCE_NS, Question};

use super::FailoverNode;
use super::configuration::version_of;

/// A member holds its answer back for so long at most, in ns, unless it runs an action. A disk may never catch up, and a plan may
/// wait for a node that is absent.
const HOLD_NS: u64 = 2_000_000_000;
/// Agents may set attributes all the time. After so many rounds in a row that nothing else has disturbed, the next such round counts.
const DISTURBED_MAX: u8 = 3;

/// This node's question.
#[derive(Clone, Copy, Debug)]
struct OpenRound {
    number: u64,
    asked_ns: u64,
    revision: u64,
    /// An action has been dispatched or has ended since.
    has_action: bool,
}

/// A member's question that this node has yet to answer.
#[derive(Clone, Copy, Debug)]
struct HeldQuestion {
    question: Question,
    /// The newest configuration of the node that asks.
    version: Version,
    since_ns: u64,
}

/// Both ends of the check.
#[derive(Debug, Default)]
pub(super) struct QuietCheck {
    round: Option<OpenRound>,
    disturbed: u8,
    /// When the last round that counts was begun, in ns.
    confirmed_ns: Option<u64>,
    /// By the slot of the node that asks. It has one round at a time.
    held: BTreeMap<u8, HeldQuestion>,
    /// The members have agreed to end this view.
    ending_view: Option<View>,
}

impl QuietCheck {
    pub(super) fn hold(&mut self, question: Question, version: Version, now_ns: u64) {
        self.held.insert(question.slot, HeldQuestion { question, version, since_ns: now_ns });
    }

    /// A view begins, which may have other members. Returns the number of the question that is given up.
    pub(super) fn begin_view(&mut self) -> Option<u64> {
        self.held.clear();
        self.disturbed = 0;
        self.round.take().map(|round| round.number)
    }

    pub(super) const fn note_renewal(&mut self, view: View) {
        self.ending_view = Some(view);
    }

    pub(super) const fn note_action(&mut self) {
        if let Some(round) = &mut self.round {
            round.has_action = true;
        }
    }

    /// Takes the end of a question. Returns false if that is not this check's.
    pub(super) fn end_round(&mut self, number: u64, have_all_answered: bool, revision: u64) -> bool {
        let Some(round) = self.round.take_if(|round| round.number == number) else { return false };
        if !have_all_answered || round.has_action {
            self.disturbed = 0;
        } else if round.revision == revision || self.disturbed == DISTURBED_MAX {
            (self.confirmed_ns, self.disturbed) = (Some(round.asked_ns), 0);
        } else {
            self.disturbed += 1;
        }
        true
    }

    pub(super) fn next_timeout(&self, now_ns: u64) -> Option<u64> {
        self.held.values().map(|held| held.since_ns + HOLD_NS).filter(|at_ns| *at_ns > now_ns).min()
    }
}

impl FailoverNode {
    /// Changes whenever the configuration, the status, an operation, a fencing or a health report may have changed.
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// Whether the cluster has been found quiet by a round that began at this time or later.
    pub fn was_quiet_since(&self, since_ns: u64) -> bool {
        self.quiet.confirmed_ns.is_some_and(|asked_ns| asked_ns >= since_ns)
    }

    /// False on a witness, and while a member runs release 0.5.0.
    pub const fn can_check_quiet(&self) -> bool {
        let protocol: u8 = self.controller.machine().member().protocol();
        !self.controller.is_witness() && (self.controller.is_apart() || protocol >= protocol::TYPED_REQUESTS)
    }

    /// Begins a round, unless one is open. To be called after each tick while a client waits.
    pub fn check_quiet(&mut self, store: StoreCondition, now_ns: u64) {
        // A new daemon has no resources until it has loaded the configuration, which must not pass for quiet.
        let lacks_configuration: bool = self.committed.is_none()
            && match store.standing {
                Standing::Settled => !store.is_empty,
                Standing::Short(_) => false,
                Standing::Apart | Standing::Merging | Standing::Founding => true,
            };
        // A cleanup is sent only after all reports, and has to precede the question.
        if self.quiet.round.is_some() || !self.has_whole_view() || lacks_configuration {
            return;
        }
        let number: Option<u64> =
            self.inspection.ask(&MemberRequest::Quiet(self.committed_version()), now_ns);
        self.quiet.round = number.map(|number| OpenRound {
            number,
            asked_ns: now_ns,
            revision: self.revision,
            has_action: false,
        });
    }

    /// Answers the members' questions if this node is quiet. To be called after each tick. `is_starting` tells whether a resource
    /// counts as started here and may yet fail in its startup; it is asked only if nothing else holds an answer back.
    pub fn answer_quiet_checks(&mut self, is_starting: impl FnOnce() -> bool, now_ns: u64) {
        self.now_ns = now_ns;
        self.quiet.held.retain(|_, held| now_ns < held.since_ns + PATIENCE_NS);
        if self.quiet.held.is_empty()
            || !self.has_whole_view()
            || self.controller.actions().values().any(|action| !action.is_monitor())
        {
            return;
        }
        let has_work: bool = self.controller.machine().plan().is_some_and(|plan| !plan.is_idle())
            && self.controller.machine().member().coordinator() == Some(self.controller.nodes().own)
            || self.quiet.ending_view == Some(self.controller.view())
            || !self.controller.ledger().is_idle()
            || self.health.has_unsent_report();
        let version: Version = self.committed_version();
        let is_due =
            |held: &HeldQuestion| !has_work && version >= held.version || now_ns >= held.since_ns + HOLD_NS;
        if !self.quiet.held.values().any(is_due) || is_starting() {
            return;
        }
        let due: Vec<(u8, HeldQuestion)> = self.quiet.held.extract_if(.., |_, held| is_due(held)).collect();
        for (_, held) in due {
            self.answer(held.question, Vec::new());
        }
    }

    fn has_whole_view(&self) -> bool {
        !self.controller.is_apart() && self.controller.machine().member().has_all_reports()
    }

    fn committed_version(&self) -> Version {
        self.committed.as_deref().map(version_of).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays a round that is begun at `number` ns and revision 0. Returns whether it counts.
    fn counts(check: &mut QuietCheck, number: u64, has_action: bool, answered: bool, revision: u64) -> bool {
        check.round = Some(OpenRound { number, asked_ns: number, revision: 0, has_action });
        assert!(!check.end_round(number + 1, true, 0), "another question's answer is passed on");
        assert!(check.end_round(number, answered, revision));
        check.confirmed_ns == Some(number)
    }

    #[test]
    fn a_round_counts_if_all_have_answered_and_nothing_has_changed() {
        let mut check = QuietCheck::default();
        assert!(!counts(&mut check, 1, false, false, 0));
        assert!(!counts(&mut check, 2, false, true, 1));
        assert!(counts(&mut check, 3, false, true, 0));
    }

    #[test]
    fn attributes_cannot_prolong_a_wait_for_ever_but_actions_do() {
        let mut check = QuietCheck::default();
        assert!((1..20).all(|number| !counts(&mut check, number, number % 3 == 1, true, 1)));
        assert_eq!(
            [20, 21, 22, 23].map(|number| counts(&mut check, number, false, true, 1)),
            [false, false, false, true]
        );
    }

    #[test]
    fn a_new_view_voids_the_open_round() {
        let mut check = QuietCheck {
            round: Some(OpenRound { number: 7, asked_ns: 7, revision: 0, has_action: false }),
            ..QuietCheck::default()
        };
        assert_eq!(check.begin_view(), Some(7));
        assert!(!check.end_round(7, true, 0));
        assert_eq!(check.confirmed_ns, None);
    }
}
