//! One client network on one node: its rounds of probes, the questions to the peers, and the verdict.

use core::net::IpAddr;
use std::collections::BTreeMap;

use ipnet::IpNet;
use ringbeat_cluster::limits::IDLE_ROUND_NS;
use ringbeat_policy::signal::PortFault;

use super::super::backoff::Backoff;
use super::super::interface::{ClientInterface, Host};
use super::super::{MS, SECOND};
use super::evidence::Evidence;
use super::message::{ADDRESSES_MAX, Loss, NetworkMessage, PortState, Proof, Question};
use super::targets::{PeerInterface, Targets};
use crate::mutation::Mutation;

/// The pause between two rounds while probes are answered. Such a round probes one host.
const STEADY_NS: u64 = 250 * MS;
/// The pause while a verdict is due, and the misses that it takes. With 15 % loss in each direction and two hosts to probe, that many
/// misses in a row happen once in a year.
const URGENT_NS: u64 = 50 * MS;
const MISSES: u32 = 8;
/// Where the heartbeats have ended too, the verdict takes fewer rounds, and all of them fit into one more timeout.
const MISSES_ON_LINK: u32 = 4;
/// The pause in a silence that lasts.
const SILENT_NS: u64 = 500 * MS;
/// The pause between two probes of a router while other hosts answer, and the misses for a verdict on it alone.
const ROUTER_NS: u64 = SECOND;
const ROUTER_MISSES: u32 = 10;
/// So many misses make a node a poor choice, if another node gets answers.
const DOUBTFUL_MISSES: u32 = 2;
/// Answers that something waits for are read this long after their probes.
const POLL_NS: u64 = MS;
/// A question that this node could not answer is dropped after this time.
const QUESTION_NS: u64 = 2 * SECOND;
/// The peers get this node's addresses at least this often.
const ADVERTISE_NS: u64 = 5 * SECOND;
/// The peers that have just been met have sent their proofs within this time, also about a router.
const MEETING_NS: u64 = 2500 * MS;
/// A silence is reported after this time, even if no node is better off.
const REPORT_NS: u64 = SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// The first probes are under way.
    Unchecked,
    Connected,
    CutOff {
        loss: Loss,
        since_ns: u64,
    },
    /// It is connected again, and takes no floating IP back during its backoff.
    Recovering,
}

/// Whether a peer gets answers that this node has missed more than once.
fn is_doubtful(evidence: &Evidence) -> bool {
    evidence.misses >= DOUBTFUL_MISSES && evidence.connected_peers() != 0
}

/// What a network needs of its surroundings for one input.
pub(super) struct Context<'a, H> {
    pub(super) host: &'a mut H,
    /// The peers whose machines are heard.
    pub(super) peers: u64,
    pub(super) mutation: Mutation,
    pub(super) now_ns: u64,
    /// Each message with its receivers.
    pub(super) outbox: Vec<(u64, NetworkMessage)>,
}

#[derive(Debug)]
pub(super) struct ClientNetwork {
    name: String,
    /// The lowest floating IP on the interface, which names the network in messages.
    pub(super) floating: IpAddr,
    /// The interface's subnets, as far as they make it that of a floating IP that names none.
    pub(super) subnets: Vec<IpNet>,
    pub(super) targets: Targets,
    /// This node holds a floating IP here. It is kept up to date only while the node is cut off.
    pub(super) is_holder: bool,
    any: Evidence,
    router: Evidence,
    /// The host that is probed while all is well, and the one that a peer has last had an answer from.
    responder: Option<IpAddr>,
    peers_responder: Option<IpAddr>,
    /// When this node last had no peer, or had yet to ask one.
    alone_ns: u64,
    /// When a peer last sent a proof.
    proven_ns: u64,
    /// Until when the network is taken to be down, because a peer that used to get answers gets none.
    outage_until_ns: u64,
    questions: BTreeMap<u8, (Question, u64)>,
    verdict: Verdict,
    backoff: Backoff,
    has_heartbeats: bool,
    /// The pause between rounds, if this silence has begun with the end of the heartbeats.
    link_pause_ns: Option<u64>,
    round: u32,
    round_ns: u64,
    router_round_ns: u64,
    poll_ns: Option<u64>,
    /// When all targets were last probed for a question.
    asked_ns: Option<u64>,
    advertise_ns: u64,
    advertised: PortState,
    announced_ns: Option<u64>,
}

