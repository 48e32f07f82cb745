//! The thread's own loop: orders, what is due, and what the kernel and the neighbours say of the addresses.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringbeat_mailbox::{Mailbox, Sender};
use tokio::io::unix::AsyncFd;

use super::ear::Ear;
use super::lines::Lines;
use super::notes::{LinkChanges, Notes};
use super::place::{Place, Wish};
use super::promotion::{ahead_of_host, remove_alone};
use super::reset::ResetHandle;
use super::routes::RouteKeeper;
use super::sweep::Sweep;
use super::wire::Claim;
use super::{Done, Order};
use crate::carrier::LOOPBACK;
use crate::netlink::GROUP_LINK;
use crate::netlink::{Found, GROUPS_ADDRESS, Netlink, NetlinkError};
use crate::network::InterfaceTable;
use crate::sys::clock::boot_ns;
use crate::sys::socket::interface_index;

/// What has failed is tried again so often, as long as nobody calls it off.
const AGAIN: Duration = Duration::from_millis(100);
/// An announcement waits so long for room in the socket's buffer.
const RESEND: Duration = Duration::from_millis(5);
/// What is still so is told again: in the meantime somebody else may have become able.
const TELL_AGAIN: Duration = Duration::from_secs(1);
/// So many looks in a row that show nothing are no accident.
const BLIND_MAX: u32 = 5;
/// Between two looks at what is on the interfaces, should the kernel have said nothing.
const LOOK: Duration = Duration::from_secs(1);
/// Between two looks at the least, however much it says.
const LOOK_LEAST: Duration = Duration::from_millis(10);

/// What the thread works on.
pub(super) struct Worker<'teller> {
    /// By the numbers that the main loop knows them by.
    places: BTreeMap<usize, Place>,
    /// Standby addresses that are still to be added.
    staging: VecDeque<usize>,
    lines: Lines,
    routes: RouteKeeper,
    resets: ResetHandle,
    interfaces: InterfaceTable,
    /// A dump of all addresses, made at most once each time that the thread wakes: many may be taken over at once.
    dump: Option<Vec<Found>>,
    teller: &'teller Sender<Done>,
    /// Looks in a row that have shown nothing.
    blind: u32,
}

impl<'teller> Worker<'teller> {
    pub(super) fn new(
        places: BTreeMap<usize, Place>,
        interfaces: InterfaceTable,
        teller: &'teller Sender<Done>,
    ) -> Self {
        Self {
            places,
            staging: VecDeque::new(),
            lines: Lines::default(),
            routes: RouteKeeper::default(),
            resets: ResetHandle::default(),
            interfaces,
            dump: None,
            teller,
            blind: 0,
        }
    }

    /// Runs until nobody orders any more. An error is that there is no netlink to begin with.
    pub(super) async fn run(mut self, mut orders: Mailbox<Order>) -> Result<(), NetlinkError> {
        let mut netlink = Netlink::open()?;
        let notes = Notes::listen(GROUPS_ADDRESS)
            .inspect_err(|error| tracing::warn!(%error, "cannot subscribe to address changes; polling once a second instead"))
            .ok();
        // A socket of its own, so that a flood of addresses does not displace these.
        let links = Notes::listen(GROUP_LINK)
            .inspect_err(|error| tracing::warn!(%error, "cannot subscribe to interface changes; floating IPs are not announced again when an \
                 interface comes up"))
            .ok();
        let mut looked = Instant::now();
        let mut look_at = looked + LOOK;
        loop {
            let holds = self.places.values().any(|place| place.held_since.is_some());
            let due = self.places.values().filter_map(Place::due);
            let due = due.chain(holds.then_some(look_at)).min();
            let ears = self.ears();
            self.dump = None;
            tokio::select! {
                order = orders.recv() => match order {
                    Some(order) => self.carry_out_all(order, &mut orders, &mut netlink),
                    None => return Ok(()),
                },
                () = until(due) => {}
                _ = some(notes.as_ref()) => look_at = look_at.min(looked + LOOK_LEAST),
                changes = some(links.as_ref()) => self.announce_on(&changes),
                claim = hear(&ears) => self.take(claim),
            }
            let now = Instant::now();
            if look_at <= now {
                (looked, look_at) = (now, now + LOOK);
                self.look(&mut netlink, now);
            }
            self.work(&mut netlink);
        }
    }

