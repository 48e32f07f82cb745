//! Views, the lease and the service addresses: membership's words carried out, in the order in which they come.
//!
//! An announcement changes the lease's table before any message says so; a view is installed there before it is told;
//! an address is put on its interface behind a closed gate, and told to the neighbours once the gate has opened.

use std::collections::BTreeMap;

use ringbeat_common::event::Event as KernelEvent;
use ringbeat_common::lease::{GENERATION, SLACK_US, Words};
use ringbeat_common::limits::GATES_MAX;
use ringbeat_common::view::View;
use ringbeat_config::{Config, Totem};
use ringbeat_control::{Event, ViewReport};
use ringbeat_core::detector::PeerState;
use ringbeat_core::keyring::{self, Held};
use ringbeat_core::limits::CONFIRM_WAIT_NS;
use ringbeat_core::membership::choice::bits;
use ringbeat_core::membership::envelope::{Post, PostOffice, Refused};
use ringbeat_core::membership::joint::Outgoing;
use ringbeat_core::membership::{
    self, Adopted, Announcement, Membership, NOBODY, NodeConfig, Output, Timing,
};
use ringbeat_core::protocol::Versions;

use super::Runtime;
use super::ability::Bar;
use crate::address::Done;
use crate::agreed::{config_id, digest_of};
use crate::network::selfcheck;
use crate::plane::lease::Votes;
use crate::protocol::versions;
use crate::ring::Standing;
use crate::start::Started;
use crate::sys::clock::boot_ns;

/// A peer that is heard, and says nothing, is no company so long after its daemon or its links would have failed, in ns.
const MUTE_BEYOND_STALL_NS: u64 = 1_000_000_000;

/// What this node knows of one of its gates.
#[derive(Clone, Debug, Default)]
pub struct GateState {
    /// Whether the address is this node's own, under the installed view.
    pub owned: bool,
    /// Whether it is on its interface.
    pub held: bool,
    /// Whether the gate was told as open.
    pub open: bool,
    /// When it opened last.
    pub opened_ns: u64,
    /// When it closed last.
    pub closed_ns: u64,
    /// A stranger who uses the address.
    pub conflict: Option<String>,
    /// Why it cannot be served here.
    pub error: Option<String>,
    /// The name of its interface; empty while none is configured or found.
    pub interface: String,
    /// The interface that its gate stands on, as of the last look; 0 for none.
    pub(super) ifindex: u32,
    /// That interface, and why no address can be on it.
    pub(super) suited: Option<(u32, Option<String>)>,
    /// Until when it is left to others, since it could not be put there.
    pub(super) bar: Bar,
}

/// The machine of views, and what its outputs have led to.
pub struct Views {
    /// The machine.
    pub membership: Membership,
    /// The gates, in the configuration's order.
    pub gates: Vec<GateState>,
    pub(super) office: PostOffice,
    /// Number of the write that says that this node has parted with what was in force.
    parting: Option<u64>,
    not_before_ns: u64,
    /// The members in the last `install` event.
    members: u64,
    /// When a lease by the own votes alone begins.
    pub(super) alone_at_ns: Option<u64>,
    row: u64,
    /// The peers in a graceful restart, as membership was last told.
    restarting: u64,
    pub(super) able: u64,
    ceiling: u64,
    /// Whether the last look found the lease other than it was told.
    lease_differs: bool,
    /// Whether the installed view was told to be quorate.
    pub(super) quorate: bool,
    /// The quorum device is being asked.
    pub(super) is_undecided: bool,
    /// Messages that were not taken, whatever the reason.
    pub refused: u64,
    /// Peers with which this build has no version of messages in common, and what they speak.
    pub apart: BTreeMap<u8, Versions>,
}

impl GateState {
    /// Why the address is not on its interface, though it is this node's own.
    pub(crate) fn failing(&self) -> Option<&str> {
        Some(self.bar.why()).filter(|why| self.owned && !self.held && !why.is_empty())
    }
}

