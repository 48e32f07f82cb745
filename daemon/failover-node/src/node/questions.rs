//! Questions that all members answer: validations, reloads and queries.

use ringbeat_agents::Action;
use ringbeat_cluster::protocol;
use ringbeat_core::failover::inspection::{Finding, Input, MemberQuery, MemberRequest, Output, Question};
use ringbeat_core::node::admin::ReloadResults;
use ringbeat_core::node::controller::ControllerInput;
use ringbeat_policy::desired::Desired;

use super::{FailoverNode, JobOwner, NodeOutput};
use crate::{legacy, members};

impl FailoverNode {
    /// Asks all members. Returns the number in [`NodeOutput::Answers`]; none if too many questions are open, or this one is too long.
    pub fn ask(&mut self, request: MemberRequest, now_ns: u64) -> Option<u64> {
        let is_typed: bool = self.controller.machine().member().protocol() >= protocol::TYPED_REQUESTS;
        self.inspection.ask(&if is_typed { request } else { legacy::encode(request) }, now_ns)
    }

    pub(super) fn follow_inspection(&mut self, output: Output) {
        match output {
            Output::Submit { bytes } => self.submit(bytes),
            Output::Answer { number, findings } => {
                if !self.quiet.end_round(number, findings.values().all(Option::is_some), self.revision) {
                    self.outputs.push_back(NodeOutput::Answers { number, findings })
                }
            }
            Output::Look { question, subject } => match legacy::decode(subject) {
                MemberRequest::Measure(json) => match serde_json::from_str(&json) {
                    Ok(request) => self.outputs.push_back(NodeOutput::Measure { question, request }),
                    // A later release has asked.
                    Err(_) => self.answer(question, Vec::new()),
                },
                // A witness carries out nothing.
                request
                    if self.controller.is_witness()
                        && request != MemberRequest::Query(MemberQuery::NodeCheck) =>
                {
                    self.answer(question, Vec::new())
                }
                MemberRequest::Query(query) => self.outputs.push_back(NodeOutput::Query { question, query }),
                MemberRequest::Quiet(version) => self.quiet.hold(question, version, self.now_ns),
                MemberRequest::Reload(request) => self.feed(ControllerInput::Reload { question, request }),
                MemberRequest::Takeover(query) => self.answer_takeover(question, &query),
                MemberRequest::StartTest(test) => {
                    self.outputs.push_back(NodeOutput::StartTest { question, test })
                }
                MemberRequest::Validate(text) => {
                    self.outputs.push_back(NodeOutput::Validate { question, text })
                }
            },
        }
    }

    pub(super) fn answer(&mut self, question: Question, findings: Vec<Finding>) {
        self.inspection.handle(Input::Looked { question, findings }, self.now_ns);
    }

    pub(super) fn answer_reload(&mut self, question: Question, results: ReloadResults) {
        for (key, result) in &results {
            match result {
                Ok(()) => tracing::info!(resource = key.name(), "reloaded the resource"),
                Err(reason) => tracing::warn!(
                    resource = key.name(),
                    reason = reason.to_string(),
                    "cannot reload the resource"
                ),
            }
        }
        self.answer(question, members::reload_findings(results));
    }

    pub(super) fn validate(&mut self, question: Question, wanted: Desired) {
        for order in self.looks.begin(question, wanted, &mut self.descriptions, self.now_ns) {
            let owner: JobOwner = if order.action == Action::MetaData {
                JobOwner::Description(order.id)
            } else {
                JobOwner::Unit(order.id)
            };
            self.begin_job(owner, order);
        }
    }

    pub(super) fn end_validations(&mut self) {
        for (question, findings) in self.looks.ended(&self.descriptions, self.now_ns) {
            self.answer(question, findings);
        }
    }
}
