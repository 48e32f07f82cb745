//! The observers that judge by a history. The daemon and the simulator feed them.

mod disk;
mod links;
mod loss;
mod outages;
mod rejections;
mod resources;
mod ring_ports;
mod stalls;

pub use self::disk::{DiskWatch, REPORT_INTERVAL_NS, WRITE_INTERVAL_NS};
pub use self::links::{LinkPort, LinkWatch, edge_state};
pub use self::loss::{LOSSY_PERMILLE, LossWatch};
pub use self::rejections::RejectionWatch;
pub use self::resources::ResourceWatch;
pub use self::ring_ports::{PortAnswers, RingPortWatch};
pub use self::stalls::StallWatch;

const SECOND_NS: u64 = 1_000_000_000;
