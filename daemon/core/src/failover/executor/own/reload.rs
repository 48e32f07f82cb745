//! Which changes of a definition a running resource takes without a restart.
//!
//! The digest of a definition covers all parameters, in every release. A node announces the parameters that it can reload, so a
//! node of an older release, which announces none for a service, restarts it as before, and an upgrade changes no digest.

use ringbeat_policy::desired::{Fence, Kind};

use super::Own;
use crate::failover::catalogue::digest_of;
use crate::failover::message::{Key, Message, Terms};

/// Parameters of a service that say how it is checked and stopped. Its process does not depend on them.
const SERVICE_RELOADABLE: [&str; 6] =
    ["check", "check_status", "check_interval_ms", "check_patience_ms", "stop_signal", "stop_patience_ms"];

impl Own {
    /// What can change of a resource while it runs here; none: nothing.
    pub(in crate::failover::executor) fn terms(&self, key: &Key) -> Option<Message> {
        let record =
            self.records.get(key).filter(|record| record.role.is_active() && record.definition.is_known())?;
        let definition = self.definitions.get(key)?;
        let reloadable = match definition.kind? {
            Kind::Ocf => {
                self.reloadable.get(definition.agent.as_ref()?).filter(|all| !all.is_empty())?.clone()
            }
            Kind::Service => SERVICE_RELOADABLE.map(str::to_string).to_vec(),
            Kind::Address | Kind::Systemd | Kind::Lsb | Kind::Postgres => return None,
        };
        // The side of the gate on which it was started is part of its digest.
        let is_leased = digest_of(definition, Fence::Lease, &[]) == record.definition;
        let fence = if is_leased { Fence::Lease } else { Fence::Required };
        let fixed = digest_of(definition, fence, &reloadable);
        Some(Message::Terms(key.clone(), Terms { definition: record.definition, fixed, reloadable }))
    }
}
