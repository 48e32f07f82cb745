//! The ring's way over the links: which link a message takes, and how much a packet may carry.
//!
//! Deliberately not here: whether a link is up. The detector says so, for each peer and link.

use std::cmp::Reverse;
use std::io;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ringbeat_cluster::limits::{PATH_BASE, PATH_FLOOR};
use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::path;
use ringbeat_common::limits::{LINKS_MAX, NODES_MAX};
use ringbeat_config::{Config, LinkMode};
use ringbeat_control::RingLink;
use ringbeat_health::watch::PortAnswers;

use super::link::{Counts, Inbox, Link, LinkSpec};
use super::seal::Sealer;
use crate::network::LinkPath;

/// Between two looks at the interfaces, in ns.
const LOOK_NS: u64 = 1_000_000_000;

/// Heartbeats with a longer timeout find a failed link too late for the ring, in ns.
const SLOW_TIMEOUT_NS: u64 = 100_000_000;
/// Between two searches for working links, in ns.
const SEARCH_PAUSE_NS: u64 = 40_000_000;

/// All links.
pub(super) struct Links {
    /// Those that are open, the best first.
    links: Vec<Link>,
    /// Those that should be, in the same order.
    wanted: Vec<LinkSpec>,
    config: Arc<Config>,
    paths: Vec<LinkPath>,
    mode: LinkMode,
    /// For each slot, a bit for each link id on which it is heard.
    edges: [u8; NODES_MAX],
    /// The same for the links on which it has not answered its last probe: a firewall may block the ring on one link only.
    unanswered: [u8; NODES_MAX],
    /// The same for the links on which it has answered any probe since [`Links::check_ports`].
    answered: [u8; NODES_MAX],
    turn: usize,
    inbox: Inbox,
    looked_ns: u64,
    searched_ns: u64,
    /// When a path is to be looked at.
    due_ns: u64,
    /// Something has changed that the size of packets rests on.
    is_changed: bool,
}

impl Links {
    /// Opens the sockets of the links that are there.
    ///
    /// # Errors
    /// The link whose socket could not be had, and why; not if only its interface or address is missing.
    pub(super) fn open(config: &Config, paths: &[LinkPath]) -> Result<Self, (u8, io::Error)> {
        let mut links = Self {
            links: Vec::new(),
            wanted: link_specs(config, paths),
            config: Arc::new(config.clone()),
            paths: paths.to_vec(),
            mode: config.ring().link_mode(),
            edges: [0; NODES_MAX],
            unanswered: [0; NODES_MAX],
            answered: [0; NODES_MAX],
            turn: 0,
            inbox: Inbox::new(),
            looked_ns: 0,
            searched_ns: 0,
            due_ns: 0,
            is_changed: true,
        };
        let is_lasting =
            |error: &io::Error| !matches!(error.raw_os_error(), Some(libc::ENODEV | libc::EADDRNOTAVAIL));
        match links.open_missing().into_iter().find(|(_, error)| is_lasting(error)) {
            Some(refused) => Err(refused),
            None => Ok(links),
        }
    }

    /// Follows a change of interfaces or addresses. A link keeps its socket while its own address stays.
    pub(super) fn set_paths(&mut self, paths: &[LinkPath], now_ns: u64) {
        self.paths = paths.to_vec();
        self.reopen(now_ns);
    }

    /// Follows a reload of the node configuration.
    pub(super) fn reconfigure(&mut self, config: Arc<Config>, now_ns: u64) {
        (self.mode, self.config) = (config.ring().link_mode(), config);
        self.reopen(now_ns);
    }

    fn reopen(&mut self, now_ns: u64) {
        self.wanted = link_specs(&self.config, &self.paths);
        self.flush();
        self.links.retain_mut(|link| {
            let spec = self.wanted.iter().find(|spec| spec.id == link.id);
            spec.is_some_and(|spec| link.adapt(spec, now_ns))
        });
        for (link, error) in self.open_missing() {
            tracing::warn!(link, %error, "the ring cannot use the link yet; retrying every second");
        }
        (self.due_ns, self.is_changed) = (now_ns, true);
    }

    /// Returns the links that stay closed.
    fn open_missing(&mut self) -> Vec<(u8, io::Error)> {
        let mut refused = Vec::new();
        for spec in &self.wanted {
            if self.links.iter().any(|link| link.id == spec.id) {
                continue;
            }
            match Link::open(spec) {
                Ok(link) if link.ceiling() < PATH_FLOOR => {
                    let room = link.ceiling();
                    let text = format!(
                        "the MTU is too small: the ring needs {PATH_FLOOR} bytes per frame, and only {room} \
                         fit"
                    );
                    refused.push((spec.id, io::Error::other(text)));
                }
                Ok(link) => {
                    self.links.push(link);
                    (self.due_ns, self.is_changed) = (0, true);
                }
                Err(error) => refused.push((spec.id, error)),
            }
        }
        self.links.sort_by_key(|link| (Reverse(link.spec.priority), link.id));
        refused
    }

    /// The most bytes of a message that a frame of every link has room for.
    pub(super) fn ceiling(&self) -> usize {
        self.links.iter().map(Link::ceiling).min().unwrap_or(PATH_BASE)
    }

