//! The gates on interfaces that are not those of the configuration's addresses: on all of them for what this node
//! itself sends, and on those where an address of the desired state may be held for all of its packets.
//!
//! A thread of its own, with normal scheduling, keeps them there: the kernel attaches under the lock of all its network
//! configuration and waits for every processor, which is nothing for the main loop. Where the configuration has
//! addresses, the first pass is made by whoever starts it, before anything can be held; else it begins when an
//! interface is asked for, or with the first action on a lease-protected service.
//! Links are held by their pins alone, so an interface that comes and goes costs nothing.
//! Classic tc filters can be deleted by others: the thread restores those of all interfaces when the kernel reports a change.
//!
//! Deliberately not there: any decision. A gate that cannot be put somewhere is told; who holds something keeps it.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::AsFd as _;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use ringbeat_mailbox::{LOSSLESS, Mailbox, Sender, Wake, mailbox};
use rustix::event::{PollFd, PollFlags, poll};

use super::gates::GatePrograms;
use super::load::{GATE_IN, GATE_LOCAL, GATE_OUT};
use super::pins::Pins;
use super::service_cgroups::ServiceCgroups;
use crate::netstack::carrier;
use crate::netstack::netlink::{GROUP_LINK, GROUP_TC, Subscription};
use crate::sys::clock::timespec;
use crate::sys::socket::{ethernet_interfaces, interface_index, is_interface};

/// Between two looks for interfaces, should netlink have lost a note.
const LOOK_NS: u64 = 1_000_000_000;
/// Why there will be no more gates.
const OVER: &str = "the gate thread has exited; restart ringbeatd";

enum News {
    /// Why a gate is missing on some interface, if one is.
    Fault(Option<String>),
    /// Of an interface that was asked for.
    Whole(String, Whole),
}

/// The number that an interface had, 0 if it was missing, and whether all gates stand on it. It says nothing of the next one of that name.
type Whole = (u32, Result<(), String>);

enum GateRequest {
    /// The gate for this node's own packets, on all interfaces.
    Begin,
    /// Also both gates on this interface.
    Interface(String),
}

/// Lets another thread ask for the gate on all interfaces.
pub struct GateStarter(Sender<GateRequest>);

impl GateStarter {
    /// Does not wait for the gates.
    pub fn start(self) {
        self.0.send(GateRequest::Begin);
    }
}

/// Why a gate is missing on some interface, for any thread.
#[derive(Clone, Default)]
pub struct GateFault(Arc<ArcSwapOption<String>>);

impl GateFault {
    /// None while all interfaces have theirs.
    pub fn get(&self) -> Option<String> {
        self.0.load().as_deref().cloned()
    }
}

/// The face of the thread.
pub struct Others {
    orders: Sender<GateRequest>,
    news: Mailbox<News>,
    shared_fault: GateFault,
    fault: Option<String>,
    /// What was asked for; none as long as there is no answer.
    whole: BTreeMap<String, Option<Whole>>,
}

impl Others {
    /// Puts the gate on all interfaces but `own`, and keeps doing so; at once if `begins`, else as soon as an interface
    /// is asked for. News writes `wake`.
    pub fn start(
        programs: Arc<GatePrograms>,
        services: Arc<ServiceCgroups>,
        pins: &Pins,
        own: Vec<String>,
        guest_ports: fn() -> BTreeSet<u32>,
        begins: bool,
        wake: &Wake,
    ) -> std::io::Result<Self> {
        let groups = if programs.need_filters() { GROUP_LINK | GROUP_TC } else { GROUP_LINK };
        let mut keeper = Keeper {
            programs,
            services,
            pins: pins.clone(),
            own,
            guest_ports,
            gated: BTreeSet::new(),
            asked: BTreeMap::new(),
        };
        // Before the first pass, so that nothing which comes after it is missed.
        let notes = Subscription::new(groups).ok();
        let fault = if begins { keeper.pass().err() } else { None };
        let nudge = Wake::new()?;
        let (orders, asked) = mailbox(LOSSLESS, Some(&nudge));
        let (say, news) = mailbox(LOSSLESS, Some(wake));
        let shared_fault = GateFault(Arc::new(ArcSwapOption::from_pointee(fault.clone())));
        let line = Line { asked, nudge, say, said: shared_fault.clone() };
        let thread = std::thread::Builder::new().name("ringbeat-gates".to_owned());
        thread.spawn(move || keeper.run(notes.as_ref(), line, begins))?;
        Ok(Self { orders, news, shared_fault, fault, whole: BTreeMap::new() })
    }

