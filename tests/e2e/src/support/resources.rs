//! Agents for tests, and where the resources of a lab run.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::{FailoverPhase, FailoverReport};
use ringbeat_lab::{
    Lab, LabSpec, Node,
    bench::{failover::services::apply, prober::Answer},
    boottime_ns,
    web::{ask, shop},
};
use ringbeat_policy::{
    Status,
    desired::Role,
    status::{NodeState, NodeStatus},
};

use super::{
    expect::{all_up, client, wait, wait_for},
    sheet::settled,
};
use crate::Ctx;

pub(crate) const LONG: Duration = Duration::from_secs(180);
/// For how long it is looked whether something stays as it is.
pub(crate) const WATCH: Duration = Duration::from_millis(500);

/// A lab that runs the web server behind its address.
pub(crate) fn web(ctx: &Ctx) -> Result<Lab> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    apply(&lab.node("n1")?, &shop()?)?;
    wait("the service answers", || Ok(answers(&lab)?.is_some()))?;
    Ok(lab)
}

/// The node that answers the address.
pub(crate) fn answers(lab: &Lab) -> Result<Option<String>> {
    ask(lab, "/")
}

/// Nobody else answers for a while, and it still does. One that is slow on a busy machine has not moved.
pub(crate) fn stays(lab: &Lab, node: &Option<String>) -> Result<()> {
    let end = Instant::now() + WATCH;
    while Instant::now() < end {
        let answer = answers(lab)?;
        ensure!(answer.is_none() || answer == *node, "it moved from {node:?} to {answer:?}");
    }
    wait("it still answers", || Ok(answers(lab)? == *node))
}

pub(crate) fn report(node: &Node<'_>) -> Result<(FailoverReport, Option<Status>)> {
    let answer = client(node)?.failover()?;
    let status = ringbeat_failover_node::released_status::read(&answer)?;
    Ok((answer, status))
}

/// All nodes are there, and nothing is left to do, as this one knows it.
pub(crate) fn is_at_rest(node: &Node<'_>) -> Result<bool> {
    let (report, status) = report(node)?;
    let is_there = |node: &NodeStatus| node.state == NodeState::Online;
    Ok(report.standing == FailoverPhase::Idle
        && status.is_some_and(|status| status.nodes.iter().all(is_there)))
}

/// The nodes on which a resource runs, as this one knows it.
pub(crate) fn runs_on(node: &Node<'_>, resource: &str) -> Result<Vec<String>> {
    let (_, status) = report(node)?;
    let instances = status.map(|status| status.instances).unwrap_or_default();
    let active = instances.into_iter().filter(|it| it.resource == resource && it.role.is_active());
    Ok(active.map(|it| it.node).collect())
}

/// The node that runs it by what n1 knows, once there is one, and another node.
pub(crate) fn holder(lab: &Lab, resource: &str) -> Result<(String, String)> {
    let n1 = lab.node("n1")?;
    wait(&format!("{resource} runs"), || Ok(runs_on(&n1, resource)?.len() == 1))?;
    let held = runs_on(&n1, resource)?.pop().context("it ran just before")?;
    let other = lab.nodes().map(|node| node.name().to_owned()).find(|name| *name != held);
    Ok((held, other.context("another node")?))
}

/// Waits until what a daemon has left behind runs no more: all nodes say of one that it has the web server.
pub(crate) fn cleared_away(lab: &Lab) -> Result<()> {
    wait("what was left behind is cleared away", || {
        let everywhere = lab.nodes().map(|node| runs_on(&node, "web")).collect::<Result<Vec<_>>>()?;
        Ok(everywhere.iter().all(|on| on.len() == 1))
    })
}

/// An agent of a test's, `PROVIDER:scripted`, for as long as this value is kept.
pub(crate) struct Agent {
    pub(crate) provider: String,
    folder: PathBuf,
}

impl Agent {
    /// One that does what the lines of a shell script say.
    pub(crate) fn new(ctx: &Ctx, lines: &str) -> Result<Self> {
        use std::os::unix::fs::PermissionsExt as _;
        let provider = format!("test-{}-{}", std::process::id(), boottime_ns());
        let folder = Path::new("/usr/lib/ocf/resource.d").join(&provider);
        fs::create_dir_all(&folder)?;
        let path = folder.join("scripted");
        fs::write(&path, format!("#!/bin/sh\n{lines}"))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        ctx.step(&provider);
        Ok(Self { provider, folder })
    }

    /// As the desired state names it.
    pub(crate) fn name(&self) -> String {
        format!("{}:scripted", self.provider)
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// Two answers which show that an address that has moved once was on two nodes: the first one's was asked for after the second
/// one had answered.
pub(crate) fn double(answers: &[Answer]) -> Option<(Answer, Answer)> {
    let first = answers.iter().min_by_key(|answer| answer.received_ns)?;
    let next =
        answers.iter().filter(|answer| answer.node != first.node).min_by_key(|answer| answer.received_ns)?;
    let late = answers.iter().find(|answer| answer.node != next.node && answer.sent_ns > next.received_ns)?;
    Some((*late, *next))
}
/// How long a server may take to be started, or to follow another one.
pub(crate) const SERVER: Duration = Duration::from_secs(90);

/// The one that is promoted once so many run.
pub(crate) fn promoted(lab: &Lab, asked: &str, count: usize) -> Result<String> {
    let node = lab.node(asked)?;
    wait_for(SERVER, &format!("{count} run, and one is promoted"), || {
        Ok(settled(&node, "db", Role::Unpromoted)?.len() == count
            && settled(&node, "db", Role::Promoted)?.len() == 1)
    })?;
    settled(&node, "db", Role::Promoted)?.pop().context("it was promoted just before")
}
