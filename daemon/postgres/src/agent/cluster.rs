//! What the daemon tells its agents, and the attributes that they set. `daemon/agents/tools/common` describes the files.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::IpAddr;

use anyhow::{Context as _, Result, ensure};
use ringbeat_postgres::{ClusterFacts, NodeId, NodeSet, PrimaryRecord, Score};

use super::data_directory;
use super::privileges::as_root;

/// The longest value that is published. An attribute has 256 bytes with its name.
const VALUE_BYTES_MAX: usize = 240;

/// The attributes that a node has while its daemon runs. Their names begin with the resource's.
#[derive(Clone, Copy, Debug)]
pub(super) enum NodeAttribute {
    /// The promotion score.
    Score,
    /// The address for replication.
    Host,
    /// The SCRAM verifier of the node's password.
    Verifier,
    /// What its data directory has, before the first primary is chosen.
    Data,
    /// A sentence for the administrator.
    Status,
    /// Of a replica that streams, in bytes.
    Lag,
    /// Set by the administrator.
    Force,
}

/// The cluster as this node's daemon knew it at the last reading.
#[derive(Clone, Debug, Default)]
pub(super) struct Cluster {
    resource: String,
    pub(super) own: NodeId,
    /// The nodes that can run resources.
    pub(super) names: BTreeMap<NodeId, String>,
    /// The configuration still has the resource.
    is_configured: bool,
    members: NodeSet,
    running: NodeSet,
    promoted: NodeSet,
    /// By `SCOPE NODE NAME`.
    attributes: BTreeMap<String, String>,
}

fn variable(name: &str) -> Result<String> {
    std::env::var(name).context("only ringbeatd can run this action")
}

impl Cluster {
    pub(super) fn read(resource: &str) -> Result<Self> {
        let (known, changes) = (variable("RINGBEAT_CLUSTER")?, variable("RINGBEAT_ATTRIBUTES")?);
        let text: String = as_root(|| Ok(fs::read_to_string(known)? + &fs::read_to_string(changes)?))
            .context("ringbeatd has ended")?;
        Ok(Self::parse(resource, &text))
    }

    fn parse(resource: &str, text: &str) -> Self {
        let mut cluster = Self { resource: resource.to_owned(), ..Self::default() };
        let mut own: &str = "";
        for line in text.lines() {
            if let Some((key, value)) = line.strip_prefix('+').and_then(|rest| rest.split_once('=')) {
                cluster.attributes.insert(key.to_owned(), value.to_owned());
            } else if let Some(key) = line.strip_prefix('-').and_then(|rest| rest.strip_suffix('=')) {
                cluster.attributes.remove(key);
            }
            match line.splitn(4, ' ').collect::<Vec<&str>>()[..] {
                ["own", name] => own = name,
                ["resource", name, _] => cluster.is_configured |= name == resource,
                ["node", id, name, state] if let Ok(id) = id.parse() => {
                    cluster.names.insert(id, name.to_owned());
                    cluster.members.extend((state == "member").then_some(id));
                }
                ["active", name, node, role] if name == resource => {
                    let member: Option<NodeId> = cluster.id(node).filter(|id| cluster.members.contains(id));
                    cluster.running.extend(member);
                    cluster.promoted.extend(member.filter(|_| role == "Promoted"));
                }
                _ => {}
            }
        }
        cluster.own = cluster.id(own).unwrap_or_default();
        cluster
    }

    /// PostgreSQL compares the names of replicas without their case.
    pub(super) fn id(&self, name: &str) -> Option<NodeId> {
        self.names.iter().find(|(_, known)| known.eq_ignore_ascii_case(name)).map(|(id, _)| *id)
    }

    pub(super) fn name(&self, node: NodeId) -> String {
        self.names.get(&node).cloned().unwrap_or_else(|| format!("node {node}"))
    }

    fn key(&self, node: NodeId, attribute: NodeAttribute) -> String {
        let (node, resource) = (self.name(node), &self.resource);
        let suffix: &str = match attribute {
            NodeAttribute::Score => return format!("status {node} master-{resource}"),
            NodeAttribute::Host => "host",
            NodeAttribute::Verifier => "verifier",
            NodeAttribute::Data => "data",
            NodeAttribute::Status => "status",
            NodeAttribute::Lag => "lag",
            NodeAttribute::Force => "force",
        };
        format!("status {node} {resource}-{suffix}")
    }

    fn record_key(&self) -> String {
        format!("crm_config - {}-primary", self.resource)
    }

    pub(super) fn get(&self, node: NodeId, attribute: NodeAttribute) -> Option<&str> {
        self.attributes.get(&self.key(node, attribute)).map(String::as_str)
    }

