//! Decides a node's notify state for one resource or group.

use ringbeat_policy::desired::NotifyState;

/// The present facts on this node.
#[derive(Clone, Copy, Default)]
pub(super) struct Observation {
    pub(super) all_started: bool,
    /// A member runs, or is being started or stopped.
    pub(super) any_active: bool,
    pub(super) is_banned: bool,
    /// A tracked check has no result yet.
    pub(super) awaits_checks: bool,
    /// The node has quorum, and its gate is open.
    pub(super) is_serving: bool,
    /// It has not been serving for a while.
    pub(super) is_cut_off: bool,
    pub(super) is_leaving: bool,
}

impl Observation {
    /// Master begins after the last start and ends after the last stop, so scripts find the addresses as they expect.
    pub(super) fn next_state(self, before: Option<NotifyState>) -> Option<NotifyState> {
        let stays = self.any_active && !self.is_cut_off && before == Some(NotifyState::Master);
        if stays || self.all_started && self.is_serving {
            Some(NotifyState::Master)
        } else if self.all_started && !self.is_cut_off && before.is_none() {
            // A new daemon has found it running, and its gate is about to open.
            None
        } else if self.is_leaving {
            Some(NotifyState::Stop)
        } else if self.awaits_checks && before != Some(NotifyState::Master) {
            before
        } else if self.is_banned {
            Some(NotifyState::Fault)
        } else {
            Some(NotifyState::Backup)
        }
    }
}

#[cfg(test)]
mod tests {
    use NotifyState::{Backup, Fault, Master, Stop};

    use super::*;

    #[test]
    fn a_group_is_master_from_its_last_start_to_its_last_stop() {
        let idle = Observation { is_serving: true, ..Observation::default() };
        let partly = Observation { any_active: true, ..idle };
        let started = Observation { all_started: true, ..partly };
        for (seen, before, after) in [
            (partly, Some(Backup), Some(Backup)),
            (started, Some(Backup), Some(Master)),
            (Observation { is_banned: true, ..partly }, Some(Master), Some(Master)),
            (Observation { is_banned: true, ..idle }, Some(Master), Some(Fault)),
            (Observation { is_serving: false, ..started }, Some(Master), Some(Master)),
            (Observation { is_serving: false, ..started }, Some(Backup), Some(Backup)),
            (Observation { is_serving: false, ..started }, None, None),
            (Observation { is_serving: false, is_cut_off: true, ..started }, Some(Master), Some(Backup)),
            (Observation { is_leaving: true, ..started }, Some(Master), Some(Master)),
            (Observation { is_leaving: true, ..idle }, Some(Master), Some(Stop)),
            (Observation { awaits_checks: true, is_banned: true, ..idle }, None, None),
            (Observation { awaits_checks: true, ..idle }, Some(Master), Some(Backup)),
        ] {
            assert_eq!(seen.next_state(before), after);
        }
    }
}
