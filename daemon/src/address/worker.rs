//! The thread's own loop: orders, what is due, and what the kernel and the neighbours say of the addresses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use rustix::fd::OwnedFd;
use tokio::io::unix::AsyncFd;
use tokio::sync::mpsc::UnboundedReceiver;

use super::ear::Ear;
use super::lines::Lines;
use super::netlink::{Netlink, NetlinkError, Notes};
use super::place::{Place, Wish};
use super::sweep::Sweep;
use super::wire::Claim;
use super::{Done, Order};
use crate::sys::clock::boot_ns;
use crate::sys::socket::interface_index;

/// What has failed is tried again so often, as long as nobody calls it off.
const AGAIN: Duration = Duration::from_millis(100);
/// What is still so is told again: in the meantime somebody else may have become able.
const TELL_AGAIN: Duration = Duration::from_secs(1);
/// So many looks in a row that show nothing are no accident.
const BLIND_MAX: u32 = 5;
/// Between two looks at what is on the interfaces, should the kernel have said nothing.
const LOOK: Duration = Duration::from_secs(1);
/// Between two looks at the least, however much it says.
const LOOK_LEAST: Duration = Duration::from_millis(10);

/// The way back to the main loop.
pub(super) struct Teller {
    pub(super) say: Sender<Done>,
    pub(super) wake: Arc<OwnedFd>,
}

impl Teller {
    pub(super) fn tell(&self, done: Done) {
        let _ = self.say.send(done);
        let _ = rustix::io::write(&*self.wake, &1u64.to_ne_bytes());
    }
}

/// What the thread works on.
pub(super) struct Worker<'teller> {
    /// By the numbers that the main loop knows them by.
    places: BTreeMap<usize, Place>,
    lines: Lines,
    teller: &'teller Teller,
    /// Looks in a row that have shown nothing.
    blind: u32,
}

impl<'teller> Worker<'teller> {
    pub(super) fn new(places: BTreeMap<usize, Place>, teller: &'teller Teller) -> Self {
        Self { places, lines: Lines::default(), teller, blind: 0 }
    }