    /// For a node that may get services, and no floating IP.
    pub fn starter(&self) -> GateStarter {
        GateStarter(self.orders.clone())
    }

    /// Why a gate is missing somewhere.
    pub fn fault(&mut self) -> Option<&str> {
        self.take_news();
        self.fault.as_deref()
    }

    /// The same for reports.
    pub fn shared_fault(&self) -> GateFault {
        self.shared_fault.clone()
    }

    /// The same, as it was last looked at.
    pub fn last_fault(&self) -> Option<&str> {
        self.fault.as_deref()
    }

    /// Whether all gates stand on the interface with this name and number. None: they are being put there, and the main
    /// loop is woken when that is done. What has failed is tried anew with the next question.
    pub fn whole(&mut self, interface: &str, ifindex: u32) -> Option<Result<(), String>> {
        self.take_news();
        match self.whole.get(interface) {
            Some(None) => return None,
            Some(Some((there, Ok(())))) if *there == ifindex => return Some(Ok(())),
            Some(Some((there, Err(why)))) if *there == ifindex => {
                let why = why.clone();
                self.whole.remove(interface);
                return Some(Err(why));
            }
            // Or another interface has the name by now.
            None | Some(Some(_)) => {}
        }
        if self.orders.try_send(GateRequest::Interface(interface.to_owned())).is_err() {
            return Some(Err(OVER.to_owned()));
        }
        self.whole.insert(interface.to_owned(), None);
        None
    }

    fn take_news(&mut self) {
        while let Some(news) = self.news.take() {
            match news {
                News::Fault(fault) => self.fault = fault,
                News::Whole(interface, stands) => drop(self.whole.insert(interface, Some(stands))),
            }
        }
    }
}

/// The thread's end of the line.
struct Line {
    asked: Mailbox<GateRequest>,
    nudge: Wake,
    say: Sender<News>,
    /// The fault that was told last.
    said: GateFault,
}

impl Line {
    /// False if nobody listens any more.
    fn tell(&self, news: News) -> bool {
        self.say.send(news);
        !self.say.is_closed()
    }
}

struct Keeper {
    programs: Arc<GatePrograms>,
    services: Arc<ServiceCgroups>,
    pins: Pins,
    own: Vec<String>,
    /// Lists the interfaces that lead only to a container or virtual machine.
    guest_ports: fn() -> BTreeSet<u32>,
    /// The interfaces, by number, that have the gate for what this node itself sends.
    gated: BTreeSet<u32>,
    /// The interfaces that have all gates, with the number that was told; 0 for none yet.
    asked: BTreeMap<String, u32>,
}

impl Keeper {
    fn run(mut self, notes: Option<&Subscription>, mut line: Line, mut begins: bool) {
        loop {
            let mut fds = vec![PollFd::from_borrowed_fd(line.nudge.as_fd(), PollFlags::IN)];
            if begins && let Some(notes) = notes {
                fds.push(PollFd::from_borrowed_fd(notes.fd(), PollFlags::IN));
            }
            let _ = poll(&mut fds, begins.then(|| timespec(LOOK_NS)).as_ref());
            line.nudge.clear();
            let _ = notes.map(Subscription::drain);
            while let Some(request) = line.asked.take() {
                begins = true;
                if let GateRequest::Interface(interface) = request {
                    self.asked.insert(interface, 0);
                }
            }
            if !begins {
                continue;
            }
            let fault = self.pass().err();
            self.services.set_interfaces_gated();
            if self.pins.hold_open().is_err() {
                // The daemon is stopping.
                return;
            }
            if fault.is_some() && self.programs.need_filters() {
                // A failed attempt causes tc notifications of its own, which would start the next one at once.
                let _ = notes.map(Subscription::drain);
            }
            if fault != line.said.get() {
                if let Some(why) = &fault {
                    tracing::warn!(
                        why,
                        "a gate is missing: this node takes no more floating IPs until it is attached"
                    );
                }
                line.said.0.store(fault.clone().map(Arc::new));
                if !line.tell(News::Fault(fault)) {
                    return;
                }
            }
            if !self.pass_whole(&line) {
                return;
            }
        }
    }

