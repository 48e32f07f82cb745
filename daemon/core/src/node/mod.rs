//! A whole node: the protocol machines, wired together in the order that keeps the cluster safe.
//!
//! Three threads run four machines. A thread feeds a machine, takes `poll_output()` until it gives none, and carries out the
//! outputs in their order. The simulator drives the same machines.
//!
//! | machine | contains |
//! |---|---|
//! | [`supervisor::Supervisor`] | detector, handshake, keys, membership, lease and gates, watchdog, shutdown |
//! | [`floating::FloatingIps`] | floating IPs of both kinds; in the supervisor's thread |
//! | [`replication::Replication`] | ring, process groups, the replica of the cluster configuration |
//! | [`controller::Controller`] | failover, running actions, fencing and unfencing |
//!
//! They log through `tracing`, which has no effect on their outputs.

pub mod admin;
pub mod controller;
pub mod floating;
pub mod messages;
pub mod reload;
pub mod replication;
pub mod restart;
pub mod state_files;
pub mod supervisor;