    /// The sockets.
    pub(super) fn fds(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.links.iter().map(Link::fd)
    }

    /// What was counted on all links.
    pub(super) fn counts(&self) -> Counts {
        self.links.iter().fold(Counts::default(), |sum, link| Counts {
            sent: sum.sent + link.counts.sent,
            received: sum.received + link.counts.received,
            refused: sum.refused + link.counts.refused,
        })
    }

    /// On which links each peer is heard now.
    pub(super) fn set_edges(&mut self, edges: [u8; NODES_MAX], now_ns: u64) {
        let before = std::mem::replace(&mut self.edges, edges);
        self.unanswered.iter_mut().zip(before).for_each(|(unanswered, was_up)| *unanswered &= was_up);
        for link in &mut self.links {
            let is_new =
                |slot: &u8| (edges[usize::from(*slot)] & !before[usize::from(*slot)]) >> link.id & 1 == 1;
            let back = (0..NODES_MAX as u8).filter(is_new).fold(0, |set, slot| set | 1 << slot);
            link.are_back(back, now_ns);
        }
        (self.due_ns, self.is_changed) = (now_ns, true);
    }

    /// Another life of a peer begins.
    pub(super) fn forget(&mut self, slot: u8) {
        self.links.iter_mut().for_each(|link| link.forget(slot));
    }

    /// Puts a message on its way to these slots; it leaves by [`Links::flush`].
    pub(super) fn send(&mut self, to: u64, message: &[u8], sealer: &mut Sealer) {
        let mut targets = [0u64; LINKS_MAX];
        for slot in bits(to) {
            let ways = self.ways(slot);
            for (place, targets) in targets.iter_mut().enumerate().take(self.links.len()) {
                *targets |= u64::from(ways >> place & 1) << slot;
            }
        }
        self.turn = self.turn.wrapping_add(1);
        for (link, targets) in self.links.iter_mut().zip(targets) {
            if targets != 0 {
                self.due_ns = self.due_ns.min(link.send(targets, message, sealer));
            }
        }
    }

    /// Asks these slots for an answer on every link.
    pub(super) fn probe(&mut self, to: u64, sealer: &mut Sealer) {
        let probe = path::reach_probe();
        for slot in bits(to) {
            self.unanswered[usize::from(slot)] = u8::MAX;
            for link in &mut self.links {
                link.send(1 << slot, &probe, sealer);
            }
        }
    }

    /// Probes these slots on each link on which they are heard. Returns the answers since the last call.
    pub(super) fn check_ports(&mut self, to: u64, sealer: &mut Sealer) -> PortAnswers {
        let probe: Vec<u8> = path::reach_probe();
        let mut links: u8 = 0;
        for link in &mut self.links {
            links |= 1 << link.id;
            for slot in bits(to) {
                if self.edges[usize::from(slot)] >> link.id & 1 == 1 {
                    link.send(1 << slot, &probe, sealer);
                }
            }
        }
        PortAnswers { links, answered: std::mem::replace(&mut self.answered, [0; NODES_MAX]) }
    }

    /// Frames were lost. Probes each peer that has a choice of links, so that frames take one that answers.
    pub(super) fn find_working_links(&mut self, sealer: &mut Sealer, now_ns: u64) {
        let is_useful = self.mode != LinkMode::Active
            && self.links.len() > 1
            && self.config.timeout_ns() > SLOW_TIMEOUT_NS;
        if is_useful && now_ns >= self.searched_ns + SEARCH_PAUSE_NS {
            self.searched_ns = now_ns;
            let peers = (0..NODES_MAX).filter(|slot| self.edges[*slot].count_ones() > 1);
            self.probe(peers.fold(0, |set, slot| set | 1 << slot), sealer);
        }
    }

    /// A link may come back before the heartbeats have missed it.
    fn repeat_probes(&mut self, sealer: &mut Sealer) {
        for link in &mut self.links {
            for slot in 0..NODES_MAX {
                if (self.edges[slot] & self.unanswered[slot]) >> link.id & 1 == 1 {
                    link.send(1 << slot, &path::reach_probe(), sealer);
                }
            }
        }
    }

    /// A slot has answered on a link.
    pub(super) fn answered(&mut self, link: u8, from: u8) {
        let slot: usize = usize::from(from) % NODES_MAX;
        self.is_changed |= self.unanswered[slot] >> link & 1 == 1;
        self.unanswered[slot] &= !(1 << link);
        self.answered[slot] |= 1 << link;
    }

    /// The places of the links that a frame to this slot takes. With none up or none answering, all of them: the detector may be late.
    fn ways(&self, slot: u8) -> u8 {
        let is_answering = self.unanswered[usize::from(slot) % NODES_MAX] != u8::MAX;
        match (if is_answering { self.choices(slot) } else { 0 }, self.mode) {
            (0, _) => ((1u16 << self.links.len()) - 1) as u8,
            (ways, LinkMode::Active | LinkMode::Passive | LinkMode::None) => ways,
            (ways, LinkMode::RoundRobin) => {
                let nth = self.turn % ways.count_ones() as usize;
                (0..self.links.len())
                    .filter(|place| ways >> place & 1 == 1)
                    .nth(nth)
                    .map_or(ways, |place| 1 << place)
            }
        }
    }

