//! TCP connections that outlive their service: the kernel goes on sending what a closed socket still holds, for minutes.
//!
//! A node that was cut off stops its leased service behind a closed gate, which opens again when the node is back. What the service had
//! written without a lease ("committed") would reach its clients then, while another node serves them. So a stop ends such connections,
//! found by their cgroup (sock_diag(7)).
//!
//! Deliberately not here: other protocols than TCP.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cgroup::Cgroup;
use crate::sock_diag::{MESSAGE, Socket, destroy, dump, field};

/// Lives of one service that are remembered; each has a cgroup of its own.
const LIVES_MAX: usize = 256;
/// For so long the last answers of a service may still leave, where the gate is open; and between two looks whether they have.
const DRAIN: Duration = Duration::from_millis(50);
const LOOK: Duration = Duration::from_millis(2);

/// `INET_DIAG_CGROUP_ID` of linux/inet_diag.h.
const CGROUP_ID: u16 = 21;
/// The states of a closed socket: `FIN_WAIT1`, `FIN_WAIT2`, `LAST_ACK`, `CLOSING`.
const CLOSED: u32 = 1 << 4 | 1 << 5 | 1 << 9 | 1 << 11;

/// The connections that one service may have left.
#[derive(Default)]
pub(crate) struct Orphans {
    /// The numbers of its cgroups behind the gate, since it was last stopped.
    lives: RefCell<VecDeque<u64>>,
}

impl Orphans {
    /// The service runs in this cgroup, or has.
    pub(crate) fn note(&self, cgroup: &Cgroup) {
        let mut lives = self.lives.borrow_mut();
        if lives.len() == LIVES_MAX {
            lives.pop_front();
        }
        lives.extend(cgroup.id());
    }

    /// No process of it is left: comes back when no connection is either.
    ///
    /// # Errors
    /// The kernel cannot tell them, or end them (`CONFIG_INET_DIAG_DESTROY`).
    pub(crate) async fn end(&self) -> io::Result<()> {
        let (lives, end) = (self.lives.take(), Instant::now() + DRAIN);
        let mut left = if lives.is_empty() { Vec::new() } else { closed_in(&lives)? };
        while !left.is_empty() && Instant::now() < end {
            sleep(LOOK).await;
            left = closed_in(&lives)?;
        }
        left.into_iter().try_for_each(|socket| match destroy(socket) {
            // It has ended by itself.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESTALE)) => Ok(()),
            done => done,
        })
    }
}

/// The closed sockets that were made in these cgroups.
fn closed_in(cgroups: &VecDeque<u64>) -> io::Result<Vec<Socket>> {
    let mut found = Vec::new();
    dump(CLOSED, &[], |message| {
        if cgroup_of(message).is_some_and(|cgroup| cgroups.contains(&cgroup)) {
            found.extend(field(message, 4).map(|id| (message[0], id)));
        }
    })?;
    Ok(found)
}

fn cgroup_of(message: &[u8]) -> Option<u64> {
    let mut at = MESSAGE;
    while u16::from_ne_bytes(field(message, at + 2)?) != CGROUP_ID {
        at += usize::from(u16::from_ne_bytes(field(message, at)?)).max(1).next_multiple_of(4);
    }
    field(message, at + 4).map(u64::from_ne_bytes)
}
