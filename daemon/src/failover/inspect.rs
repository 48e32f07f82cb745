//! Whether the nodes could carry out a state that somebody wants: this node's part, and the answer to whoever has asked here.
//!
//! Deliberately not here: who is asked, and for how long he is waited for (`ringbeat_core::failover::inspection`), and what is looked
//! at ([`ringbeat_failover_node::looks`]).

mod checker;
mod conflicts;
mod files;
mod history;
mod node_check;
mod obstacles;
mod ports;
mod safeguards;
mod start_test;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ringbeat_cluster::protocol;
use ringbeat_control::{ErrorReply, FindingReport, InspectionReport, MeasureRequest, code};
use ringbeat_core::failover::inspection::{Finding, MemberQuery, MemberRequest, Question, StartTest};
use ringbeat_failover_node::node::{FailoverNode, NodeInput};
use ringbeat_failover_node::{legacy, members};
use ringbeat_policy::desired::Desired;

use self::checker::CheckThreads;
use super::Host;
use super::observer::EngineObserver;
use super::reading::parse;
use crate::messages::{FailoverDoor, FailoverMessage, Reply};
use crate::meter::Meter;
use crate::sys::clock::{boot_ns, wall_ns};
use ringbeat_core::node::controller::Controller;

/// Every node of the largest cluster may apply a configuration, or run `doctor`, at once.
const VALIDATIONS_MAX: usize = 64;
const NODE_CHECKS_MAX: usize = 64;
/// A search needs much memory.
const SEARCHES_MAX: usize = 4;

/// The questions that are being asked here, and those that are being answered.
pub(super) struct Inspector {
    /// Who waits for what the nodes say of a state, by the numbers of the questions.
    inspecting: BTreeMap<u64, Reply<InspectionReport>>,
    pub(super) host: Host,
    /// For threads that look at files.
    door: FailoverDoor,
    obstacles: obstacles::ObstacleWatch,
    start_tests: start_test::StartTests,
    observer: EngineObserver,
    meter: Meter,
    validations: CheckThreads,
    node_checks: CheckThreads,
    searches: CheckThreads,
}

impl Inspector {
    pub(super) fn new(host: Host, door: FailoverDoor, meter: Meter) -> Self {
        Self {
            inspecting: BTreeMap::new(),
            host,
            door,
            obstacles: obstacles::ObstacleWatch::default(),
            start_tests: start_test::StartTests::default(),
            observer: EngineObserver::default(),
            meter,
            validations: CheckThreads::new("ringbeat-look", VALIDATIONS_MAX),
            node_checks: CheckThreads::new("ringbeat-doctor", NODE_CHECKS_MAX),
            searches: CheckThreads::new("ringbeat-why", SEARCHES_MAX),
        }
    }

    /// From now on, checks whether the resources of this configuration could start here.
    pub(super) fn watch(&mut self, desired: &Arc<Desired>, own: String) {
        self.observer.configure(desired, own.clone(), self.host.interfaces.clone(), self.door.clone());
        self.obstacles.configure(desired, own, &self.host, &self.door);
    }

    /// Asks all members what only they can know of a state.
    pub(super) fn ask_all(
        &mut self,
        wanted: MemberRequest,
        reply: Reply<InspectionReport>,
        node: &mut FailoverNode,
    ) {
        match node.ask(wanted, boot_ns()) {
            Some(number) => drop(self.inspecting.insert(number, reply)),
            None => {
                let text =
                    "too many checks are in progress, or the configuration to check is too large; try again";
                let _ = reply.send(Err(ErrorReply::new(code::TOO_LARGE, text)));
            }
        }
    }

    /// All members have answered, or nobody waits any longer.
    pub(super) fn answer_inspection(
        &mut self,
        number: u64,
        found: BTreeMap<u8, Option<Vec<Finding>>>,
        controller: &Controller,
    ) {
        let Some(reply) = self.inspecting.remove(&number) else { return };
        let away = controller.nodes().names.iter().filter(|(slot, _)| !found.contains_key(slot));
        let mut report = InspectionReport {
            away: away.map(|(_, name)| name.clone()).collect(),
            ..InspectionReport::default()
        };
        for (slot, findings) in found {
            let node = controller.nodes().name(slot);
            let Some(findings) = findings else {
                report.silent.push(node);
                continue;
            };
            report.findings.extend(findings.into_iter().map(|Finding { is_error, of, what, hint }| {
                FindingReport { node: node.clone(), of, what, hint, is_error }
            }));
        }
        // Whoever asked may be gone.
        let _ = reply.send(Ok(report));
    }

