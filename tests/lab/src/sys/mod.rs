//! The system calls behind the lab. The only unsafe code of this crate.

pub mod clock;
pub(crate) mod cpu_time;
pub mod memory;
pub mod net;
pub(crate) mod packet;
pub mod process;
pub mod ptrace;
pub mod sched;
pub mod spaces;
pub(crate) mod terminal;