impl Views {
    /// For a started daemon that hears `heard`; what a planned hand-over left goes on.
    pub fn new(started: &Started, heard: u64, now_ns: u64) -> Self {
        let config = &started.config;
        let (own, services) = (started.identity.slot, config.services());
        let lease = started.plane.lease();
        let owned = if started.adopted { lease.owned() } else { 0 };
        let adopted = started.adopted.then(|| {
            let mut owners = [NOBODY; GATES_MAX];
            for gate in bits(owned) {
                owners[usize::from(gate)] = own;
            }
            Adopted {
                installed: Announcement { view: lease.installed(), owners },
                announced: lease.announced(),
                heard,
                standing: started.standing.under(lease.installed().epoch),
            }
        });
        // Announced, and not installed before the hand-over: what it has to wait for stands in the promises.
        let not_before_ns =
            adopted.map_or(0, |adopted| lease.announce(&adopted.announced.max(lease.installed()), owned));
        let outgoing = started.electorate.outgoing().map(|(before, has_parted)| Outgoing {
            config_version: digest_of(config_id(before)).into(),
            nodes: nodes_of(before),
            rule: before.quorum().clone(),
            has_parted,
        });
        let resources =
            services.iter().map(|service| membership::ResourceConfig { failback: service.failback() });
        let stall_ns = u64::from(config.cluster().daemon_stall_ms()) * 1_000_000;
        let mut standing = started.electorate.standing();
        // A list that is never quorate need not wait for all its nodes. Without a view, Pacemaker is slow to shut down.
        standing.confirmed |= config.quorum().provisional;
        let machine = Membership::new(membership::Config {
            own,
            incarnation: started.incarnation,
            config_version: digest_of(started.identity.config_version).into(),
            lease_us: config.lease_us(),
            nodes: nodes_of(config),
            rule: config.quorum().clone(),
            tracked: started.standing.most(),
            resources: resources.collect(),
            interval_ns: started.links.iter().map(|link| link.interval_ns).max().unwrap_or(0),
            timing: timing(config.ring().totem()),
            ceiling: started.reserve.found().ceiling,
            announced_floor: lease.announced().epoch,
            front: lease.front(),
            mute_ns: stall_ns.max(config.timeout_ns()) + MUTE_BEYOND_STALL_NS,
            promised_ns: CONFIRM_WAIT_NS,
            quiet_until_ns: started.quiet_until_ns,
            started_ns: now_ns,
            standing,
            outgoing,
            adopted: adopted.filter(|adopted| adopted.installed.view.is_some()),
        })
        .with_blip_timeout(config.blip_timeout_ns());
        let (seals, others) = started.keys.messages();
        let mut office =
            PostOffice::new(Post { own, incarnation: started.incarnation, speaks: versions() }, seals);
        office.rekey(seals, others);
        // Above what a daemon before this one has used in the same life: it sent less than one a microsecond.
        office.go_on_after(now_ns / 1000);
        let gate = |at: usize| {
            let owned = owned >> at & 1 != 0;
            GateState { owned, open: owned && now_ns < lease.until_ns(), ..GateState::default() }
        };
        Self {
            membership: machine,
            gates: (0..services.len()).map(gate).collect(),
            office,
            parting: None,
            not_before_ns,
            members: adopted.map_or(0, |adopted| adopted.installed.view.members),
            alone_at_ns: None,
            row: 0,
            restarting: 0,
            able: 0,
            ceiling: started.reserve.found().ceiling,
            lease_differs: false,
            quorate: false,
            is_undecided: false,
            refused: 0,
            apart: BTreeMap::new(),
        }
    }
}

fn nodes_of(config: &Config) -> Vec<NodeConfig> {
    let node = |node: &ringbeat_config::Node| NodeConfig {
        slot: node.slot(),
        votes: node.votes(),
        witness: node.witness(),
    };
    config.nodes().iter().map(node).collect()
}

fn timing(totem: &Totem) -> Timing {
    let ns = |ms: u32| u64::from(ms) * 1_000_000;
    Timing {
        join_ns: ns(totem.join_ms),
        send_join_ns: ns(totem.send_join_ms),
        consensus_ns: ns(totem.consensus_ms),
    }
}

