//! Deterministic simulations. Everything here is a test; tests/README.md says how to run and replay one.
//!
//! [`world`] runs the shipped machines of `ringbeat_core::node` on a model of the kernel, the network, disks and agents.
//! [`cluster`] and [`stack`] are its two series of histories. The [`adversaries`] test one protocol each in ways that it cannot, with the same clock,
//! event queue, lease table and seeds.
#![cfg(test)]

mod adversaries;
mod clock;
mod cluster;
mod exemptions;
mod invariants;
mod kernel;
mod known_seeds;
mod mutations;
mod node_rules;
mod queue;
mod runner;
mod splitmix;
mod stack;
mod table;
mod tally;
mod world;