    /// Where many come over together, the first is not to wait for the last. Releases in a row share one sweep.
    fn carry_out_all(&mut self, first: Order, orders: &mut Mailbox<Order>, netlink: &mut Netlink) {
        let (mut next, mut is_releasing) = (Some(first), false);
        while let Some(order) = next {
            let was_releasing = std::mem::replace(&mut is_releasing, matches!(order, Order::Release(_)));
            if was_releasing && !is_releasing {
                self.work(netlink);
            }
            let is_urgent = matches!(order, Order::Hold { .. });
            self.carry_out(order, netlink);
            if is_urgent {
                self.work(netlink);
            }
            next = orders.take();
            if next.is_none() && is_releasing && !self.staging.is_empty() {
                self.work(netlink);
            }
            while next.is_none()
                && let Some(index) = self.staging.pop_front()
            {
                self.add_standby(index, netlink);
                next = orders.take();
            }
        }
    }

    fn add_standby(&mut self, index: usize, netlink: &mut Netlink) {
        let Some(place) = self.places.get_mut(&index).filter(|place| place.is_standby) else { return };
        place.try_at = Some(Instant::now());
        // Its socket is ready before the first announcement needs it.
        if let Wish::Held(ifindex) = place.wish {
            self.lines.prepare(ifindex);
        }
        self.work_on(index, netlink);
    }

    fn activate(&mut self, indices: &[usize], netlink: &mut Netlink) {
        let now = Instant::now();
        for index in indices {
            let Some(place) = self.places.get_mut(index).filter(|place| place.is_standby) else { continue };
            (place.is_standby, place.try_at) = (false, Some(now));
            place.announce_from(now);
            self.announce_if_due(*index);
        }
        // Those that were not added yet are silent until they are.
        let is_added = |index: &usize| self.places.get(index).is_some_and(|place| place.held_since.is_some());
        let (added, missing): (Vec<usize>, Vec<usize>) = indices.iter().copied().partition(is_added);
        missing.into_iter().chain(added).for_each(|index| self.work_on(index, netlink));
    }

    fn sweep(&self, gone: BTreeSet<IpAddr>) -> Sweep {
        let added = self.places.values().filter(|place| gone.contains(&place.address.addr()));
        let added = added.filter_map(Place::added).collect();
        Sweep { gone, kept: BTreeSet::new(), added, interfaces: self.interfaces.clone() }
    }

    /// A new MAC address, a bond's failover or a carrier that is back may leave neighbours and switches with stale entries.
    fn announce_on(&mut self, changes: &LinkChanges) {
        let now = Instant::now();
        let held = self.places.values_mut().filter(|place| place.held_on().is_some_and(|it| changes.has(it)));
        held.for_each(|place| place.announce_from(now));
    }

    fn carry_out(&mut self, order: Order, netlink: &mut Netlink) {
        match order {
            Order::Take { index, address, interface } => {
                self.places.insert(index, Place::new(address, &interface));
            }
            Order::Forget(index) => {
                self.report_release(index);
                self.places.remove(&index);
            }
            Order::ReportTo(resets) => self.resets = resets,
            Order::Configure(options) => {
                // After a graceful restart, the configuration may come later than the announcements that the reset thread waits for.
                let added = self.resets.configure(&options.resetting);
                let missed = self.places.values_mut().filter(|it| added.contains(&it.address.addr()));
                missed.filter(|it| it.is_announced()).for_each(|it| it.announce_from(Instant::now()));
                self.routes.configure(options);
                self.remove_unwanted_routes(netlink);
            }
            Order::Hold { index, ifindex, announced } => {
                self.wish(index, Wish::Held(ifindex));
                if announced {
                    self.announce(index);
                }
            }
            Order::Release(index) => {
                self.report_release(index);
                self.wish(index, Wish::Gone);
            }
            Order::Stage { index, ifindex } => {
                let Some(place) = self.places.get_mut(&index) else { return };
                place.wish(Wish::Held(ifindex));
                (place.is_standby, place.try_at) = (true, None);
                self.staging.push_back(index);
            }
            Order::Activate(indices) => self.activate(&indices, netlink),
            Order::Announce(index) => self.announce(index),
            Order::AnnounceAll => {
                let now = Instant::now();
                self.places.values_mut().for_each(|place| place.announce_from(now));
            }
            Order::Clear(extra) => {
                self.places.values_mut().for_each(|place| place.wish(Wish::Nothing));
                self.remove_unwanted_routes(netlink);
                let own = self.places.values().map(|place| place.address.addr());
                let sweep = self.sweep(own.chain(extra).collect());
                self.teller.send(Done::Cleared(sweep.run(netlink)));
            }
            Order::ClearStrays { extra, held } => {
                let own = self.places.values().map(|place| place.address.addr());
                let here = self.places.values().filter_map(|place| {
                    Some((place.address.addr(), interface_index(&place.interface).ok()?))
                });
                let sweep =
                    Sweep { kept: here.chain(held).collect(), ..self.sweep(own.chain(extra).collect()) };
                self.teller.send(Done::Cleared(sweep.run(netlink)));
            }
        }
    }