impl Runtime {
    /// Begins: what this node can serve, the gates of what was taken over with it, and the row.
    pub(super) fn begin_views(&mut self, now_ns: u64) {
        // First, or a sole survivor would give up its view in a graceful restart.
        self.view_input(membership::Input::Store(self.started.ring.state().now().role), now_ns);
        for slot in self.peer_slots() {
            if let Some(incarnation) = self.detector.incarnation(slot) {
                self.started.ring.accepted(slot, incarnation);
                self.view_input(membership::Input::Accepted { slot, incarnation }, now_ns);
            }
        }
        self.feed_edges();
        self.abandon_ring();
        self.look_at_services(now_ns);
        self.feed_row(now_ns);
        if !self.views.membership.is_confirmed() {
            tracing::info!("no quorum until every node has been seen once with these nodes and votes");
        }
    }

    /// Hands an input to membership, and carries out what it says.
    pub(super) fn view_input(&mut self, input: membership::Input, now_ns: u64) {
        self.views.membership.handle(input, now_ns);
        while let Some(output) = self.views.membership.poll_output() {
            match output {
                Output::Announce { view, owned } => self.announce(view, owned),
                Output::Install { installed, owned, keeps } => self.install(&installed, owned, keeps),
                Output::Send { to, bytes } => self.send_message(to, &bytes),
                Output::Reserve { ceiling } => self.started.reserve.want(ceiling),
                Output::Confirmed => self.confirmed(now_ns),
                Output::Parted => {
                    self.tell_change(|from, to| Event::QuorumJoint { from, to }, now_ns);
                    self.views.parting = Some(self.started.electorate.part(&self.started.reserve));
                }
                Output::Differs { slot, config, lease_us, same_votes } => {
                    let node = self.name_of(slot);
                    let text = "cannot form a membership with a node whose node configuration differs; compare \
                         ringbeat.toml on both";
                    tracing::warn!(node, config, lease_us, same_votes, "{text}");
                }
                Output::ProbeRing { peers } => self.started.ring.probe(peers),
                Output::RingReach { slot, is_reachable } => self.tell_ring_reach(slot, is_reachable),
                Output::Outlived { slot, view } => self.started.ring.state().fenced(slot, view),
                Output::Recovered { view } => self.started.ring.recover(view),
                Output::Judged(verdict) => self.judged(&verdict),
                Output::Track { expected } => self.started.standing.track(expected, &self.started.reserve),
            }
        }
        self.keep_standing();
        if let Some(corosync) = &mut self.started.corosync {
            let quorum = self.views.membership.quorum();
            corosync.set_verdict(quorum.own().epoch, quorum.verdict());
        }
    }

    /// The own row, if it has changed.
    pub(super) fn feed_row(&mut self, now_ns: u64) {
        let heard = if self.duplicate.is_some() { 0 } else { self.detector.heard() };
        let restarting = bits(heard).filter(|slot| self.detector.peer_state(*slot) == PeerState::Handover);
        let peers = restarting.fold(0, |set, slot| set | 1 << slot);
        if std::mem::replace(&mut self.views.restarting, peers) != peers {
            self.view_input(membership::Input::Restarting { peers }, now_ns);
        }
        if heard != self.views.row {
            self.views.row = heard;
            self.view_input(membership::Input::Row { heard }, now_ns);
        }
    }

    /// What is left to wait for before this node grants, now that something has been told.
    pub(super) fn wait_no_longer(&mut self, now_ns: u64) {
        if now_ns < self.views.not_before_ns {
            let lease = self.started.plane.lease();
            self.views.not_before_ns = self.views.not_before_ns.min(lease.shorten_wait());
            self.views.alone_at_ns = self.views.alone_at_ns.and_then(|_| lease.alone_from_ns());
        }
    }

