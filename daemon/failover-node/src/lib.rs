//! The failover thread as one machine, [`node::FailoverNode`], and the conversions between the controller, the agents and the
//! control socket.
//!
//! Like the core it has no I/O and reads no clock. It is a crate of its own because the core must not depend on the types of
//! agents or of the control socket.

pub mod client_networks;
pub mod descriptions;
mod device_monitor;
mod device_turns;
pub mod events;
mod failures;
mod faults;
mod fencing_test;
pub mod health;
pub mod known;
pub mod legacy;
pub mod looks;
pub mod members;
pub mod node;
pub mod operations;
pub mod orders;
pub mod outcomes;
mod outlet_tests;
pub mod pauses;
mod released_faults;
pub mod released_status;
pub mod report;
pub mod requests;
pub mod scripts;
pub mod trial;
