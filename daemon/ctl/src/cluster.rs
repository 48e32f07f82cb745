//! The cluster as this node's daemon tells it, for verbs that look at it and change it.

use std::path::Path;

use ringbeat_control::{Client, ClientError, DetailedFailoverReport, FailoverReport};
use ringbeat_core::policy::Status;
use ringbeat_core::policy::desired::Desired;
use ringbeat_core::policy::status::NodeState;
use serde::de::Error;

use crate::failure::Failure;
use crate::output::Output;
use crate::stale::Stale;
use crate::{desired, node_config};

/// Where the cluster is asked, and where the answer goes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cluster<'a> {
    /// The configuration file: it names the nodes.
    pub(crate) config: &'a Path,
    /// The daemon's control socket.
    pub(crate) socket: &'a Path,
    pub(crate) output: Output,
}

impl Cluster<'_> {
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        Ok(Client::connect(self.socket)?)
    }

    /// The names of the cluster's nodes.
    pub(crate) fn nodes(&self) -> Result<Vec<String>, Failure> {
        desired::nodes(self.config)
    }

    /// The name of this node.
    pub(crate) fn own(&self) -> Result<String, Failure> {
        Ok(node_config::load(self.config)?.own().name().to_owned())
    }

    /// The desired state as it is, faults and all: nodes may have gone since somebody checked it.
    pub(crate) fn desired(&self) -> Result<Desired, Failure> {
        let (text, _) = desired::current(self.socket)?;
        desired::parse_stored(&text)
    }

    /// Like [`Self::present`]. Also changes a configuration as the planner sees it during operations, and warns of those.
    pub(crate) fn present_for(
        &self,
        desired: &mut Desired,
    ) -> Result<(FailoverReport, Option<Status>), Failure> {
        let answer = self.client()?.detailed_failover()?;
        for operation in answer.operations.iter().filter(|it| it.holds_resources) {
            ringbeat_adapters::operations::overlay(operation, desired);
            if self.output.is_text() {
                self.output.warn(&operation.line());
            }
        }
        self.present_in(answer)
    }

    /// What runs where, as the daemon tells it and as the planner reads it; none while that is not known.
    pub(crate) fn present(&self) -> Result<(FailoverReport, Option<Status>), Failure> {
        self.present_in(self.client()?.detailed_failover()?)
    }

    fn present_in(
        &self,
        answer: DetailedFailoverReport,
    ) -> Result<(FailoverReport, Option<Status>), Failure> {
        let (mut status, report) = (status_of(&answer)?, answer.report);
        // Without a committed configuration the daemon's status is blank, and says nothing of absent nodes.
        if let Some(status) = status.as_mut().filter(|_| report.version.is_none())
            && let Some(stale) = self.stale()?
        {
            status.quorate = stale != Stale::NoQuorum;
            let absent = status.nodes.iter_mut().filter(|node| node.state == NodeState::Offline);
            absent.for_each(|node| node.state = NodeState::Unseen);
        }
        Ok((report, status))
    }

    /// What is true now, if that is known yet. A witness will never know, and that must not look like nothing.
    pub(crate) fn seen(&self) -> Result<Option<Status>, Failure> {
        match self.present()? {
            (report, _) if report.standing == FailoverReport::UNSEEN => {
                Err(Failure::NotKnownYet { standing: report.standing })
            }
            (_, status) => Ok(status),
        }
    }

    /// The report and what is true, where nothing can be said without that.
    pub(crate) fn known_present(&self) -> Result<(FailoverReport, Status), Failure> {
        match self.present()? {
            (report, Some(status)) => Ok((report, status)),
            (report, None) => Err(Failure::NotKnownYet { standing: report.standing }),
        }
    }
}

/// What is true by a report; none while members have still to say what they run.
pub(crate) fn status_of(answer: &DetailedFailoverReport) -> Result<Option<Status>, Failure> {
    let status = ringbeat_adapters::released_status::read(answer);
    let source = |error: toml::de::Error| serde_json::Error::custom(error.message());
    Ok(status.map_err(|error| ClientError::NotUnderstood { source: source(error) })?)
}
