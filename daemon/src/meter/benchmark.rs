//! This node's part in measuring a real failure: the times of its own events, and the probe of the address.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringbeat_admin::measure::{ClientGap, FailureStamps, NO_ANSWER};
use ringbeat_config::Config;
use ringbeat_control::{Client, Event, EventRecord, ProbeOrder, ScriptEvent};
use ringbeat_probe::{Gap, ProbeMethod, ProbeTarget, Prober, source_for};

use crate::address::announcement;
use crate::sys::clock::boot_ns;
use crate::sys::realtime::Courtesy;

/// Below the cluster's own threads. A probe that waits for a core on a busy node would report that wait as an outage.
const PRIORITY: i32 = 40;
/// The probe of a command that was killed ends after this time.
const PROBE_LIFE_NS: u64 = 180_000_000_000;
/// The probe's thread publishes its results this often.
const TURN: Duration = Duration::from_millis(20);
/// An address has so many turns to answer.
const ANSWER_TURNS: u32 = 50;
/// The shortest interval that a client may ask for.
const INTERVAL_MIN_US: u64 = 200;
/// The starts that one answer holds.
const STARTS_MAX: usize = 256;
/// The gaps that one answer holds.
const GAPS_MAX: usize = 1000;

/// What the probe's thread has found.
#[derive(Default)]
struct ProbeResults {
    answered_ns: Option<u64>,
    gaps: VecDeque<ClientGap>,
}

/// Shared with that thread.
#[derive(Default)]
struct RunningProbe {
    until_ns: AtomicU64,
    results: Mutex<ProbeResults>,
}

impl RunningProbe {
    fn start(target: &ProbeTarget, is_realtime: bool) -> Result<Arc<Self>, String> {
        if target.method != ProbeMethod::Arp
            && source_for(target.address).is_ok_and(|own| own == target.address)
        {
            return Err("it has the address itself".to_owned());
        }
        let mut prober: Prober = Prober::open(target, boot_ns).map_err(|error| error.to_string())?;
        let probe = Arc::new(Self { until_ns: AtomicU64::new(boot_ns() + PROBE_LIFE_NS), ..Self::default() });
        let shared: Arc<Self> = Arc::clone(&probe);
        let run = move || {
            let mut courtesy: Courtesy = Courtesy::enter(is_realtime.then_some(PRIORITY));
            while boot_ns() < shared.until_ns.load(Ordering::Relaxed) {
                prober.run_for(TURN.as_nanos() as u64);
                courtesy.look(boot_ns());
                let mut results = shared.results();
                results.answered_ns = prober.meter.answered_ns;
                for Gap { to_ns, outage_ns, stall_ns, .. } in prober.meter.take_gaps() {
                    results.gaps.push_back(ClientGap { to_ns, outage_ns, stall_ns });
                }
                results.gaps.truncate(GAPS_MAX);
            }
        };
        let thread = std::thread::Builder::new().name("ringbeat-client".to_owned()).stack_size(128 << 10);
        thread.spawn(run).map_err(|error| format!("cannot start a thread: {error}"))?;
        Ok(probe)
    }

    fn results(&self) -> MutexGuard<'_, ProbeResults> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for an answer from now on.
    fn is_answered(&self) -> bool {
        let since_ns: u64 = boot_ns();
        (0..ANSWER_TURNS).any(|_| {
            std::thread::sleep(TURN);
            self.results().answered_ns > Some(since_ns)
        })
    }
}

#[derive(Default)]
pub(super) struct BenchmarkPart {
    armed_ns: u64,
    probe: Option<Arc<RunningProbe>>,
}

impl BenchmarkPart {
    /// Forgets the last failure. Returns whether the address answers, if this node is to probe it.
    pub(super) fn arm(
        &mut self,
        address: Option<IpAddr>,
        order: Option<ProbeOrder>,
        is_realtime: bool,
    ) -> Option<Result<(), String>> {
        self.armed_ns = boot_ns();
        if let Some(address) = address {
            announcement::watch(address);
        }
        let target: Option<ProbeTarget> = address.zip(order).map(|(address, order)| ProbeTarget {
            address,
            method: match order.tcp_port {
                Some(port) => ProbeMethod::Tcp(port),
                None if order.is_arp => ProbeMethod::Arp,
                None => ProbeMethod::Ping,
            },
            interface: None,
            interval_ns: order.interval_us.clamp(INTERVAL_MIN_US, 1_000_000) * 1000,
        });
        if let Some(probe) = self.probe.take() {
            probe.until_ns.store(0, Ordering::Relaxed);
        }
        let target: ProbeTarget = target?;
        Some(RunningProbe::start(&target, is_realtime).and_then(|probe| {
            let is_answered: bool = probe.is_answered();
            self.probe = Some(probe);
            if is_answered { Ok(()) } else { Err(NO_ANSWER.to_owned()) }
        }))
    }

    pub(super) fn stamps(
        &self,
        config: &Config,
        silenced: &str,
        clock_offset_ns: Option<i64>,
    ) -> Option<FailureStamps> {
        let mut events: Vec<EventRecord> =
            Client::connect(config.cluster().control()).ok()?.events(None, None).ok()?;
        events.retain(|event| event.told_ns >= self.armed_ns);
        let first = |is_wanted: &dyn Fn(&EventRecord) -> bool| events.iter().find(|event| is_wanted(event));
        let is_about_it = |event: &EventRecord| event.node.as_deref() == Some(silenced);
        let is_left_out = |event: &EventRecord| matches!(&event.details, Event::Install { left, .. } if left.iter().any(|name| name == silenced));
        let install: Option<&EventRecord> = first(&is_left_out);
        let view_ns: Option<u64> = install.map(|event| event.stamp_ns);
        let is_new_lease = |event: &EventRecord| {
            event.details == Event::LeaseGained && install.is_some_and(|install| event.view == install.view)
        };
        let is_detection =
            |event: &EventRecord| matches!(event.details, Event::PeerDown { .. }) && is_about_it(event);
        let is_own_start = |event: &&EventRecord| {
            matches!(event.details, Event::ResourceStarted { .. })
                && event.node.as_deref() == Some(config.own().name())
                && view_ns.is_some_and(|view_ns| event.stamp_ns >= view_ns)
        };
        let starts =
            events.iter().filter(is_own_start).filter_map(|it| Some((it.resource.clone()?, it.stamp_ns)));
        let is_answered: bool = self.probe.as_ref().is_some_and(|probe| probe.is_answered());
        let gaps = self.probe.iter().flat_map(|probe| probe.results().gaps.clone());
        Some(FailureStamps {
            clock_offset_ns,
            silenced_ns: first(&|event| ScriptEvent::of(event) == Some(ScriptEvent::Silenced))
                .map(|event| event.stamp_ns),
            detected_ns: first(&is_detection).map(|event| event.told_ns),
            view_ns,
            // The kernel may stamp the lease before the daemon has stamped its view.
            lease_ns: first(&is_new_lease).and_then(|event| view_ns.max(Some(event.stamp_ns))),
            announced_ns: announcement::first_ns(),
            starts: starts.take(STARTS_MAX).collect(),
            gaps: gaps.collect(),
            is_answered,
        })
    }
}
