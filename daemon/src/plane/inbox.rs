//! Reads a link's sockets: heartbeats are answered on the spot, and all else is for the main loop.

use std::collections::VecDeque;
use std::os::fd::AsFd;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringbeat_cluster::membership::envelope::ENVELOPE_BYTES_MAX;
use ringbeat_common::frame::{Frame, MAGIC};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::table::{EVENTS_MAX, Outcome};
use crate::netstack::sockets::LinkSockets;

/// Datagrams taken from one socket before the others have their turn.
const BURST_MAX: usize = 64;

/// What a socket has for the main loop.
#[derive(Debug)]
pub enum Datagram {
    /// A frame of the handshake, and whether it comes from this node's own address.
    Handshake(Frame, bool),
    /// A sealed message, or anything else.
    Message(Vec<u8>),
}

/// Reads what has arrived. `receive` judges each frame, and `keep` gets what is for the main loop.
pub fn drain(
    sockets: &LinkSockets,
    mut receive: impl FnMut(&mut Frame) -> Outcome,
    mut keep: impl FnMut(Datagram),
) {
    // One byte more than a message, so that a longer one is seen to be longer.
    let mut buffer = [0; ENVELOPE_BYTES_MAX + 1];
    let mut ready = sockets.all().map(|it| PollFd::from_borrowed_fd(it, PollFlags::IN));
    let _ = poll(&mut ready, Some(&Timespec::default()));
    for socket in ready.iter().filter(|it| !it.revents().is_empty()).map(AsFd::as_fd) {
        for _ in 0..BURST_MAX {
            let Ok((length, from)) = LinkSockets::receive(socket, &mut buffer) else { break };
            let Some(mut frame) = Frame::from_bytes(&buffer[..length]).filter(|it| it.magic() == MAGIC)
            else {
                keep(Datagram::Message(buffer[..length].to_vec()));
                continue;
            };
            match receive(&mut frame) {
                Outcome::Answer(answer) => {
                    if let Err(error) = sockets.send_to(from, &answer.to_bytes()) {
                        tracing::trace!(to = %from, %error, "cannot send a heartbeat reply");
                    }
                }
                Outcome::Handshake => keep(Datagram::Handshake(frame, sockets.is_own(from.ip()))),
                Outcome::Taken | Outcome::Dropped => {}
            }
        }
    }
}

/// Datagrams on their way from a receiving thread to the main loop, each with its link.
#[derive(Debug, Default)]
pub struct DatagramQueue {
    /// One queue for each kind: a flood of unchecked messages must not crowd out authentic handshakes.
    queues: Mutex<[VecDeque<(u8, Datagram)>; 2]>,
}

impl DatagramQueue {
    /// Adds one, unless its queue is full; peers repeat what matters.
    pub fn push(&self, link: u8, datagram: Datagram) {
        let queue = &mut self.queues()[usize::from(matches!(datagram, Datagram::Message(_)))];
        if queue.len() < EVENTS_MAX {
            queue.push_back((link, datagram));
        }
    }

    /// The next one.
    pub fn pop(&self) -> Option<(u8, Datagram)> {
        self.queues().iter_mut().find_map(VecDeque::pop_front)
    }

    /// Whether none waits.
    pub fn is_empty(&self) -> bool {
        self.queues().iter().all(VecDeque::is_empty)
    }

    fn queues(&self) -> MutexGuard<'_, [VecDeque<(u8, Datagram)>; 2]> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
