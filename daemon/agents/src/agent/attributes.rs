//! Attributes that agents set while they run: a promotion score above all.
//!
//! Agents call `crm_attribute` and the like; ours, in `tools/`, write a line for each change into a file without a name that belongs
//! to the run, so whoever asks in the same run is answered what it has set. Then they wait for the daemon, on a pair of pipes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead as _};
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::fs::{MemfdFlags, fstat, memfd_create};
use rustix::pipe::{PipeFlags, pipe_with};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe::Receiver;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::order::{Attribute, AttributeCall, Order, Report, Scope};
use crate::teller::Teller;

/// What a run writes its attributes on.
#[derive(Debug)]
pub(crate) struct Slate {
    changes: io::BufReader<File>,
    /// Tools write their process ids here. The pipe has no end while its other descriptor is open.
    calls: (OwnedFd, OwnedFd),
    calls_inode: u64,
    /// They read them back from here.
    answers: OwnedFd,
}

impl Slate {
    pub(crate) fn new() -> io::Result<Self> {
        let changes = io::BufReader::new(File::from(memfd_create("attributes", MemfdFlags::CLOEXEC)?));
        let calls: (OwnedFd, OwnedFd) = pipe_with(PipeFlags::CLOEXEC)?;
        let (_, answers) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
        Ok(Self { changes, calls_inode: fstat(&calls.0)?.st_ino, calls, answers })
    }

    /// The variables that tell the tools where to write and to wait.
    pub(crate) fn variables(&self) -> [(String, String); 4] {
        let path = |fd: &dyn AsRawFd| format!("/proc/{}/fd/{}", std::process::id(), fd.as_raw_fd());
        [
            ("RINGBEAT_ATTRIBUTES", path(self.changes.get_ref())),
            ("RINGBEAT_CALLS", path(&self.calls.1)),
            ("RINGBEAT_CALLS_ID", format!("pipe:[{}]", self.calls_inode)),
            ("RINGBEAT_ANSWERS", path(&self.answers)),
        ]
        .map(|(name, value)| (name.to_owned(), value))
    }

    /// The changes since the last call, in order.
    pub(crate) fn unread(&mut self) -> Vec<Attribute> {
        let lines = (&mut self.changes).split(b'\n').map_while(Result::ok);
        lines.filter_map(|line| attribute(&String::from_utf8_lossy(&line))).collect()
    }
}

/// The calls of tools that wait for an answer, of all runs.
#[derive(Debug, Default)]
pub(crate) struct ToolCalls {
    last_id: Cell<u64>,
    waiting: RefCell<BTreeMap<u64, oneshot::Sender<Result<(), String>>>>,
}

impl ToolCalls {
    /// Passes the changes of one run on, one at a time. Returns only if the run has to be ended, with the reason.
    pub(crate) async fn serve(&self, slate: Option<&mut Slate>, order: &Order, teller: &Teller) -> String {
        let Some(slate) = slate else { return std::future::pending().await };
        let until: Instant = Instant::now() + order.timeout;
        let mut callers = match slate.calls.0.try_clone().and_then(Receiver::from_owned_fd) {
            Ok(calls) => BufReader::new(calls).lines(),
            Err(error) => return format!("cannot serve the agent's tools: {error}"),
        };
        while let Ok(Some(caller)) = callers.next_line().await {
            for attribute in slate.unread() {
                let (sender, answer) = oneshot::channel();
                let id: u64 = self.report(attribute, order, until, teller);
                self.waiting.borrow_mut().insert(id, sender);
                if let Ok(Err(reason)) = answer.await {
                    return reason;
                }
            }
            // A tool that was killed meanwhile reads nothing.
            let _ = rustix::io::write(&slate.answers, format!("{caller}\n").as_bytes());
        }
        "cannot read the calls of the agent's tools".to_owned()
    }

    /// An agent has exited. Passes on the changes for which it has not waited.
    pub(crate) fn flush(&self, mut slate: Slate, order: &Order, teller: &Teller) {
        for attribute in slate.unread() {
            self.report(attribute, order, Instant::now() + order.timeout, teller);
        }
    }

    pub(crate) fn answer(&self, id: u64, result: Result<(), String>) {
        if let Some(sender) = self.waiting.borrow_mut().remove(&id) {
            // The run may have ended.
            let _ = sender.send(result);
        }
    }

    fn report(&self, attribute: Attribute, order: &Order, until: Instant, teller: &Teller) -> u64 {
        let id: u64 = self.last_id.get() + 1;
        self.last_id.set(id);
        let remaining = until.saturating_duration_since(Instant::now());
        teller.tell(Report::Attribute(AttributeCall { id, order: order.id, attribute, remaining }));
        id
    }
}

/// A line as `change` in `tools/common` writes it.
fn attribute(line: &str) -> Option<Attribute> {
    let (what, value) = line.split_once('=')?;
    let mut words = what.split(' ');
    let (scope, node, name) = (words.next()?, words.next()?, words.next()?);
    let (sign, scope) = scope.split_at_checked(1)?;
    let value = match sign {
        "+" => Some(value.to_owned()),
        "-" => None,
        _ => return None,
    };
    let (scope, node) = match scope {
        "status" => (Scope::Passing, node),
        "nodes" => (Scope::Lasting, node),
        "node_utilization" => (Scope::NodeUtilization, node),
        "resource_utilization" => (Scope::ResourceUtilization, node),
        "ban" => (Scope::Ban, node),
        "crm_config" => (Scope::Cluster, ""),
        _ => return None,
    };
    Some(Attribute { scope, node: node.to_owned(), name: name.to_owned(), value })
}
