//! Logs frames through aya-log while `ringbeat trace` runs.
//!
//! It runs after the verdict and reads the packet again, so that the work on a frame keeps nothing for it. While no
//! command traces, a packet costs one load and one comparison.

use aya_ebpf::btf_maps::Array;
use aya_ebpf::macros::btf_map;
use aya_log_ebpf::macro_support::{
    AYA_LOGS, Argument as _, DisplayHint, Field, Header, Level, LogValueLength,
};
use ringbeat_common::drops::Drop;
use ringbeat_common::frame::{Frame, Kind};
use ringbeat_common::maps::ipv4_key;
use ringbeat_common::trace::{RATE_WINDOW_NS, RECORD_BYTES, TRACE_WORDS, TraceRecord, Verdict, word};

use crate::heartbeat::{DESTINATION, SOURCE};
use crate::ingress::Ingress;
use crate::packet::{self, Bytes, Place};
use crate::{atomic, clock};

/// Room for a record and aya-log's header.
const ENTRY_BYTES: usize = RECORD_BYTES + 40;

/// See [`word`].
#[btf_map]
static TRACE: Array<u64, TRACE_WORDS> = Array::new();

/// What a program has done with a packet. Unlike an enum it has no undefined bytes, whose copy the verifier would refuse.
#[derive(Clone, Copy)]
pub(crate) struct FrameResult {
    verdict: Verdict,
    pub(crate) is_refused: bool,
    reason: u8,
    link: u8,
}

impl FrameResult {
    #[inline(always)]
    pub(crate) const fn refused(verdict: Verdict, reason: Drop, link: u32) -> Self {
        Self { verdict, is_refused: true, reason: reason as u8, link: link as u8 }
    }
}

impl From<Verdict> for FrameResult {
    #[inline(always)]
    fn from(verdict: Verdict) -> Self {
        Self { verdict, is_refused: false, reason: 0, link: 0 }
    }
}

/// Logs a packet that has been through a program, if it is a frame that a command asks for.
///
/// Each program gives another number, and so has its own copy of aya-log's encoder, which the compiler then inlines. The
/// stack has no room for a call on Linux 6.1.
#[inline(always)]
pub(crate) fn frame<const PROGRAM: u8>(ctx: &impl Ingress, result: FrameResult) {
    if load(word::UNTIL_NS) != 0 {
        log::<PROGRAM>(ctx.bytes(), result);
    }
}

#[inline(always)]
fn log<const PROGRAM: u8>(bytes: impl Bytes, result: FrameResult) -> Option<()> {
    let verdict: Verdict = result.verdict;
    let now_ns: u64 = clock::now_ns();
    if now_ns > load(word::UNTIL_NS) {
        store(word::UNTIL_NS, 0);
        return None;
    }
    let place: Place = packet::locate(bytes)?;
    let mut record: TraceRecord = TraceRecord::of(&shown_words(bytes, place)?, verdict);
    // An answer from tc ingress passes the sending program too, and has been logged with its probe.
    let is_answer: bool = record.kind == Kind::Answer as u8 || record.kind == Kind::TestAnswer as u8;
    if verdict == Verdict::Sent && is_answer {
        return None;
    }
    if result.is_refused {
        (record.reason, record.link) = (result.reason, result.link);
    }
    let peer: u8 = if verdict.faces_peer() { record.target } else { record.sender };
    let is_wanted: bool =
        has(word::VERDICTS, verdict as u8) && has(word::LINKS, record.link) && has(word::PEERS, peer);
    if !is_wanted || !is_within_rate(now_ns) {
        return None;
    }
    record.now_ns = now_ns;
    record.address = match (place.ipv6, verdict.faces_peer()) {
        (true, true) => bytes.read(place.ip + DESTINATION[1])?,
        (true, false) => bytes.read(place.ip + SOURCE[1])?,
        (false, true) => ipv4_key(bytes.read(place.ip + DESTINATION[0])?),
        (false, false) => ipv4_key(bytes.read(place.ip + SOURCE[0])?),
    };
    // SAFETY: a record is so many bytes of integers, without padding.
    let memory: &[u8; RECORD_BYTES] = unsafe { &*(&raw const record).cast() };
    log_hex::<PROGRAM>(memory)
}

/// Logs what aya-log's `info!("{:x}", bytes)` does.
///
/// That macro hides the size of its entry from the compiler. A verifier that merges paths then finds no constant for the
/// ring buffer, and needs seconds instead of milliseconds at each start.
#[inline(always)]
fn log_hex<const PROGRAM: u8>(bytes: &[u8]) -> Option<()> {
    let header = Header::new("", Level::Info, "", "", 0, 2)?;
    let ((hint_kind, hint), (kind, value)) = (DisplayHint::LowerHex.as_argument(), bytes.as_argument());
    let (hint, value) = (Field::new(hint_kind, hint)?, Field::new(kind, value)?);
    let mut entry = AYA_LOGS.reserve_bytes(ENTRY_BYTES, 0)?;
    // The entry begins with its used length.
    let mut length: usize = size_of::<LogValueLength>();
    let mut append = |part: &[u8]| {
        entry.get_mut(length..length + part.len())?.copy_from_slice(part);
        length += part.len();
        Some(())
    };
    let is_whole: bool = header.with_bytes(&mut append).is_some()
        && hint.with_bytes(&mut append).is_some()
        && value.with_bytes(&mut append).is_some();
    match entry.first_chunk_mut().filter(|_| is_whole) {
        Some(start) => {
            *start = (length as LogValueLength).to_ne_bytes();
            entry.submit(0);
        }
        None => entry.discard(0),
    }
    Some(())
}

/// The frame, with zeros in the words that no record has. The stack has no room for a second whole one.
#[inline(always)]
fn shown_words(bytes: impl Bytes, place: Place) -> Option<Frame> {
    // Direct reads go byte by byte. Without the barrier the compiler would spill all bytes before it joins any.
    let at = |index: usize| bytes.read::<u64>(place.udp + 8 + 8 * index).map(core::hint::black_box);
    Some(Frame([at(0)?, 0, 0, at(3)?, 0, 0, at(6)?, 0, 0, 0, at(10)?, at(11)?, at(12)?, 0, 0]))
}

/// Counts a frame. CPUs that race at the start of a second may let a few more through.
#[inline(always)]
fn is_within_rate(now_ns: u64) -> bool {
    count(word::MATCHED);
    if now_ns.wrapping_sub(load(word::WINDOW_NS)) >= RATE_WINDOW_NS {
        store(word::WINDOW_NS, now_ns);
        store(word::IN_WINDOW, 0);
    }
    count(word::IN_WINDOW);
    load(word::IN_WINDOW) <= load(word::RATE)
}

#[inline(always)]
fn has(set: u32, member: u8) -> bool {
    load(set) >> (member & 63) & 1 == 1
}

/// No other memory depends on these words, so they need no barrier.
#[inline(always)]
fn load(index: u32) -> u64 {
    // SAFETY: a valid map value.
    TRACE.get_ptr(index).map_or(0, |value| unsafe { value.read_volatile() })
}

#[inline(always)]
fn store(index: u32, new: u64) {
    if let Some(value) = TRACE.get_ptr_mut(index) {
        // SAFETY: a valid map value.
        unsafe { value.write_volatile(new) };
    }
}

#[inline(always)]
fn count(index: u32) {
    if let Some(value) = TRACE.get_ptr_mut(index) {
        // SAFETY: a valid map value; the add is atomic.
        unsafe { atomic::add(value, 1) };
    }
}
