//! The resources that have just started here, and may yet exit in their startup.
//!
//! A `service` without a check counts as started once its program runs, and so does a unit of the type `simple`. A command that waits
//! must not call such a start a success while the program is still reading a bad configuration file.

use std::collections::BTreeMap;

use ringbeat_agents::{Tree, is_service_asleep};
use ringbeat_core::failover::{Act, Ended, Key};
use ringbeat_policy::desired::Kind;
use ringbeat_policy::plan::Task;

/// A startup is watched for so long at most, in ns, unless the process exits.
const STARTUP_NS: u64 = 200_000_000;
/// The kernel does not announce that a process sleeps, so it is checked at this interval while a command waits, in ns.
const CHECK_NS: u64 = 2_000_000;

struct StartupWatch {
    until_ns: u64,
    has_exited: bool,
}

#[derive(Default)]
pub(super) struct Startups {
    watches: BTreeMap<Key, StartupWatch>,
    /// When to check again.
    pub(super) check_at_ns: Option<u64>,
}

impl Startups {
    pub(super) fn note(&mut self, act: &Act, ended: Ended, now_ns: u64) {
        let is_unchecked: bool = match act.resource.kind {
            Some(Kind::Service) => !act.resource.parameters.contains_key("check"),
            kind => kind == Some(Kind::Systemd),
        };
        match (act.task, ended) {
            (Task::Start, Ended::Well) if is_unchecked => {
                let watch = StartupWatch { until_ns: now_ns + STARTUP_NS, has_exited: false };
                self.watches.insert(act.key.clone(), watch);
            }
            (Task::Stop, _) => {
                self.watches.remove(&act.key);
            }
            _ => {}
        }
    }

    /// A service's process has exited. It counts as failing only from its second exit, so its restart is watched too, and for longer.
    pub(super) fn note_exit(&mut self, instance: &str, now_ns: u64) {
        if let Some(watch) = self.watches.get_mut(&Key::of(instance))
            && now_ns < watch.until_ns
            && !watch.has_exited
        {
            *watch = StartupWatch { until_ns: now_ns + 2 * STARTUP_NS, has_exited: true };
        }
    }

    /// Whether a startup is under way. That of a `service` ends early when all its threads sleep.
    pub(super) fn is_any_pending(&mut self, cgroups: Option<&Tree>, now_ns: u64) -> bool {
        while let Some(entry) = self.watches.first_entry() {
            let is_asleep = |tree: &Tree| is_service_asleep(tree, &entry.key().name());
            if now_ns < entry.get().until_ns && !cgroups.is_some_and(is_asleep) {
                self.check_at_ns = Some(now_ns + CHECK_NS);
                return true;
            }
            entry.remove();
        }
        false
    }
}