    /// A ceiling of epochs that has become durable, a lease of the own votes that begins, and membership's timer.
    pub(super) fn take_view_timeouts(&mut self, now_ns: u64) {
        let ceiling = self.started.reserve.durable();
        if ceiling > self.views.ceiling {
            self.views.ceiling = ceiling;
            self.view_input(membership::Input::Reserved { ceiling }, now_ns);
        }
        if self.views.parting.take_if(|number| self.started.reserve.is_written(*number)).is_some() {
            self.view_input(membership::Input::Parted, now_ns);
        }
        if self.views.alone_at_ns.is_some_and(|at| at <= now_ns) {
            self.views.alone_at_ns = None;
            self.open_gates(now_ns);
        }
        if self.views.membership.next_timeout().is_some_and(|at| at <= now_ns) {
            self.view_input(membership::Input::Timeout, now_ns);
        }
    }

    /// Datagrams that are no frames, with the links that they came on. Where many nodes speak at once, membership looks
    /// once for what follows from all of it.
    pub(super) fn take_messages(&mut self, datagrams: &[(u8, Vec<u8>)], now_ns: u64) {
        if self.duplicate.is_some() {
            return;
        }
        let (detector, mut messages, mut keys) = (&self.detector, Vec::new(), Vec::new());
        let mut reports = Vec::new();
        for (link, bytes) in datagrams {
            match self.views.office.open(*link, bytes, |slot| detector.incarnation(slot)) {
                Ok(opened) => {
                    self.views.apart.remove(&opened.from);
                    if let Some(link) = selfcheck::reported_link(&opened.message) {
                        reports.push((opened.from, link));
                        continue;
                    }
                    match Held::from_bytes(&opened.message) {
                        Some(held) => keys.push(keyring::Input::Said { from: opened.from, held }),
                        None => messages.push((opened.from, opened.incarnation, opened.message)),
                    }
                }
                // The same message on another link.
                Err(Refused::Replayed) => {}
                Err(why) => {
                    self.views.refused += 1;
                    if let Refused::Apart { from, speaks } = why {
                        self.views.apart.insert(from, speaks);
                    }
                    tracing::trace!(link, ?why, "rejected a membership message");
                }
            }
        }
        for (slot, link) in reports {
            self.take_answer_report(slot, link, now_ns);
        }
        for said in keys {
            self.key_input(said, now_ns);
        }
        if !messages.is_empty() {
            self.view_input(membership::Input::Messages(messages), now_ns);
        }
    }

    pub(super) fn send_message(&mut self, to: u64, bytes: &[u8]) {
        let number = self.views.office.number();
        for slot in bits(to) {
            let Some(life) = self.detector.incarnation(slot) else { continue };
            for (link, view) in self.started.links.iter().zip(&self.links) {
                let Some(sockets) = &view.binding.sockets else { continue };
                let sealed = self.views.office.seal(number, slot, life, link.id, bytes);
                if let Err(error) = sockets.send(slot, &sealed) {
                    tracing::trace!(link = link.id, slot, %error, "cannot send a membership message");
                }
            }
        }
    }

    fn announce(&mut self, view: View, owned: u64) {
        self.started.ring.freeze();
        self.views.not_before_ns = self.started.plane.lease().announce(&view, owned);
        let now_ns = boot_ns();
        for gate in 0..self.views.gates.len() {
            if owned >> gate & 1 == 0 {
                self.give_up(gate, now_ns);
            }
        }
        let wait_ns = self.views.not_before_ns.saturating_sub(now_ns);
        self.tell_view(Event::Announce { grant_wait_us: wait_ns / 1000 }, &view, now_ns);
    }

