//! The main loop's side of test sessions: it checks a client's requests, and which peers can take part.

use std::sync::Arc;

use ringbeat_common::frame::flags;
use ringbeat_common::limits::LEASE_MAX_NS;
use ringbeat_config::Timing;
use ringbeat_control::{
    DaemonState, ErrorReply, TEST_LINKS_MAX, TEST_POLL_TIMEOUT_MS, TEST_PROBES_PER_SECOND_MAX, TestReport,
    TestStep, TestTarget, code,
};

use super::Runtime;
use super::test_session::{PlannedLink, PlannedTarget, TestSession};
use crate::sys::clock::boot_ns;

/// A peer that is silent for longer than any deadline has failed. Shorter outages are the false alarms that `tune` counts.
const OUTAGE_NS: u64 = LEASE_MAX_NS;

impl Runtime {
    /// Answers a request of `ringbeat bench` or `ringbeat tune`.
    pub fn test_step(&mut self, step: TestStep) -> Result<TestReport, ErrorReply> {
        let (id, is_last) = match step {
            TestStep::Start { targets, runs } => return self.start_test(&targets, runs),
            TestStep::Poll { id } => (id, false),
            TestStep::Stop { id } => (id, true),
        };
        let Some(mut session) = self.test_session.take_if(|it| it.id() == id && it.is_running()) else {
            let text = format!(
                "the test session has ended: ringbeatd was restarted, or the session was not polled for \
                 {TEST_POLL_TIMEOUT_MS} ms"
            );
            return Err(ErrorReply::new(code::WRONG_STATE, text));
        };
        session.drop_peers(|slot, incarnation| self.test_obstacle(slot, incarnation));
        let has_same_keys = *session.keys() == self.kernel.identity.keys;
        if is_last || !has_same_keys {
            session.end();
        } else {
            session.extend();
        }
        let report = self.test_session.insert(session).report();
        let changed =
            || ErrorReply::new(code::WRONG_STATE, "the cluster key changed during the test session");
        has_same_keys.then_some(report).ok_or_else(changed)
    }

    fn start_test(&mut self, targets: &[TestTarget], runs: u32) -> Result<TestReport, ErrorReply> {
        if self.test_session.as_ref().is_some_and(TestSession::is_sending) {
            let text = "another `ringbeat bench` or `ringbeat tune` is running on this node";
            return Err(ErrorReply::new(code::BUSY, text));
        }
        if self.state() != DaemonState::Running || self.supervisor.is_handing_over(boot_ns()) {
            let text = "this node has no working link, or ringbeatd is stopping; see `ringbeat status`";
            return Err(ErrorReply::new(code::WRONG_STATE, text));
        }
        let planned = self.plan_test(targets)?;
        // Dropping the old session ends whatever the table holds, so it goes first.
        self.test_session = None;
        let (table, own) = (self.kernel.plane.test_table(), (&self.kernel.identity, self.info.incarnation));
        let mut session = TestSession::new(Arc::clone(table), own, planned, runs);
        session.drop_peers(|slot, incarnation| self.test_obstacle(slot, incarnation));
        session.start(self.info.config.cluster().realtime()).map_err(|error| {
            ErrorReply::new(code::INTERNAL, format!("cannot start the thread of the test session: {error}"))
        })?;
        Ok(self.test_session.insert(session).report())
    }

    fn plan_test(&self, targets: &[TestTarget]) -> Result<Vec<PlannedTarget>, ErrorReply> {
        let out_of_range = |text: String| Err(ErrorReply::new(code::OUT_OF_RANGE, text));
        let cells: usize = targets.iter().map(|target| target.links.len()).sum();
        if !(1..=TEST_LINKS_MAX).contains(&cells) || targets.iter().any(|target| target.links.is_empty()) {
            return out_of_range(format!(
                "each target needs a link, and a session can test 1 to {TEST_LINKS_MAX} links in total"
            ));
        }
        let planned = targets.iter().map(|target| self.plan_target(target)).collect::<Result<Vec<_>, _>>()?;
        let links = planned.iter().flat_map(|target| &target.links);
        let rate: u64 = links.map(|link| 1_000_000_000 / link.interval_ns).sum();
        if rate > TEST_PROBES_PER_SECOND_MAX {
            let most = TEST_PROBES_PER_SECOND_MAX;
            return out_of_range(format!(
                "{rate} test probes per second are more than {most}; test fewer links"
            ));
        }
        Ok(planned)
    }

    fn plan_target(&self, target: &TestTarget) -> Result<PlannedTarget, ErrorReply> {
        let unknown = |what: String| ErrorReply::new(code::BAD_REQUEST, format!("there is no {what}"));
        let slot = self.peer_slots().into_iter().find(|slot| self.events.name_of(*slot) == target.peer);
        let slot = slot.ok_or_else(|| unknown(format!("peer {:?}", target.peer)))?;
        let named = |name: &str| Timing::named(name).ok_or_else(|| unknown(format!("profile {name:?}")));
        let profile = target.profile.as_deref().map(named).transpose()?;
        let plan_link = |id: &u8| {
            let link = self.links.network.links.iter().find(|link| link.id == *id);
            let link = Arc::clone(link.ok_or_else(|| unknown(format!("link {id}")))?);
            let (interval_ns, deadline_ns) =
                profile.map_or((link.plane().interval_ns, link.plane().deadline_ns), |it| {
                    let interval_ns = u64::from(it.interval_us) * 1000;
                    (interval_ns, interval_ns * u64::from(it.count))
                });
            let margin_ns: u64 = self.info.config.margin_rule(interval_ns, deadline_ns).margin_ns();
            Ok(PlannedLink { link, interval_ns, deadline_ns, margin_ns })
        };
        let links = target.links.iter().map(plan_link).collect::<Result<_, ErrorReply>>()?;
        Ok(PlannedTarget {
            slot,
            incarnation: self.supervisor.detector().incarnation(slot).unwrap_or(0),
            links,
        })
    }

    /// Why a peer gets no test probes. An older release would count each one as a malformed frame.
    fn test_obstacle(&self, slot: u8, incarnation: u64) -> Option<String> {
        if self.supervisor.detector().incarnation(slot) != Some(incarnation) {
            return Some("its ringbeatd was restarted during the test".to_owned());
        }
        let plane = &self.kernel.plane;
        let newest = self.kernel.links.iter().max_by_key(|link| plane.heard_ns(link.id, slot))?;
        if boot_ns() > plane.heard_ns(newest.id, slot) + OUTAGE_NS {
            return Some("the node is not reachable".to_owned());
        }
        let said = plane.slot(newest.id, slot).flags as u8;
        (said & (flags::GONE | flags::LEAVING) != 0).then(|| "its ringbeatd has stopped".to_owned())
    }
}
