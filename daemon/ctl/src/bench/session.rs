//! The client of a test session: which peers and links to test, and the polling of the daemon.

use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use ringbeat_config::Timing;
use ringbeat_control::{
    Client, ClientError, EdgeState, LinkReport, TEST_LINKS_MAX, TEST_POLL_TIMEOUT_MS, TestReport, TestStep,
    TestTarget, TestTargetReport, code,
};
use serde::Serialize;

use super::refusal;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::table::one_line;
use crate::{link_name, poll};

const POLL: Duration = Duration::from_millis(100);
/// Peers are tested in turn where all at once would take more test probes per second than this.
const PROBES_PER_SECOND: u64 = 12_000;
/// The session of a command that was killed ends within this time.
const BUSY_TIMEOUT: Duration = Duration::from_millis(TEST_POLL_TIMEOUT_MS + 500);

/// Which peers and links to test.
#[derive(Debug, Args)]
pub(super) struct Selection {
    /// Test only this peer; may be repeated
    #[arg(long = "peer", value_name = "NODE")]
    peers: Vec<String>,
    /// Test only this link, by id or interface; may be repeated
    #[arg(long = "link", value_name = "LINK", value_parser = crate::link_name::parse)]
    links: Vec<String>,
}

/// A peer, or one link of it, that was not tested to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Skipped {
    pub(super) peer: String,
    /// None for all links.
    pub(super) link: Option<u8>,
    pub(super) reason: String,
}

impl Skipped {
    pub(super) fn line(&self) -> String {
        let link = self.link.map(|id| format!(" on link {id}")).unwrap_or_default();
        one_line(&format!("{}{link} was skipped: {}", self.peer, self.reason))
    }
}

/// What can be tested from this node.
pub(super) struct TestPlan {
    pub(super) cluster: String,
    pub(super) node: String,
    node_id: u8,
    pub(super) links: Vec<LinkReport>,
    /// Each peer with those of its links that are up.
    pub(super) peers: Vec<(String, Vec<u8>)>,
    pub(super) skipped: Vec<Skipped>,
}

impl TestPlan {
    pub(super) fn new(cluster: &Cluster<'_>, selection: &Selection) -> Result<Self, Failure> {
        let mut client = cluster.client()?;
        let (status, mut links) = (client.status()?, client.link()?);
        let chosen: Vec<u8> = link_name::resolve_all(&selection.links, &links)?;
        let mut names: Vec<String> = links
            .iter()
            .flat_map(|link| &link.peers)
            .map(|peer| (peer.id, peer.name.clone()))
            .collect::<std::collections::BTreeMap<u8, String>>()
            .into_values()
            .collect();
        if names.is_empty() || selection.peers.contains(&status.node_name) {
            let what = format!("{} cannot test itself", status.node_name);
            return Err(refusal(what, "a test needs another node as its peer"));
        }
        if let Some(name) = selection.peers.iter().find(|name| !names.contains(name)) {
            return Err(Failure::NoSuchNode { name: one_line(name), known: names });
        }
        links.retain(|link| chosen.is_empty() || chosen.contains(&link.id));
        names.retain(|name| selection.peers.is_empty() || selection.peers.contains(name));
        let (mut peers, mut skipped) = (Vec::new(), Vec::new());
        for peer in names {
            let is_up =
                |link: &&LinkReport| link.peers.iter().any(|it| it.name == peer && it.state == EdgeState::Up);
            let shared = links.iter().filter(|link| link.peers.iter().any(|edge| edge.name == peer));
            if shared.clone().count() == 0 && selection.peers.is_empty() {
                continue;
            }
            let (up, down): (Vec<_>, Vec<_>) = shared.partition(is_up);
            let skip = |link, reason: &str| Skipped { peer: peer.clone(), link, reason: reason.to_owned() };
            if up.is_empty() {
                skipped.push(skip(None, "the node is not reachable"));
            } else {
                skipped.extend(down.iter().map(|link| skip(Some(link.id), "the link is not up")));
                peers.push((peer, up.iter().map(|link| link.id).collect()));
            }
        }
        Ok(Self {
            cluster: status.cluster,
            node: status.node_name,
            node_id: status.node_id,
            links,
            peers,
            skipped,
        })
    }

