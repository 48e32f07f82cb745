//! A fault is a value, and has one path to every screen. No I/O, and no clock.
//!
//! ```text
//! observer -> FaultSet (one for each node) -> health report -> ClusterHealth -> mon, top, doctor, metrics
//!                \-> an event, at the start and the end of a fault
//! ```
//!
//! A new fault needs a row in `table.rs`, and an observer that lists it for as long as it holds.

#![forbid(unsafe_code)]

mod cluster;
mod fault;
mod kind;
mod record;
mod set;
mod table;
pub mod watch;

pub use self::cluster::{ClusterHealth, HealthReport};
pub use self::fault::Fault;
pub use self::kind::{FaultLevel, FaultRow, FaultScope};
pub use self::record::FaultRecord;
pub use self::set::{FaultSet, Observer};
pub use self::table::FaultKind;
