//! The server side of Corosync's client libraries: libcpg, libcmap, libcfg, libquorum and libvotequorum.
//!
//! One thread runs [`Server`]. It alone touches memory that is shared with clients, so a client can delay neither the
//! ring nor the heartbeats. It reaches the ring through [`channel`], and the rest of the daemon through [`Engine`].
//! docs/design/corosync.md has the reasons.
#![deny(unsafe_code)]

mod cfg;
pub mod channel;
mod cluster;
mod cmap;
mod command;
mod cpg;
mod ipc;
mod peers;
mod quorum;
mod server;
mod statistics;
mod sync;
mod sys;
mod validity;
mod votequorum;
mod wire;

pub use crate::command::{Command, CommandError};
pub use crate::ipc::{ListenError, Listeners};
pub use crate::server::{Server, ServerSetup};
pub use crate::statistics::Statistics;
pub use crate::validity::Validity;

/// What the server needs from the daemon, apart from the ring. No method but `kill` waits, because all clients would wait with it.
pub trait Engine {
    /// Asks for [`channel::Update::Statistics`].
    fn request_statistics(&self);
    /// Passes on the quorum device's answer for the view with this epoch. False if the daemon is too busy.
    fn device_vote(&self, epoch: u64, votes: bool) -> bool;
    /// Begins a client's command. The result comes as [`channel::Update::Completed`].
    fn execute(&self, client: u64, command: Command);
    /// Begins the reload that a client on another node has asked for.
    fn reload(&self);
    /// Asks the members to agree on a new view.
    fn renew_view(&self);
    /// Begins a clean shutdown.
    fn shut_down(&self);
    /// Ends the daemon at once, as a crash would.
    fn kill(&self);
    /// Called once in each round of the server's loop.
    fn on_round(&mut self, has_clients: bool);
}
