//! The sources of live migrations to this node.
//!
//! If a source is lost and the resource needs no fencing, the target is stopped at once, and `migrate_to` can still end after that
//! stop. So the target is probed again when the source returns.

use ringbeat_common::view::View;
use ringbeat_policy::status::Migration;

use super::Own;
use crate::failover::message::{Key, Record};

/// The source of the last migration of one resource.
#[derive(Clone, Copy, Debug)]
pub(super) struct MigrationSender {
    slot: u8,
    /// It has left the view while the resource was on its way.
    was_lost: bool,
}

impl Own {
    pub(in crate::failover::executor) fn note_sender(&mut self, key: &Key, slot: u8) {
        self.senders.insert(key.clone(), MigrationSender { slot, was_lost: false });
    }

    /// To be called before the report of a new view, which carries the marks.
    pub(in crate::failover::executor) fn mark_returned_senders(&mut self, view: View) {
        for (key, mut sender) in std::mem::take(&mut self.senders) {
            let Some(record): Option<&mut Record> = self.records.get_mut(&key) else { continue };
            let is_awaited: bool = record.migration == Some(Migration::Awaited);
            let is_absent: bool = !view.has(sender.slot);
            if is_awaited || sender.was_lost && is_absent {
                sender.was_lost |= is_absent;
                self.senders.insert(key, sender);
            } else if sender.was_lost && !record.is_active() {
                record.may_arrive = true;
            }
        }
    }
}
