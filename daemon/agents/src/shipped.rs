//! The OCF agents of the provider `ringbeat`. They are part of the executable, and are installed with the tools, so they are
//! wherever the daemon is and always have its version. So are the wrappers that correct agents of the provider `heartbeat`.

use std::path::{Path, PathBuf};

use crate::metadata::Metadata;
use crate::order::{Action, Order};

const PROVIDER: &str = "ringbeat";
const REDIS_WRAPPER: &str = "heartbeat-redis";
const PAF_PROMOTION: &str = "heartbeat-pgsqlms-promote";
const REDIS_METADATA: &str = include_str!("../ocf/ringbeat-redis.xml");
const MARIADB_METADATA: &str = include_str!("../ocf/ringbeat-mariadb.xml");

/// The name and the text of each file.
pub(crate) const FILES: [(&str, &str); 7] = [
    (PAF_PROMOTION, include_str!("../ocf/heartbeat-pgsqlms-promote")),
    (REDIS_WRAPPER, include_str!("../ocf/heartbeat-redis")),
    ("replication", include_str!("../ocf/replication")),
    ("ringbeat-mariadb", include_str!("../ocf/ringbeat-mariadb")),
    ("ringbeat-mariadb.xml", MARIADB_METADATA),
    ("ringbeat-redis", include_str!("../ocf/ringbeat-redis")),
    ("ringbeat-redis.xml", REDIS_METADATA),
];

/// An OCF agent that needs no package.
#[derive(Clone, Copy, Debug)]
pub struct ShippedAgent {
    kind: &'static str,
    metadata: &'static str,
}

impl ShippedAgent {
    /// All of them.
    pub const ALL: [Self; 2] = [
        Self { kind: "mariadb", metadata: MARIADB_METADATA },
        Self { kind: "redis", metadata: REDIS_METADATA },
    ];

    /// The agent `ocf:PROVIDER:KIND`, if it is one of these.
    pub fn find(provider: &str, kind: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|agent| provider == PROVIDER && agent.kind == kind)
    }

    /// Its full name, such as `ocf:ringbeat:redis`.
    pub fn name(self) -> String {
        format!("ocf:{PROVIDER}:{}", self.kind)
    }

    /// Its parameters and advised operations. This needs no daemon.
    pub fn metadata(self) -> Option<Metadata> {
        Metadata::parse(self.metadata).ok()
    }

    /// Its executable in the folder of the tools.
    fn path(self, tools: &Path) -> PathBuf {
        tools.join(format!("{PROVIDER}-{}", self.kind))
    }
}

/// The executable that carries out an action of `ocf:PROVIDER:KIND`.
pub(crate) fn executable(order: &Order, provider: &str, kind: &str, root: &Path, tools: &Path) -> PathBuf {
    if let Some(agent) = ShippedAgent::find(provider, kind) {
        return agent.path(tools);
    }
    let installed: PathBuf = root.join("resource.d").join(provider).join(kind);
    let wrapper: PathBuf = match (provider, kind) {
        // On its own, this agent promotes any replica.
        ("heartbeat", "redis") if order.is_promotable() => tools.join(REDIS_WRAPPER),
        ("heartbeat", "pgsqlms") if order.action == Action::Promote => tools.join(PAF_PROMOTION),
        _ => return installed,
    };
    // The wrapper is missing if the disk was full at the upgrade.
    if installed.exists() && wrapper.exists() { wrapper } else { installed }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn an_installed_agent_prints_the_metadata_that_the_command_has() {
        let tools = tempfile::tempdir().expect("a folder");
        crate::tools::install(tools.path()).expect("they can be written");
        for agent in ShippedAgent::ALL {
            let output =
                Command::new("sh").arg(agent.path(tools.path())).arg("meta-data").output().expect("a shell");
            assert_eq!(String::from_utf8_lossy(&output.stdout), agent.metadata);
            assert!(agent.metadata().is_some_and(|metadata| metadata.can(Action::Promote)));
        }
    }
}