impl ClientNetwork {
    pub(super) fn new(name: String, floating: IpAddr, interface: ClientInterface) -> Self {
        Self {
            name,
            floating,
            subnets: Vec::new(),
            targets: Targets { interface, peers: BTreeMap::new() },
            is_holder: false,
            any: Evidence::default(),
            router: Evidence::default(),
            responder: None,
            peers_responder: None,
            alone_ns: 0,
            proven_ns: 0,
            outage_until_ns: 0,
            questions: BTreeMap::new(),
            verdict: Verdict::Unchecked,
            backoff: Backoff::default(),
            has_heartbeats: false,
            link_pause_ns: None,
            round: 0,
            round_ns: 0,
            router_round_ns: 0,
            poll_ns: None,
            asked_ns: None,
            advertise_ns: 0,
            advertised: PortState::Unknown,
            announced_ns: None,
        }
    }

    pub(super) fn is_unchecked(&self) -> bool {
        self.verdict == Verdict::Unchecked
    }

    pub(super) const fn is_cut_off(&self) -> bool {
        matches!(self.verdict, Verdict::CutOff { .. })
    }

    /// Whether the next round is so late that this node must have stalled.
    pub(super) fn is_overdue(&self, now_ns: u64) -> bool {
        !self.is_unchecked() && now_ns > self.round_ns + SECOND
    }

    /// Whether a gateway used to answer, and no host has for as long as a verdict takes without heartbeats.
    pub(super) const fn is_deaf(&self, now_ns: u64) -> bool {
        self.router.has_answered
            && self.any.misses >= self.misses_needed()
            && self.any.silent_ns(now_ns) >= MISSES as u64 * URGENT_NS
    }

    /// Whether an outage has ended since the last call.
    pub(super) fn take_end_of_outage(&mut self) -> bool {
        let resumed_ns = self.any.resumed_ns.max(self.router.resumed_ns);
        std::mem::replace(&mut self.announced_ns, resumed_ns) < resumed_ns
    }

    /// Whether a router or another node has ever answered. Without an answer, no verdict can be expected.
    pub(super) const fn answers(&self) -> (bool, bool) {
        (self.any.has_answered, self.router.has_answered)
    }

    /// The peers that get answers which this node does not get, and those of them that are better off.
    pub(super) fn proven_peers(&self) -> (u64, u64) {
        (
            self.any.connected_peers() | self.router.connected_peers(),
            self.any.better_peers() | self.router.better_peers(),
        )
    }

    /// What speaks against this node. Being cut off for `grace_ns` also moves what is costly to move.
    pub(super) fn fault(&self, grace_ns: u64, now_ns: u64) -> Option<PortFault> {
        // The peers may have fallen silent too since the verdict.
        let is_proven_at = |due_ns: u64| now_ns.min(self.proven_ns + SILENT_NS) >= due_ns;
        match self.verdict {
            Verdict::CutOff { since_ns, .. } if is_proven_at(since_ns + grace_ns) => Some(PortFault::Lasting),
            Verdict::CutOff { .. } => Some(PortFault::CutOff),
            Verdict::Recovering => Some(PortFault::Doubtful),
            _ if is_doubtful(&self.any) || is_doubtful(&self.router) => Some(PortFault::Doubtful),
            Verdict::Unchecked => Some(PortFault::Unchecked),
            Verdict::Connected => self.is_unsure(now_ns).then_some(PortFault::Unchecked),
        }
    }

    /// Whether probes go unanswered, and no peer has proved yet that it is better off.
    fn is_unsure(&self, now_ns: u64) -> bool {
        let is_silent = self.any.misses >= DOUBTFUL_MISSES;
        let has_stalled = now_ns > self.any.answered_ns + SECOND;
        if self.any.has_answered && (is_silent || has_stalled) {
            return true;
        }
        // A node that has started in an outage must not pass for better off than those that know of it.
        if is_silent && now_ns < self.outage_until_ns {
            return true;
        }
        // A router that is dead for all, or a network that never answers, must not keep addresses away for long.
        let is_late = now_ns + ROUTER_NS >= self.router_round_ns + STEADY_NS;
        let is_unconfirmed = !self.router.has_answered || self.any.resumed_ns > Some(self.router.answered_ns);
        let lacks_router = self.router.misses > 0 || self.router.is_awaited && (is_late || is_unconfirmed);
        (is_silent || lacks_router) && now_ns < self.alone_ns + MEETING_NS
    }

    /// Peers have been met, which may now have a proof for this node.
    pub(super) fn meet(&mut self, peers: u64, context: &mut Context<'_, impl Host>) {
        self.advertise(peers, true, context);
        if self.any.misses >= self.misses_needed() {
            self.round_ns = self.round_ns.min(context.now_ns + URGENT_NS);
        }
    }

