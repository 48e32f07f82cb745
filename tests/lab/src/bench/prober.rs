//! The client's view of a service address: who answers, when, thousands of times a second.
//!
//! Requests (ICMP echo, RFC 792) go straight to each node's MAC address, so every node that would answer does, whatever
//! the neighbours believe. Each carries its node and a number; the time of its sending is remembered here.

pub(super) mod announcements;
mod insistent;
pub(super) mod ordinary;

use std::{
    collections::HashSet,
    io::ErrorKind,
    net::Ipv4Addr,
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU16, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use rustix::thread::{ClockId, clock_nanosleep_absolute};
use rustix::time::{Timespec, clock_gettime};

use self::insistent::Insistent;
pub use self::insistent::insist;
use crate::{
    Lab, PacketSocket,
    lab::{SERVICE, mac},
    sys::{clock::boottime_ns, sched::enter_fifo},
};

/// Between two requests to one node.
const EVERY_NS: u64 = 190_000;
/// Above the load, below the daemons.
const PRIORITY: i32 = 20;
/// How long the receiver waits before it looks whether it shall end.
const PATIENCE: Duration = Duration::from_millis(50);
/// Marks our requests.
const IDENTIFIER: u16 = 0x5242;
const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 78, 0, 250);
const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;
/// Ethernet and IPv4 headers.
const HEADERS: usize = 14 + 20;
/// With the stamp of sending.
pub(crate) const REQUEST_BYTES: usize = HEADERS + 8 + 8;

/// An answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Answer {
    /// The node's id.
    pub node: u8,
    /// When the request was sent.
    pub sent_ns: u64,
    /// When the answer was here.
    pub received_ns: u64,
}

/// What a client has done or seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Note {
    /// All nodes were asked, at this time.
    Asked(u64),
    Answered(Answer),
}

/// Asks until it is dropped.
pub struct Prober {
    log: Arc<Mutex<Log>>,
    stop: Arc<AtomicBool>,
    since: Instant,
    threads: Vec<JoinHandle<()>>,
}

/// The notes since they were last forgotten, in the order of their times.
#[derive(Default)]
struct Log {
    asked: Vec<u64>,
    answers: Vec<Answer>,
    /// Requests to each node, forgotten ones too.
    rounds: u64,
    /// Whose notes have to be fetched.
    insistent: Option<Insistent>,
}

impl Log {
    fn note(&mut self, note: Note) {
        match note {
            Note::Asked(sent_ns) => {
                self.rounds += 1;
                self.asked.insert(self.asked.partition_point(|other| *other <= sent_ns), sent_ns);
            }
            Note::Answered(answer) => {
                let place = self.answers.partition_point(|other| other.received_ns <= answer.received_ns);
                self.answers.insert(place, answer);
            }
        }
    }

    /// With all that there is by now.
    fn fresh(log: &Mutex<Self>) -> MutexGuard<'_, Self> {
        let mut log = log.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(mut insistent) = log.insistent.take() {
            insistent.drain(|note| log.note(note));
            log.insistent = Some(insistent);
        }
        log
    }
}

impl Prober {
    /// Asks all nodes of the lab for this address, when the daemons leave it a processor.
    pub(crate) fn start(lab: &Lab, address: Ipv4Addr) -> Result<Self> {
        Self::every(lab, address, EVERY_NS)
    }

    /// The same for the whole length of a test. The full rate takes a quarter of a core, so only `--full` has it.
    pub fn watch(lab: &Lab, address: Ipv4Addr) -> Result<Self> {
        Self::every(lab, address, ringbeat_test_support::usual_or_full(5 * EVERY_NS, EVERY_NS))
    }

    /// The same at any interval.
    pub fn every(lab: &Lab, address: Ipv4Addr, every_ns: u64) -> Result<Self> {
        let asker = Arc::new(Asker::new(lab, address)?);
        let (mut prober, hearer) = (Self::of(Log::default(), Arc::clone(&asker.stop)), Arc::clone(&asker));
        prober.spawn(move |log| {
            let _ = enter_fifo(PRIORITY);
            asker.ask(clock_gettime(ClockId::Monotonic), every_ns, |note| Log::fresh(log).note(note), || {});
        });
        prober.spawn(move |log| {
            let _ = enter_fifo(PRIORITY);
            hearer.hear(|note| Log::fresh(log).note(note));
        });
        Ok(prober)
    }

