//! What stands on views, lease and ring: process groups in this simulation, the state and failover in `../stack`.
//!
//! Both have one world with the same faults, clocks and network. What differs is in `crate::upper`: its types, and what a
//! daemon makes of what the ring and membership tell it.

use bytes::Bytes;
use ringbeat_common::view::View;
use ringbeat_core::quorum::Verdict;
use ringbeat_core::{srp, state};

use crate::upper::{Happening, Part};

/// What a [`World`](crate::world::World) does beyond what both simulations have in common.
pub(crate) trait Above {
    /// What a daemon of this node begins with.
    fn part(&mut self, slot: u8) -> Part;

    /// That daemon is in its place, and has said nothing yet.
    fn begins(&mut self, _slot: u8) {}

    fn happens(&mut self, event: Happening);

    /// The ring has delivered something.
    fn delivered(&mut self, slot: u8, from: u8, bytes: Bytes);

    fn transitional(&mut self, slot: u8, members: u64);

    fn regular(&mut self, slot: u8, view: View);

    /// What follows from one thing that the ring has told.
    fn follows(&mut self, _slot: u8) {}

    /// Hands the ring what waits, if there is room.
    fn send_more(&mut self, slot: u8);

    /// The main loop orders something of the ring.
    fn order_ring(&mut self, slot: u8, input: srp::Input);

    /// The main loop hands something to the store.
    fn order_store(&mut self, _slot: u8, _input: state::Input) {}

    /// The installed view has quorum, or has none.
    fn judged(&mut self, _slot: u8, _verdict: &Verdict) {}

    /// The daemon has died.
    fn died(&mut self, _slot: u8) {}

    /// The machine is off.
    fn crashed(&mut self, _slot: u8) {}

    /// Something has happened in a node's kernel.
    fn looked_at(&mut self, _slot: u8) {}

    /// Nothing more goes wrong.
    fn calmed(&mut self) {}

    /// Heartbeats are wanted: somebody lives on a lease.
    fn beats(&self) -> bool;

    /// What is still to come of it in the end.
    fn missing(&self) -> Option<String>;
}
