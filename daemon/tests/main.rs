//! The daemon and its BPF programs from outside.

mod deadline;
mod gates;
mod hammer;
mod loans;
mod namespaces;
mod policy;
mod programs;
mod realtime;
mod services;
mod state;
mod witness;
