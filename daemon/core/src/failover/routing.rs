//! Which role gets each input, and where the outputs of each role go.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringbeat_common::view::View;

use super::Failover;
use super::coordinator::{CoordinatorInput, CoordinatorOutput};
use super::executor::{ExecutorInput, ExecutorOutput};
use super::gate::ServiceGate;
use super::interface::{Authority, Input, Output, Peer};
use super::message::{Fact, Key, Message};
use super::news::News;
use super::primary;
use super::queries::Member;
use super::serving;
use super::status::{StatusEvent, StatusInput, StatusSource};
use crate::mutation::Mutation;

/// Facts in one message; a report of a node with many resources is several.
const FACTS_MAX: usize = 256;

impl Failover {
    pub(super) fn route(&mut self, input: Input) {
        // These change the cluster status only through messages, which name what they change.
        if !matches!(
            input,
            Input::Deliver { .. }
                | Input::Outcome { .. }
                | Input::HardFailure { .. }
                | Input::Changed { .. }
                | Input::Withdrawn { .. }
                | Input::Timeout
        ) {
            self.status.note_any_change();
        }
        let input: ExecutorInput<'_> = match input {
            // The ring, and changes of the context.
            Input::Deliver { from, bytes } => return self.deliver(from, bytes),
            Input::Regular { view, quorate } => return self.begin_view(view, quorate),
            Input::Transitional => {
                self.context.is_over = true;
                ExecutorInput::ViewEnded
            }
            Input::Quorum { quorate } => return self.set_quorum(quorate),
            Input::Speak { protocol } => {
                self.context.protocol = protocol;
                return;
            }
            Input::Nodes { peers, is_pair, is_two_node } => {
                return self.set_nodes(peers, is_pair, is_two_node);
            }
            Input::Authority(authority) => return self.set_authority(authority),
            Input::Desired { version, value } => return self.desire(version, value),
            Input::Unread { version, value, last } => return self.misread(version, value, last),
            Input::Survivor(has_survivor) => {
                self.context.has_survivor = has_survivor;
                return;
            }
            Input::SurvivorLost(has_lost_survivor) => {
                self.context.has_lost_survivor = has_lost_survivor;
                return;
            }
            Input::TieBreak(breaks_tie) => {
                self.context.breaks_tie = breaks_tie;
                return;
            }
            Input::ClientsLost(is_lost) => {
                self.context.has_lost_clients = is_lost;
                return;
            }
            Input::Admitted { view } => {
                self.context.admitted = view;
                return;
            }
            Input::Calendar { now } => {
                self.context.calendar = (now, self.now_ns);
                // The time until the next ban ends was reckoned by the clock before.
                return self.feed_coordinator(CoordinatorInput::ContextChanged(News::Preference));
            }

            // For the coordinator.
            Input::Undecided => return self.feed_coordinator(CoordinatorInput::QuorumUndecided),
            Input::Timeout => return self.feed_coordinator(CoordinatorInput::Timeout),
            Input::RetryFencing => return self.retry_fencing(),

            // Requests, which take effect when the ring delivers them.
            Input::Fence { slot, reason } => {
                return self.by_hand.wish_fencing(
                    &self.context,
                    &mut self.outputs,
                    slot,
                    reason,
                    self.now_ns,
                );
            }
            Input::Cleanup { resource, slot } => return self.by_hand.wish_cleanup((resource, slot)),
            Input::Refresh(refresh) => return self.by_hand.wish_refresh(refresh),
            Input::Renew => return self.outputs.submit(&self.context, Message::Renew),
            Input::AttributeOf { slot, name, value } if slot != self.context.config.own => {
                return self.by_hand.wish_attribute(&self.context, &mut self.outputs, slot, name, value);
            }

            // For the executor.
            Input::Attribute { name, value } | Input::AttributeOf { name, value, .. } => {
                ExecutorInput::Attribute { name, value, is_remote: false }
            }
            Input::Outcome { id, ended, reason } => ExecutorInput::Outcome { id, ended, reason },
            Input::HardFailure { id, ended, reason, error } => {
                ExecutorInput::HardFailure { id, ended, reason, error }
            }
            Input::Changed { key, ended, reason } => ExecutorInput::Changed { key, ended, reason },
            Input::Reloadable { agent, parameters } => ExecutorInput::Reloadable { agent, parameters },
            Input::Fenced { slot, began, is_dead, reason } => {
                ExecutorInput::Fenced { slot, began, is_dead, reason }
            }
            Input::Delayed { slot, begins } => ExecutorInput::Delayed { slot, begins },
            Input::TakenOver(starts) => ExecutorInput::TakenOver(starts),
            Input::Signal(change) => ExecutorInput::Signal(change),
            Input::Ban { instance } => ExecutorInput::Ban { instance },
            Input::Booted => ExecutorInput::Booted,
            Input::AttributesMissed => ExecutorInput::AttributesMissed,
            Input::Left { key, is_gated, definition, is_unfinished } => {
                ExecutorInput::Left { key, is_gated, definition, is_unfinished }
            }
            Input::Escaped(key) => ExecutorInput::Escaped(key),
            Input::Recovered(key) => ExecutorInput::Recovered(key),
            Input::Abandoned(key) => ExecutorInput::Abandoned(key),
            Input::Watchdog { is_armed } => ExecutorInput::Watchdog { is_armed },
            Input::Leaving => ExecutorInput::Leaving,
            Input::Withdrawn { view } => ExecutorInput::Withdrawn(view),
            Input::Recalled { failures } => ExecutorInput::Recalled(failures),
            Input::Silent { is_silent } => ExecutorInput::Silent(is_silent),
        };
        self.feed_executor(input);
    }

    fn deliver(&mut self, from: u8, bytes: Bytes) {
        let Some((view, message)) = Message::from_member(from, self.context.protocol, bytes) else { return };
        if view != self.context.view && self.context.mutation != Mutation::OldOrdersObeyed {
            return;
        }
        if from == self.context.config.own {
            self.feed_executor(ExecutorInput::Delivered(&message));
            self.feed_coordinator(CoordinatorInput::Delivered(&message));
            // At the end of a view not all members may have it, so a request is sent again.
            if !self.context.is_over {
                self.by_hand.acknowledge(&message);
            }
        }
        self.feed_status(StatusInput::Message { from, message });
    }

    pub(super) fn feed_status(&mut self, input: StatusInput<'_>) {
        self.status.handle(input, &self.context, self.now_ns);
        while let Some(event) = self.status.poll_event() {
            self.feed_coordinator(CoordinatorInput::Status(&event));
            self.route_event(event);
        }
    }

    fn route_event(&mut self, event: StatusEvent) {
        match event {
            StatusEvent::Dispatched(order) => self.feed_executor(ExecutorInput::Order(order)),
            StatusEvent::Reported { unnotified } => self.feed_executor(ExecutorInput::Unnotified(unnotified)),
            StatusEvent::PagesOwed(facts) => {
                self.feed_executor(ExecutorInput::RepeatTerms(None));
                self.send_report(&facts);
            }
            StatusEvent::Cleaned { resource, slot } => {
                self.feed_executor(ExecutorInput::Cleanup { resource, slot })
            }
            StatusEvent::Refreshed(refresh) => self.feed_executor(ExecutorInput::Refresh(refresh)),
            StatusEvent::Probed(digest) => self.feed_executor(ExecutorInput::Probed(digest)),
            StatusEvent::Notified { resource, action } => {
                self.feed_executor(ExecutorInput::Notified { resource, action })
            }
            StatusEvent::MigrationAwaited(key) => self.feed_executor(ExecutorInput::MigrationAwaited(key)),
            StatusEvent::AttributeSet { name, value } => {
                self.feed_executor(ExecutorInput::Attribute { name, value, is_remote: true })
            }
            StatusEvent::StandbyPlanned(plan) => self.feed_executor(ExecutorInput::Prepare(plan)),
            StatusEvent::StandbyEnded => self.feed_executor(ExecutorInput::Withdraw),
            StatusEvent::CleanupNeeded(cleanup) => self.by_hand.wish_cleanup(cleanup),
            StatusEvent::FencedFromStorage => {
                let reason = "another node has fenced this one from its storage".to_string();
                self.outputs.push(Output::Fence {
                    slot: self.context.config.own,
                    is_preferred: false,
                    stays_off: false,
                    reason,
                });
            }
            StatusEvent::RenewalAgreed => self.outputs.push(Output::Renew { view: self.context.view }),
            StatusEvent::Told(told) => self.outputs.push(Output::Told(told)),
            // These concern only the coordinator.
            StatusEvent::CoordinatorChanged
            | StatusEvent::NodeChanged(_)
            | StatusEvent::ResourceChanged(_)
            | StatusEvent::Fenced { .. } => {}
        }
    }

    pub(super) fn feed_executor(&mut self, input: ExecutorInput<'_>) {
        let Self { context, executor, status, outputs, now_ns, .. } = self;
        let source: StatusSource<'_> = status.read(context);
        executor.handle(input, context, source.known(), context.moment(*now_ns));
        while let Some(output) = executor.poll_output() {
            match output {
                ExecutorOutput::Send { message, safe } => outputs.send(context, message, safe),
                ExecutorOutput::Act(act) => outputs.push(Output::Act(act)),
                ExecutorOutput::Cancel { id } => outputs.push(Output::Cancel { id }),
                ExecutorOutput::Fence { slot, is_preferred, stays_off, reason } => {
                    let is_armed_self: bool = slot == context.config.own && executor.traits().is_armed;
                    if is_armed_self && source.is_left_to_watchdog(slot) {
                        outputs.push(Output::Starve { reason });
                    } else {
                        outputs.push(Output::Fence { slot, is_preferred, stays_off, reason });
                    }
                }
                ExecutorOutput::Prepare(starts) => {
                    outputs.push(Output::Prepare { view: context.view, starts })
                }
                ExecutorOutput::Withdraw => outputs.push(Output::Withdraw { view: context.view }),
                ExecutorOutput::Unwatched => outputs.push(Output::Unwatched),
                ExecutorOutput::Released => outputs.push(Output::Released),
            }
        }
    }

    pub(super) fn feed_coordinator(&mut self, input: CoordinatorInput<'_>) {
        self.coordinator.handle(input, self.status.read(&self.context), self.now_ns);
    }

    /// Lets each part act on all that one input has changed.
    pub(super) fn settle(&mut self) {
        for input in primary::review(self.member()) {
            self.feed_executor(input);
        }
        if let Some(change) = serving::signal_change(self.member()) {
            self.feed_executor(ExecutorInput::Signal(change));
        }
        let Self { context, executor, status, coordinator, by_hand, gate, outputs, now_ns, .. } = self;
        status.settle(context, *now_ns);
        let source: StatusSource<'_> = status.read(context);
        executor.settle(context, source.known());
        if let Some(open) = gate.open(Member { context, executor, source }) {
            outputs.push(open);
        }
        if source.book.is_whole() && !context.is_over {
            by_hand.send_cleanups(context, outputs);
        }
        coordinator.advance(source, *now_ns);
        while let Some(output) = coordinator.poll_output() {
            match output {
                CoordinatorOutput::Send { message, safe } => outputs.send(context, message, safe),
                CoordinatorOutput::Remember(memory) => outputs.push(Output::Remember(memory)),
                CoordinatorOutput::Told(told) => outputs.push(Output::Told(told)),
            }
        }
    }

    fn begin_view(&mut self, view: View, quorate: bool) {
        let has_coordinated: bool = self.source().is_coordinator();
        let before: View = std::mem::replace(&mut self.context.view, view);
        let was_quorate: bool = std::mem::replace(&mut self.context.quorate, quorate);
        self.context.is_over = false;
        self.gate = ServiceGate::default();
        self.feed_status(StatusInput::ViewBegan { before, was_quorate });
        self.feed_coordinator(CoordinatorInput::ViewBegan { has_coordinated });
        self.feed_executor(ExecutorInput::ViewBegan);

        let changes: Option<BTreeSet<Key>> =
            self.status.own_page(&self.context).and_then(|page| self.executor.changes_to(page));
        self.feed_executor(ExecutorInput::RepeatTerms(changes.as_ref()));
        let mut facts: Vec<Fact> =
            self.executor.report(&self.context, before.members, self.status.merged_view(), changes.as_ref());
        facts.extend(self.status.report(&self.context, changes.is_some(), self.now_ns));
        self.send_report(&facts);
        self.feed_executor(ExecutorInput::Reported);
        self.by_hand.wish_again(&self.context, &mut self.outputs, self.now_ns);
    }

    fn send_report(&mut self, facts: &[Fact]) {
        let parts: usize = facts.len().div_ceil(FACTS_MAX).max(1);
        for part in 0..parts {
            let facts: Vec<Fact> = facts.iter().skip(part * FACTS_MAX).take(FACTS_MAX).cloned().collect();
            self.outputs.submit(&self.context, Message::Report { is_last: part + 1 == parts, facts });
        }
    }

    fn set_quorum(&mut self, quorate: bool) {
        let was_quorate: bool = std::mem::replace(&mut self.context.quorate, quorate);
        self.feed_status(StatusInput::QuorumChanged);
        self.feed_coordinator(CoordinatorInput::QuorumDecided { was_quorate });
        self.feed_executor(ExecutorInput::QuorumChanged);
    }

    fn set_nodes(&mut self, peers: BTreeMap<u8, Peer>, is_pair: bool, is_two_node: bool) {
        self.context.config.peers = peers;
        self.context.config.is_pair = is_pair;
        self.context.config.is_two_node = is_two_node;
        self.context.catalogue_anew();
        self.feed_status(StatusInput::NodesChanged);
        self.feed_coordinator(CoordinatorInput::ContextChanged(News::Fact));
    }

    fn set_authority(&mut self, authority: Authority) {
        let before: Authority = std::mem::replace(&mut self.context.authority, authority);
        self.feed_coordinator(CoordinatorInput::AuthorityChanged { before });
        if authority.was_active && !before.was_active {
            self.feed_executor(ExecutorInput::WasActive);
        }
    }

    pub(super) fn retry_fencing(&mut self) {
        self.feed_status(StatusInput::RetryFencing);
        self.feed_coordinator(CoordinatorInput::RetryFencing);
    }
}
