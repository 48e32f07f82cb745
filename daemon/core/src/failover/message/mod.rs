//! The messages that members exchange over the ring, and their encoding. All three roles build on this module, and it knows none of them.

mod codec;
mod definition;
mod key;
mod node;
mod order;
mod pages;
mod record;
mod records;
mod staleness;
mod standby;
mod stored;
mod version;
mod wire;

pub(crate) use self::codec::{Wire, wire_struct};
pub(super) use self::definition::Definition;
pub use self::key::Key;
pub(super) use self::node::{Reading, Standing, Traits};
pub(super) use self::order::{Order, cut};
pub(super) use self::pages::PageDigests;
pub use self::record::Ended;
pub(super) use self::record::{ByResource, Record, action_of, higher, is_missed, is_told};
pub(super) use self::records::{Records, set_member};
pub(super) use self::staleness::Staleness;
pub(super) use self::standby::{StandbyPlan, Successor};
pub use self::stored::StoredReport;
pub use self::version::Version;
pub(super) use self::wire::{CLEANUPS_MAX, Cleanup, Fact, Message, SHORT_REPORTS, Terms, Update, short};
pub use self::wire::{Refresh, is_of_failover};