    /// Answers on a thread of its own, because a disk may hang.
    pub(super) fn query(&self, question: Question, query: MemberQuery, controller: &Controller) {
        let (host, door) = (self.host.clone(), self.door.clone());
        let reply = move |findings: Option<Vec<Finding>>| {
            if let Some(findings) = findings {
                door.tell(FailoverMessage::Checked { question, findings });
            }
        };
        match query {
            MemberQuery::NodeCheck => {
                let member = controller.machine().member();
                let needs = node_check::AskerNeeds {
                    resource_problems: member.resource_nodes().all(|(slot, _)| slot != question.slot),
                    host_faults: member.protocol() < protocol::TYPED_REQUESTS,
                };
                self.node_checks.start(move || reply(node_check::answer(&host, needs).ok()));
            }
            MemberQuery::History(scope) => {
                let (query, now_ms) = (members::history_query(scope), (wall_ns() / 1_000_000).cast_signed());
                self.searches.start(move || reply(history::answer(&host, &query, now_ms)));
            }
        }
    }

    pub(super) fn measure(&self, question: Question, request: MeasureRequest) {
        let door: FailoverDoor = self.door.clone();
        self.meter.ask(request, move |findings| door.tell(FailoverMessage::Checked { question, findings }));
    }

    pub(super) fn test_starts(&mut self, question: Question, test: StartTest, node: &mut FailoverNode) {
        let findings: Vec<Finding> = self.start_tests.answer(test, &self.host, node.controller());
        node.handle(NodeInput::Answer { question, findings }, boot_ns());
    }

    pub(super) fn validate(&mut self, question: Question, text: &str, node: &mut FailoverNode) {
        let wanted: Desired = match read(text) {
            Ok(wanted) => wanted,
            Err(finding) => {
                return node.handle(NodeInput::Answer { question, findings: vec![finding] }, boot_ns());
            }
        };
        let controller: &Controller = node.controller();
        let (door, files, host) = (self.door.clone(), wanted.clone(), self.host.clone());
        let watchdog = Self::unusable_watchdog(&wanted, controller);
        let in_use = Self::addresses_in_use(controller);
        let own = controller.nodes().own_name();
        let is_witness: bool = controller.is_witness();
        let look = move || {
            let devices: Option<Finding> =
                if is_witness { None } else { safeguards::check_devices(&files, &own) };
            let conflicts = conflicts::conflicts(&files, &host, &in_use);
            let findings = files::files(&files, &host)
                .into_iter()
                .chain(files::missing_scripts(&files, &own))
                .chain(conflicts)
                .chain(watchdog)
                .chain(devices)
                .collect();
            door.tell(FailoverMessage::Seen { question, findings });
        };
        if self.validations.start(look) {
            node.handle(NodeInput::Validate { question, wanted: Box::new(wanted) }, boot_ns());
        }
    }

    /// Watchdog fencing is refused for two nodes. Where it is configured already, other changes only get a warning.
    fn unusable_watchdog(wanted: &Desired, controller: &Controller) -> Option<Finding> {
        let timeout_ms = |desired: &Desired| desired.cluster.stonith_watchdog_timeout_ms;
        (timeout_ms(wanted) != 0 && controller.machine().member().is_even_pair()).then(|| Finding {
            is_error: controller.desired().is_none_or(|present| timeout_ms(present) == 0),
            of: String::new(),
            what: "watchdog fencing cannot work with two nodes: a partition would reset both".to_owned(),
            hint: "add a witness, or use fence devices and remove stonith_watchdog_timeout_ms".to_owned(),
        })
    }

    /// The floating IPs that are configured, and those that a node still holds.
    fn addresses_in_use(controller: &Controller) -> BTreeSet<IpAddr> {
        let configured = controller
            .desired()
            .into_iter()
            .flat_map(|desired| desired.resources.iter().filter_map(|it| desired.whole(it).address()));
        let instances =
            controller.machine().status(boot_ns()).into_iter().flat_map(|status| status.instances);
        let held =
            instances.filter(|it| it.role.is_active() || it.in_flight.is_some()).flat_map(|it| it.addresses);
        configured.chain(held).collect()
    }
}

/// The state that somebody wants, or what of it this build does not know.
fn read(subject: &str) -> Result<Desired, Finding> {
    parse(legacy::without_markers(subject)).map_err(|error| Finding {
        is_error: true,
        of: String::new(),
        what: format!("this node cannot read it: {error}"),
        hint: "upgrade all nodes to a version that supports it".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_this_build_does_not_know_is_told() {
        let web = "[[resource]]\nname = \"web\"\nkind = \"service\"\n";
        assert_eq!(read(web).map(|wanted| wanted.resources.len()), Ok(1));
        let marked = format!("address_without_interface = true\n{web}");
        assert!(read(&marked).is_ok() && parse(&marked).is_err());
        let finding = read(&format!("{web}colour = \"green\"\n")).expect_err("a later build's");
        assert!(finding.is_error && finding.what.contains("unknown field `colour`"), "{finding:?}");
    }
}
