//! keepalived.conf, converted to a node configuration and a cluster configuration.
//!
//! `preprocess` expands a file for one node, `syntax` parses it and `reader` picks out the VRRP settings. `nodes` matches
//! files to nodes, `scripts` drops the scripts that keepalived has disabled, `units` merges the instances, and
//! `convert` writes resources and constraints.

mod convert;
mod election;
mod fifo;
mod keys;
mod lvs;
mod model;
mod nodes;
mod preemption;
mod preprocess;
mod reader;
mod resources;
mod script_text;
mod scripts;
mod syntax;
mod units;
mod virtual_mac;

pub use self::election::is_election;
use crate::draft::Draft;
use crate::error::{ImportError, Location};
use crate::facts::ClusterFacts;
use crate::imported::{Imported, InputFile};

/// Keywords that start a block at the top of a file.
const SECTIONS: [&str; 6] =
    ["vrrp_instance", "vrrp_script", "vrrp_sync_group", "global_defs", "virtual_server", "static_ipaddress"];

/// Whether a text looks like keepalived.conf. It may consist of `include` lines alone.
pub(crate) fn is_keepalived(text: &str) -> bool {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with(['#', '!']));
    let mut keywords = lines.filter_map(|line| line.split([' ', '\t', '{']).find(|it| !it.starts_with('@')));
    keywords.any(|word| SECTIONS.contains(&word) || preprocess::INCLUDES.contains(&word))
}

/// Converts the files of a cluster's nodes, one for each node or one for all.
pub fn import(files: &[InputFile], facts: &ClusterFacts) -> Result<Imported, ImportError> {
    let at = Location::of_file(files.first().map_or("keepalived.conf", |file| &file.name));
    let mut draft = Draft::default();
    let (nodes, mut configs) = nodes::read(files, facts, &at, &mut draft.findings)?;
    scripts::inspect(&mut configs, &nodes, facts, &mut draft.findings);
    configs.iter_mut().for_each(fifo::add_writers);
    let instances = configs.iter().flat_map(|config| &config.instances);
    draft.timeout_ms = instances.map(model::Instance::timeout_ms).min().unwrap_or_default();
    draft.desired.cluster.stonith_enabled = false;
    draft.nodes = nodes;
    let units = units::merge(&configs, &mut draft.findings);
    let names = convert::convert(&units, &mut draft);
    lvs::add_checker(&configs, &names, facts, &mut draft);
    fifo::add_readers(&configs, &names, &mut draft);
    draft.finish("keepalived", &at, facts)
}
