//! The address thread's loop: commands, notifications of the kernel, and claims of other hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;

use ringbeat_core::node::floating::{Addition, Command, Placement, Presence, Removal, Report, Ticket, scope};
use ringbeat_mailbox::{Mailbox, Sender};
use ringbeat_policy::desired::is_link_local;
use tokio::io::unix::AsyncFd;

use super::Job;
use super::ear::Ear;
use super::lines::Lines;
use super::notes::{LinkChanges, Notes};
use super::promotion::{ahead_of_host, remove_alone};
use super::reset::ResetHandle;
use super::routes::RouteWriter;
use super::sweep::Sweep;
use super::wire::Claim;
use crate::netstack::carrier::LOOPBACK;
use crate::netstack::netlink::{Found, GROUP_LINK, GROUPS_ADDRESS, Netlink, NetlinkError};
use crate::network::InterfaceTable;
use crate::sys::clock::boot_ns;

/// Claims that are reported for each address between two verifications, so that a flood does not reach the main loop.
const CLAIMS_MAX: u32 = 8;

/// An address whose claims are reported.
struct Watched {
    ifindex: u32,
    claims: u32,
}

pub(super) struct Worker<'a> {
    netlink: Netlink,
    lines: Lines,
    routes: RouteWriter,
    resets: ResetHandle,
    interfaces: InterfaceTable,
    reporter: &'a Sender<Report>,
    watched: BTreeMap<IpAddr, Watched>,
    /// A list of all addresses, made at most once each time that the thread wakes: many may be taken over at once.
    dump: Option<Vec<Found>>,
    is_change_reported: bool,
}

impl<'a> Worker<'a> {
    /// Runs until the main loop has gone. It fails only if netlink cannot be opened.
    pub(super) async fn run(
        interfaces: InterfaceTable,
        reporter: &'a Sender<Report>,
        mut jobs: Mailbox<Job>,
    ) -> Result<(), NetlinkError> {
        let mut worker = Self {
            netlink: Netlink::open()?,
            lines: Lines::default(),
            routes: RouteWriter::new(interfaces.clone()),
            resets: ResetHandle::default(),
            interfaces,
            reporter,
            watched: BTreeMap::new(),
            dump: None,
            is_change_reported: false,
        };
        let addresses = Notes::listen(GROUPS_ADDRESS)
            .inspect_err(|error| tracing::warn!(%error, "cannot subscribe to address changes; polling once a second instead"))
            .ok();
        // A socket of its own, so that a flood of addresses does not displace these.
        let links = Notes::listen(GROUP_LINK)
            .inspect_err(|error| tracing::warn!(%error, "cannot subscribe to interface changes; floating IPs are not announced again when an \
                 interface comes up"))
            .ok();
        // Only a job changes them, and finding them takes a pass over all addresses.
        let mut ears = worker.ears();
        loop {
            worker.dump = None;
            tokio::select! {
                job = jobs.recv() => match job {
                    Some(job) => {
                        for job in std::iter::once(job).chain(std::iter::from_fn(|| jobs.take())) {
                            worker.work(job);
                        }
                        ears = worker.ears();
                    }
                    None => return Ok(()),
                },
                _ = next_changes(addresses.as_ref()) => {
                    if !std::mem::replace(&mut worker.is_change_reported, true) {
                        reporter.send(Report::AddressesChanged);
                    }
                }
                changes = next_changes(links.as_ref()) => {
                    let used: BTreeSet<u32> = worker.watched.values().map(|it| it.ifindex).collect();
                    used.into_iter().filter(|it| changes.has(*it)).for_each(|it| reporter.send(Report::LinkChanged(it)));
                }
                (claim, ifindex) = next_claim(&ears) => worker.report_claim(claim, ifindex),
            }
        }
    }

