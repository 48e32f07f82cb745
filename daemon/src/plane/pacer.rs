//! The probe thread's side of the kernel's pacer. The thread sends every probe that the pacer does not.

use std::mem::offset_of;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};

use ringbeat_common::limits::SLOTS_MAX;
use ringbeat_common::pacing::{PacerState, ProbeTemplate, TEMPLATE_FRESH_NS};

use super::attach::InterfaceProgram;
use super::kernel::KernelPlane;
use super::pacer_loop::{LoopError, LoopSettings, PacerLoop};
use crate::sys::mapped::Mapped;

/// Longer intervals cost the thread nothing worth saving.
const INTERVAL_MAX_NS: u64 = 20_000_000;
/// The thread renews the templates this often.
const RENEWAL_NS: u64 = 200_000_000;
/// It does so this long after a beat, so that its probe does not overtake the pacer's.
const RENEWAL_LAG_NS: u64 = 100_000;
/// A loop without beats gets a new frame after the first time, and is made anew after the second.
const INJECT_NS: u64 = 100_000_000;
const REOPEN_NS: u64 = 10_000_000_000;

/// `PACER` and `TEMPLATES`.
pub struct PacerMaps {
    state: Mapped<PacerState>,
    templates: Mapped<ProbeTemplate>,
}

impl PacerMaps {
    pub(super) fn new(state: Mapped<PacerState>, templates: Mapped<ProbeTemplate>) -> Self {
        let maps = Self { state, templates };
        maps.set(offset_of!(PacerState, generation), 0);
        maps
    }

    /// The pacer's last beat.
    pub fn beat_ns(&self) -> u64 {
        self.state.word(0, offset_of!(PacerState, beat_ns)).load(Ordering::Relaxed)
    }

    pub(super) fn leader_ns(&self) -> u64 {
        self.state.word(0, offset_of!(PacerState, leader_ns)).load(Ordering::Relaxed)
    }

    fn learned_ns(&self, cell: usize) -> &AtomicU64 {
        self.templates.word(cell, offset_of!(ProbeTemplate, learned_ns))
    }

    fn set(&self, offset: usize, value: u64) {
        self.state.word(0, offset).store(value, Ordering::Release);
    }
}

/// Keeps a loop running.
pub(super) struct KernelPacer {
    maps: Arc<PacerMaps>,
    /// None if the kernel does not pace.
    programs: Option<Arc<[InterfaceProgram; 2]>>,
    running: Option<PacerLoop>,
    opening: Option<JoinHandle<Result<Option<PacerLoop>, LoopError>>>,
    opened_ns: u64,
    injected_ns: u64,
    skipped: u64,
}

impl KernelPacer {
    /// It needs the BPF timer, which reports a missed beat.
    pub(super) fn new(plane: &KernelPlane, is_wanted: Option<bool>) -> Self {
        let programs = plane
            .gates
            .program("pacer_beat")
            .and_then(|beat| Ok([beat, plane.gates.program("pacer_queue")?]));
        let programs =
            programs.inspect_err(|why| tracing::debug!(why, "the kernel cannot pace the heartbeats"));
        Self {
            maps: Arc::clone(&plane.pacer),
            programs: programs
                .ok()
                .filter(|_| plane.gates.has_timer && is_wanted == Some(true))
                .map(Arc::new),
            running: None,
            opening: None,
            opened_ns: 0,
            injected_ns: 0,
            skipped: 0,
        }
    }

    /// Gives the pacer its cells, each with whether it is this node's turn. Returns whether it beats.
    pub(super) fn update(
        &mut self,
        wanted: Option<LoopSettings>,
        cells: impl Iterator<Item = (usize, bool)>,
        now_ns: u64,
    ) -> bool {
        self.follow(wanted.filter(|it| it.interval_ns <= INTERVAL_MAX_NS), now_ns);
        let Some(running) = &self.running else { return false };
        let mut count: usize = 0;
        for (cell, is_own) in cells {
            self.maps.set(
                offset_of!(PacerState, cells) + count * size_of::<u64>(),
                cell as u64 + u64::from(is_own) * PacerState::OWN_TURN,
            );
            count += 1;
        }
        self.maps.set(offset_of!(PacerState, count), count as u64);
        let LoopSettings { interval_ns, is_ipv6 } = running.settings;
        if now_ns > self.maps.beat_ns().max(self.injected_ns) + INJECT_NS {
            self.injected_ns = now_ns;
            (0..SLOTS_MAX).for_each(|cell| self.maps.learned_ns(cell).store(0, Ordering::Relaxed));
            self.maps.set(offset_of!(PacerState, interval_ns), interval_ns);
            self.maps.set(offset_of!(PacerState, family), is_ipv6.into());
            self.maps.set(offset_of!(PacerState, generation), now_ns);
            running.inject(now_ns);
        }
        self.maps.beat_ns() > self.opened_ns && now_ns < self.maps.beat_ns() + interval_ns + interval_ns / 2
    }

    /// Whether a cell's template lasts beyond the next renewal.
    pub(super) fn covers(&self, cell: usize, now_ns: u64) -> bool {
        now_ns < self.maps.learned_ns(cell).load(Ordering::Relaxed) + TEMPLATE_FRESH_NS
    }

    /// The beats that the loop has missed since the last call, and those that are overdue.
    pub(super) fn take_skipped(&mut self, now_ns: u64) -> u64 {
        let Some(interval_ns) = self.running.as_ref().map(|it| it.settings.interval_ns) else { return 0 };
        let skipped: u64 = self.maps.state.word(0, offset_of!(PacerState, skipped)).load(Ordering::Relaxed);
        skipped - std::mem::replace(&mut self.skipped, skipped)
            + now_ns.saturating_sub(self.maps.beat_ns() + interval_ns) / interval_ns
    }

    /// When the thread has to wake, if all cells are covered.
    pub(super) fn renewal_ns(&self, interval_ns: u64) -> u64 {
        self.maps.beat_ns() + RENEWAL_NS / interval_ns * interval_ns + RENEWAL_LAG_NS
    }

    /// Another thread opens and closes loops.
    fn follow(&mut self, wanted: Option<LoopSettings>, now_ns: u64) {
        match self.opening.take_if(|it| it.is_finished()).map(JoinHandle::join) {
            Some(Ok(Ok(opened))) => (self.running, self.opened_ns) = (opened, now_ns),
            Some(_) => self.programs = None,
            None => {}
        }
        let is_dead = self.running.is_some() && now_ns > self.maps.beat_ns().max(self.opened_ns) + REOPEN_NS;
        let is_due =
            self.opening.is_none() && (is_dead || self.running.as_ref().map(|it| it.settings) != wanted);
        let Some(programs) = self.programs.as_ref().filter(|_| is_due).cloned() else { return };
        self.maps.set(offset_of!(PacerState, generation), 0);
        let before: Option<PacerLoop> = self.running.take();
        let open = move || {
            drop(before);
            let opened = wanted.map(|it| PacerLoop::open(it, &programs)).transpose();
            match &opened {
                Ok(Some(_)) => tracing::info!("the kernel paces the heartbeats"),
                Ok(None) => {}
                Err(error) => {
                    tracing::info!(%error, "a thread paces the heartbeats; the kernel needs CAP_SYS_ADMIN and the modules veth and sch_tbf")
                }
            }
            opened
        };
        self.opening =
            thread::Builder::new().name("ringbeat-pacer".to_owned()).stack_size(256 << 10).spawn(open).ok();
        self.programs.take_if(|_| self.opening.is_none());
    }
}
