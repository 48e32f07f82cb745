//! Puts the tables of ringbeat.toml together, and has `ringbeat_config` validate them.

use std::collections::BTreeSet;

use ringbeat_config::{Config, ConfigError};

use super::cluster::{self, ClusterSettings};
use super::links::{self, Link};
use super::nodes::{self, Node};
use super::reader::{Note, Reader};
use super::syntax::{Document, Entry};
use super::{DiscoveryRequest, LocalHost, clients, logging, quorum, timers};
use crate::error::{ImportError, Location};
use crate::toml_writer::TomlWriter;

/// One pass over the file.
pub(super) struct Draft {
    pub(super) toml: TomlWriter,
    pub(super) notes: Vec<Note>,
    pub(super) open: Vec<ImportError>,
    pub(super) nodes: Vec<Node>,
    pub(super) settings: ClusterSettings,
    pub(super) discovery: Option<DiscoveryRequest>,
}

/// `own` is written as `cluster.node`.
pub(super) fn draft(
    document: &Document,
    file: &Location,
    host: &LocalHost,
    own: Option<&str>,
    is_for_daemon: bool,
) -> Result<Draft, ImportError> {
    let reader = Reader::new(document, file);
    let settings = ClusterSettings::read(&reader)?;
    let interfaces = links::interfaces(&reader)?;
    let mut nodes = nodes::listed(&reader)?;
    let heartbeat = timers::heartbeat(&reader, nodes.len())?;
    if nodes.is_empty() {
        nodes = nodes::members(&reader, &interfaces)?;
    }
    let discovers = nodes.is_empty();
    let mut ids: BTreeSet<u8> = nodes.iter().flat_map(|node| node.addresses.keys().copied()).collect();
    if ids.is_empty() {
        ids.extend(interfaces.keys());
    }
    if ids.is_empty() && discovers {
        let help = "add a nodelist section, or an interface section with bindnetaddr and mcastaddr";
        return Err(file.invalid("the file has no nodes and no interface on which to find them", help));
    }
    let ids = if ids.is_empty() { vec![0] } else { Vec::from_iter(ids) };
    let links = links::read(&reader, &interfaces, &ids, discovers)?;
    let discovery = discovers.then(|| request(&reader, &settings, &links)).transpose()?;
    if discovers {
        nodes = nodes::discovered(host, &ids, file)?;
    }
    nodes::number(&reader, &mut nodes, host)?;

    let mut body = TomlWriter::default();
    settings.write(&reader, heartbeat, host, own, discovers, &mut body)?;
    if own.is_none() && nodes.iter().any(Node::is_unnamed) && reader.get("ringbeat.node").is_none() {
        body.comment(
            "FILL IN: node = the name of the local [[node]], on each node whose host name differs from it.",
        );
    }
    links.iter().for_each(|link| link.write(heartbeat, &mut body));
    let mut open = nodes::write(&nodes, &ids, &mut body);
    if nodes.is_empty() {
        body.table(
            "# FILL IN: a [[node]] for each node, with id, name, and one address for each link.",
            None,
        );
        body.comment("Keep the nodeid that `corosync-quorumtool -l` shows. `ringbeatd --corosync-conf` needs no list, because it discovers the nodes.");
        for ring in discovery.iter().flat_map(|request| &request.rings) {
            body.comment(&format!("Link {} is in the network of {}.", ring.id, ring.bindnetaddr));
        }
        let help = "start `ringbeatd --corosync-conf` on every node, or add a nodelist section";
        open.push(file.error(
            "import.needs_discovery",
            "the file lists no nodes, and none has been discovered yet",
            help,
        ));
    }
    if discovers && host.is_provisional {
        quorum::write(&reader, &[], &mut TomlWriter::default())?;
    } else {
        quorum::write(&reader, &nodes, &mut body)?;
    }
    timers::write_ring(&reader, heartbeat, &mut body)?;
    logging::write(&reader, &mut body)?;
    cluster::write_http(&reader, &mut body);
    clients::write(&reader, is_for_daemon, &mut body)?;

    let notes = reader.finish();
    let mut toml = header(file, &notes);
    toml.append(body);
    Ok(Draft { toml, notes, open, nodes, settings, discovery })
}

fn header(file: &Location, notes: &[Note]) -> TomlWriter {
    let mut out = TomlWriter::default();
    out.comment(&format!("Converted from {file}."));
    if !notes.is_empty() {
        out.comment("");
        out.comment("These keys have no effect, or another one than in Corosync:");
    }
    for Note { at, key, text } in notes {
        let place =
            if at.file == file.file { format!("line {}", at.line.unwrap_or(0)) } else { at.to_string() };
        out.comment(&format!("- {key} ({place}): {text}"));
    }
    out
}

fn request(
    reader: &Reader<'_>,
    settings: &ClusterSettings,
    links: &[Link],
) -> Result<DiscoveryRequest, ImportError> {
    let number = |path| reader.get(path).map(|entry| entry.number(0..=u32::MAX)).transpose();
    let flag = |path| reader.get(path).map_or(Ok(false), Entry::flag);
    Ok(DiscoveryRequest {
        cluster_name: settings.name.clone(),
        authkey: settings.authkey.clone(),
        state: settings.state.clone(),
        control: settings.control.clone(),
        rings: links.iter().filter_map(Link::discovery_ring).collect(),
        expected_votes: number("quorum.expected_votes")?.filter(|votes| *votes != 0),
        two_node: flag("quorum.two_node")?,
        nodeid: number("totem.nodeid")?.filter(|nodeid| *nodeid != 0),
        clear_node_high_bit: flag("totem.clear_node_high_bit")?,
        votes: reader.get("quorum.votes").map_or(Ok(1), |entry| entry.number(0..=u8::MAX))?,
    })
}

impl Draft {
    pub(super) fn validate(&self, hostname: Option<&str>) -> Result<Config, ConfigError> {
        Config::parse(&self.toml.text(), "", hostname)
    }
}

/// An error in generated TOML, at the line of corosync.conf that caused it.
pub(super) fn at_source(
    error: &ConfigError,
    toml: &TomlWriter,
    lines_before: usize,
    file: &Location,
) -> ImportError {
    let line = error.place().and_then(|place| place.line_and_column().0.checked_sub(lines_before));
    line.and_then(|line| toml.source_of(line)).unwrap_or(file).error(
        error.code(),
        error.to_string(),
        error.help(),
    )
}
