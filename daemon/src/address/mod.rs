//! Service addresses on interfaces: taken, announced, given up. A thread of its own, so the main loop waits for nothing.
//!
//! It does what it is told and says what came of it; that an address is on an interface opens no gate. An address goes
//! only onto the interface, by its number, on which its gate stands. That it is off is said when no interface has it.
//! Addresses are marked when they are added, and one without the mark is the host's own: it is never changed or removed.
//! Deliberately not there: any decision, and a fight over an address that a stranger uses: that is told, and no more.

pub mod conflict;
mod ear;
mod lines;
mod notes;
mod place;
mod promotion;
mod reset;
mod routes;
mod sweep;
pub mod wire;
mod worker;

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ipnet::IpNet;
use ringbeat_config::Service;
use ringbeat_mailbox::{LOSSLESS, Mailbox, Sender, Wake, mailbox};
use thiserror::Error;

use self::place::Place;
use self::reset::ResetHandle;
pub use self::routes::AddressOptions;
use self::worker::Worker;
use crate::network::InterfaceTable;

/// How long somebody waits for addresses to go.
const CLEAR_PATIENCE: Duration = Duration::from_secs(5);

/// What to do.
#[derive(Clone, Debug)]
enum Order {
    Take { index: usize, address: IpNet, interface: String },
    Forget(usize),
    Configure(AddressOptions),
    ReportTo(ResetHandle),
    Hold { index: usize, ifindex: u32, announced: bool },
    Stage { index: usize, ifindex: u32 },
    Activate(Vec<usize>),
    Announce(usize),
    AnnounceAll,
    Release(usize),
    Clear(Vec<IpAddr>),
    ClearStrays { extra: Vec<IpAddr>, held: Vec<(IpAddr, u32)> },
}

/// What came of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    /// The address is on its interface.
    Held {
        /// Which.
        index: usize,
        /// Since when.
        stamp_ns: u64,
        /// Whether it had been held before, and somebody had taken it off.
        was_taken_away: bool,
    },
    /// It is on no interface any more.
    Released {
        /// Which.
        index: usize,
        /// Since when.
        stamp_ns: u64,
    },
    /// It could not be put there; it is tried on.
    Failed {
        /// Which.
        index: usize,
        /// Why.
        why: String,
    },
    /// It could not be taken off; it is tried on.
    Stuck {
        /// Which.
        index: usize,
        /// Where it is, and why.
        why: String,
    },
    /// A stranger says that it is his.
    Conflict {
        /// Which.
        index: usize,
        /// Who.
        mac: [u8; 6],
    },
    /// Whether no address of the cluster is on an interface of this node; else where which is, and why.
    Cleared(Result<(), String>),
    /// Nothing will be done any more.
    Over,
}

/// Why addresses are not known to be off all interfaces. Their gates must stay.
#[derive(Debug, Error)]
pub enum ClearError {
    /// Some are there.
    #[error(
        "{0}. Its gate stays closed until the address is removed: run `ip address del ADDRESS dev \
         INTERFACE`, then start ringbeatd again"
    )]
    Left(String),
    /// Nobody answers.
    #[error("the address thread did not respond within {CLEAR_PATIENCE:?}; the gates stay closed")]
    Late,
    /// Nobody will.
    #[error("the address thread has exited because netlink is unavailable; the gates stay closed")]
    Over,
}

/// The face of the thread.
pub struct Actions {
    orders: Sender<Order>,
    done: Mailbox<Done>,
}

impl Actions {
    /// Starts the thread; `enter` runs first in it (scheduling). Its news signal `wake`.
    pub fn start(
        services: &[Service],
        interfaces: &InterfaceTable,
        wake: &Wake,
        enter: impl FnOnce() + Send + 'static,
    ) -> io::Result<Self> {
        let (orders, theirs) = mailbox(LOSSLESS, None);
        let (teller, done) = mailbox(LOSSLESS, Some(wake));
        let places = services.iter().enumerate().filter_map(|(index, service)| {
            let address = IpNet::new(service.address(), service.prefix_len()).ok()?;
            let interface = interfaces.choose(service.interface(), service.address());
            Some((index, Place::new(address, interface.as_deref().unwrap_or("its interface"))))
        });
        let places = places.collect();
        let interfaces = interfaces.clone();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        std::thread::Builder::new().name("ringbeat-address".to_owned()).spawn(move || {
            enter();
            if let Err(error) = runtime.block_on(Worker::new(places, interfaces, &teller).run(theirs)) {
                tracing::error!(%error, "cannot manage floating IPs any more; restart ringbeatd");
                teller.send(Done::Over);
            }
        })?;
        Ok(Self { orders, done })
    }

