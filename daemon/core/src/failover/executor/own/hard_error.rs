//! Records a failure that an agent's exit code declares permanent.

use ringbeat_policy::desired::Moment;
use ringbeat_policy::status::HardError;

use super::Own;
use crate::failover::message::Update;

impl Own {
    /// Adds the ban to the news of a failed action, unless the failure was ignored.
    pub(in crate::failover::executor) fn add_hard_error(
        &mut self,
        update: &mut Update,
        error: HardError,
        now: Moment,
    ) {
        let Some(record) = self.records.get_mut(&update.key) else { return };
        let has_failed = update.ended.is_none_or(|(_, is_well)| !is_well);
        if has_failed && record.last_failure == Some(now) {
            record.hard_error = Some(error);
            update.record.hard_error = Some(error);
        }
    }
}
