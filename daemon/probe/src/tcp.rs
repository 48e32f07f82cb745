//! A new TCP connection for each probe. Only an accepted one is an answer.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::time::Duration;

use rustix::event::PollFlags;
use socket2::{Domain, Socket, Type};

use crate::Transport;

/// The oldest attempt is given up beyond this many.
const PENDING_MAX: usize = 128;

pub(crate) struct Tcp {
    peer: SocketAddr,
    interface: Option<String>,
    pending: VecDeque<Socket>,
}

impl Tcp {
    pub(crate) fn new(peer: SocketAddr, interface: Option<&str>) -> Self {
        Self { peer, interface: interface.map(str::to_owned), pending: VecDeque::new() }
    }

    fn connect(&self) -> io::Result<Socket> {
        let socket = Socket::new(Domain::for_address(self.peer), Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        // A reset at the close leaves no port in TIME_WAIT.
        socket.set_linger(Some(Duration::ZERO))?;
        if let Some(interface) = &self.interface {
            socket.bind_device(Some(interface.as_bytes()))?;
        }
        match socket.connect(&self.peer.into()) {
            Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => Err(error),
            _ => Ok(socket),
        }
    }
}

impl Transport for Tcp {
    fn send(&mut self) {
        if self.pending.len() >= PENDING_MAX {
            self.pending.pop_front();
        }
        self.pending.extend(self.connect());
    }

    fn sockets(&self) -> Vec<(BorrowedFd<'_>, PollFlags)> {
        self.pending.iter().map(|socket| (socket.as_fd(), PollFlags::OUT)).collect()
    }

    fn receive(&mut self) -> Vec<Option<[u8; 6]>> {
        let mut answers: Vec<Option<[u8; 6]>> = Vec::new();
        self.pending.retain(|socket| {
            let error: Option<io::ErrorKind> = socket.take_error().ok().flatten().map(|error| error.kind());
            // A server may accept, and reset at once.
            let was_accepted: bool =
                matches!(error, Some(io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe));
            let is_answered: bool = was_accepted || socket.peer_addr().is_ok();
            if is_answered {
                answers.push(None);
            }
            !is_answered && error.is_none()
        });
        answers
    }
}