    /// The same whatever else goes on: see [`insistent`].
    pub(crate) fn insist(lab: &Lab, address: Ipv4Addr) -> Result<Self> {
        let log = Log { insistent: Some(Insistent::start(lab, address)?), ..Log::default() };
        let mut prober = Self::of(log, Arc::default());
        let stop = Arc::clone(&prober.stop);
        prober.spawn(move |log| {
            while !stop.load(Ordering::Relaxed) {
                drop(Log::fresh(log));
                thread::sleep(PATIENCE);
            }
        });
        Ok(prober)
    }

    fn of(log: Log, stop: Arc<AtomicBool>) -> Self {
        Self { log: Arc::new(Mutex::new(log)), stop, since: Instant::now(), threads: Vec::new() }
    }

    fn spawn(&mut self, work: impl FnOnce(&Mutex<Log>) + Send + 'static) {
        let log = Arc::clone(&self.log);
        self.threads.push(thread::spawn(move || work(&log)));
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        Log::fresh(&self.log)
    }

    /// It still asks: after the last answer no gap is seen.
    pub(crate) fn is_alive(&self) -> bool {
        self.log().insistent.as_mut().is_none_or(Insistent::is_alive)
    }

    /// How often each node was asked in a second, from the start on.
    pub(crate) fn asked_per_s(&self) -> f64 {
        self.log().rounds as f64 / self.since.elapsed().as_secs_f64()
    }

    /// Waits until a request that is sent from now on is answered. Earlier requests then no longer count as lost.
    pub fn wait_for_answer(&self, timeout: Duration) -> Result<()> {
        let (since_ns, started) = (boottime_ns(), Instant::now());
        while self.log().answers.last().is_none_or(|answer| answer.sent_ns < since_ns) {
            anyhow::ensure!(started.elapsed() < timeout, "no node answers within {timeout:?}");
            thread::sleep(Duration::from_millis(1));
        }
        self.log().asked.clear();
        Ok(())
    }

    /// The answers so far, in the order in which they came.
    pub fn answers(&self) -> Vec<Answer> {
        self.log().answers.clone()
    }

    /// The longest time in which no request was answered by anybody, from the first of them to the first that was again.
    ///
    /// While the machine stands still nothing is asked, and what is answered late is answered: so this is the address's
    /// own silence. The newest requests, whose answers may be on their way, do not count.
    pub fn longest_unanswered_ns(&self) -> u64 {
        self.silences().map_or(u64::MAX, |silences| longest_ns(&silences))
    }

    /// All such times, by the boot-time clock. `None` if nobody has ever answered.
    pub fn silences(&self) -> Option<Vec<Range<u64>>> {
        let answered: HashSet<u64> = self.answers().iter().map(|answer| answer.sent_ns).collect();
        let asked: Vec<u64> = self.log().asked.clone();
        (!answered.is_empty()).then(|| silences(&asked, &answered))
    }

    /// How many requests no node has answered, of those before the newest answer.
    pub fn unanswered(&self) -> usize {
        let answered: HashSet<u64> = self.answers().iter().map(|answer| answer.sent_ns).collect();
        let newest_ns = answered.iter().max().copied().unwrap_or(u64::MAX);
        self.log().asked.iter().filter(|sent_ns| **sent_ns < newest_ns && !answered.contains(sent_ns)).count()
    }

    /// When the last unanswered request was sent, of those before the newest answer; 0 if there is none. Without any answer, never.
    pub(crate) fn answered_since_ns(&self) -> u64 {
        let answered: HashSet<u64> = self.answers().iter().map(|answer| answer.sent_ns).collect();
        let Some(newest_ns) = answered.iter().max() else { return u64::MAX };
        let is_missed = |sent_ns: &&u64| *sent_ns < newest_ns && !answered.contains(sent_ns);
        self.log().asked.iter().rfind(is_missed).copied().unwrap_or(0)
    }

    /// The longest time between two requests: so long nobody knows whether the address would have answered.
    pub(crate) fn longest_unasked_ns(&self) -> u64 {
        let asked = self.log().asked.clone();
        asked.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
    }

    /// The longest that a request has waited for the next answer to come, its own or another.
    pub(crate) fn longest_wait_ns(&self) -> u64 {
        let received: Vec<u64> = self.answers().iter().map(|answer| answer.received_ns).collect();
        let asked = self.log().asked.clone();
        longest_wait_ns(&asked, &received)
    }

    /// Forgets the requests and answers so far.
    pub fn forget(&self) {
        let mut log = self.log();
        log.asked.clear();
        log.answers.clear();
    }

    /// The first answer of another node than this to come after `since_ns`.
    pub fn first_of_others(&self, than: u8, since_ns: u64) -> Option<Answer> {
        self.log().answers.iter().find(|answer| answer.node != than && answer.received_ns > since_ns).copied()
    }
}