    /// Runs until nobody orders any more. An error is that there is no netlink to begin with.
    pub(super) async fn run(mut self, mut orders: UnboundedReceiver<Order>) -> Result<(), NetlinkError> {
        let mut netlink = Netlink::open()?;
        let notes = Notes::listen()
            .inspect_err(|error| tracing::warn!(%error, "addresses are looked at once a second only"))
            .ok();
        let mut looked = Instant::now();
        let mut look_at = looked + LOOK;
        loop {
            let holds = self.places.values().any(|place| place.held_since.is_some());
            let due = self.places.values().filter_map(Place::due);
            let due = due.chain(holds.then_some(look_at)).min();
            let ears = self.ears();
            tokio::select! {
                order = orders.recv() => match order {
                    Some(order) => {
                        self.carry_out(order, &mut netlink);
                        // Where many come over together, the first is not to wait for the last.
                        while let Ok(order) = {
                            self.work(&mut netlink);
                            orders.try_recv()
                        } {
                            self.carry_out(order, &mut netlink);
                        }
                    }
                    None => return Ok(()),
                },
                () = until(due) => {}
                () = some(notes.as_ref()) => look_at = look_at.min(looked + LOOK_LEAST),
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

    fn carry_out(&mut self, order: Order, netlink: &mut Netlink) {
        match order {
            Order::Take { index, address, interface } => {
                self.places.insert(index, Place::new(address, &interface));
            }
            Order::Forget(index) => drop(self.places.remove(&index)),
            Order::Hold { index, ifindex, announced } => {
                self.wish(index, Wish::Held(ifindex));
                if announced {
                    self.announce(index);
                }
            }
            Order::Release(index) => self.wish(index, Wish::Gone),
            Order::Announce(index) => self.announce(index),
            Order::Clear(extra) => {
                self.places.values_mut().for_each(|place| place.wish(Wish::Nothing));
                let own = self.places.values().map(|place| place.address.addr());
                let sweep = Sweep { gone: own.chain(extra).collect(), kept: Vec::new() };
                self.teller.tell(Done::Cleared(sweep.run(netlink)));
            }
            Order::ClearStrays { extra, held } => {
                let own = self.places.values().map(|place| place.address.addr());
                let here = self.places.values().filter_map(|place| {
                    Some((place.address.addr(), interface_index(&place.interface).ok()?))
                });
                let sweep = Sweep { gone: own.chain(extra).collect(), kept: here.chain(held).collect() };
                self.teller.tell(Done::Cleared(sweep.run(netlink)));
            }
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
        for index in due {
            self.work_on(index, netlink);
        }
    }

    fn work_on(&mut self, index: usize, netlink: &mut Netlink) {
        let Some(place) = self.places.get_mut(&index) else { return };
        if place.try_at.is_some_and(|at| at <= Instant::now()) {
            place.try_at = None;
            let done = match place.wish {
                Wish::Nothing => return,
                Wish::Held(ifindex) => hold(place, index, ifindex, netlink),
                Wish::Gone => release(place, index, netlink),
            };
            match done {
                Ok(done) => {
                    place.why.clear();
                    // First of all: others wait for it.
                    self.announce_if_due(index);
                    self.listen(index);
                    self.teller.tell(done);
                }
                Err(failed) => {
                    let now = Instant::now();
                    place.try_at = Some(now + AGAIN);
                    let (Done::Failed { why, .. } | Done::Stuck { why, .. }) = &failed else { return };
                    let again = matches!(failed, Done::Failed { .. })
                        && place.told_at.is_none_or(|at| now >= at + TELL_AGAIN);
                    if place.why != *why || again {
                        place.why.clone_from(why);
                        place.told_at = Some(now);
                        self.teller.tell(failed);
                    }
                }
            }
        }
        self.announce_if_due(index);
    }

    /// Makes the announcement that is due, if one is.
    fn announce_if_due(&mut self, index: usize) {
        let Some(place) = self.places.get_mut(&index) else { return };
        if place.takes_announcement(Instant::now())
            && let Some(ifindex) = place.held_on()
            && let Err(error) = self.lines.announce(place.address.addr(), ifindex)
        {
            tracing::debug!(address = %place.address, %error, "an announcement could not leave");
        }
    }

    /// Hears strangers who claim the address, from now on.
    fn listen(&mut self, index: usize) {
        let Some(place) = self.places.get(&index) else { return };
        let Some(ifindex) = place.held_on() else { return };
        let address = place.address.addr();
        let is_beside = |(other, place): (&usize, &Place)| {
            *other != index
                && place.held_on() == Some(ifindex)
                && place.address.addr().is_ipv4() == address.is_ipv4()
        };
        let is_first = !self.places.iter().any(is_beside);
        if let Err(error) = self.lines.listen(address, ifindex, is_first) {
            tracing::warn!(%address, %error, "strangers are not heard");
        }
    }

    /// Whether what is held is still there; what is not, is to be put back at once, unless it is taken off again and
    /// again.
    fn look(&mut self, netlink: &mut Netlink, now: Instant) {
        if self.places.values().all(|place| place.held_since.is_none()) {
            return;
        }
        for ifindex in self.lines.take_mac_changes() {
            let held = self.places.values_mut().filter(|place| place.held_on() == Some(ifindex));
            held.for_each(|place| place.announce_from(now));
        }
        let there = match netlink.addresses() {
            Ok(there) => there,
            Err(error) => {
                tracing::debug!(%error, "the interfaces' addresses cannot be told");
                self.blind += 1;
                if self.blind >= BLIND_MAX {
                    let held = self.places.iter().filter(|(_, place)| place.held_since.is_some());
                    for (index, place) in held {
                        let why =
                            format!("nobody can tell whether {} is still there: {error}", place.address);
                        self.teller.tell(Done::Failed { index: *index, why });
                    }
                }
                return;
            }
        };
        self.blind = 0;
        for (index, place) in &mut self.places {
            if place.is_missing(&there)
                && let Some(why) = place.taken_away(now)
            {
                self.teller.tell(Done::Failed { index: *index, why });
            }
        }
    }

    fn take(&mut self, claim: Claim) {
        let now = Instant::now();
        for (index, place) in &mut self.places {
            let own = place.held_on().and_then(|ifindex| self.lines.mac(ifindex));
            if place.strange(claim, own, now) {
                self.teller.tell(Done::Conflict { index: *index, mac: claim.mac });
            }
        }
    }
}

/// Puts the address on its interface; tells that, or why not.
fn hold(place: &mut Place, index: usize, ifindex: u32, netlink: &mut Netlink) -> Result<Done, Done> {
    netlink.add(place.address.addr(), place.address.prefix_len(), ifindex).map_err(|error| {
        let why = format!("{} on {}: {error}", place.address, place.interface);
        Done::Failed { index, why }
    })?;
    place.held_since = Some(Instant::now());
    let was_taken_away = std::mem::take(&mut place.is_taken_away);
    Ok(Done::Held { index, stamp_ns: boot_ns(), was_taken_away })
}

/// Takes the address off, wherever it is; tells that it is nowhere, or what is left.
fn release(place: &mut Place, index: usize, netlink: &mut Netlink) -> Result<Done, Done> {
    let sweep = Sweep { gone: vec![place.address.addr()], kept: Vec::new() };
    sweep.run(netlink).map_err(|why| Done::Stuck { index, why })?;
    place.wish(Wish::Nothing);
    Ok(Done::Released { index, stamp_ns: boot_ns() })
}

/// Sleeps until then; for ever if there is nothing to do.
async fn until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}

/// Waits for notes, if they are heard at all.
async fn some(notes: Option<&Notes>) {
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
