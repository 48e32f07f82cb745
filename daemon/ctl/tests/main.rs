//! The command, against a mock daemon and mock nodes.

mod command;
mod desired;
mod import;
mod limits;
mod setup;