impl Drop for Prober {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// A silence that no answer has ended yet is left out.
fn silences(asked: &[u64], answered: &HashSet<u64>) -> Vec<Range<u64>> {
    let (mut silences, mut since_ns) = (Vec::new(), None);
    for &sent_ns in asked {
        if !answered.contains(&sent_ns) {
            since_ns.get_or_insert(sent_ns);
        } else if let Some(since_ns) = since_ns.take() {
            silences.push(since_ns..sent_ns);
        }
    }
    silences
}

fn longest_ns(periods: &[Range<u64>]) -> u64 {
    periods.iter().map(|period| period.end - period.start).max().unwrap_or(0)
}

/// Both are in order. What still waits does not count.
fn longest_wait_ns(asked: &[u64], received: &[u64]) -> u64 {
    let wait_ns =
        |sent_ns: &u64| Some(received.get(received.partition_point(|at_ns| at_ns < sent_ns))? - sent_ns);
    asked.iter().filter_map(wait_ns).max().unwrap_or(0)
}

/// The client's sockets.
struct Asker {
    address: Ipv4Addr,
    nodes: Vec<u8>,
    out: PacketSocket,
    into: PacketSocket,
    stop: Arc<AtomicBool>,
    number: AtomicU16,
}

impl Asker {
    fn new(lab: &Lab, address: Ipv4Addr) -> Result<Self> {
        let client = lab.node("client")?;
        let (out, into) = (client.packets("svc0")?, client.packets("svc0")?);
        into.set_patience(PATIENCE)?;
        let nodes = (1..=lab.spec().nodes).collect();
        Ok(Self { address, nodes, out, into, stop: Arc::default(), number: AtomicU16::new(0) })
    }

    fn ask(&self, mut at: Timespec, every_ns: u64, note: impl Fn(Note), then: impl Fn()) {
        while !self.stop.load(Ordering::Relaxed) {
            let number = self.number.fetch_add(1, Ordering::Relaxed);
            // One stamp for all: it is what tells the requests of one round.
            let sent_ns = boottime_ns();
            note(Note::Asked(sent_ns));
            for node in &self.nodes {
                let _ = self.out.send(&request(self.address, *node, number, sent_ns));
            }
            then();
            let now = clock_gettime(ClockId::Monotonic);
            // What was missed is missed; two threads stay in their turns.
            while (at.tv_sec, at.tv_nsec) <= (now.tv_sec, now.tv_nsec) {
                at = after(at, every_ns);
            }
            let _ = clock_nanosleep_absolute(ClockId::Monotonic, &at);
        }
    }

    fn hear(&self, note: impl Fn(Note)) {
        let mut buffer = [0; 256];
        while !self.stop.load(Ordering::Relaxed) {
            match self.into.recv(&mut buffer) {
                Ok(frame) => self.take(frame, &note),
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                Err(_) => return,
            }
        }
    }

    /// In the lab an answer is there when the request has left, unless the kernel has put that off.
    fn hear_at_once(&self, note: impl Fn(Note)) {
        let mut buffer = [0; 256];
        while let Some(frame) = self.into.try_recv(&mut buffer) {
            self.take(frame, &note);
        }
    }

