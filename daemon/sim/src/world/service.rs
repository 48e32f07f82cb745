//! Heartbeats between kernels, the gates that their grants open, and what becomes of the addresses: at no instant are the gates of
//! two nodes open for one; and while a quorum is well, each is served, by the same node without a lapse.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::pause::WAIT_MAX_MS;
use ringbeat_common::frame::{Frame, Kind};
use ringbeat_common::lease::{self, Words as _};

use crate::exemptions::Exemption;
use crate::invariants::one_holder;
use crate::world::node::{Node, TOKEN_DEADLINES};
use crate::world::plan::{Fault, MS, Plan, US};
use crate::world::promises::{clients, tie};
use crate::world::{Event, LOOK_NS, World};
use ringbeat_core::node::supervisor::Input;

/// So long after the last change of who lives and who reaches whom a quorum that is well serves every address, beside the
/// time for which a node that starts waits for all others.
const SERVED_NS: u64 = 100 * MS;
/// So long after a node's blocked port has broken the ring the others have one without it, or after three token timeouts.
const RING_NS: u64 = 2000 * MS;

/// What is known of the addresses.
pub(crate) struct Service {
    /// Who served each of them last.
    last: Vec<Option<u8>>,
    /// The nodes that have ever served each.
    holders: Vec<u64>,
    /// When something went wrong or was mended last.
    changed_ns: u64,
    /// For how long no majority has had a ring since then.
    ringless_ns: u64,
    /// Since when each is served by whom; and how often leases had lapsed then.
    steady: Vec<Option<(u8, u64)>>,
    /// The client's neighbour cache. Only announcements change it.
    pub(crate) neighbours: BTreeMap<IpAddr, u8>,
}

impl Service {
    pub(crate) fn new(plan: &Plan) -> Self {
        let resources = usize::from(plan.resources) + 1;
        Self {
            last: vec![None; resources],
            holders: vec![0; resources],
            changed_ns: 0,
            ringless_ns: 0,
            steady: vec![None; resources],
            neighbours: BTreeMap::new(),
        }
    }
}

impl World {
    /// The probes of a link. They leave by a thread of the daemon, so while that does not run there are answers only.
    pub(crate) fn beat(&mut self, slot: u8, link: u8, boot: u32) {
        let (now_ns, node) = (self.local_ns(slot), &mut self.nodes[usize::from(slot)]);
        let next_ns = node.clock.true_at(now_ns + node.kernel.beat_interval_ns(link.into(), now_ns));
        if node.is_alive && !self.stands_still(slot) {
            let node = &mut self.nodes[usize::from(slot)];
            let due_ns: Option<u64> = node.daemon.beats_due_ns.insert(link, node.clock.at(next_ns));
            node.daemon.beat_late_ns =
                node.daemon.beat_late_ns.max(now_ns.saturating_sub(due_ns.unwrap_or(now_ns)));
            for peer in 0..self.plan.nodes {
                if let Some(frame) = self.nodes[usize::from(slot)].kernel.probe(link.into(), peer, now_ns)
                    && !self.meter_probe(slot, link, peer)
                {
                    self.send_frame(slot, peer, frame);
                }
            }
        }
        self.after(next_ns - self.now_ns, Event::Beat { slot, link, boot });
    }

    pub(crate) fn tick(&mut self, slot: u8, boot: u32) {
        let (now_ns, node) = (self.local_ns(slot), &mut self.nodes[usize::from(slot)]);
        node.kernel.tick(now_ns);
        let wait_ns = node.clock.true_at(node.kernel.next_ns).saturating_sub(self.now_ns).max(1);
        self.after(wait_ns, Event::Tick { slot, boot });
    }

    pub(crate) fn receive(&mut self, slot: u8, frame: Frame) {
        let now_ns = self.local_ns(slot);
        if !matches!(Kind::from_u8(frame.kind()), Some(Kind::Probe | Kind::Answer)) {
            self.tell_main(slot, Input::Handshake { link: frame.link(), frame });
        } else if let Ok((_, answer)) = self.nodes[usize::from(slot)].kernel.receive(&frame, now_ns) {
            match answer {
                Some(answer) => self.send_frame(slot, frame.sender(), answer),
                None => {
                    let transit_ns: u64 = now_ns.wrapping_sub(frame.stamp());
                    self.daemon(slot).transits_ns.insert((frame.link(), frame.sender()), transit_ns);
                    self.observe_answer(slot, frame.sender());
                }
            }
        }
    }

    pub(crate) fn send_frame(&mut self, from: u8, to: u8, frame: Frame) {
        // A hello to the own id looks for another machine with it.
        let Some(wait_ns) = self.travels(frame.link(), from, to).filter(|_| from != to) else { return };
        if self.dice.permille(self.plan.twice_permille) {
            let again_ns = wait_ns + self.dice.within(US, 3 * MS);
            self.after(again_ns, Event::Frame { to, frame: Box::new(frame) });
        }
        self.after(wait_ns, Event::Frame { to, frame: Box::new(frame) });
    }

    /// Whether a node's packets of a resource pass.
    fn is_open(&self, slot: u8, resource: u8) -> bool {
        let node = &self.nodes[usize::from(slot)];
        let Some((_, gate)) = node.kernel.gates.iter().find(|(address, _)| *address == resource) else {
            return false;
        };
        // A gate that is not this node's own needs no clock.
        node.is_up
            && node.kernel.table.load(lease::GATES + 2 * usize::from(*gate)) != 0
            && node.kernel.is_open(*gate, self.local_ns(slot))
    }

    /// Who serves a resource now.
    pub(crate) fn holder(&self, resource: u8) -> Option<u8> {
        (0..self.plan.nodes).find(|slot| self.is_open(*slot, resource))
    }

