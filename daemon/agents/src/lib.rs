//! Carries out actions on resources, and fences nodes. It decides nothing: [`Order`]s go in, [`Report`]s come out, and nobody
//! waits for it.
//!
//! ```text
//! Agents::order(Order) -> thread of its own -> service, OCF, LSB, systemd, check, fence agent -> Agents::next() -> Report
//! ```
//!
//! **What holds for every order:** it has exactly one [`Outcome`], unless it is a monitor with an interval, which tells what changes.
//! Actions on one resource run one after the other; those on others run beside. Whatever outlives its timeout is ended,
//! with all that it has started. A hung agent costs one of [`Settings::actions_max`] places, and no more.
//!
//! Monitors that repeat have places of their own, so that none of them keeps a stop from running; they pause while
//! something else is done with their resource, and end with a stop.
//!
//! Deliberately not here: views, rings, placement, what follows from a failure. What runs is found by its cgroup, and asked; the
//! disk only tells what ran before a boot.
#![deny(unsafe_code)]

mod advice;
mod agent;
mod cgroup;
mod check;
mod checksum;
mod crashed;
mod deaths;
mod dispatch;
mod exit_watch;
mod foreign;
mod freeze;
mod home;
mod kill_fallback;
mod leased_agent;
mod leased_unit;
pub mod listeners;
mod login_session;
pub mod metadata;
mod order;
mod orphans;
pub mod parameters;
mod port_watch;
mod process;
mod reload_signal;
mod repeat;
mod run;
mod script;
mod service;
mod service_sleep;
mod shipped;
pub mod sock_diag;
mod sys;
mod teller;
mod tools;

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use ringbeat_mailbox::{LOSSLESS, Mailbox, Sender, Wake, mailbox};

pub use self::agent::shutdown_order::ShutdownOrder;
pub use self::cgroup::{CgroupError, Former, Tree, path_of as cgroup_path};
pub use self::check::{Check, REACH_MAX};
pub use self::checksum::internet_checksum;
pub use self::deaths::{DEATH_WINDOW, WINDOW_DEATHS_MAX};
pub use self::foreign::{ForeignDaemon, describe_fence_agent, describe_ocf_agent};
pub use self::freeze::cgroups::FreezableCgroups;
pub use self::freeze::{FreezeState, FreezeWatch};
pub use self::leased_unit::{
    SLICE as LEASED_SLICE, SliceGate, is_unit_gated, lease_objection, leased_drop_ins,
};
pub use self::order::{
    Action, Agent, Attribute, AttributeCall, Code, Every, Order, Outcome, RESOURCE_NAME_MAX, Report, Role,
    Scope, TIMEOUT,
};
pub use self::orphans::CgroupObserver;
pub use self::process::Exit;
pub use self::reload_signal::send_reload_signal;
pub use self::run::OUTPUT_MAX;
pub use self::script::Script;
pub use self::service::account::{check_access, check_account};
pub use self::service::{Backoff, Care, Limit, Service};
pub use self::service_sleep::is_service_asleep;
pub use self::shipped::ShippedAgent;
pub use crate::sys::spawn::remember_limits;

use self::dispatch::{Message, dispatch};
use self::teller::Teller;
use self::tools::Known;

/// What this machine offers to agents.
pub struct Settings {
    /// Where resources have their cgroups; None: nowhere, and what needs a gate is refused.
    pub cgroups: Option<Tree>,
    /// Whether the gate stands on [`Tree::leased`]; else why not: what needs it is refused with that.
    pub gate: Result<(), String>,
    /// The same gate, for the slice of systemd units.
    pub slice_gate: Option<Arc<dyn SliceGate>>,
    /// The clock of all stamps, in ns.
    pub clock: fn() -> u64,
    /// So many programs of agents run at once, and half as many of monitors that repeat.
    pub actions_max: usize,
    /// The address of the bus where systemd is; None: the system's.
    pub bus: Option<String>,
    /// The drop-ins of systemd units.
    pub shutdown_order: ShutdownOrder,
    /// `OCF_ROOT`, `/usr/lib/ocf` on Debian.
    pub ocf_root: PathBuf,
    /// `HA_RSCTMP`: where agents remember what they have started. It must be empty after a boot; it is made.
    pub agents_state: PathBuf,
    /// Has a file for each promotable resource that may be running. It must outlast a boot; it is made.
    pub agents_active: PathBuf,
    /// `HA_SBIN_DIR`: `crm_attribute` and the like, which agents call, are written there; it is made.
    pub agents_tools: PathBuf,
    /// Whether a parameter of this name is a secret. Its value is hidden in what agents write.
    pub is_secret: fn(&str) -> bool,
    /// Finds the passwords within a value, such as a URL, given its name and the value. They are hidden too.
    pub passwords_in: fn(&str, &str) -> Vec<String>,
}

/// The face of the thread that does it all.
pub struct Agents {
    /// None while it is dropped, and where there is no thread.
    orders: Option<Sender<Message>>,
    thread: Option<JoinHandle<()>>,
    /// Answers orders where there is no thread.
    stand_in: Option<Teller>,
    reports: Mutex<Mailbox<Report>>,
    logs: Arc<AtomicUsize>,
    wake: Wake,
}

