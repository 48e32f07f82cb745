//! Reads the cells from a thread of normal priority, in a way that no real-time thread can wait for.

use std::collections::BTreeMap;
use std::mem::offset_of;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};

use ringbeat_common::histogram::Histogram;
use ringbeat_common::limits::cell;
use ringbeat_common::maps::{Counters, Trips, Watches};
use ringbeat_common::watch::Watch;

use crate::sys::clock::boot_ns;
use crate::sys::mapped::Mapped;

/// The totals of one peer on one link.
#[derive(Clone, Copy)]
pub struct CellSample {
    /// When they were read.
    pub time_ns: u64,
    /// The frames.
    pub counters: Counters,
    /// The round trips.
    pub round_trip: Histogram,
    /// The last proof of life; 0 for none.
    pub heard_ns: u64,
    /// Since when a probe waits for a proof; 0 if none does.
    pub unanswered_ns: u64,
    /// The longest time between two proofs that has ended since the last sample.
    pub silence_max_ns: u64,
}

/// The kernel's maps.
#[derive(Clone)]
pub struct MappedCells {
    pub(super) watches: Arc<Mapped<Watches>>,
    pub(super) counters: Arc<Mapped<Counters>>,
    pub(super) trips: Arc<Mapped<Trips>>,
}

/// By cell: the copies that the socket plane's thread makes twice a second. It skips a turn rather than wait for the lock.
pub type CopiedCells = Mutex<BTreeMap<usize, CellSample>>;

/// The cells of either plane.
#[derive(Clone)]
pub enum CellReader {
    /// Of the kernel's programs.
    Kernel(MappedCells),
    /// Of the socket plane.
    Socket(Arc<CopiedCells>),
}

impl CellReader {
    /// Takes the longest silence away, so only one thread may call it.
    pub fn sample(&self, link: u8, slot: u8) -> Option<CellSample> {
        let index: usize = cell(link, slot);
        match self {
            Self::Kernel(maps) => {
                let watch = |field: usize| {
                    maps.watches.word(0, index * size_of::<Watch>() + field).load(Ordering::Relaxed)
                };
                let longest =
                    maps.trips.word(index, offset_of!(Trips, silence) + offset_of!(Histogram, max_ns));
                Some(CellSample {
                    time_ns: boot_ns(),
                    heard_ns: watch(offset_of!(Watch, heard_ns)),
                    unanswered_ns: watch(offset_of!(Watch, unanswered_ns)),
                    counters: maps.counters.copy(index),
                    round_trip: maps.trips.copy(index).round_trip,
                    silence_max_ns: longest.swap(0, Ordering::Relaxed),
                })
            }
            Self::Socket(copies) => {
                let mut copies = copies.lock().unwrap_or_else(PoisonError::into_inner);
                let copy: &mut CellSample = copies.get_mut(&index)?;
                let sample: CellSample = *copy;
                copy.silence_max_ns = 0;
                Some(sample)
            }
        }
    }

    /// See [`Counters::transit_ns`]; 0 before the first answer.
    pub fn transit_ns(&self, link: u8, slot: u8) -> u64 {
        match self {
            Self::Kernel(maps) => maps.counters.copy(cell(link, slot)).transit_ns,
            Self::Socket(copies) => {
                let copies = copies.lock().unwrap_or_else(PoisonError::into_inner);
                copies.get(&cell(link, slot)).map_or(0, |copy| copy.counters.transit_ns)
            }
        }
    }

    /// All histograms of a cell, if they are in the kernel's maps.
    pub fn trips(&self, link: u8, slot: u8) -> Option<Trips> {
        let Self::Kernel(maps) = self else { return None };
        Some(maps.trips.copy(cell(link, slot)))
    }
}