    fn work(&mut self, job: Job) {
        match job {
            Job::ReportTo(resets) => self.resets = resets,
            Job::Clear(sweep, reply) => reply.send(sweep.run(&mut self.netlink)),
            Job::Command(Command::Add(addition)) => {
                let result = self.add(&addition.placement, addition.is_repeated);
                let stamp_ns = boot_ns();
                if result.is_ok() {
                    self.finish_adding(&addition);
                }
                self.reporter.send(Report::Added { ticket: addition.ticket, result, stamp_ns });
            }
            Job::Command(Command::Remove(removals)) => self.remove(&removals),
            Job::Command(Command::Announce { address, ifindex, has_probe }) => {
                self.announce(address, ifindex, has_probe)
            }
            Job::Command(Command::Verify(placements)) => {
                self.is_change_reported = false;
                self.watched.values_mut().for_each(|it| it.claims = 0);
                let found = self.verify(&placements).map_err(|error| error.to_string());
                self.reporter.send(Report::Verified(found));
            }
            Job::Command(Command::Mark(placement)) => {
                if let Err(error) = self.put(&placement, true) {
                    tracing::warn!(address = %placement.address, %error, "cannot mark a floating IP as added by Ringbeat again");
                }
            }
            Job::Command(Command::AddRoutes(address, routes)) => {
                let error =
                    self.routes.add(&routes, &mut self.netlink).or_else(|| self.routes.verify(&routes));
                self.reporter.send(Report::Routed(address, error));
            }
            Job::Command(Command::DeleteRoute(route)) => {
                if !self.routes.delete(&route, &mut self.netlink) {
                    self.reporter.send(Report::RouteLeft(route));
                }
            }
            Job::Command(Command::ResetConnections(addresses)) => self.resets.configure(addresses),
            Job::Command(Command::EndResets(address)) => self.resets.released(address),
        }
    }

    fn put(&mut self, it: &Placement, replaces: bool) -> Result<(), NetlinkError> {
        self.netlink.add(
            it.address.addr(),
            it.address.prefix_len(),
            it.ifindex,
            replaces,
            it.label.as_deref(),
        )
    }

    /// Adds an address to its interface, unless the host has it there already.
    fn add(&mut self, placement: &Placement, is_repeated: bool) -> Result<(), String> {
        match self.put(placement, is_repeated) {
            Err(NetlinkError::Refused(error)) if error.raw_os_error() == Some(libc::EEXIST) => {}
            added => return added.map_err(|error| error.to_string()),
        }
        let place = (placement.address.addr(), placement.ifindex);
        let is_ours = |there: &Vec<Found>| {
            there.iter().any(|it| (it.address, it.ifindex) == place && self.interfaces.is_floating(it))
        };
        if !self.dump.as_ref().is_some_and(is_ours)
            && !is_ours(self.dump.insert(self.netlink.addresses().map_err(|error| error.to_string())?))
        {
            return Err("the address is already configured, and Ringbeat did not add it".to_owned());
        }
        self.put(placement, true).map_err(|error| error.to_string())
    }

    fn finish_adding(&mut self, addition: &Addition) {
        let (address, ifindex) = (addition.ticket.address, addition.placement.ifindex);
        if addition.is_announced {
            self.announce(address, ifindex, false);
        }
        if !addition.is_watched {
            // The socket is ready before the first announcement needs it.
            return self.lines.prepare(ifindex);
        }
        let is_beside = |(other, it): (&IpAddr, &Watched)| {
            *other != address && it.ifindex == ifindex && other.is_ipv4() == address.is_ipv4()
        };
        let is_first = !self.watched.iter().any(is_beside);
        self.watched.insert(address, Watched { ifindex, claims: 0 });
        if ifindex != LOOPBACK
            && let Err(error) = self.lines.listen(address, ifindex, is_first)
        {
            tracing::warn!(%address, %error, "cannot listen for address conflicts");
        }
        if let error @ Some(_) = self.routes.add(&addition.routes, &mut self.netlink) {
            self.reporter.send(Report::Routed(address, error));
        }
    }

    fn remove(&mut self, removals: &[Removal]) {
        let gone: BTreeSet<IpAddr> = removals.iter().map(|it| it.ticket.address).collect();
        self.watched.retain(|address, _| !gone.contains(address));
        let added = removals.iter().filter_map(|it| it.added).collect();
        let sweep = Sweep { gone, kept: BTreeSet::new(), added, interfaces: self.interfaces.clone() };
        let left = sweep.remove(&mut self.netlink);
        let results = removals.iter().map(|Removal { ticket, .. }| {
            let why = left.as_ref().map_or_else(Some, |left| left.get(&scope::plain(ticket.address)));
            if why.is_none() {
                self.interfaces.disown(ticket.address);
            }
            (*ticket, why.cloned().map_or(Ok(()), Err))
        });
        self.reporter.send(Report::Removed { results: results.collect(), stamp_ns: boot_ns() });
    }

