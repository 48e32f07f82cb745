//! TCP connections that outlive their service: the kernel goes on sending what a closed socket still holds, for minutes.
//!
//! A node that was cut off stops its leased service behind a closed gate, which opens again when the node is back. What the service had
//! written without a lease ("committed") would reach its clients then, while another node serves them. So a stop ends such connections,
//! found by their cgroup (sock_diag(7)).
//!
//! Deliberately not here: other protocols than TCP; and a crate, for two requests of a fixed form.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use rustix::net::netlink::SOCK_DIAG;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socket_with};
use tokio::time::{Instant, sleep};

use crate::cgroup::Cgroup;

/// Lives of one service that are remembered; each has a cgroup of its own.
const LIVES_MAX: usize = 256;
/// For so long the last answers of a service may still leave, where the gate is open; and between two looks whether they have.
const DRAIN: Duration = Duration::from_millis(50);
const LOOK: Duration = Duration::from_millis(2);

/// Requests of linux/sock_diag.h.
const BY_FAMILY: u16 = 20;
const DESTROY: u16 = 21;
/// `INET_DIAG_CGROUP_ID` of linux/inet_diag.h.
const CGROUP_ID: u16 = 21;
/// The states of a closed socket: `FIN_WAIT1`, `FIN_WAIT2`, `LAST_ACK`, `CLOSING`.
const CLOSED: u32 = 1 << 4 | 1 << 5 | 1 << 9 | 1 << 11;
/// Bytes of `nlmsghdr`, `inet_diag_sockid` and `inet_diag_msg`.
const HEAD: usize = 16;
const ID: usize = 48;
const MESSAGE: usize = 72;
/// The largest datagram that the kernel makes of a dump.
const DATAGRAM_BYTES: usize = 32 * 1024;

/// A socket: its family, and what the kernel knows it by.
type Socket = (u8, [u8; ID]);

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
        left.into_iter().try_for_each(|socket| match ask(DESTROY, libc::NLM_F_ACK, socket, |_| {}) {
            // It has ended by itself.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESTALE)) => Ok(()),
            done => done,
        })
    }
}

/// The closed sockets that were made in these cgroups.
fn closed_in(cgroups: &VecDeque<u64>) -> io::Result<Vec<Socket>> {
    let mut found = Vec::new();
    for family in [libc::AF_INET as u8, libc::AF_INET6 as u8] {
        ask(BY_FAMILY, libc::NLM_F_DUMP, (family, [0; ID]), |message| {
            if cgroup_of(message).is_some_and(|cgroup| cgroups.contains(&cgroup)) {
                found.extend(field(message, 4).map(|id| (family, id)));
            }
        })?;
    }
    Ok(found)
}

/// One `inet_diag_req_v2`; `take` gets each `inet_diag_msg` of the answer. The kernel answers within the calls.
fn ask(kind: u16, flags: i32, (family, id): Socket, mut take: impl FnMut(&[u8])) -> io::Result<()> {
    let line = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, Some(SOCK_DIAG))?;
    let body = [&[family, libc::IPPROTO_TCP as u8, 0, 0][..], &CLOSED.to_ne_bytes(), &id].concat();
    let (length, flags) = ((HEAD + body.len()) as u32, (libc::NLM_F_REQUEST | flags) as u16);
    let request =
        [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], &body].concat();
    send(&line, &request, SendFlags::empty())?;
    let mut datagram = vec![0; DATAGRAM_BYTES];
    loop {
        let (length, _) = recv(&line, &mut datagram[..], RecvFlags::DONTWAIT)?;
        let mut rest = &datagram[..length];
        while let Some((kind, body)) = next_message(&mut rest) {
            if kind != BY_FAMILY {
                // The end of a dump and an acknowledgement both begin with their error.
                let error = field(body, 0).map_or(0, i32::from_ne_bytes);
                return if error == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(-error)) };
            }
            take(body);
        }
    }
}

fn next_message<'a>(rest: &mut &'a [u8]) -> Option<(u16, &'a [u8])> {
    let length = u32::from_ne_bytes(field(rest, 0)?) as usize;
    let message = (u16::from_ne_bytes(field(rest, 4)?), rest.get(HEAD..length)?);
    *rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
    Some(message)
}

fn cgroup_of(message: &[u8]) -> Option<u64> {
    let mut at = MESSAGE;
    while u16::from_ne_bytes(field(message, at + 2)?) != CGROUP_ID {
        at += usize::from(u16::from_ne_bytes(field(message, at)?)).max(1).next_multiple_of(4);
    }
    field(message, at + 4).map(u64::from_ne_bytes)
}

fn field<const BYTES: usize>(bytes: &[u8], at: usize) -> Option<[u8; BYTES]> {
    bytes.get(at..)?.first_chunk().copied()
}
