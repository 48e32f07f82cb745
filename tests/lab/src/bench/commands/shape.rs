//! The cluster configurations of `bench commands`.
//!
//! Beside the bulk, each has two small groups of an address and a service: one that the commands act on, and one that is alone on the
//! last node and fails over.

use std::fmt::{self, Write as _};
use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::ValueEnum;
use serde::Serialize;

/// The group that the commands act on. It has no preference, so it stays where it is moved.
pub(super) const ROAMER: &str = "any-site";
pub(super) const ROAMER_SERVICE: &str = "any-site-web";
/// The members of the group on the last node.
pub(super) const LONER_ADDRESS: &str = "lone-ip";
pub(super) const LONER_SERVICE: &str = "lone-web";
pub(super) const SLEEP: [&str; 2] = ["/bin/sleep", "infinity"];

const CHAIN_LENGTH: u16 = 40;
/// The addresses follow this one.
const NETWORK: Ipv4Addr = Ipv4Addr::new(10, 79, 0, 0);

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Shape {
    /// Groups of an address and a service, without constraints
    Pairs,
    /// Chains of 40 services, each ordered after the one before
    Chains,
    /// Clones of an OCF resource, with an instance on every node but the last
    Clones,
}

impl fmt::Display for Shape {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// One cluster.
pub(super) struct Layout {
    pub(super) shape: Shape,
    pub(super) nodes: u8,
    /// The instances of the bulk.
    pub(super) resources: u16,
    /// The OCF agent of clones.
    pub(super) agent: String,
}

impl fmt::Display for Layout {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} nodes, {} instances as {}", self.nodes, self.resources, self.shape)
    }
}

impl Layout {
    pub(super) fn last_node(&self) -> String {
        format!("n{}", self.nodes)
    }

    /// The cluster configuration.
    pub(super) fn text(&self) -> String {
        let mut text = ConfigurationText {
            text: "[cluster]\nstonith_enabled = false\n[defaults]\nresource_stickiness = 100\n".to_owned(),
            addresses: 0,
        };
        let last: String = self.last_node();
        text.pair(ROAMER);
        text.pair("lone");
        text.table("location", "lone-home", &format!("resource = 'lone'\nnode = '{last}'\nscore = 1000"));
        let ban = format!("resource_pattern = '^any-'\nnode = '{last}'\nscore = '-INFINITY'");
        text.table("location", "last-node-is-free", &ban);
        match self.shape {
            Shape::Pairs => (0..self.resources / 2).for_each(|number| text.pair(&format!("any-{number}"))),
            Shape::Chains => {
                for number in 0..self.resources {
                    text.service(&format!("any-{number}"));
                    if number % CHAIN_LENGTH != 0 {
                        let order = format!("first = 'any-{}'\nthen = 'any-{number}'", number - 1);
                        text.table("order", &format!("chain-{number}"), &order);
                    }
                }
            }
            Shape::Clones => {
                // A monitor that is due during a step would count as its cost.
                let monitor: &str = "operations = [{ action = 'monitor', interval_ms = 3600000 }]";
                let (resource, instances) =
                    (format!("kind = 'ocf'\nagent = '{}'\n{monitor}", self.agent), self.nodes - 1);
                for number in 0..self.resources.div_ceil(instances.into()) {
                    text.table("resource", &format!("job-{number}"), &resource);
                    let clone = format!("of = 'job-{number}'\nclone_max = {instances}");
                    text.table("clone", &format!("any-{number}"), &clone);
                }
            }
        }
        text.text
    }
}

struct ConfigurationText {
    text: String,
    /// How many have been given out.
    addresses: u32,
}

impl ConfigurationText {
    fn table(&mut self, kind: &str, name: &str, keys: &str) {
        _ = writeln!(self.text, "[[{kind}]]\nname = '{name}'\n{keys}");
    }

    fn service(&mut self, name: &str) {
        self.table("resource", name, &format!("kind = 'service'\nparameters = {{ command = {SLEEP:?} }}"));
    }

    fn pair(&mut self, name: &str) {
        self.addresses += 1;
        let address = Ipv4Addr::from_bits(NETWORK.to_bits() + self.addresses);
        let keys =
            format!("kind = 'address'\nparameters = {{ address = '{address}/16', interface = 'svc0' }}");
        self.table("resource", &format!("{name}-ip"), &keys);
        self.service(&format!("{name}-web"));
        self.table("group", name, &format!("members = ['{name}-ip', '{name}-web']"));
    }
}

/// An OCF agent that starts no program, so that the time is the daemons'. It is installed for as long as this value is kept.
pub(super) struct TrivialAgent {
    provider: String,
    folder: PathBuf,
}

const AGENT_SCRIPT: &str = r#"#!/bin/sh
state=/run/bench-$OCF_RESOURCE_INSTANCE
case $1 in
start) echo >"$state" ;;
stop) : >"$state" ;;
monitor) [ -s "$state" ] || exit 7 ;;
meta-data) echo '<resource-agent name="trivial"><parameters/><actions/></resource-agent>' ;;
esac
"#;

impl TrivialAgent {
    pub(super) fn install() -> Result<Self> {
        let provider = format!("bench-{}", std::process::id());
        let agent = Self { folder: Path::new("/usr/lib/ocf/resource.d").join(&provider), provider };
        let path: PathBuf = agent.folder.join("trivial");
        fs::create_dir_all(&agent.folder)
            .and_then(|()| fs::write(&path, AGENT_SCRIPT))
            .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o755)))
            .with_context(|| format!("cannot install {}", path.display()))?;
        Ok(agent)
    }

    pub(super) fn name(&self) -> String {
        format!("{}:trivial", self.provider)
    }
}

impl Drop for TrivialAgent {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.folder);
    }
}