impl Agents {
    /// Starts the thread; `enter` runs first in it (scheduling, a network namespace).
    ///
    /// It ends when this value is dropped, which waits for that; from then on nothing is started. What runs then, runs on, and
    /// whoever comes next finds it.
    pub fn start(settings: Settings, enter: impl FnOnce() + Send + 'static) -> io::Result<Self> {
        std::fs::create_dir_all(&settings.agents_state)?;
        tools::install(&settings.agents_tools)?;
        let known = Known::new()?;
        let wake = Wake::new()?;
        let (orders, theirs) = mailbox(LOSSLESS, None);
        let (say, reports) = mailbox(LOSSLESS, Some(&wake));
        let logs = Arc::new(AtomicUsize::new(0));
        let teller = Teller { say, logs: Arc::clone(&logs) };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let thread = std::thread::Builder::new().name("ringbeat-agents".to_owned()).spawn(move || {
            enter();
            tokio::task::LocalSet::new().block_on(&runtime, dispatch(settings, known, teller, theirs));
            // A start that the kernel keeps would keep us too.
            runtime.shutdown_background();
        })?;
        Ok(Self {
            orders: Some(orders),
            thread: Some(thread),
            stand_in: None,
            reports: Mutex::new(reports),
            logs,
            wake,
        })
    }

    /// Those of a node that runs nothing: there is no thread, and each order ends at once with [`Code::Installed`].
    pub fn absent() -> io::Result<Self> {
        let wake = Wake::new()?;
        let (say, reports) = mailbox(LOSSLESS, Some(&wake));
        let logs = Arc::new(AtomicUsize::new(0));
        let stand_in = Some(Teller { say, logs: Arc::clone(&logs) });
        Ok(Self { orders: None, thread: None, stand_in, reports: Mutex::new(reports), logs, wake })
    }

    /// Hands over an order. Its outcome comes as a report.
    pub fn order(&self, order: Order) {
        self.send(Message::Order(Box::new(order)));
    }

    /// What OCF agents are answered from now on, also those at work; `tools/common` has its form.
    pub fn inform(&self, known: String) {
        self.send(Message::Known(known));
    }

    /// Answers a [`Report::Attribute`]. The tool returns, or the agent's run is ended for this reason: an action then fails, and a
    /// recurring monitor has no outcome until its next run.
    pub fn answer(&self, id: u64, result: Result<(), String>) {
        self.send(Message::Answer(id, result));
    }

    /// Sets further variables for OCF agents, LSB scripts and fence agents. A recurring monitor gets them at its next run.
    pub fn set_environment(&self, variables: BTreeMap<String, String>) {
        self.send(Message::Environment(variables));
    }

    /// What follows the death of a service from now on, as [`Service::care`] has it for its start.
    pub fn set_care(&self, resource: &str, care: Care) {
        self.send(Message::Care(resource.to_owned(), care));
    }

    /// The cluster no longer runs this resource here. If it is a systemd unit, that loses its drop-in.
    pub fn release(&self, resource: &str) {
        self.send(Message::Release(resource.to_owned()));
    }

    /// Calls off an order, or a monitor that repeats. Its outcome is [`Code::Cancelled`], unless it came to its end before.
    pub fn cancel(&self, id: u64) {
        self.send(Message::Cancel(id));
    }

    fn send(&self, message: Message) {
        if let (Some(teller), Message::Order(order)) = (&self.stand_in, &message) {
            let reason = "this node runs nothing".to_owned();
            teller.outcome(Outcome { code: Code::Installed, reason, ..Outcome::of(order, 0) });
        }
        // The thread ends with this value only.
        if let Some(orders) = &self.orders {
            orders.send(message);
        }
    }

    /// The next report, if there is one.
    pub fn next(&self) -> Option<Report> {
        self.wake.clear();
        let report = self.reports.lock().ok()?.take();
        if matches!(report, Some(Report::Log { .. })) {
            self.logs.fetch_sub(1, Ordering::AcqRel);
        }
        report
    }

    /// Readable when there are reports. They are all to be taken then.
    pub fn fd(&self) -> BorrowedFd<'_> {
        self.wake.as_fd()
    }
}

impl Drop for Agents {
    fn drop(&mut self) {
        self.orders = None;
        // It has nothing to say but that it panicked, and was heard then.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_runs_nothing_answers_every_order() {
        let agents = Agents::absent().expect("an eventfd");
        agents.cancel(7);
        assert_eq!(agents.next(), None);
        let service = Agent::Service(Box::new(Service::new(vec!["/bin/true".to_owned()])));
        agents.order(Order::new(7, "web", Action::Start, service));
        let Some(Report::Outcome(outcome)) = agents.next() else { panic!("no outcome") };
        assert_eq!((outcome.id, outcome.code, agents.next()), (7, Code::Installed, None));
    }
}
