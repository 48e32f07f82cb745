//! Failover, fencing and the node as pure state machines, on the protocols of `ringbeat-cluster` and the plans of `ringbeat-policy`.
//!
//! They are driven as [those protocols](ringbeat_cluster) are, and use no clock, randomness, socket, file or thread either.
//!
//! | machine | in | out |
//! |---|---|---|
//! | [`fencing::Fencing`] | whom to fence, what devices say | orders for devices, who is fenced |
//! | [`failover::Failover`] | views, ordered messages, the desired state, what actions came to | orders for all, actions for this node |
//! | those of [`node`] | all that reaches one of the daemon's threads | what that thread has to do |
#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod failover;
pub mod fencing;
#[doc(hidden)]
pub mod mutation;
pub mod node;
mod work;
