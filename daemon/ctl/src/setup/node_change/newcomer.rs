//! A machine that joins the cluster: a new one, a former member, or a member with a new name.

use std::path::Path;

use ringbeat_config::{CONFIG_PATH, Config};

use super::super::error::{ErrorKind, SetupError};
use super::super::files::STATE_PATH;
use super::super::plan::NodeAction;
use super::super::shell::NodeShell;
use super::super::survey::{ExistingConfig, NodeFacts};
use super::super::{existing, install, instance, reservation};
use super::plan::refusal;
use super::{edit, member, secrets};

pub(super) struct Newcomer {
    pub(super) shell: NodeShell,
    pub(super) facts: NodeFacts,
    pub(super) name: String,
    text: String,
    /// It was removed from this cluster, and still has its state from then.
    pub(super) is_returning: bool,
    /// It was off during its removal, and still has its file.
    pub(super) is_unretired: bool,
}

/// The cluster as a newcomer will find it.
#[derive(Clone, Copy)]
pub(super) struct NextCluster<'a> {
    pub(super) text: &'a str,
    pub(super) config: &'a Config,
    pub(super) key: &'a [u8],
}

/// What the cluster knows of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Membership {
    /// It is no voter.
    Outside,
    /// A voter has its name.
    Voter,
    /// It is retired under its former name before it joins.
    Renamed,
}

impl Newcomer {
    /// Refuses a machine on which something would be overwritten or adopted.
    pub(super) fn new(
        mut shell: NodeShell,
        mut facts: NodeFacts,
        name: &str,
        membership: Membership,
        next: NextCluster<'_>,
    ) -> Result<Self, SetupError> {
        let has_key: bool = facts.key.as_deref() == Some(next.key);
        // Its key was replaced when it was removed, so a key proves nothing.
        let is_unretired: bool =
            membership == Membership::Outside && is_former_file(&facts.config, next.config);
        if is_unretired {
            member::check_idle(&mut shell)?;
            if !has_key {
                facts.key = None;
            }
        }
        if is_unretired || membership == Membership::Renamed {
            // As the machine will be once it is retired.
            facts.config = ExistingConfig::Missing;
            facts.was_removed = true;
            facts.is_running = false;
            facts.is_enabled = false;
        }
        let is_returning: bool =
            facts.was_removed && facts.config == ExistingConfig::Missing && (has_key || is_unretired);
        facts.has_state &= !is_returning;
        let text: String = facts.instance.adapt(&edit::for_node(next.text, name, false), None);
        let newcomer = Self { shell, facts, name: name.to_owned(), text, is_returning, is_unretired };
        newcomer.check(next).map(|()| newcomer)
    }

    fn check(&self, next: NextCluster<'_>) -> Result<(), SetupError> {
        if next.config.cluster().state() != Path::new(STATE_PATH) {
            let help: String =
                format!("copy the key and an edited {CONFIG_PATH} by hand, and run `ringbeat reload`");
            return Err(refusal("cluster.state is not the default path", help));
        }
        existing::check_nodes(std::slice::from_ref(&self.facts), |_| self.text.clone())?;
        instance::check_endpoints(&self.facts.other_clusters, next.config, &self.name)?;
        if self.facts.key.as_ref().is_some_and(|own| own != next.key) {
            let message: String =
                format!("{}: {} differs from this cluster's key", self.name, self.facts.key_path);
            return Err(SetupError::new(ErrorKind::Exists, message, "remove that file, unless it is in use"));
        }
        Ok(())
    }

    pub(super) fn set_state_aside(&mut self, next: &Config) -> Result<(), SetupError> {
        if self.is_unretired {
            member::stop(&mut self.shell)?;
            member::retire(&mut self.shell)?;
            reservation::release(&mut self.shell)?;
            if self.facts.key.is_none() {
                secrets::set_key_aside(&mut self.shell, next)?;
            }
        }
        member::set_state_aside(&mut self.shell)
    }

    pub(super) fn install(&mut self, next: &Config, key: &[u8]) -> Result<(), SetupError> {
        install::write_files(
            &mut self.shell,
            &self.facts,
            &NodeAction::needed(&self.facts),
            &self.text,
            key,
        )?;
        reservation::reserve(&mut self.shell, next, &self.name)
    }

    pub(super) fn start(&mut self) -> Result<(), SetupError> {
        install::start(&mut self.shell, &NodeAction::needed(&self.facts))
    }
}

/// Whether a machine has an earlier version of this cluster's file.
fn is_former_file(found: &ExistingConfig, next: &Config) -> bool {
    let ExistingConfig::Parsed(file) = found else { return false };
    let version: i64 =
        file.get("cluster").and_then(|cluster| cluster.get("version")?.as_integer()).unwrap_or(1);
    found.cluster_name() == Some(next.cluster().name()) && version.unsigned_abs() < next.cluster().version()
}
