//! Requests that all members answer.

use std::collections::BTreeMap;
use std::time::Duration;

use ringbeat_admin::why::HistoryQuery;
use ringbeat_agents::{Action, Agent, Order};
use ringbeat_control::admin::{AdminAction, MemberAnswers};
use ringbeat_control::{InspectionReport, MeasureRequest};
use ringbeat_core::failover::inspection::{
    Finding, HistoryScope, MemberQuery, MemberRequest, ResourceReload, StartTest, TakeoverQuery,
};
use ringbeat_core::node::admin::{ReloadOrder, ReloadResults};
use ringbeat_policy::desired::Fence;

use crate::descriptions::Descriptions;
use crate::orders::agent_of;

/// None if the action is about an operation.
pub fn request(action: AdminAction) -> Option<MemberRequest> {
    Some(match action {
        AdminAction::CheckNodes {} => MemberRequest::Query(MemberQuery::NodeCheck),
        AdminAction::History { node, resources, count, until_ms } => {
            MemberRequest::Query(MemberQuery::History(HistoryScope { node, resources, count, until_ms }))
        }
        AdminAction::ReloadResources { resources, node, signal } => {
            MemberRequest::Reload(ResourceReload { resources, node, signal })
        }
        AdminAction::Measure { question } => measure(&question),
        AdminAction::QueryTakeover { tester, id } => MemberRequest::Takeover(TakeoverQuery { tester, id }),
        AdminAction::TestStarts { id, resources } => MemberRequest::StartTest(StartTest { id, resources }),
        _ => return None,
    })
}

/// The request that has the members' meters answer.
pub fn measure(question: &MeasureRequest) -> MemberRequest {
    MemberRequest::Measure(serde_json::json!(question).to_string())
}

/// The answers to a measurement or a takeover query. On the ring each is JSON in a node's findings; 0.5.0 spreads it over several.
pub fn answers(report: InspectionReport) -> MemberAnswers<serde_json::Value> {
    let mut texts: BTreeMap<String, String> = BTreeMap::new();
    for finding in report.findings.into_iter().filter(|finding| !finding.is_error) {
        texts.entry(finding.node).or_default().push_str(&finding.what);
    }
    let answers =
        texts.into_iter().filter_map(|(node, text)| Some((node, serde_json::from_str(&text).ok()?)));
    MemberAnswers { answers: answers.collect(), silent: report.silent }
}

/// The search of the event log for a request.
pub fn history_query(HistoryScope { node, resources, count, until_ms }: HistoryScope) -> HistoryQuery {
    HistoryQuery {
        node,
        resources,
        count: count as usize,
        until_ms: until_ms.and_then(|it| it.try_into().ok()),
    }
}

fn history_scope(HistoryQuery { node, resources, count, until_ms }: HistoryQuery) -> HistoryScope {
    HistoryScope {
        node,
        resources,
        count: count as u64,
        until_ms: until_ms.map(|it| it.try_into().unwrap_or(0)),
    }
}

/// The action that has all members make a search.
pub fn history_action(query: HistoryQuery) -> AdminAction {
    let HistoryScope { node, resources, count, until_ms } = history_scope(query);
    AdminAction::History { node, resources, count, until_ms }
}

/// The agent's order for a reload.
pub fn reload_order(reload: &ReloadOrder, descriptions: &Descriptions) -> Result<Order, String> {
    let agent = agent_of(&reload.resource)?;
    let action = match (&agent, descriptions.find(&agent)) {
        (Agent::Ocf { .. }, Some(Ok(metadata))) if !metadata.can(Action::Reload) => {
            return Err("its agent has no reload action".to_owned());
        }
        (Agent::Ocf { .. }, _) => Action::Reload,
        _ => Action::ReloadAgent,
    };
    Ok(Order {
        parameters: reload
            .resource
            .parameters
            .iter()
            .map(|(name, value)| (name.clone(), value.to_string()))
            .collect(),
        meta: reload.meta.clone(),
        timeout: Duration::from_millis(reload.timeout_ms),
        is_gated: reload.fence == Fence::Lease,
        ..Order::new(reload.id, &reload.key.name(), action, agent)
    })
}

/// A finding for each instance.
pub fn reload_findings(results: ReloadResults) -> Vec<Finding> {
    let findings = results.into_iter().map(|(key, result)| Finding {
        is_error: result.is_err(),
        of: key.name(),
        what: result.err().map(|it| it.to_string()).unwrap_or_default(),
        hint: String::new(),
    });
    findings.collect()
}