    fn remove_unwanted_routes(&mut self, netlink: &mut Netlink) {
        let held =
            self.places.values().filter(|place| matches!(place.wish, Wish::Held(_)) && !place.is_standby);
        self.routes.remove_unwanted(held.map(|place| place.address.addr()), netlink);
    }

    fn report_release(&self, index: usize) {
        if let Some(place) = self.places.get(&index).filter(|place| place.is_announced()) {
            self.resets.released(place.address.addr());
        }
    }

    fn wish(&mut self, index: usize, wish: Wish) {
        if let Some(place) = self.places.get_mut(&index) {
            place.wish(wish);
        }
    }

    fn announce(&mut self, index: usize) {
        if let Some(place) = self.places.get_mut(&index) {
            place.announce_from(Instant::now());
        }
    }

    /// The sockets of those that are held.
    fn ears(&self) -> Vec<Arc<AsyncFd<Ear>>> {
        let held = self.places.values().filter_map(|place| Some((place.held_on()?, place.address.addr())));
        let lines: BTreeMap<_, _> =
            held.map(|(ifindex, address)| ((ifindex, address.is_ipv6()), address)).collect();
        let ears = lines.into_iter().filter_map(|((ifindex, _), address)| self.lines.ear(address, ifindex));
        ears.cloned().collect()
    }

    /// Wishes and announcements that are due.
    fn work(&mut self, netlink: &mut Netlink) {
        let now = Instant::now();
        let is_due =
            |(index, place): (&usize, &Place)| place.due().is_some_and(|at| at <= now).then_some(*index);
        let due: Vec<usize> = self.places.iter().filter_map(is_due).collect();
        let (going, staying): (Vec<usize>, Vec<usize>) =
            due.into_iter().partition(|index| self.places[index].wish == Wish::Gone);
        self.release(&going, netlink);
        for index in staying {
            self.work_on(index, netlink);
        }
    }

    /// Takes addresses off, wherever they are; tells of each that it is nowhere, or what is left.
    fn release(&mut self, going: &[usize], netlink: &mut Netlink) {
        if going.is_empty() {
            return;
        }
        self.remove_unwanted_routes(netlink);
        let left =
            self.sweep(going.iter().map(|index| self.places[index].address.addr()).collect()).remove(netlink);
        for &index in going {
            let Some(place) = self.places.get_mut(&index) else { continue };
            match left.as_ref().map_or_else(Some, |left| left.get(&place.address.addr())) {
                Some(why) => retry(place, Done::Stuck { index, why: why.clone() }, self.teller),
                None => {
                    place.wish(Wish::Nothing);
                    place.added_on = None;
                    self.teller.send(Done::Released { index, stamp_ns: boot_ns() });
                }
            }
        }
    }

    fn work_on(&mut self, index: usize, netlink: &mut Netlink) {
        let Some(place) = self.places.get_mut(&index) else { return };
        if place.try_at.take_if(|at| *at <= Instant::now()).is_some()
            && let Wish::Held(ifindex) = place.wish
        {
            let address = place.address.addr();
            match add(place, ifindex, self.routes.label(address), (&self.interfaces, &mut self.dump), netlink)
            {
                Ok(()) => {
                    (place.held_since, place.added_on) = (Some(Instant::now()), Some(ifindex));
                    let was_taken_away = std::mem::take(&mut place.is_taken_away);
                    let done = Done::Held { index, stamp_ns: boot_ns(), was_taken_away };
                    place.why.clear();
                    if place.is_standby {
                        return;
                    }
                    // First of all: others wait for it.
                    self.announce_if_due(index);
                    self.listen(index);
                    self.routes.add(address, netlink);
                    self.teller.send(done);
                }
                Err(why) => {
                    let why = format!("{} on {}: {why}", place.address, place.interface);
                    retry(place, Done::Failed { index, why }, self.teller);
                }
            }
        }
        self.announce_if_due(index);
    }

