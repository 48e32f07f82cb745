//! What has gone wrong with the resources of this node without counting as a failure.

use std::collections::BTreeMap;

use ringbeat_core::failover::Key;
use ringbeat_policy::desired::FAILURE_WINDOW_S;

use super::SECOND_NS;
use crate::{Fault, FaultKind};

const WINDOW_NS: u64 = FAILURE_WINDOW_S * SECOND_NS;

/// One fault of one instance.
#[derive(Debug)]
struct ResourceFault {
    detail: String,
    /// When it was last seen.
    last_ns: u64,
    /// The warning lasts until then.
    until_ns: u64,
}

/// By instance and kind.
#[derive(Debug, Default)]
pub struct ResourceWatch(BTreeMap<(String, FaultKind), ResourceFault>);

impl ResourceWatch {
    fn set(&mut self, instance: &str, kind: FaultKind, detail: &str, last_ns: u64, until_ns: u64) {
        self.0.insert(
            (instance.to_owned(), kind),
            ResourceFault { detail: detail.to_owned(), last_ns, until_ns },
        );
    }

    /// An instance has died, and is restarted in place. That is a warning as long as two deaths are within the window.
    pub fn died(&mut self, instance: &str, now_ns: u64) {
        let before = self.0.get(&(instance.to_owned(), FaultKind::ResourceRestarting));
        let until_ns: u64 = before.map_or(0, |before| before.last_ns + WINDOW_NS);
        self.set(instance, FaultKind::ResourceRestarting, "", now_ns, until_ns);
    }

    /// Its stop has needed SIGKILL.
    pub fn killed(&mut self, instance: &str, now_ns: u64) {
        self.set(instance, FaultKind::ResourceKilled, "", now_ns, now_ns + WINDOW_NS);
    }

    /// Its agent was asked for it after its stop.
    pub fn verified(&mut self, instance: &str, is_running: bool, now_ns: u64) {
        self.set(instance, FaultKind::AgentUnreliable, "", now_ns, if is_running { u64::MAX } else { 0 });
    }

    /// The daemon has tried to order its unit before itself.
    pub fn ordered(&mut self, instance: &str, error: Option<&str>, now_ns: u64) {
        self.set(
            instance,
            FaultKind::UnitUnordered,
            error.unwrap_or_default(),
            now_ns,
            error.map_or(0, |_| u64::MAX),
        );
    }

    /// The cluster has stopped an instance, so its next run begins anew.
    pub fn stopped(&mut self, instance: &str) {
        for kind in [FaultKind::ResourceRestarting, FaultKind::UnitUnordered] {
            self.0.remove(&(instance.to_owned(), kind));
        }
    }

    /// Forgets the faults of the resources with some names.
    pub fn forget(&mut self, is_meant: impl Fn(&str) -> bool) {
        self.0.retain(|(instance, _), _| !is_meant(&Key::of(instance).resource));
    }

    /// The present faults.
    pub fn faults(&mut self, now_ns: u64) -> Vec<Fault> {
        self.0.retain(|_, fault| now_ns < fault.until_ns.max(fault.last_ns + WINDOW_NS));
        let current = self.0.iter().filter(|(_, fault)| now_ns < fault.until_ns);
        current
            .map(|((instance, kind), fault)| Fault::new(*kind).about(instance).with(&fault.detail))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_deaths_within_the_window_are_a_warning_until_the_first_has_left_it() {
        let mut watch = ResourceWatch::default();
        watch.died("web:1", 1);
        assert_eq!(watch.faults(2), []);
        watch.died("web:1", WINDOW_NS / 2);
        assert_eq!([WINDOW_NS, WINDOW_NS + 1].map(|now_ns| watch.faults(now_ns).len()), [1, 0]);
        watch.died("web:1", WINDOW_NS + 2);
        assert_eq!(watch.faults(WINDOW_NS + 3).len(), 1);
        watch.forget(|name| name == "web");
        assert_eq!(watch.faults(WINDOW_NS + 3), []);
    }
}