    pub(super) fn host(&self, node: NodeId) -> Option<IpAddr> {
        self.get(node, NodeAttribute::Host)?.parse().ok()
    }

    pub(super) fn record(&self) -> Result<Option<PrimaryRecord>> {
        let Some(text) = self.attributes.get(&self.record_key()) else { return Ok(None) };
        let what = || {
            format!(
                "the cluster has stored {text:?} for {}, from another agent; give this resource another name",
                self.resource
            )
        };
        text.parse().map(Some).with_context(what)
    }

    pub(super) fn facts(&self) -> Result<ClusterFacts> {
        let report =
            |node: &NodeId| (*node, self.get(*node, NodeAttribute::Data).map(data_directory::from_report));
        let is_ready = |node: &NodeId| self.get(*node, NodeAttribute::Score) == Some(Score::Successor.text());
        Ok(ClusterFacts {
            own: self.own,
            record: self.record()?,
            running: self.running.clone(),
            promoted: self.promoted.clone(),
            ready: self.running.iter().copied().filter(is_ready).collect(),
            data: self.names.keys().map(report).collect(),
            is_forced: self.get(self.own, NodeAttribute::Force) == Some("true"),
        })
    }

    /// Returns once a majority has it on disk. If that cannot be, the daemon ends this process.
    pub(super) fn store(&mut self, record: &PrimaryRecord) -> Result<()> {
        self.change(self.record_key(), Some(&record.to_string()))
    }

    /// The last primary of a resource that was removed takes the record with it. The data may be used elsewhere before the name
    /// returns, and must then be compared anew.
    pub(super) fn forget_if_removed(&mut self) -> Result<()> {
        if !self.is_configured
            && self.record().is_ok_and(|record| record.is_some_and(|it| it.primary == self.own))
        {
            self.change(self.record_key(), None)?;
        }
        Ok(())
    }

    pub(super) fn runs_on(&self, node: NodeId) -> bool {
        self.running.contains(&node)
    }

    /// Sets or removes an attribute of this node, unless it is so already.
    pub(super) fn publish(&mut self, attribute: NodeAttribute, value: Option<&str>) -> Result<()> {
        let bytes_max: usize = VALUE_BYTES_MAX.saturating_sub(self.resource.len());
        let line: Option<String> =
            value.map(|value| value[..value.floor_char_boundary(bytes_max)].replace(char::is_control, " "));
        if self.get(self.own, attribute) == line.as_deref() {
            return Ok(());
        }
        self.change(self.key(self.own, attribute), line.as_deref())
    }

    fn change(&mut self, key: String, value: Option<&str>) -> Result<()> {
        let paths =
            [variable("RINGBEAT_ATTRIBUTES")?, variable("RINGBEAT_CALLS")?, variable("RINGBEAT_ANSWERS")?];
        let appending = |path: &str| OpenOptions::new().append(true).open(path);
        let (pipe, mut changes, mut calls, answers) = as_root(|| {
            Ok((
                fs::read_link(&paths[1])?,
                appending(&paths[0])?,
                appending(&paths[1])?,
                File::open(&paths[2])?,
            ))
        })
        .context("ringbeatd has ended this action")?;
        // After the action's end, the daemon uses those descriptors for other files.
        ensure!(
            pipe.as_os_str() == variable("RINGBEAT_CALLS_ID")?.as_str(),
            "ringbeatd has ended this action"
        );

        let sign: char = if value.is_some() { '+' } else { '-' };
        changes.write_all(format!("{sign}{key}={}\n", value.unwrap_or_default()).as_bytes())?;
        calls.write_all(format!("{}\n", std::process::id()).as_bytes())?;
        ensure!(
            BufReader::new(answers).read_line(&mut String::new())? > 0,
            "ringbeatd has ended this action"
        );
        match value {
            Some(value) => self.attributes.insert(key, value.to_owned()),
            None => self.attributes.remove(&key),
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instance_on_a_lost_node_does_not_run_and_the_last_line_counts() {
        let text = "own n2\nnode 1 n1 lost\nnode 2 n2 member\nnode 3 n3 member\n+crm_config - db-primary=7 1 2 3\n\
                    +status n2 db-force=true\nactive db n1 Promoted\nactive db n2 Unpromoted\nactive web n3 Started\n\
                    +crm_config - db-primary=7 2 2\n-status n2 db-force=\n";
        let facts = Cluster::parse("db", text).facts().expect("a record");
        assert_eq!((facts.own, &facts.running, &facts.promoted), (2, &[2].into(), &[].into()));
        assert_eq!((facts.record.map(|record| record.primary), facts.is_forced), (Some(2), false));
    }
}