    pub(super) fn state(&self, peers: u64, now_ns: u64) -> PortState {
        let has_targets =
            || !self.targets.routers().is_empty() || self.targets.addresses_of(peers).next().is_some();
        match self.verdict {
            Verdict::CutOff { .. } if self.is_holder => PortState::CutOffHolder,
            Verdict::CutOff { .. } => PortState::CutOff,
            Verdict::Unchecked => PortState::Unknown,
            _ if self.any.misses == 0 => PortState::Connected,
            _ if self.any.has_answered && self.any.silent_ns(now_ns) >= REPORT_NS && has_targets() => {
                PortState::Silent
            }
            _ => PortState::Unknown,
        }
    }

    /// A single node has no use for a verdict, and sends no probe.
    pub(super) fn next_timeout(&self, peers: u64) -> u64 {
        if peers == 0 && self.is_unchecked() {
            u64::MAX
        } else {
            self.poll_ns.unwrap_or(u64::MAX).min(self.round_ns)
        }
    }

    /// The latest time for the next tick. A round of a calm network can wait until the main loop wakes for another reason.
    pub(super) fn next_wakeup(&self, peers: u64) -> u64 {
        let slack_ns: u64 = if self.is_calm() { IDLE_ROUND_NS } else { 0 };
        self.next_timeout(peers).saturating_add(slack_ns)
    }

    /// Whether heartbeats stand in for the steady probes, the routers answer, and no peer waits for a proof.
    fn is_calm(&self) -> bool {
        self.has_heartbeats
            && self.verdict == Verdict::Connected
            && self.router.misses == 0
            && self.poll_ns.is_none()
            && self.questions.is_empty()
    }

    /// Heartbeats on this interface are answers too, and their end begins the urgent rounds at once.
    pub(super) fn set_heartbeats(&mut self, are_heard: bool, timeout_ns: u64, now_ns: u64) {
        let were_heard = std::mem::replace(&mut self.has_heartbeats, are_heard);
        if are_heard {
            self.any.answer(now_ns);
            self.link_pause_ns = None;
        } else if were_heard {
            self.any.await_answer();
            self.link_pause_ns = Some(URGENT_NS.min(timeout_ns / u64::from(MISSES_ON_LINK + 1)));
            self.round_ns = now_ns;
        }
    }

    /// A probe was answered. That answers the peers' questions, too.
    pub(super) fn take_answer(&mut self, responder: IpAddr, context: &mut Context<'_, impl Host>) {
        let (now_ns, is_router) = (context.now_ns, self.targets.routers().contains(&responder));
        // Routers are spared the steady probes, because many answer ARP on a small CPU.
        if !is_router || self.any.misses > 0 || self.responder.is_none() {
            self.responder = Some(responder);
        }
        self.any.answer(now_ns);
        self.link_pause_ns = None;
        if is_router {
            self.router.answer(now_ns);
        }
        for (asker, (question, until_ns)) in std::mem::take(&mut self.questions) {
            let is_asker = self.targets.addresses_of(1 << asker).any(|address| address == responder);
            if is_asker || question.loss == Loss::Routers && !is_router {
                self.questions.insert(asker, (question, until_ns));
            } else {
                let connected_ms = self.evidence(question.loss).connected_ms(now_ns);
                let proof = Proof { round: question.round, loss: question.loss, responder, connected_ms };
                context
                    .outbox
                    .push((1 << asker, NetworkMessage { proof: Some(proof), ..self.message(context) }));
            }
        }
    }

    /// The answers that have arrived so far must have been taken, because they prove nothing about a question in this message.
    pub(super) fn receive(
        &mut self,
        from: u8,
        message: NetworkMessage,
        context: &mut Context<'_, impl Host>,
    ) {
        let now_ns = context.now_ns;
        let NetworkMessage { state, wants_reply, question, proof, addresses, routers, .. } = message;
        let is_new = self.targets.peers.insert(from, PeerInterface { addresses, routers }).is_none();
        if wants_reply {
            self.advertise(1 << from, false, context);
        }
        if state == PortState::Silent {
            self.outage_until_ns = now_ns + MEETING_NS;
        }
        // This node may be the only one that can serve.
        if state == PortState::CutOffHolder && self.verdict == Verdict::Recovering {
            self.verdict = Verdict::Connected;
        }
        // Nor does it wait for news of a router then, if it gets answers.
        if state == PortState::CutOffHolder && self.any.has_answered && self.any.misses == 0 {
            self.alone_ns = 0;
            // A neighbour's answer is more than a holder has that gets none at all.
            if self.is_unchecked() && question.is_some_and(|question| question.loss == Loss::All) {
                self.verdict = Verdict::Connected;
            }
        }
        // Hosted servers often have a subnet each. A peer's gateway then speaks against this node only if its own used to answer.
        if let Some(proof) =
            proof.filter(|it| self.targets.is_on_link(it.responder) || self.router.has_answered)
        {
            if self.targets.is_on_link(proof.responder) {
                self.peers_responder = Some(proof.responder);
            }
            self.proven_ns = now_ns;
            self.evidence(proof.loss).take_proof(from, &proof, context.mutation, now_ns);
            if self.any.awaits_confirmation() {
                self.round_ns = self.round_ns.min(now_ns + URGENT_NS);
            }
        }
        if let Some(question) = question {
            self.questions.insert(from, (question, now_ns + QUESTION_NS));
        }
        // Many peers may ask at once, and one set of probes serves them all.
        let is_urgent = question.is_some_and(|question| question.is_urgent)
            && self.asked_ns.is_none_or(|asked_ns| now_ns >= asked_ns + URGENT_NS);
        if is_urgent {
            self.asked_ns = Some(now_ns);
        }
        if is_urgent || is_new && self.is_unchecked() {
            self.probe_all(context);
        }
    }

