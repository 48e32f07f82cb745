//! What has gone wrong with the resources of this node without counting as a failure. `mon` warns of it on all nodes.

use std::collections::BTreeMap;

use ringbeat_admin::readiness::{ResourceFault, ResourceFaultKind};
use ringbeat_agents::{DEATH_WINDOW, Report, WINDOW_DEATHS_MAX};
use ringbeat_core::failover::Key;
use ringbeat_policy::desired::{FAILURE_WINDOW_S, WINDOW_FAILURES_MAX};

const _: () = assert!(DEATH_WINDOW.as_secs() == FAILURE_WINDOW_S && WINDOW_DEATHS_MAX == WINDOW_FAILURES_MAX);

const WINDOW_NS: u64 = DEATH_WINDOW.as_nanos() as u64;
/// A health report carries at most so many.
const FAULTS_MAX: usize = 32;

/// The times of one fault of one instance, in ns.
#[derive(Clone, Copy)]
struct FaultTimes {
    last_ns: u64,
    /// The warning lasts until then.
    until_ns: u64,
}

#[derive(Default)]
pub(crate) struct ResourceWatch(BTreeMap<(String, ResourceFaultKind), FaultTimes>);

impl ResourceWatch {
    pub(crate) fn take_report(&mut self, report: &Report, now_ns: u64) {
        let mut set = |resource: &String, kind: ResourceFaultKind, until_ns: u64| {
            self.0.insert((resource.clone(), kind), FaultTimes { last_ns: now_ns, until_ns });
        };
        match report {
            Report::KilledAtStop { resource } => {
                set(resource, ResourceFaultKind::KilledAtStop, now_ns + WINDOW_NS)
            }
            Report::StopVerified { resource, is_running } => {
                set(resource, ResourceFaultKind::RunsAfterStop, if *is_running { u64::MAX } else { 0 });
            }
            // It is a warning as long as two deaths are within the window.
            Report::Died { resource, again_in: Some(_), .. } | Report::UnitRestarted { resource, .. } => {
                let key = (resource.clone(), ResourceFaultKind::RepeatedDeaths);
                let until_ns: u64 = self.0.get(&key).map_or(0, |before| before.last_ns + WINDOW_NS);
                self.0.insert(key, FaultTimes { last_ns: now_ns, until_ns });
            }
            _ => {}
        }
    }

    /// The cluster has stopped an instance, so its next run begins anew.
    pub(crate) fn stopped(&mut self, instance: &str) {
        self.0.remove(&(instance.to_owned(), ResourceFaultKind::RepeatedDeaths));
    }

    /// Forgets the faults of the resources with some names.
    pub(crate) fn forget(&mut self, is_meant: impl Fn(&str) -> bool) {
        self.0.retain(|(instance, _), _| !is_meant(&Key::of(instance).resource));
    }

    pub(crate) fn faults(&mut self, now_ns: u64) -> Vec<ResourceFault> {
        self.0.retain(|_, times| now_ns < times.until_ns.max(times.last_ns + WINDOW_NS));
        let current = self.0.iter().filter(|(_, times)| now_ns < times.until_ns).take(FAULTS_MAX);
        current
            .map(|((resource, kind), _)| ResourceFault { resource: resource.clone(), kind: *kind })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_deaths_within_the_window_are_a_warning_until_the_first_has_left_it() {
        let mut watch = ResourceWatch::default();
        let died = Report::UnitRestarted { resource: "web:1".to_owned(), at_ns: 0 };
        watch.take_report(&died, 1);
        assert_eq!(watch.faults(2), []);
        watch.take_report(&died, WINDOW_NS / 2);
        assert_eq!([WINDOW_NS, WINDOW_NS + 1].map(|now_ns| watch.faults(now_ns).len()), [1, 0]);
        watch.take_report(&died, WINDOW_NS + 2);
        assert_eq!(watch.faults(WINDOW_NS + 3).len(), 1);
        watch.forget(|name| name == "web");
        assert_eq!(watch.faults(WINDOW_NS + 3), []);
    }
}