    /// The places of all links that frames to this slot may take as things stand.
    fn choices(&self, slot: u8) -> u8 {
        let at = usize::from(slot) % NODES_MAX;
        let up =
            Some(self.edges[at] & !self.unanswered[at]).filter(|open| *open != 0).unwrap_or(self.edges[at]);
        let is_up = |place: &usize| up >> self.links[*place].id & 1 == 1;
        let ways = (0..self.links.len()).filter(is_up).fold(0u8, |set, place| set | 1 << place);
        match self.mode {
            LinkMode::Active | LinkMode::RoundRobin => ways,
            LinkMode::Passive | LinkMode::None => ways & ways.wrapping_neg(),
        }
    }

    /// Lets go of all that was put on its way.
    pub(super) fn flush(&mut self) {
        self.links.iter_mut().for_each(Link::flush);
    }

    /// Where something has come, in the order of [`Links::fds`].
    pub(super) fn note_ready(&mut self, ready: &[bool]) {
        self.links.iter_mut().zip(ready).for_each(|(link, ready)| link.is_ready = *ready);
    }

    /// Takes what has come on each link that is ready, so many datagrams of one or a few more.
    pub(super) fn receive(&mut self, most: usize, mut take: impl FnMut(u8, BytesMut)) {
        for link in self.links.iter_mut().filter(|link| link.is_ready) {
            link.receive(most, &mut self.inbox, &mut take);
        }
    }

    /// Takes a message of a peer that was opened; gives what is the ring's.
    pub(super) fn hear(
        &mut self,
        link: u8,
        from: u8,
        bytes: Bytes,
        sealer: &mut Sealer,
        now_ns: u64,
    ) -> Option<Bytes> {
        let link = self.links.iter_mut().find(|of| of.id == link)?;
        let before = (link.size_to(from), link.reached());
        let heard = link.hear(from, bytes, sealer, now_ns);
        if heard.is_none() {
            self.due_ns = 0;
            self.is_changed |= (link.size_to(from), link.reached()) != before;
        }
        heard
    }

    /// When [`Links::look`] has something to do.
    pub(super) const fn next_timeout(&self) -> u64 {
        self.due_ns
    }

    /// Looks after interfaces and paths. Gives how long a message of the ring should be from here on, if that has changed.
    pub(super) fn look(&mut self, sealer: &mut Sealer, now_ns: u64) -> Option<usize> {
        let is_time = now_ns >= self.looked_ns + LOOK_NS;
        if is_time {
            self.looked_ns = now_ns;
            self.open_missing();
            self.repeat_probes(sealer);
        }
        for link in &mut self.links {
            if (is_time || link.is_refused()) && link.look(now_ns) {
                (self.due_ns, self.is_changed) = (now_ns, true);
            }
        }
        if now_ns >= self.due_ns {
            self.due_ns = u64::MAX;
            for place in 0..self.links.len() {
                let heard = self.heard_on(self.links[place].id);
                self.due_ns = self.due_ns.min(self.links[place].try_paths(heard, sealer, now_ns));
            }
        }
        std::mem::take(&mut self.is_changed).then(|| self.room())
    }

    /// How each of them is.
    pub(super) fn reports(&self) -> impl Iterator<Item = RingLink> {
        self.links.iter().map(|link| link.report(self.heard_on(link.id)))
    }

    /// Who is heard on a link.
    fn heard_on(&self, id: u8) -> u64 {
        let heard = self.edges.iter().enumerate().filter(|(_, edges)| **edges >> id & 1 == 1);
        heard.fold(0, |set, (slot, _)| set | 1 << slot)
    }

    /// What one frame carries on each way that is in use.
    fn room(&self) -> usize {
        let sizes = (0..NODES_MAX as u8).flat_map(|slot| {
            bits(u64::from(self.choices(slot)))
                .filter_map(move |place| self.links[usize::from(place)].size_to(slot))
        });
        sizes.min().unwrap_or_else(|| self.ceiling().min(PATH_BASE))
    }
}

/// The links that the ring may take.
fn link_specs(config: &Config, paths: &[LinkPath]) -> Vec<LinkSpec> {
    let best = config.links().iter().min_by_key(|link| (Reverse(link.priority()), link.id()));
    let allowed = config
        .links()
        .iter()
        .filter(|link| config.ring().link_mode() != LinkMode::None || Some(*link) == best);
    let spec = |link: &ringbeat_config::Link| {
        let path = paths.iter().find(|path| path.id == link.id())?;
        Some(LinkSpec {
            id: link.id(),
            priority: link.priority(),
            ifindex: path.interface.as_ref().map_or(0, |interface| interface.ifindex),
            netmtu: config.ring().totem().netmtu.into(),
            group: link.mcastaddr().map(|group| (group, u32::from(link.ttl()))),
            own: SocketAddr::new(path.own, config.ring().port_on(link.id())),
            peers: path.peers.clone(),
        })
    };
    allowed.filter_map(spec).collect()
}