    /// Makes the announcement that is due, if one is. The loopback interface has no neighbours.
    fn announce_if_due(&mut self, index: usize) {
        let count = self.places.len();
        let Some(place) = self.places.get_mut(&index) else { return };
        let Some(announcement) = place.take_announcement(Instant::now(), index, count) else { return };
        let Some(ifindex) = place.held_on() else { return };
        let address = place.address.addr();
        if ifindex == LOOPBACK {
            return self.resets.announced(address, ifindex);
        }
        let mut sent = self.lines.announce(address, ifindex);
        // A closed gate fails the send with ENOBUFS.
        if sent.is_ok() {
            self.resets.announced(address, ifindex);
        }
        if sent.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock) {
            // Of many addresses, the last ones would miss every round.
            place.resend_at = Some(Instant::now() + RESEND);
        } else if announcement.has_probe {
            sent = sent.and(self.lines.probe(address, ifindex));
        }
        if let Err(error) = sent {
            tracing::debug!(%address, %error, "cannot send a gratuitous ARP or neighbor advertisement");
        }
    }

    /// Hears strangers who claim the address, from now on.
    fn listen(&mut self, index: usize) {
        let Some(place) = self.places.get(&index) else { return };
        let Some(ifindex) = place.held_on().filter(|ifindex| *ifindex != LOOPBACK) else { return };
        let address = place.address.addr();
        let is_beside = |(other, place): (&usize, &Place)| {
            *other != index
                && place.held_on() == Some(ifindex)
                && !place.is_standby
                && place.address.addr().is_ipv4() == address.is_ipv4()
        };
        let is_first = !self.places.iter().any(is_beside);
        if let Err(error) = self.lines.listen(address, ifindex, is_first) {
            tracing::warn!(%address, %error, "cannot listen for address conflicts");
        }
    }

    /// Whether what is held is still there; what is not, is to be put back at once, unless it is taken off again and
    /// again.
    fn look(&mut self, netlink: &mut Netlink, now: Instant) {
        if self.places.values().all(|place| place.held_since.is_none()) {
            return;
        }
        let there = match netlink.addresses() {
            Ok(there) => there,
            Err(error) => {
                tracing::debug!(%error, "cannot list the interfaces' addresses");
                self.blind += 1;
                if self.blind >= BLIND_MAX {
                    let held = self.places.iter().filter(|(_, place)| place.held_since.is_some());
                    for (index, place) in held {
                        let why =
                            format!("cannot check whether {} is still configured: {error}", place.address);
                        self.teller.send(Done::Failed { index: *index, why });
                    }
                }
                return;
            }
        };
        self.blind = 0;
        self.restore_marks(&there, netlink);
        self.yield_to_host(&there, netlink);
        // The kernel deletes routes without notice when their interface goes down.
        for place in self.places.values().filter(|place| place.held_since.is_some() && !place.is_standby) {
            self.routes.add(place.address.addr(), netlink);
        }
        let there = there.iter().map(|found| (found.address, found.ifindex)).collect();
        for (index, place) in &mut self.places {
            if place.is_missing(&there)
                && let Some(why) = place.taken_away(now)
            {
                self.teller.send(Done::Failed { index: *index, why });
            }
        }
    }

    /// `ip address replace` wipes the mark, and the next daemon would take the address for the host's own. Each loss is repaired
    /// once: where the kernel does not take the mark, each attempt would cause another check.
    fn restore_marks(&mut self, there: &[Found], netlink: &mut Netlink) {
        let unmarked: BTreeSet<_> =
            there.iter().filter(|it| !it.is_marked).map(|it| (it.address, it.ifindex)).collect();
        for place in self.places.values_mut() {
            let Some(ifindex) = place.held_on().filter(|it| place.added_on == Some(*it)) else { continue };
            let address = place.address.addr();
            let is_unmarked = unmarked.contains(&(address, ifindex));
            if !std::mem::replace(&mut place.is_unmarked, is_unmarked)
                && is_unmarked
                && let Err(error) = netlink.add(address, place.address.prefix_len(), ifindex, true, None)
            {
                tracing::warn!(%address, %error, "cannot mark a floating IP as added by Ringbeat again");
            }
        }
    }

    /// Makes the host's own address the primary one of its subnet again. Should adding fail, the next check finds the address missing.
    fn yield_to_host(&self, there: &[Found], netlink: &mut Netlink) {
        let held = self
            .places
            .values()
            .filter_map(|it| Some((it.address.addr(), it.address.prefix_len(), it.held_on()?)));
        let held: BTreeSet<_> = held.collect();
        for found in ahead_of_host(there, |it| held.contains(&(it.address, it.prefix_len, it.ifindex))) {
            let label = self.routes.label(found.address);
            let moved = remove_alone(netlink, found)
                .and_then(|()| netlink.add(found.address, found.prefix_len, found.ifindex, false, label));
            if let Err(error) = moved {
                tracing::debug!(address = %found.address, %error, "cannot reorder a floating IP behind the host's own address");
            }
        }
    }

    fn take(&mut self, Claim { address, mac }: Claim) {
        let now = Instant::now();
        for (index, place) in self.places.iter_mut().filter(|(_, place)| place.address.addr() == address) {
            // Linux answers ARP for an address on each of its interfaces in that network.
            let is_own = place.held_on().and_then(|ifindex| self.lines.mac(ifindex)) == Some(mac)
                || self.interfaces.has_mac(mac);
            if !is_own && place.strange(mac, now) {
                self.teller.send(Done::Conflict { index: *index, mac });
            }
        }
    }
}