    fn advertise(&self, to: u64, wants_reply: bool, context: &mut Context<'_, impl Host>) {
        context.outbox.push((to, NetworkMessage { wants_reply, ..self.message(context) }));
    }

    /// The answers that have arrived must have been taken.
    pub(super) fn tick(&mut self, context: &mut Context<'_, impl Host>) {
        let now_ns = context.now_ns;
        if context.peers == 0 || self.is_unchecked() {
            self.alone_ns = now_ns;
        }
        self.poll_ns.take_if(|poll_ns| *poll_ns <= now_ns);
        let is_due = self.next_timeout(context.peers) <= now_ns;
        if is_due {
            self.round = self.round.wrapping_add(1).max(1);
            self.any.begin_round(self.round, now_ns);
            if self.router_round_ns <= now_ns {
                self.router.begin_round(self.round, now_ns);
            }
        }
        self.judge(context.mutation, now_ns);
        let question = is_due.then(|| self.run_round(context)).flatten();

        let state = self.state(context.peers, now_ns);
        let is_news = state != PortState::Unknown && state != self.advertised;
        if question.is_some() || is_news || is_due && self.advertise_ns <= now_ns {
            let wants_reply = self.advertise_ns == 0 || self.is_unchecked();
            let message = NetworkMessage { question, wants_reply, ..self.message(context) };
            context.outbox.push((context.peers, message));
            self.advertise_ns = now_ns + ADVERTISE_NS;
        }
        if is_news {
            self.advertised = state;
        }
    }

    const fn evidence(&mut self, loss: Loss) -> &mut Evidence {
        match loss {
            Loss::All => &mut self.any,
            Loss::Routers => &mut self.router,
        }
    }

    const fn misses_needed(&self) -> u32 {
        if self.link_pause_ns.is_some() { MISSES_ON_LINK } else { MISSES }
    }

    /// Whether the first probes have shown enough. A neighbour's answer does not, because the switch may have lost its uplink.
    fn is_checked(&self) -> bool {
        self.router.has_answered
            || self.any.has_answered && self.targets.routers().is_empty()
            || self.any.misses.max(self.router.misses) > DOUBTFUL_MISSES
    }

    fn judge(&mut self, mutation: Mutation, now_ns: u64) {
        let is_proven =
            |evidence: &Evidence| evidence.is_confirmed() || mutation == Mutation::SilenceSuffices;
        let loss = if self.any.misses >= self.misses_needed() && is_proven(&self.any) {
            Some(Loss::All)
        } else {
            // A node that hears nothing at all waits for the proofs about that.
            let is_lost = self.router.misses >= ROUTER_MISSES && self.any.misses == 0;
            (is_lost && is_proven(&self.router)).then_some(Loss::Routers)
        };
        self.verdict = match (self.verdict, loss) {
            // Only an answer ends it. If the others fall silent too, that is no reason to move anything back.
            (Verdict::CutOff { loss, .. }, _) if self.evidence(loss).misses > 0 => self.verdict,
            (Verdict::CutOff { .. }, _) if mutation == Mutation::RecoveryTrusted => Verdict::Connected,
            (Verdict::CutOff { .. }, _) => {
                self.backoff.renew(now_ns);
                Verdict::Recovering
            }
            (_, Some(loss)) if mutation != Mutation::CutOffUnnoticed => {
                Verdict::CutOff { loss, since_ns: now_ns }
            }
            // Only a neighbour is back so far, and the peers still reach a router that this node does not.
            (Verdict::Recovering, _) if is_doubtful(&self.router) => {
                self.backoff.restart(now_ns);
                Verdict::Recovering
            }
            (Verdict::Recovering, _) if !self.backoff.is_in_force(now_ns) => Verdict::Connected,
            (Verdict::Unchecked, _) if self.is_checked() => Verdict::Connected,
            (verdict, _) => verdict,
        };
    }

