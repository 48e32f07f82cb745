//! `availability_first`: when this node may presume its silent peer down.

use ringbeat_cluster::limits::LISTEN_NS;
use ringbeat_cluster::membership::TieDemand;
use ringbeat_policy::desired::{NoQuorumPolicy, Properties};
use ringbeat_policy::signal::{NodeSignal, PortFault, SignalKind};

use super::Output;
use crate::failover::Member;
use crate::node::messages::ToSupervisor;

/// The gateways are lost once none has answered for so long, in ns.
const GATEWAY_LOSS_NS: u64 = 1_000_000_000;

#[derive(Debug, Default)]
pub(super) struct Presumption {
    pub(super) is_availability_first: bool,
    /// None if no `gateways` apply.
    pub(super) gateways: Option<GatewayState>,
    /// The last values that were sent to the supervisor.
    pub(super) may_presume: bool,
    is_holder: Option<bool>,
    is_idle: bool,
    tie_demand: TieDemand,
    is_two_node: bool,
    /// A node without quorum may fence its peer, so the turns to fence decide a tie.
    fences_without_quorum: bool,
}

/// The results of the ping check of the gateways.
#[derive(Debug)]
pub(super) struct GatewayState {
    /// The last result that has lasted.
    is_reached: bool,
    latest: Option<bool>,
    /// When the latest will have lasted.
    steady_at_ns: Option<u64>,
}

impl GatewayState {
    /// A first success counts at once. After a later one the peer may be about to be heard again too.
    pub(super) fn set(&mut self, is_reached: bool, now_ns: u64) {
        let is_first = self.latest.replace(is_reached).is_none();
        let wait_ns = if is_reached { LISTEN_NS * u64::from(!is_first) } else { GATEWAY_LOSS_NS };
        self.steady_at_ns = Some(now_ns + wait_ns);
    }

    /// The node's signal, given its present one.
    pub(super) fn poll(&mut self, present: Option<NodeSignal>, now_ns: u64) -> Option<NodeSignal> {
        let Some(latest) = self.latest else { return present };
        if self.steady_at_ns.take_if(|at_ns| *at_ns <= now_ns).is_some() {
            self.is_reached = latest;
        }
        let signal = NodeSignal::Gateways { is_reached: latest };
        (self.steady_at_ns.is_none() || present.as_ref() == Some(&signal)).then_some(signal)
    }
}

impl Presumption {
    pub(super) fn configure(&mut self, cluster: &Properties, is_two_node: bool) {
        self.is_two_node = is_two_node;
        self.fences_without_quorum =
            cluster.stonith_enabled && cluster.no_quorum_policy == NoQuorumPolicy::Ignore;
        self.is_availability_first = cluster.is_availability_first(is_two_node);
        let new = GatewayState { is_reached: self.may_presume, latest: None, steady_at_ns: None };
        let gateways = self.gateways.take().unwrap_or(new);
        self.gateways = (self.is_availability_first && !cluster.gateways.is_empty()).then_some(gateways);
    }

    /// Goes on after a graceful restart.
    pub(super) const fn restore(&mut self, may_presume: bool) {
        self.may_presume = may_presume;
        self.is_availability_first = may_presume;
    }

    /// The messages for the supervisor, once after each change.
    pub(super) fn changes(&mut self, member: Member<'_>, awaits_peer: bool) -> [Option<ToSupervisor>; 4] {
        let may = self.is_availability_first
            && (!awaits_peer || self.may_presume)
            && self.gateways.as_ref().is_none_or(|it| it.is_reached);
        let is_holder: bool = member.is_holder();
        let is_cut_off =
            |signal| matches!(signal, NodeSignal::FaultyPort(port) if port.fault >= PortFault::CutOff);
        let is_idle = member.signals(SignalKind::FaultyPort).any(is_cut_off) && member.is_idle();
        let demand = if self.is_availability_first || self.fences_without_quorum {
            TieDemand::Disabled
        } else if !self.is_two_node
            && member.is_even_pair()
            && member.running().any(|key| member.is_started(key))
        {
            TieDemand::Active
        } else {
            TieDemand::Idle
        };
        [
            (std::mem::replace(&mut self.is_idle, is_idle) != is_idle).then_some(ToSupervisor::Idle(is_idle)),
            (std::mem::replace(&mut self.tie_demand, demand) != demand).then_some(ToSupervisor::Tie(demand)),
            (self.is_holder.replace(is_holder) != Some(is_holder)).then_some(ToSupervisor::Holder(is_holder)),
            (std::mem::replace(&mut self.may_presume, may) != may)
                .then_some(ToSupervisor::AvailabilityFirst(may)),
        ]
    }

    /// To be sent before this node acts on a recovery.
    pub(super) fn listen(&self) -> Option<Output> {
        self.may_presume.then_some(Output::Supervisor(ToSupervisor::Listen))
    }

    pub(super) fn next_timeout(&self) -> Option<u64> {
        self.gateways.as_ref()?.steady_at_ns
    }
}
