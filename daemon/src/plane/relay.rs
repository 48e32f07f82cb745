//! Heartbeats of a link on which the kernel programs are not attached, or do not see them.
//!
//! The frame comes and goes by the link's socket, and the daemon runs the same programs over it (`BPF_PROG_TEST_RUN`). So
//! one link can fall back while the others keep XDP, and there is still one table of peers and one lease.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use ringbeat_common::drops::Drop;
use ringbeat_common::frame::{FRAME_BYTES, Frame};
use ringbeat_common::maps::Drops;
use ringbeat_mailbox::Wake;
use rustix::event::{PollFd, PollFlags, poll};

use super::attach::InterfaceProgram;
use super::inbox::{self, DatagramQueue};
use super::link::SharedLink;
use super::link_set::LinkSet;
use super::table::Outcome;
use super::{Mode, PlaneLink};
use crate::sys::bpf;
use crate::sys::mapped::Mapped;
use crate::sys::realtime::{self, PROBE_PRIORITY};

/// Ethernet, IPv4 and UDP.
const HEADER_BYTES: usize = 14 + 20 + 8;
const TC_REDIRECT: u32 = 7;
const TC_NEXT: u32 = u32::MAX;

/// The two ends of a link as programs, and the thread that reads the links without XDP.
#[derive(Debug)]
pub struct FrameRelay {
    /// The XDP program.
    pub heartbeat: InterfaceProgram,
    /// The same for tc ingress. It also takes relayed frames: a test run of an XDP program is slow before Linux 5.16.
    pub classifier: InterfaceProgram,
    /// The tc program that completes probes.
    pub egress: InterfaceProgram,
    drops: Arc<Mapped<Drops>>,
    queue: DatagramQueue,
    /// Wakes the thread, once there is one.
    nudge: OnceLock<Wake>,
    is_reading: AtomicBool,
}

impl FrameRelay {
    pub(super) fn new(
        heartbeat: InterfaceProgram,
        classifier: InterfaceProgram,
        egress: InterfaceProgram,
        drops: Arc<Mapped<Drops>>,
    ) -> Self {
        let (queue, nudge, is_reading) = (DatagramQueue::default(), OnceLock::new(), AtomicBool::new(false));
        Self { heartbeat, classifier, egress, drops, queue, nudge, is_reading }
    }

    /// Does with a frame what XDP would have done on arrival.
    pub fn receive(&self, link: &PlaneLink, frame: &Frame) -> Outcome {
        if frame.link() != link.id {
            let offset = Drop::WrongLink as usize * size_of::<u64>();
            self.drops.word(usize::from(link.id), offset).fetch_add(1, Ordering::Relaxed);
            return Outcome::Dropped;
        }
        match run(&self.classifier, link.port, frame) {
            Ok((TC_REDIRECT, answer)) => Outcome::Answer(answer),
            Ok((TC_NEXT, _)) => Outcome::Handshake,
            Ok(_) => Outcome::Taken,
            Err(_) => Outcome::Dropped,
        }
    }

    /// Completes a probe as the tc program would on departure; none if it is not to be sent.
    pub fn complete(&self, link: &PlaneLink, probe: &Frame) -> Option<Frame> {
        let (verdict, probe) = run(&self.egress, link.port, probe).ok()?;
        (verdict == TC_NEXT).then_some(probe)
    }

    /// Whether the thread reads a link in this mode. The main loop reads all others.
    pub fn reads(&self, mode: Mode) -> bool {
        mode == Mode::Socket && self.is_reading.load(Ordering::Acquire)
    }

    /// What the thread has for the main loop.
    pub const fn queue(&self) -> &DatagramQueue {
        &self.queue
    }

    /// A link has changed. The thread starts with the first link that needs it; `wake` is the main loop's.
    pub fn follow(self: &Arc<Self>, links: &Arc<LinkSet>, wake: &Wake, realtime: bool) -> io::Result<()> {
        if let Some(nudge) = self.nudge.get() {
            nudge.signal();
            return Ok(());
        }
        let needs_it = |link: &Arc<SharedLink>| {
            link.binding().datapath.mode == Mode::Socket && link.binding().sockets.is_some()
        };
        if !links.links().iter().any(needs_it) {
            return Ok(());
        }
        let _ = self.nudge.set(Wake::new()?);
        let (relay, links, wake) = (Arc::clone(self), Arc::clone(links), wake.clone());
        std::thread::Builder::new().name("ringbeat-relay".to_owned()).stack_size(256 << 10).spawn(
            move || {
                if realtime && let Err(error) = realtime::enter(PROBE_PRIORITY) {
                    tracing::info!(%error, "links without XDP are read with normal scheduling");
                }
                relay.read_links(&links, &wake);
            },
        )?;
        self.is_reading.store(true, Ordering::Release);
        Ok(())
    }

    fn read_links(&self, links: &LinkSet, wake: &Wake) {
        let Some(nudge) = self.nudge.get() else { return };
        loop {
            nudge.clear();
            let with_sockets = |link: &Arc<SharedLink>| {
                let binding = link.binding();
                Some((
                    link.plane(),
                    binding.sockets.clone().filter(|_| binding.datapath.mode == Mode::Socket)?,
                ))
            };
            let read: Vec<_> = links.links().iter().filter_map(with_sockets).collect();
            let sockets = read.iter().flat_map(|(_, sockets)| sockets.all());
            let mut polled = vec![PollFd::new(nudge, PollFlags::IN)];
            polled.extend(sockets.map(|socket| PollFd::from_borrowed_fd(socket, PollFlags::IN)));
            while polled[0].revents().is_empty() {
                let _ = poll(&mut polled, None);
                for (link, sockets) in &read {
                    inbox::drain(
                        sockets,
                        |frame| self.receive(link, frame),
                        |it| self.queue.push(link.id, it),
                    );
                }
                if !self.queue.is_empty() {
                    wake.signal();
                }
            }
        }
    }
}

/// Wraps the frame in the headers that the programs look for, and runs one. Returns the verdict and the frame afterwards.
fn run(program: &InterfaceProgram, port: u16, frame: &Frame) -> io::Result<(u32, Frame)> {
    let mut packet = [0; HEADER_BYTES + FRAME_BYTES];
    let mut put = |at: usize, value: u16| packet[at..at + 2].copy_from_slice(&value.to_be_bytes());
    put(12, libc::ETH_P_IP as u16);
    // Version and header length; total length; protocol.
    put(14, 0x4500);
    put(16, (20 + 8 + FRAME_BYTES) as u16);
    put(22, libc::IPPROTO_UDP as u16);
    // Destination port; length.
    put(36, port);
    put(38, (8 + FRAME_BYTES) as u16);
    packet[HEADER_BYTES..].copy_from_slice(&frame.to_bytes());
    let verdict = bpf::run(program.fd(), &mut packet)?;
    Ok((verdict, Frame::from_bytes(&packet[HEADER_BYTES..]).ok_or(io::ErrorKind::InvalidData)?))
}