    /// The loopback interface has no neighbours.
    fn announce(&mut self, scoped: IpAddr, ifindex: u32, has_probe: bool) {
        let address = scope::plain(scoped);
        if ifindex == LOOPBACK {
            return self.resets.announced(address, ifindex);
        }
        let mut sent = self.lines.announce(address, ifindex);
        // A closed gate fails the send with ENOBUFS.
        if sent.is_ok() {
            super::announcement::note(address);
            self.resets.announced(address, ifindex);
        }
        if sent.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
            self.reporter.send(Report::Congested(scoped));
        } else if has_probe {
            sent = sent.and(self.lines.probe(address, ifindex));
        }
        if let Err(error) = sent {
            tracing::debug!(%address, %error, "cannot send a gratuitous ARP or neighbor advertisement");
        }
    }

    fn verify(
        &mut self,
        placements: &[(Ticket, Placement)],
    ) -> Result<Vec<(Ticket, Presence)>, NetlinkError> {
        let there = self.netlink.addresses()?;
        let held: BTreeMap<_, _> = placements
            .iter()
            .map(|(_, it)| ((it.address.addr(), it.address.prefix_len(), it.ifindex), it))
            .collect();
        let placement_of = |found: &Found| held.get(&(found.address, found.prefix_len, found.ifindex));
        // Should adding fail, the next verification finds the address missing.
        for found in ahead_of_host(&there, |found| placement_of(found).is_some()) {
            let Some(placement) = placement_of(found) else { continue };
            if let Err(error) =
                remove_alone(&mut self.netlink, found).and_then(|()| self.put(placement, false))
            {
                tracing::debug!(address = %found.address, %error, "cannot reorder a floating IP behind the host's own address");
            }
        }
        let marks: BTreeSet<_> = there.iter().map(|it| (it.address, it.ifindex, it.is_marked)).collect();
        let presence = |it: &Placement| {
            let has = |is_marked: bool| marks.contains(&(it.address.addr(), it.ifindex, is_marked));
            match (has(false), has(true)) {
                (true, _) => Presence::Unmarked,
                (_, true) => Presence::Marked,
                _ => Presence::Missing,
            }
        };
        Ok(placements.iter().map(|(ticket, placement)| (*ticket, presence(placement))).collect())
    }

    /// The sockets that receive claims to the watched addresses.
    fn ears(&self) -> Vec<(Arc<AsyncFd<Ear>>, u32)> {
        let lines: BTreeMap<_, _> =
            self.watched.iter().map(|(address, it)| ((it.ifindex, address.is_ipv6()), *address)).collect();
        let ears = lines.into_iter().filter_map(|((ifindex, _), address)| {
            Some((Arc::clone(self.lines.ear(address, ifindex)?), ifindex))
        });
        ears.collect()
    }

    fn report_claim(&mut self, Claim { address, mac }: Claim, ifindex: u32) {
        let found = if is_link_local(address) {
            self.watched
                .iter_mut()
                .find(|(name, it)| scope::plain(**name) == address && it.ifindex == ifindex)
        } else {
            self.watched.range_mut(address..=address).next()
        };
        let Some((&address, watched)) = found.filter(|(_, it)| it.claims < CLAIMS_MAX) else {
            return;
        };
        // Linux answers ARP for an address on each of its interfaces in that network.
        if self.lines.mac(watched.ifindex) != Some(mac) && !self.interfaces.has_mac(mac) {
            watched.claims += 1;
            self.reporter.send(Report::Claim { address, mac });
        }
    }
}

async fn next_changes(notes: Option<&Notes>) -> LinkChanges {
    match notes {
        Some(notes) => notes.some().await,
        None => std::future::pending().await,
    }
}

async fn next_claim(ears: &[(Arc<AsyncFd<Ear>>, u32)]) -> (Claim, u32) {
    let mut waiting = tokio::task::JoinSet::new();
    for (ear, ifindex) in ears.iter().cloned() {
        waiting.spawn(async move {
            loop {
                let Ok(mut ready) = ear.readable().await else { std::future::pending().await };
                if let Ok(Ok(Some(claim))) = ready.try_io(|ear| ear.get_ref().hear()) {
                    return (claim, ifindex);
                }
            }
        });
    }
    match waiting.join_next().await {
        Some(Ok(claim)) => claim,
        _ => std::future::pending().await,
    }
}
