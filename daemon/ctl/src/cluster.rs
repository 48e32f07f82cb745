//! The cluster as this node's daemon tells it, for verbs that look at it and change it.

use std::path::Path;
use std::time::Duration;

use ringbeat_admin::view::{ClusterView, ViewSource};
use ringbeat_control::{Client, ClientError, FailoverReport};
use ringbeat_policy::Status;
use ringbeat_policy::desired::Desired;
use serde::de::Error;

use crate::failure::Failure;
use crate::output::Output;
use crate::stale::{Stale, read_stale};
use crate::wait::{self, Trigger};
use crate::{desired, node_config};

/// Each poll may cost the daemon a plan.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);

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

    /// The stored configuration, not validated. A command that also needs the status takes both from [`Self::view`].
    pub(crate) fn desired(&self) -> Result<Desired, Failure> {
        let (text, _) = desired::current(self.socket)?;
        desired::parse_stored(&text)
    }

    /// The configuration, status and operations of one version.
    pub(crate) fn view(&self) -> Result<ClusterView, Failure> {
        ClusterView::read(&mut DaemonSource(self.client()?))
    }

    /// Waits until `is_done` accepts a view. Returns whether that happened in time, and the last view.
    pub(crate) fn wait_until(
        &self,
        trigger: Trigger,
        timeout: Duration,
        mut is_done: impl FnMut(&ClusterView) -> Result<bool, Failure>,
    ) -> Result<(bool, ClusterView), Failure> {
        let mut view = ClusterView::default();
        let is_in_time = wait::until(self, trigger, timeout, || {
            view.refresh(&mut DaemonSource(self.client()?))?;
            is_done(&view)
        })?;
        Ok((is_in_time, view))
    }

    /// Changes a configuration as the planner sees it during the view's operations, and warns of those.
    pub(crate) fn apply_operations(&self, view: &ClusterView, desired: &mut Desired) {
        for operation in view.report.operations.iter().filter(|operation| operation.holds_resources) {
            ringbeat_failover_node::operations::overlay(operation, desired);
            if self.output.is_text() {
                self.output.warn(&operation.line());
            }
        }
    }
}

struct DaemonSource(Client);

impl ViewSource for DaemonSource {
    type Error = Failure;

    fn failover(&mut self) -> Result<(FailoverReport, Option<Status>), Failure> {
        let answer = self.0.failover()?;
        let status = ringbeat_failover_node::released_status::read(&answer).map_err(|error| {
            ClientError::NotUnderstood { source: serde_json::Error::custom(error.message()) }
        })?;
        Ok((answer, status))
    }

    fn configuration(&mut self) -> Result<(String, Option<String>), Failure> {
        desired::current_of(&mut self.0)
    }

    fn stale(&mut self) -> Result<Option<Stale>, Failure> {
        read_stale(&mut self.0)
    }
}