    /// A gate opens only by something that happens on its node. So two that are ever open together are so right after that.
    pub(crate) fn look_at_gates(&mut self, slot: u8) {
        // A reload may add one.
        for resource in 0..=self.plan.resources {
            if !self.is_open(slot, resource) {
                continue;
            }
            let others =
                (0..self.plan.nodes).filter(|other| *other != slot && self.is_open(*other, resource));
            if let Some(how) = one_holder::broken(self.now_ns, resource, slot, others) {
                self.note(|| how.clone());
                self.wrong.push(("one_holder", how));
            }
            self.service.holders[usize::from(resource)] |= 1 << slot;
            let last = self.service.last[usize::from(resource)].replace(slot);
            if last != Some(slot) {
                self.counts.moved += u64::from(last.is_some());
                self.note(|| format!("{slot} serves {resource}"));
            }
        }
        self.wrong.extend(tie::doubled(self));
        self.look_at_all(slot);
        self.check_addresses(slot);
    }

    /// Something has changed that may cost a lease.
    pub(crate) fn disturbed(&mut self) {
        self.service.changed_ns = self.now_ns;
        self.service.ringless_ns = 0;
        self.service.steady.fill(None);
    }

    /// A quorum of nodes that hear one another and nobody else, and are well.
    fn has_quorum(&self) -> bool {
        let network = &self.facts.network;
        // A node that only one configuration has may be left out.
        let is_listed = |slot: u8| self.plan.lists(slot, false) && self.plan.lists(slot, true);
        let listed = self.slots(is_listed);
        let edited = self.slots(|slot| self.nodes[usize::from(slot)].daemon.is_misconfigured);
        bits(network.running & listed).any(|slot| {
            let hears = |one: u8| network.heard[usize::from(one)] & listed;
            let group = hears(slot);
            self.plan.has_quorum(group & !edited) && bits(group).all(|other| hears(other) == group)
        })
    }

    /// Whether something keeps a majority that hears each other from a view with a lease.
    fn is_held_up(&self, resource: u8) -> bool {
        // A node that starts takes epochs above all that it had reserved, so the others have to write before they follow it.
        let awaits_disk = self.nodes.iter().any(|node| node.is_alive && node.daemon.writes > 0)
            || self.plan.next.is_some() && self.slots(|slot| self.has_failed_disk(slot)) != 0;
        Exemption::StalledDaemon.excuses(self.has_stalled_daemon())
            || Exemption::FailedResource
                .excuses(self.facts.failures.any_of_network(self.service.holders[usize::from(resource)]))
            || Exemption::FailedDisk.excuses(awaits_disk)
            || Exemption::Recovery.excuses(self.facts.has_recovered && self.survivors() != 0)
    }

    /// One node cannot be reached on the ring's port, and nothing else is wrong: a majority of the others has a ring without it.
    fn look_at_ring(&mut self) {
        let blocked = self.in_force.iter().map(|fault| match self.plan.faults[*fault].2 {
            Fault::RingOnly(from, to) => 1u64 << from | 1 << to,
            _ => 0,
        });
        let Some(suspects) = blocked.reduce(|all, one| all & one) else { return };
        let everybody = u64::MAX >> (64 - self.plan.nodes);
        let turns =
            |node: &Node| node.ring().is_operational() && self.plan.has_quorum(node.ring().view().members);
        let is_possible =
            suspects != 0 && bits(suspects).all(|slot| self.plan.has_quorum(everybody & !(1 << slot)));
        // A ring does not use every direction all the time, so it can outlast the start of the block.
        let limit_ns = RING_NS.max(3 * TOKEN_DEADLINES * self.plan.deadline_ns(true));
        self.service.ringless_ns += LOOK_NS * u64::from(is_possible && !self.nodes.iter().any(turns));
        if self.service.ringless_ns > limit_ns {
            self.wrong.push(("ring_goes_on", "no majority has a ring".to_owned()));
        }
    }

    /// Once nothing has changed for a while.
    pub(crate) fn look_at_service(&mut self) {
        self.look_at_ring();
        self.note_holders();
        if self.plan.resources == 0 || !self.has_quorum() {
            return;
        }
        let passed_ns = self.now_ns - self.service.changed_ns.max(crate::world::BEGIN_NS);
        let startup_ns = (20 * self.plan.interval_ns).max(100 * MS);
        // The first grants of the next view take up to an interval.
        let pause_wait_ns =
            self.plan.guest.map_or(0, |_| u64::from(WAIT_MAX_MS) * MS + self.plan.interval_ns);
        for resource in self.plan.kept_addresses() {
            let holder = self.holder(resource);
            if passed_ns < startup_ns.max(pause_wait_ns) + SERVED_NS
                || holder.is_none() && (clients::is_moving(self, resource) || self.is_held_up(resource))
            {
                continue;
            }
            let Some(holder) = holder else {
                let how =
                    format!("nobody serves address {resource}, {} ms after the last change", passed_ns / MS);
                return self.wrong.push(("served", how));
            };
            let lapses = self.nodes[usize::from(holder)].kernel.table.load(lease::LAPSES);
            let before = *self.service.steady[usize::from(resource)].get_or_insert((holder, lapses));
            // `clients::moved` judges a move for the clients' sake.
            let is_for_clients = before.0 != holder && self.facts.ports.was_any_worse;
            if is_for_clients {
                self.service.steady[usize::from(resource)] = Some((holder, lapses));
            } else if before != (holder, lapses) && !self.is_held_up(resource) {
                let how = format!(
                    "address {resource} was served by (node, lapses) {before:?}, now {:?}",
                    (holder, lapses)
                );
                return self.wrong.push(("kept", how));
            }
        }
    }
}