    /// Every interface that is there now; the last error, if one of them stays without.
    fn pass(&mut self) -> Result<(), String> {
        let mut there = ethernet_interfaces().map_err(|error| format!("cannot list interfaces: {error}"))?;
        let mut result = self.restore_filters(&there);
        there.retain(|(name, _)| !self.own.contains(name));
        let present: BTreeSet<u32> = there.iter().map(|(_, ifindex)| *ifindex).collect();
        if self.programs.need_filters() {
            // A filter's `clsact` qdisc and the `ingress` qdisc of a guest's bandwidth limit exclude each other.
            let guests: BTreeSet<u32> = (self.guest_ports)();
            there.retain(|(_, ifindex)| !guests.contains(ifindex));
        }
        self.gated.retain(|ifindex| present.contains(ifindex) && !self.programs.need_filters());
        let prefix = format!("{GATE_LOCAL}-");
        self.pins.remove_links(|name| {
            let number = name.strip_prefix(&prefix).and_then(|number| number.parse().ok());
            number.is_none_or(|ifindex| present.contains(&ifindex))
        });
        for (name, ifindex) in there {
            if self.gated.contains(&ifindex) {
                continue;
            }
            let gated = self.programs.attach_local(ifindex);
            // One that is gone, or goes by another name by now, is for the next look.
            if !interface_index(&name).is_ok_and(|index| index == ifindex) {
                continue;
            }
            match gated {
                Ok(()) => drop(self.gated.insert(ifindex)),
                Err(why) => result = Err(format!("cannot attach the gate to {name}: {why}")),
            }
        }
        result
    }

    /// Puts back both gates of the interfaces that had them as classic filters. Where that fails, addresses have to go.
    fn restore_filters(&mut self, interfaces: &[(String, u32)]) -> Result<(), String> {
        let mut result = Ok(());
        let has_note = |ifindex: u32| self.pins.path(&format!("{GATE_OUT}-{ifindex}")).is_symlink();
        for (name, ifindex) in interfaces.iter().filter(|it| self.programs.need_filters() && has_note(it.1)) {
            if let Err(why) = self.programs.attach_both(*ifindex)
                && is_interface(*ifindex)
            {
                self.programs.note_loss();
                self.asked.values_mut().filter(|told| **told == *ifindex).for_each(|told| *told = 0);
                result = Err(format!("cannot attach the gate to {name}: {why}"));
            }
        }
        result
    }

    /// The interfaces that were asked for; what has changed is told. One that cannot have its gates is forgotten, until
    /// it is asked for again. False if nobody listens any more.
    fn pass_whole(&mut self, line: &Line) -> bool {
        let mut is_heard = true;
        self.asked.retain(|interface, told| {
            let index = interface_index(interface).map_err(|error| error.to_string());
            if matches!(index, Ok(ifindex) if ifindex == *told) {
                return true;
            }
            if *told != 0 && !is_interface(*told) {
                [GATE_OUT, GATE_IN].iter().for_each(|gate| self.pins.remove(&format!("{gate}-{told}")));
            }
            let tried = index.as_ref().copied().unwrap_or(0);
            let stands = index.and_then(|ifindex| {
                if let Some(why) = carrier::unsuited(ifindex) {
                    return Err(why);
                }
                self.programs.attach_both(ifindex)?;
                if !interface_index(interface).is_ok_and(|index| index == ifindex) {
                    return Err("the interface was replaced by another of the same name".to_owned());
                }
                *told = ifindex;
                Ok(())
            });
            let keeps = stands.is_ok();
            is_heard &= line.tell(News::Whole(interface.clone(), (tried, stands)));
            keeps
        });
        is_heard
    }
}
