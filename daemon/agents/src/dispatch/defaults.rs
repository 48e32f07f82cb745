//! What is done for a resource with an agent or a unit beyond its orders: it is given the time that it advises, it is kept from starting
//! at boot, and the answers of its agent are compared with the facts.

use std::future::pending;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{Desk, Lane};
use crate::agent::{boot, systemd};
use crate::order::{Action, Agent, Code, Order, Outcome, Report, Role, TIMEOUT};
use crate::port_watch::PortWatch;

/// For an agent's metadata, and for each question to systemd.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(3);
/// Many scripts end their stop as soon as they have sent a signal. The server gets this long to follow it.
const STOP_SETTLING: Duration = Duration::from_secs(3);

impl Desk {
    /// The order with the time that its agent advises, if that is longer.
    pub(super) async fn extended(&self, lane: &Lane, order: &Order) -> Option<Order> {
        let advised: Duration = match &order.agent {
            _ if !order.takes_advice => return None,
            Agent::Ocf { provider, kind } => {
                let (root, tools) = (&self.settings.ocf_root, &self.settings.agents_tools);
                let question =
                    Order::new(order.id, "an agent's advice", Action::MetaData, order.agent.clone());
                let question = Order { timeout: QUESTION_TIMEOUT, ..question };
                let path = crate::shipped::executable(&question, provider, kind, root, tools);
                let lane = self.lane(&question.resource, false);
                let describe = async {
                    let outcome: Outcome = Box::pin(self.call(&lane, &question, pending())).await;
                    lane.home.tidy();
                    outcome
                };
                self.advice.timeout(path, order.action, describe).await?
            }
            Agent::Systemd(unit) => {
                // A start has to begin at once, so it takes what the probe or the last stop has read.
                if order.action != Action::Start && order.every.is_none() {
                    let asked = systemd::unit_timeouts(self.settings.bus.as_deref(), unit);
                    let read = timeout(QUESTION_TIMEOUT, asked).await.ok().flatten();
                    lane.unit_timeouts.set(read.or(lane.unit_timeouts.get()));
                }
                lane.unit_timeouts.get()?.of_job(order.action)?
            }
            _ => return None,
        };
        (advised > order.timeout).then(|| {
            // A recurring monitor holds nothing up.
            if order.every.is_none() {
                self.teller.tell(Report::Extended { order: order.id, timeout: advised });
            }
            Order { timeout: advised, ..order.clone() }
        })
    }

    /// Every node probes a managed resource, so each gets here, whether it runs the resource or not.
    pub(super) async fn disable_at_boot(&self, order: &Order) {
        let is_probe: bool = matches!(order.action, Action::Monitor { .. }) && order.every.is_none();
        if !order.is_managed || !is_probe && order.action != Action::Stop {
            return;
        }
        let bus: Option<&str> = self.settings.bus.as_deref();
        let _ = match &order.agent {
            Agent::Systemd(unit) => timeout(QUESTION_TIMEOUT, boot::disable_unit(bus, unit)).await,
            Agent::Lsb(script) => timeout(QUESTION_TIMEOUT, boot::disable_script(bus, script)).await,
            _ => Ok(()),
        };
    }

    /// Fails a recurring monitor if the server has stopped accepting connections. Most monitors only look for its process.
    pub(super) async fn check_ports(
        &self,
        lane: &Lane,
        order: &Order,
        outcome: &mut Outcome,
        recalled: impl Future<Output = ()>,
    ) {
        if !matches!(order.agent, Agent::Ocf { .. } | Agent::Lsb(_) | Agent::Systemd(_)) {
            return;
        }
        let has_started: bool = matches!(order.action, Action::Start | Action::MigrateFrom);
        if has_started || matches!(order.action, Action::Stop | Action::MigrateTo) {
            lane.home.ports.reset();
        }
        let is_due: bool = has_started || order.every.is_some();
        if !is_due || !order.is_watched || order.is_promotable() || outcome.code != Code::Success {
            return;
        }
        // Without an answer nothing is known of its sockets.
        let Some(cgroups) = self.cgroups_of(lane, order).await else { return };
        // systemd may have restarted it since the last monitor.
        if has_started || lane.is_unit_restarted.take() {
            return PortWatch::await_warm_up(&lane.home, cgroups);
        }
        tokio::select! {
            biased;
            () = recalled => outcome.code = Code::Cancelled,
            () = lane.home.freeze.frozen(), if order.is_gated => {}
            result = lane.home.ports.confirm(&cgroups) => if let Err(reason) = result {
                (outcome.code, outcome.reason, outcome.exit_status) = (Code::Generic, reason, None);
            }
        }
    }

    async fn cgroups_of(&self, lane: &Lane, order: &Order) -> Option<Vec<u64>> {
        let Agent::Systemd(unit) = &order.agent else { return Some(lane.home.run_ids()) };
        let asked = systemd::cgroup_of(self.settings.bus.as_deref(), unit);
        Some(vec![timeout(QUESTION_TIMEOUT, asked).await.ok()??])
    }

    /// Counts a death after which systemd has restarted a unit by itself.
    pub(super) fn count_unit_death(&self, lane: &Lane, order: &Order) {
        let resource: &String = &order.resource;
        lane.home.ports.reset();
        lane.is_unit_restarted.set(true);
        self.teller
            .tell(Report::UnitRestarted { resource: resource.clone(), at_ns: (self.settings.clock)() });
        if let Some(reason) =
            lane.recent_deaths.borrow_mut().add(Instant::now()).filter(|_| order.moves_after_repeats)
        {
            self.teller.tell(Report::Changed { resource: resource.clone(), code: Code::Installed, reason });
        }
    }

    /// After a stop has been reported, asks the agent whether the resource still runs. Any later order ends that.
    pub(super) async fn verify_stop(&self, lane: &Lane, stop: &Order) {
        if !stop.is_watched
            || stop.is_promotable()
            || !matches!(stop.agent, Agent::Ocf { .. } | Agent::Lsb(_))
        {
            return;
        }
        // It takes a monitor's place too, so that agents that hang leave room for starts and stops.
        let turn = async {
            sleep(STOP_SETTLING).await;
            (lane.turn.lock().await, self.places_of_monitors.acquire().await)
        };
        let _turn = tokio::select! {
            biased;
            () = lane.interrupted() => return,
            turn = turn => turn,
        };
        let action = Action::Monitor { role: Role::Started, depth: 0 };
        let probe = Order { action, begin_by_ns: None, timeout: TIMEOUT, ..stop.clone() };
        let code: Code = self.call(lane, &probe, lane.interrupted()).await.code;
        lane.home.tidy();
        if code.is_running() || code == Code::NotRunning {
            self.teller.tell(Report::StopVerified {
                resource: stop.resource.clone(),
                is_running: code.is_running(),
            });
        }
    }
}
