//! Simulations of one protocol each, in which an adversary does whatever the layers below are allowed to do.

mod detector;
mod discovery;
mod lease;
pub(crate) mod state;
mod unfence;