/// Puts the address on its interface, unless the host has it there already.
fn add(
    place: &Place,
    ifindex: u32,
    label: Option<&str>,
    (interfaces, dump): (&InterfaceTable, &mut Option<Vec<Found>>),
    netlink: &mut Netlink,
) -> Result<(), String> {
    let (address, prefix_len) = (place.address.addr(), place.address.prefix_len());
    match netlink.add(address, prefix_len, ifindex, place.added_on == Some(ifindex), label) {
        Err(NetlinkError::Refused(error)) if error.raw_os_error() == Some(libc::EEXIST) => {}
        added => return added.map_err(|error| error.to_string()),
    }
    let is_ours = |there: &Vec<Found>| {
        there.iter().any(|it| (it.address, it.ifindex) == (address, ifindex) && interfaces.is_floating(it))
    };
    if !dump.as_ref().is_some_and(is_ours)
        && !is_ours(dump.insert(netlink.addresses().map_err(|error| error.to_string())?))
    {
        return Err("the address is already configured, and Ringbeat did not add it".to_owned());
    }
    netlink.add(address, prefix_len, ifindex, true, label).map_err(|error| error.to_string())
}

/// Has a wish tried again, and tells why if that is news.
fn retry(place: &mut Place, failed: Done, teller: &Sender<Done>) {
    let now = Instant::now();
    place.try_at = Some(now + AGAIN);
    let (Done::Failed { why, .. } | Done::Stuck { why, .. }) = &failed else { return };
    let again =
        matches!(failed, Done::Failed { .. }) && place.told_at.is_none_or(|at| now >= at + TELL_AGAIN);
    if place.why != *why || again {
        place.why.clone_from(why);
        place.told_at = Some(now);
        teller.send(failed);
    }
}

/// Sleeps until then; for ever if there is nothing to do.
async fn until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}

/// Waits for notes, if they are heard at all.
async fn some(notes: Option<&Notes>) -> LinkChanges {
    match notes {
        Some(notes) => notes.some().await,
        None => std::future::pending().await,
    }
}

/// The next claim that any of these hears.
async fn hear(ears: &[Arc<AsyncFd<Ear>>]) -> Claim {
    let mut waiting = tokio::task::JoinSet::new();
    for ear in ears {
        let ear = Arc::clone(ear);
        waiting.spawn(async move {
            loop {
                let Ok(mut ready) = ear.readable().await else { std::future::pending().await };
                if let Ok(Ok(Some(claim))) = ready.try_io(|ear| ear.get_ref().hear()) {
                    return claim;
                }
            }
        });
    }
    match waiting.join_next().await {
        Some(Ok(claim)) => claim,
        _ => std::future::pending().await,
    }
}
