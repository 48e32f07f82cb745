//! The command, against a mock daemon and mock nodes.

mod command;
mod desired;
mod import;
mod import_validity;
mod limits;
mod setup;