    fn take(&self, frame: &[u8], note: impl Fn(Note)) {
        if let Some((node, sent_ns)) = answer(frame, self.address) {
            note(Note::Answered(Answer { node, sent_ns, received_ns: boottime_ns() }));
        }
    }
}

fn request(address: Ipv4Addr, node: u8, number: u16, now_ns: u64) -> [u8; REQUEST_BYTES] {
    let macs = (mac(SERVICE, crate::lab::CLIENT_SLOT), mac(SERVICE, node));
    echo(macs, (CLIENT, address), (IDENTIFIER + u16::from(node), number), now_ns)
}

/// An echo request, from and to these, with this identifier and number.
pub fn echo(
    (from_mac, to_mac): ([u8; 6], [u8; 6]),
    (from, to): (Ipv4Addr, Ipv4Addr),
    (identifier, number): (u16, u16),
    now_ns: u64,
) -> [u8; REQUEST_BYTES] {
    let mut frame = [0; REQUEST_BYTES];
    frame[..6].copy_from_slice(&to_mac);
    frame[6..12].copy_from_slice(&from_mac);
    frame[12..14].copy_from_slice(&[0x08, 0x00]);
    let ip = &mut frame[14..HEADERS];
    ip[0] = 0x45;
    ip[2..4].copy_from_slice(&((REQUEST_BYTES - 14) as u16).to_be_bytes());
    (ip[8], ip[9]) = (64, 1);
    ip[12..16].copy_from_slice(&from.octets());
    ip[16..20].copy_from_slice(&to.octets());
    let sum = checksum(ip);
    ip[10..12].copy_from_slice(&sum.to_be_bytes());
    let icmp = &mut frame[HEADERS..];
    icmp[0] = ECHO_REQUEST;
    icmp[4..6].copy_from_slice(&identifier.to_be_bytes());
    icmp[6..8].copy_from_slice(&number.to_be_bytes());
    icmp[8..16].copy_from_slice(&now_ns.to_be_bytes());
    let sum = checksum(icmp);
    icmp[2..4].copy_from_slice(&sum.to_be_bytes());
    frame
}

/// The node that answers, and when it was asked.
fn answer(frame: &[u8], address: Ipv4Addr) -> Option<(u8, u64)> {
    let (node, identifier, sent_ns) = echo_reply(frame, address)?;
    (identifier == IDENTIFIER + u16::from(node)).then_some((node, sent_ns))
}

/// The node that sent an echo reply, by its MAC address, and the identifier and stamp of the request.
fn echo_reply(frame: &[u8], address: Ipv4Addr) -> Option<(u8, u16, u64)> {
    let fixed: &[u8; REQUEST_BYTES] = frame.first_chunk()?;
    let is_reply = fixed[12..14] == [0x08, 0x00]
        && fixed[14] == 0x45
        && fixed[23] == 1
        && fixed[26..30] == address.octets()
        && fixed[HEADERS] == ECHO_REPLY;
    let (node, identifier) = (fixed[11], u16::from_be_bytes([fixed[HEADERS + 4], fixed[HEADERS + 5]]));
    let sent = fixed[HEADERS + 8..].first_chunk::<8>()?;
    (is_reply && fixed[6..12] == mac(SERVICE, node)).then_some((node, identifier, u64::from_be_bytes(*sent)))
}

/// The internet checksum (RFC 1071).
pub fn checksum(bytes: &[u8]) -> u16 {
    let mut sum: u32 =
        bytes.chunks(2).map(|pair| u32::from(pair[0]) << 8 | u32::from(*pair.get(1).unwrap_or(&0))).sum();
    while sum >> 16 != 0 {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !(sum as u16)
}

fn after(at: Timespec, ns: u64) -> Timespec {
    let total = at.tv_nsec.unsigned_abs() + ns;
    Timespec {
        tv_sec: at.tv_sec + (total / 1_000_000_000).cast_signed(),
        tv_nsec: (total % 1_000_000_000).cast_signed(),
    }
}

/// The address of a lab's first service address, IPv4.
pub fn probed(lab: &Lab) -> Result<Ipv4Addr> {
    let first = lab.spec().addresses.iter().find_map(|address| address.split('/').next()?.parse().ok());
    first.context("the lab has no IPv4 service address")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_what_was_asked_and_not_answered() {
        let longest = |asked: &[u64], answered: &[u64]| {
            longest_ns(&silences(asked, &answered.iter().copied().collect()))
        };
        assert_eq!(longest(&[1, 2, 3, 900, 901], &[1, 2, 3, 900, 901]), 0, "nothing was asked in between");
        assert_eq!(longest(&[1, 2, 3, 4, 5, 6], &[1, 4, 6]), 2);
        assert_eq!(longest(&[1, 2, 3], &[1]), 0, "not over yet");
    }

    #[test]
    fn a_late_answer_is_a_wait_and_a_late_request_is_none() {
        assert_eq!(longest_wait_ns(&[10, 20, 900], &[11, 22, 901]), 2);
        assert_eq!(longest_wait_ns(&[10, 20, 30], &[11, 900, 901]), 880);
        assert_eq!(longest_wait_ns(&[10, 20, 30, 40], &[11, 41]), 21, "two were lost");
        assert_eq!(longest_wait_ns(&[10, 20], &[11]), 1, "not over yet");
    }

    #[test]
    fn an_answer_tells_its_node_and_the_time_of_the_request() {
        let address = Ipv4Addr::new(10, 78, 0, 100);
        let mut frame = request(address, 3, 7, 123_456);
        assert_eq!(answer(&frame, address), None, "a request");
        assert_eq!(checksum(&frame[14..HEADERS]), 0);
        assert_eq!(checksum(&frame[HEADERS..]), 0);
        frame[26..30].copy_from_slice(&address.octets());
        frame[30..34].copy_from_slice(&CLIENT.octets());
        frame[6..12].copy_from_slice(&mac(SERVICE, 3));
        frame[HEADERS] = ECHO_REPLY;
        assert_eq!(answer(&frame, address), Some((3, 123_456)));
        frame[11] = 4;
        assert_eq!(answer(&frame, address), None, "from another machine");
    }
}
