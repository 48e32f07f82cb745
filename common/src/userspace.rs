//! The steps of the BPF programs for one thread that owns its cells: the socket datapath, and the simulator.
//!
//! The programs take the same steps with compare-and-swap, because several processors run them at once.

use core::cell::Cell;

use crate::event::{Event, LEASE_CELL};
use crate::frame::Frame;
use crate::lease::{self, LEASE_WORDS, Words};
use crate::watch::{Watch, after_proof, state};

/// A peer has proved that it is alive. Returns the event, if the state of its cell has changed.
pub fn hear(watch: &mut Watch, cell: usize, frame: &Frame, now_ns: u64) -> Option<Event> {
    let before = *watch;
    watch.heard_ns = now_ns;
    watch.unanswered_ns = 0;
    watch.state = after_proof(before.state, frame.flags(), frame.daemon_age_us());
    (watch.state != before.state).then(|| Event {
        incarnation: frame.incarnation(),
        daemon_age_us: frame.daemon_age_us(),
        flags: frame.flags().into(),
        ..change(&before, watch.state, cell, now_ns)
    })
}

/// The timer's step for one cell. Returns the event if the peer is late, and else lowers `next_ns` to its deadline.
pub fn expire(
    watch: &mut Watch,
    cell: usize,
    credit_ns: u64,
    now_ns: u64,
    next_ns: &mut u64,
) -> Option<Event> {
    let before = Some(*watch).filter(Watch::is_asked)?;
    if !watch.is_late(now_ns, credit_ns) {
        *next_ns = watch.expires_ns(credit_ns).min(*next_ns);
        return None;
    }
    watch.state &= !state::HEARD;
    Some(Event { by_timer: 1, credit_ns, ..change(&before, watch.state, cell, now_ns) })
}

fn change(before: &Watch, to: u64, cell: usize, stamp_ns: u64) -> Event {
    let Watch { state: from, heard_ns, unanswered_ns, .. } = *before;
    Event { stamp_ns, cell: cell as u32, from, to, heard_ns, unanswered_ns, ..Event::default() }
}

/// The event that follows [`lease::Counted::Gained`].
pub fn lease_gained(table: &impl Words, generation: u64, stamp_ns: u64) -> Event {
    let heard_ns = lease::until_us(table) * 1000;
    Event { stamp_ns, cell: LEASE_CELL, to: 1, heard_ns, incarnation: generation, ..Event::default() }
}

/// The timer's step for the lease. Returns the event if it has just expired.
pub fn lease_lapsed(table: &impl Words, stamp_ns: u64) -> Option<Event> {
    let (heard_ns, incarnation) = (lease::lapsed(table, stamp_ns)? * 1000, table.load(lease::GENERATION));
    Some(Event {
        stamp_ns,
        cell: LEASE_CELL,
        by_timer: 1,
        from: 1,
        heard_ns,
        incarnation,
        ..Event::default()
    })
}

/// A lease table that no other thread uses. The default is that of a boot.
#[derive(Debug)]
pub struct LocalTable([Cell<u64>; LEASE_WORDS]);

impl Default for LocalTable {
    fn default() -> Self {
        let table = Self([const { Cell::new(0) }; LEASE_WORDS]);
        lease::adopt_closed(&table);
        table
    }
}

impl Words for LocalTable {
    fn load(&self, at: usize) -> u64 {
        self.0[at].get()
    }

    fn store(&self, at: usize, value: u64) {
        self.0[at].set(value);
    }

    fn swap_if(&self, at: usize, old: u64, new: u64) -> bool {
        let is_old = self.0[at].get() == old;
        if is_old {
            self.0[at].set(new);
        }
        is_old
    }
}
