//! What has happened, counted: a fault that never comes shows nothing.

use crate::adversaries::lease::services::Services;

macro_rules! counted {
    ($($name:ident)*) => {
        /// What is counted.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Met {
            $($name),*
        }

        /// All of them, in the order of the table.
        pub(crate) const ALL: &[Met] = &[$(Met::$name),*];
    };
}

counted! {
    Lost CutFrame Late Duplicate Replay OneWayCut NodeCut Paused Frozen Suspended Killed KilledMidway
    RestartedPinned TableLost Rebooted Replaced ReplacedHolder HandedOver HandedOverLate Released Slewed
    RunHeldUp RunOutlivedView DaemonHeldUp OldLife Stale Ended Granted Counted Proposed OfferedAgain
    Announced Installed Carried Alone WaitShortened Opened TakenOver TakenFromFrozen TakenFromSuspended
    TakenFromCut TakenFromKilled Minority NineNodes ThreeLinks
}

/// The counts.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    counts: [u64; ALL.len()],
    /// Histories run.
    pub(crate) histories: u64,
    /// Those with a takeover.
    pub(crate) with_takeover: u64,
    /// Those that interleave word by word.
    pub(crate) interleaved: u64,
    /// What services have met.
    pub(crate) services: Services,
    /// Installations of views before, in and after a change of votes.
    pub(crate) changed: [u64; 3],
}

impl Tally {
    pub(crate) const fn new() -> Self {
        Self {
            counts: [0; ALL.len()],
            histories: 0,
            with_takeover: 0,
            interleaved: 0,
            services: Services::NONE,
            changed: [0; 3],
        }
    }

    pub(crate) fn met(&mut self, met: Met) {
        self.counts[met as usize] += 1;
    }

    pub(crate) fn of(&self, met: Met) -> u64 {
        self.counts[met as usize]
    }

    pub(crate) fn add(&mut self, other: &Self) {
        for (count, more) in self.counts.iter_mut().zip(other.counts) {
            *count += more;
        }
        self.histories += other.histories;
        self.with_takeover += other.with_takeover;
        self.interleaved += other.interleaved;
        self.services.add(&other.services);
        self.changed.iter_mut().zip(other.changed).for_each(|(sum, more)| *sum += more);
    }
}