    /// Starts the thread for `reset_connections`, which inherits the caller's scheduling. `cpg_socket` is this daemon's.
    pub fn start_resets(&self, cpg_socket: PathBuf) -> io::Result<()> {
        self.order(Order::ReportTo(ResetHandle::start(cpg_socket)?));
        Ok(())
    }

    /// There is one more address, by a number that no other has or has had.
    pub fn take(&self, index: usize, address: IpNet, interface: &str) {
        self.order(Order::Take { index, address, interface: interface.to_owned() });
    }

    /// Sets the labels and routes of all addresses.
    pub fn configure(&self, options: AddressOptions) {
        self.order(Order::Configure(options));
    }

    /// Nothing more is done with an address that came by [`Self::take`], and nothing is told of it.
    pub fn forget(&self, index: usize) {
        self.order(Order::Forget(index));
    }

    /// Takes the address onto this interface, on which its gate stands. It is not announced yet.
    pub fn hold(&self, index: usize, ifindex: u32) {
        self.order(Order::Hold { index, ifindex, announced: false });
    }

    /// The same, and tells the neighbours in the same moment: its gate may be open.
    pub fn hold_announced(&self, index: usize, ifindex: u32) {
        self.order(Order::Hold { index, ifindex, announced: true });
    }

    /// Adds the address without routes or announcements, when nothing else is to be done. Only a failure is reported.
    pub fn stage(&self, index: usize, ifindex: u32) {
        self.order(Order::Stage { index, ifindex });
    }

    /// Holds addresses that were staged. Those that are on their interfaces are announced before any netlink call.
    pub fn activate(&self, indices: Vec<usize>) {
        self.order(Order::Activate(indices));
    }

    /// Tells the neighbours, now and some times more.
    pub fn announce(&self, index: usize) {
        self.order(Order::Announce(index));
    }

    /// The same for every address that is held.
    pub fn announce_all(&self) {
        self.order(Order::AnnounceAll);
    }

    /// Takes the address off.
    pub fn release(&self, index: usize) {
        self.order(Order::Release(index));
    }

    /// Takes the addresses off, and with them those of `extra`, from whatever interface they are on, and waits until they
    /// are known to be off. As long as they are not, no gate may go.
    pub fn clear(&mut self, extra: &[IpAddr]) -> Result<(), ClearError> {
        self.clear_by(Order::Clear(extra.to_vec()))
    }

    /// The same, but for those addresses that are on their interfaces, or on those that `held` says: they were taken
    /// over, and are held.
    pub fn clear_strays(&mut self, extra: &[IpAddr], held: Vec<(IpAddr, u32)>) -> Result<(), ClearError> {
        self.clear_by(Order::ClearStrays { extra: extra.to_vec(), held })
    }

    fn clear_by(&mut self, order: Order) -> Result<(), ClearError> {
        self.order(order);
        let end = Instant::now() + CLEAR_PATIENCE;
        loop {
            match self.done.take_before(end) {
                Some(Done::Cleared(cleared)) => return cleared.map_err(ClearError::Left),
                Some(Done::Over) => return Err(ClearError::Over),
                Some(_) => {}
                None => return Err(if self.is_over() { ClearError::Over } else { ClearError::Late }),
            }
        }
    }

    /// Whether the thread has ended: it can hold nothing then, and take nothing off.
    pub fn is_over(&self) -> bool {
        self.orders.is_closed()
    }

    /// The next news, if there is any.
    pub fn take_done(&mut self) -> Option<Done> {
        self.done.take()
    }

    fn order(&self, order: Order) {
        // The thread is gone only if netlink is, and it has said so.
        self.orders.send(order);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_there_of_what_was_never_put_there() {
        let wake = Wake::new().expect("an eventfd");
        let mut actions = Actions::start(&[], &InterfaceTable::default(), &wake, || {}).expect("a thread");
        actions.clear(&["192.0.2.77".parse().expect("an address")]).expect("nothing to take off");
        assert!(!actions.is_over());
    }

    #[test]
    fn a_thread_that_has_ended_has_taken_nothing_off() {
        let ((orders, theirs), (say, done)) = (mailbox(1, None), mailbox(1, None));
        let mut actions = Actions { orders, done };
        drop((theirs, say));
        assert!(actions.is_over());
        assert!(matches!(actions.clear(&[]), Err(ClearError::Over)));
    }
}
