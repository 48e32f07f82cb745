//! A client that pings an address through its own IP stack. It reaches a new holder only once its ARP cache has changed.

use std::{
    collections::HashSet,
    net::{Ipv4Addr, SocketAddrV4},
    os::fd::OwnedFd,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, Ordering},
    },
    thread::{self, JoinHandle},
};

use anyhow::{Context as _, Result, anyhow};
use rustix::{
    net::{AddressFamily, SendFlags, SocketFlags, SocketType, ipproto, sendto, socket_with},
    thread::{ClockId, clock_nanosleep_absolute},
    time::clock_gettime,
};

use super::{Answer, CLIENT, EVERY_NS, HEADERS, IDENTIFIER, after, echo, echo_reply, longest_ns, silences};
use crate::{Lab, PacketSocket, boottime_ns, sys::sched::enter_fifo};

/// Above busy loops and below the daemons, whose pace is measured.
pub(crate) const BELOW_DAEMONS: i32 = super::PRIORITY;
/// Above real-time hogs and the daemons: a client on its own machine waits for neither.
pub(crate) const ABOVE_HOGS: i32 = 90;

/// Pings until it is finished or dropped. Its thread takes no lock, so that the bench cannot hold it up.
pub(crate) struct PingClient {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<Result<PingLog>>>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    /// The node that answered last, or 0.
    holder: AtomicU8,
}

/// All requests and answers, in order.
#[derive(Debug, Default)]
pub(crate) struct PingLog {
    sent_ns: Vec<u64>,
    answers: Vec<Answer>,
}

impl PingClient {
    pub(crate) fn start(lab: &Lab, address: Ipv4Addr, priority: i32) -> Result<Self> {
        let client = lab.client();
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let open = || socket_with(AddressFamily::INET, SocketType::RAW, flags, Some(ipproto::ICMP));
        let requests = client.in_network(open)?.context("cannot open an ICMP socket")?;
        // Only the frame says which node has answered.
        let replies = client.packets("svc0")?;
        let shared = Arc::<Shared>::default();
        let own = Arc::clone(&shared);
        let thread = thread::spawn(move || {
            enter_fifo(priority).context("cannot give the client real-time priority")?;
            Ok(ping(&requests, &replies, address, &own))
        });
        Ok(Self { shared, thread: Some(thread) })
    }

    /// The id of the node that answered last.
    pub(crate) fn holder(&self) -> Option<u8> {
        Some(self.shared.holder.load(Ordering::Relaxed)).filter(|node| *node != 0)
    }

    pub(crate) fn finish(mut self) -> Result<PingLog> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().context("the client has ended already")?;
        thread.join().map_err(|_| anyhow!("the client panicked"))?
    }
}

impl Drop for PingClient {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

fn ping(requests: &OwnedFd, replies: &PacketSocket, address: Ipv4Addr, shared: &Shared) -> PingLog {
    let (mut log, mut buffer) = (PingLog::default(), [0; 256]);
    let mut due = clock_gettime(ClockId::Monotonic);
    while !shared.stop.load(Ordering::Relaxed) {
        let sent_ns = boottime_ns();
        let frame =
            echo(Default::default(), (CLIENT, address), (IDENTIFIER, log.sent_ns.len() as u16), sent_ns);
        // A request that cannot leave, for want of a neighbour, is unanswered.
        let _ = sendto(requests, &frame[HEADERS..], SendFlags::empty(), &SocketAddrV4::new(address, 0));
        log.sent_ns.push(sent_ns);
        // In the lab the answer is there when the request has left. A later one is stamped in the next round.
        while let Some(frame) = replies.try_recv(&mut buffer) {
            if let Some((node, IDENTIFIER, sent_ns)) = echo_reply(frame, address) {
                log.answers.push(Answer { node, sent_ns, received_ns: boottime_ns() });
                shared.holder.store(node, Ordering::Relaxed);
            }
        }
        let now = clock_gettime(ClockId::Monotonic);
        while (due.tv_sec, due.tv_nsec) <= (now.tv_sec, now.tv_nsec) {
            due = after(due, EVERY_NS);
        }
        let _ = clock_nanosleep_absolute(ClockId::Monotonic, &due);
    }
    log
}

impl PingLog {
    /// The node that answered last before this time.
    pub(crate) fn holder_at(&self, at_ns: u64) -> Option<u8> {
        self.answers.iter().rfind(|answer| answer.received_ns <= at_ns).map(|answer| answer.node)
    }

    /// When another node than this one first answered after `since_ns`.
    pub(crate) fn takeover_ns(&self, from: u8, since_ns: u64) -> Option<u64> {
        let first = self.answers.iter().find(|answer| answer.node != from && answer.received_ns > since_ns);
        first.map(|answer| answer.received_ns)
    }

    /// How often the answering node changed.
    pub(crate) fn moves(&self) -> usize {
        self.answers.windows(2).filter(|pair| pair[0].node != pair[1].node).count()
    }

    /// The longest time after `since_ns` in which no request was answered, even if it lasts to the end.
    pub(crate) fn longest_unanswered_ns(&self, since_ns: u64) -> u64 {
        let answered = self.answers.iter().map(|answer| answer.sent_ns);
        let answered: HashSet<u64> = answered.chain(self.sent_ns.last().copied()).collect();
        let asked: Vec<u64> = self.sent_ns.iter().copied().filter(|sent_ns| *sent_ns >= since_ns).collect();
        longest_ns(&silences(&asked, &answered))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_takeover_is_the_first_answer_of_another_node() {
        let answer = |(node, sent_ns)| Answer { node, sent_ns, received_ns: sent_ns + 1 };
        let answers = [(1, 10), (1, 20), (2, 50)].map(answer).into();
        let mut log = PingLog { sent_ns: vec![10, 20, 30, 40, 50], answers };
        assert_eq!((log.holder_at(15), log.takeover_ns(1, 15), log.moves()), (Some(1), Some(51), 1));
        assert_eq!(log.longest_unanswered_ns(15), 20);
        log.sent_ns.extend([60, 160]);
        assert_eq!(log.longest_unanswered_ns(15), 100, "the address has not come back");
    }
}