    fn install(&mut self, installed: &Announcement, owned: u64, keeps: bool) {
        let view = installed.view;
        // Once more: a promise may have ended since the announcement, and none has grown.
        self.views.not_before_ns = self.started.plane.lease().announce(&view, owned);
        let not_before_ns = self.views.not_before_ns;
        for (gate, state) in self.views.gates.iter().enumerate() {
            // Those that this view will open are closed by now: what is logged from here on is the new tenure.
            if owned >> gate & 1 != 0 && !state.owned {
                self.started.plane.open_gate_log(gate);
            }
        }
        let votes = Votes { own: self.started.identity.slot, ballot: self.views.membership.ballot(&view) };
        self.started.plane.lease().install(view, not_before_ns, owned, keeps, &votes);
        let now_ns = boot_ns();
        self.views.alone_at_ns = self.started.plane.lease().alone_from_ns();
        let before = std::mem::replace(&mut self.views.members, view.members);
        let names = |slots| bits(slots).map(|slot| self.name_of(slot)).collect();
        let (joined, left) = (names(view.members & !before), names(before & !view.members));
        self.tell_view(Event::Install { members: names(view.members), joined, left }, &view, now_ns);
        for gate in 0..self.views.gates.len() {
            if owned >> gate & 1 != 0 && !self.views.gates[gate].owned {
                self.views.gates[gate].owned = true;
                self.hold(gate);
            }
        }
        // The addresses first: they are what somebody waits for.
        let is_silent = !self.started.plane.lease().serves();
        let quorate = self.views.membership.quorum().verdict().decided();
        let has_survivor = self.views.membership.survivor().is_some();
        self.started.ring.form(view, Standing { quorate, is_silent, has_survivor });
        if let Some(warning) = self.survivor_warning() {
            self.tell_view(Event::SoleSurvivor { warning }, &view, now_ns);
        }
    }

    /// Opens the gate of what the desired state runs here, all members of `view` having said what they run, and nothing that
    /// runs here being run elsewhere. False if another view is installed by now, or this node has let go of everything.
    pub fn open_services(&mut self, view: View) -> bool {
        let takes_part = self.duplicate.is_none() && self.leave_at_ns.is_none();
        takes_part && self.started.plane.lease().open_services(&view)
    }

    /// The lease has become valid, or has run out.
    pub(super) fn lease_event(&mut self, event: &KernelEvent) {
        let lease = self.started.plane.lease();
        if event.incarnation != lease.load(GENERATION) {
            // Of a view before this one.
            return;
        }
        if event.to == 1 {
            let view = lease.installed();
            self.tell_view(Event::LeaseGained, &view, event.stamp_ns);
            self.open_gates(event.stamp_ns);
            return;
        }
        self.tell_lost(event.stamp_ns, event.heard_ns);
    }

    /// Compares the lease with what was told of it: a full ring loses events, never states. What two looks in a row find
    /// is no event on its way.
    pub(super) fn look_over_lease(&mut self, now_ns: u64) {
        let lease = self.started.plane.lease();
        let until_ns = lease.until_ns();
        let valid = now_ns < until_ns || lease.alone_from_ns().is_some_and(|from_ns| from_ns <= now_ns);
        let differs = self.views.gates.iter().any(|gate| gate.owned && gate.open != valid);
        if !(std::mem::replace(&mut self.views.lease_differs, differs) && differs) {
            return;
        }
        self.views.lease_differs = false;
        self.events_lost += 1;
        if valid {
            let view = lease.installed();
            self.tell_view(Event::LeaseGained, &view, now_ns);
            self.open_gates(now_ns);
        } else {
            self.tell_lost(now_ns, until_ns);
        }
    }

    fn tell_lost(&mut self, stamp_ns: u64, until_ns: u64) {
        let view = self.started.plane.lease().installed();
        self.tell_view(Event::LeaseLost, &view, stamp_ns);
        // Gates close a little before the lease ends.
        let slack_ns = self.started.plane.lease().load(SLACK_US) * 1000;
        for gate in 0..self.views.gates.len() {
            self.tell_closed(gate, until_ns.saturating_sub(slack_ns));
        }
    }

    fn open_gates(&mut self, stamp_ns: u64) {
        for gate in 0..self.views.gates.len() {
            let state = &mut self.views.gates[gate];
            if !state.owned || state.open {
                continue;
            }
            (state.open, state.opened_ns) = (true, stamp_ns);
            if state.held {
                self.announce_address(gate);
            }
            self.tell_gate(Event::GateOpened, gate, stamp_ns);
        }
        self.announce_services();
    }

    /// Closes a gate for good: the address goes to somebody else.
    fn give_up(&mut self, gate: usize, now_ns: u64) {
        self.tell_closed(gate, now_ns);
        let state = &mut self.views.gates[gate];
        if std::mem::take(&mut state.owned) {
            (state.held, state.conflict) = (false, None);
            if let Some(actions) = &self.started.actions {
                actions.release(gate);
            }
        }
    }