    /// Sends the probes of a round, and schedules the next one. Returns the question for the peers.
    fn run_round(&mut self, context: &mut Context<'_, impl Host>) -> Option<Question> {
        let now_ns = context.now_ns;
        self.questions.retain(|_, (_, until_ns)| now_ns < *until_ns);
        let is_silent = self.any.misses > 0 || !self.any.has_answered;
        let is_asked = self.questions.values().any(|(question, _)| question.loss == Loss::All);
        let responder = self.responder.filter(|_| !is_silent && !is_asked);
        if !self.has_heartbeats
            && let Some(responder) = responder
        {
            self.probe(responder, context);
        }
        let probes_all = responder.is_none() && (!self.has_heartbeats || is_asked);
        if probes_all {
            self.probe_all(context);
        }
        self.any.await_answer();

        // The routers have a slower round of their own, which notices a switch that has lost its uplink.
        let is_router_round = self.router_round_ns <= now_ns;
        if is_router_round {
            self.router_round_ns = now_ns + ROUTER_NS;
            let routers = self.targets.routers();
            if routers.is_empty() {
                self.router = Evidence::default();
            }
            for router in routers {
                self.router.await_answer();
                if !probes_all && (self.has_heartbeats || responder != Some(router)) {
                    self.probe(router, context);
                }
            }
        }

        let is_urgent = is_silent && self.any.misses < self.misses_needed() || self.any.awaits_confirmation();
        self.round_ns = now_ns
            + match (is_urgent, is_silent) {
                (true, _) => self.link_pause_ns.unwrap_or(URGENT_NS),
                // The address may be waiting for the grace period, and must stay if the port returns in time.
                (false, true) if self.is_holder => 2 * URGENT_NS,
                (false, true) => SILENT_NS,
                (false, false) => STEADY_NS,
            };
        if self.is_calm() {
            // Rounds that come late must not add up to a longer pause between the probes of the routers.
            self.round_ns = self.round_ns.min(self.router_round_ns);
        }
        if self.any.misses > 0 {
            // Each urgent question costs every peer a set of probes, and a switch may limit their rate.
            let is_urgent = is_urgent && self.any.better_peers() == 0;
            Some(Question { round: self.round, loss: Loss::All, is_urgent })
        } else {
            let question = Question { round: self.round, loss: Loss::Routers, is_urgent: false };
            (is_router_round && self.router.misses > 0).then_some(question)
        }
    }

    /// Probes the routers, and some of the nodes that have no question of their own.
    fn probe_all(&mut self, context: &mut Context<'_, impl Host>) {
        let askers = self.questions.iter().filter(|(_, (question, _))| question.loss == Loss::All);
        let askers = askers.fold(0, |set, (slot, _)| set | 1 << slot);
        // Two nodes that ask each other may need only each other's answer.
        let avoided = if self.any.misses == 0 && self.any.has_answered { askers } else { 0 };
        let mut targets = self.targets.routers();
        targets.extend(self.targets.neighbours(context.peers & !avoided, self.round));
        // The host that answers this node stays a target, or two nodes behind a dead uplink would make each other ask in turn.
        let peers_responder =
            self.peers_responder.filter(|it| self.targets.addresses_of(avoided).all(|own| own != *it));
        for known in [self.responder, peers_responder].into_iter().flatten() {
            if !targets.contains(&known) {
                targets.push(known);
            }
        }
        // A round must not count as a miss only because every other node has asked.
        if targets.is_empty() {
            targets = self.targets.neighbours(context.peers, self.round);
        }
        for target in targets {
            self.probe(target, context);
        }
        self.poll_ns = Some(context.now_ns + POLL_NS);
    }

    fn probe(&self, target: IpAddr, context: &mut Context<'_, impl Host>) {
        context.host.probe(self.targets.interface.ifindex, self.targets.source_for(target), target);
    }

    fn message(&self, context: &Context<'_, impl Host>) -> NetworkMessage {
        NetworkMessage {
            floating: self.floating,
            interface: self.name.clone(),
            state: self.state(context.peers, context.now_ns),
            wants_reply: false,
            question: None,
            proof: None,
            addresses: self.targets.own_addresses(self.floating),
            routers: self.targets.interface.routers.iter().copied().take(ADDRESSES_MAX).collect(),
        }
    }
}
