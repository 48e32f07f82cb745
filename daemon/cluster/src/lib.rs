//! Corosync's job as pure state machines: inputs and the time go in, outputs come out.
//!
//! **The contract of the driver, for every machine in this crate:** hand over one input with `handle(input, now_ns)`,
//! then take `poll_output()` until it gives `None`; hand over everything that is waiting, and then, if
//! `next_timeout()` is not after `now_ns`, `Input::Timeout`; then sleep until something comes or until
//! `next_timeout()`. Nothing else is asked, and no other order is needed.
//!
//! * Times are ns of `CLOCK_BOOTTIME`, the clock of the kernel's stamps. `now_ns` never goes back.
//! * A timer fires on `Input::Timeout`. A driver that woke up late finds older news in its queues, and the news
//!   come first: what has recovered in the meantime is not told as lost. Only membership checks its timers after every input.
//! * The same inputs at the same times give the same outputs, on any machine.
//!
//! | machine | in | out |
//! |---|---|---|
//! | [`detector::Detector`] | the kernel's cell events, own carrier, accepted incarnations | what is told of peers and links |
//! | [`discovery::Discovery`] | announcements of nodes that no file lists | the node list to keep, announcements |
//! | [`handshake::Handshake`] | frames of user space, nonces | frames, accepted incarnations, duplicates |
//! | [`keyring::Keyring`] | the keys that this node holds, what others say of theirs | what to say, whom a key change would part |
//! | [`membership::Membership`] | the own row, messages, epochs on disk | views to announce and install, messages |
//! | [`quorum::Quorum`] | installed views, what their members bring, a quorum device | whether a view is quorate, and why |
//! | [`state::Replica`] | what the ring delivers, proposals, what the disk has | changes in one order, what is to be on disk |
//!
//! Deliberately not here: clocks, randomness, sockets, files, threads, tables without order. This crate's
//! clippy.toml forbids them. No resources either: these machines say what was seen and who is in; `ringbeat-core` decides what runs where.
#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod cpg;
pub mod detector;
pub mod discovery;
pub mod drift;
pub mod handshake;
pub mod keyring;
pub mod limits;
pub mod membership;
#[doc(hidden)]
pub mod mutation;
pub mod path;
pub mod pause;
pub mod probing;
pub mod protocol;
pub mod quorum;
pub mod slab;
pub mod slots;
pub mod srp;
pub mod state;
pub mod timers;
pub mod told;