    /// Puts the peers with higher ids first. If all nodes test at once, they then do not all probe the same peer.
    pub(super) fn begin_after_own_id(&mut self) {
        let edges = || self.links.iter().flat_map(|link| &link.peers);
        let is_lower = |name: &String| edges().any(|edge| edge.name == *name && edge.id < self.node_id);
        let lower: usize = self.peers.iter().filter(|(name, _)| is_lower(name)).count();
        self.peers.rotate_left(lower);
    }

    /// The sessions that test each peer with each of `profiles`, on the links that `is_wanted` accepts for it. None stands for the
    /// configured timing.
    pub(super) fn batches(
        &self,
        profiles: &[Option<Timing>],
        is_wanted: impl Fn(&LinkReport, Timing) -> bool,
    ) -> Vec<Vec<TestTarget>> {
        let mut batches: Vec<Vec<TestTarget>> = Vec::new();
        let (mut cells, mut rate) = (0, 0);
        for (peer, ids) in &self.peers {
            let (mut targets, mut more) = (Vec::new(), (0, 0));
            for profile in profiles {
                let mut links = Vec::new();
                for link in self.links.iter().filter(|link| ids.contains(&link.id)) {
                    if profile.is_none_or(|profile| is_wanted(link, profile)) {
                        let interval_us = profile.map_or(link.interval_us, |it| it.interval_us.into());
                        more = (more.0 + 1, more.1 + 1_000_000 / interval_us.max(1));
                        links.push(link.id);
                    }
                }
                let profile = profile.map(|timing| timing.to_string());
                targets.extend((!links.is_empty()).then(|| TestTarget {
                    peer: peer.clone(),
                    links,
                    profile,
                }));
            }
            (cells, rate) = (cells + more.0, rate + more.1);
            match batches.last_mut() {
                Some(batch) if cells <= TEST_LINKS_MAX && rate <= PROBES_PER_SECOND => batch.extend(targets),
                _ => {
                    let per_session: usize = (TEST_LINKS_MAX / ids.len()).max(1);
                    batches.extend(targets.chunks(per_session).map(<[TestTarget]>::to_vec));
                    (cells, rate) = more;
                }
            }
        }
        batches
    }

    /// Notes the peers of a session that Ctrl-C has kept from beginning.
    pub(super) fn skip_interrupted(&mut self, batch: &[TestTarget]) {
        for target in batch {
            let skipped = Skipped {
                peer: target.peer.clone(),
                link: None,
                reason: "interrupted before its turn".to_owned(),
            };
            if !self.skipped.contains(&skipped) {
                self.skipped.push(skipped);
            }
        }
    }

    /// The error of a test without any result.
    pub(super) fn nothing_tested(&self) -> Failure {
        let reasons: Vec<String> = self.skipped.iter().map(Skipped::line).collect();
        refusal(
            format!("no peer could be tested: {}", reasons.join("; ")),
            "`ringbeat link` shows the state of each peer",
        )
    }
}

/// Runs one session until `is_done`, which sees the results so far after each poll, with all samples.
pub(super) fn run(
    cluster: &Cluster<'_>,
    targets: &[TestTarget],
    runs: u32,
    mut is_done: impl FnMut(&[TestTargetReport]) -> bool,
) -> Result<Vec<TestTargetReport>, Failure> {
    let mut client = cluster.client()?;
    let TestReport { id, targets: mut results } = start(&mut client, targets, runs)?;
    loop {
        let is_last = is_done(&results) || results.iter().all(|target| target.skipped.is_some());
        if !is_last {
            sleep(POLL);
        }
        let step = if is_last { TestStep::Stop { id } } else { TestStep::Poll { id } };
        let mut newer = client.test_session(step)?.targets;
        let links = newer.iter_mut().flat_map(|target| &mut target.links);
        for (link, older) in links.zip(results.into_iter().flat_map(|target| target.links)) {
            let recent = std::mem::replace(&mut link.samples, older.samples);
            link.samples.extend(recent);
        }
        results = newer;
        if is_last {
            return Ok(results);
        }
    }
}

fn start(client: &mut Client, targets: &[TestTarget], runs: u32) -> Result<TestReport, Failure> {
    let started = poll::retry_while(
        BUSY_TIMEOUT,
        POLL,
        || client.test_session(TestStep::Start { targets: targets.to_vec(), runs }),
        |answer| matches!(answer, Err(ClientError::Refused(reply)) if reply.code == code::BUSY),
    );
    Ok(started?)
}
