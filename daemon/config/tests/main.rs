//! The node configuration and the key files from outside.

mod config;
mod golden;
mod key;
mod key_files;
mod reload;