    fn tell_closed(&mut self, gate: usize, stamp_ns: u64) {
        if std::mem::take(&mut self.views.gates[gate].open) {
            self.views.gates[gate].closed_ns = stamp_ns;
            let log = self.started.plane.gate_log(gate);
            let event =
                Event::GateClosed { first_pass_ns: log.first_pass_ns, last_pass_ns: log.last_pass_ns };
            self.tell_gate(event, gate, stamp_ns);
        }
    }

    /// Lets go of everything: this node leaves, or takes no part.
    pub(super) fn give_up_all(&mut self) {
        self.started.plane.lease().release();
        let now_ns = boot_ns();
        for gate in 0..self.views.gates.len() {
            self.give_up(gate, now_ns);
        }
    }

    /// Puts the address onto the interface that its gate stands on; without one that is left to the next look.
    pub(super) fn hold(&mut self, gate: usize) {
        let state = &mut self.views.gates[gate];
        state.held = false;
        if let Some(actions) = self.started.actions.as_ref().filter(|_| state.ifindex != 0) {
            actions.hold(gate, state.ifindex);
        }
    }

    fn announce_address(&self, gate: usize) {
        if let Some(actions) = &self.started.actions {
            actions.announce(gate);
        }
    }

    /// What has become of the addresses.
    pub(super) fn take_done(&mut self) {
        while let Some(done) = self.started.actions.as_ref().and_then(|actions| actions.next()) {
            let Some(done) = self.take_service_done(done) else { continue };
            match done {
                Done::Held { index, stamp_ns, was_taken_away } => {
                    let Some(state) = self.views.gates.get_mut(index).filter(|state| state.owned) else {
                        continue;
                    };
                    state.bar.end(boot_ns());
                    let again = std::mem::replace(&mut state.held, true) && !was_taken_away;
                    let is_adopted = self.started.adopted && state.opened_ns == 0 && !was_taken_away;
                    if state.open && !(again || is_adopted) {
                        self.announce_address(index);
                    }
                    self.tell_gate(Event::AddressAdded { was_removed: was_taken_away }, index, stamp_ns);
                }
                Done::Released { index, stamp_ns } => {
                    self.tell_gate(Event::AddressRemoved, index, stamp_ns);
                }
                Done::Failed { index, why } => self.bar(index, why),
                Done::Stuck { index, why } => {
                    self.tell_gate(Event::AddressStuck { reason: why }, index, boot_ns());
                }
                Done::Conflict { index, mac } => {
                    let mac = mac.map(|byte| format!("{byte:02x}")).join(":");
                    if let Some(state) = self.views.gates.get_mut(index) {
                        state.conflict = Some(mac.clone());
                    }
                    self.tell_gate(Event::AddressConflict { mac }, index, boot_ns());
                }
                Done::Cleared(_) => {}
                Done::Over => self.look_at_services(boot_ns()),
            }
        }
    }

    pub(super) fn tell_view(&mut self, event: Event, view: &View, stamp_ns: u64) {
        let mut event = self.own_record(event, stamp_ns);
        event.view = Some(self.view_report(view).to_string());
        self.started.journal.tell(event);
    }

    pub(super) fn tell_gate(&mut self, event: Event, gate: usize, stamp_ns: u64) {
        let address = self.started.config.services().get(gate).map(ToString::to_string);
        self.tell_address(event, address, stamp_ns);
    }

    /// A view with its nodes' names.
    pub fn view_report(&self, view: &View) -> ViewReport {
        ViewReport {
            epoch: view.epoch,
            proposer: self.name_of(view.proposer()),
            members: bits(view.members).map(|slot| self.name_of(slot)).collect(),
            config: view.config(),
        }
    }

    /// The name of a slot.
    pub fn name_of(&self, slot: u8) -> String {
        let before = self.started.electorate.outgoing().map_or(&[][..], |(before, _)| before.nodes());
        let mut nodes = self.started.config.nodes().iter().chain(before);
        let node = nodes.find(|node| node.slot() == slot);
        node.map_or_else(|| format!("#{}", u32::from(slot) + 1), |node| node.name().to_owned())
    }
}
