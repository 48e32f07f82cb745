//! The OCF agents of the provider `ringbeat`. They are part of the executable, and are installed with the tools, so they are
//! wherever the daemon is and always have its version. So are the wrappers that correct agents of the provider `heartbeat`.
//! Only the agent `postgres` is a program of its own, which is installed beside the daemon.

use std::path::{Path, PathBuf};

use crate::metadata::Metadata;
use crate::order::{Action, Order};

const PROVIDER: &str = "ringbeat";
const POSTGRES: &str = "postgres";
const REDIS_WRAPPER: &str = "heartbeat-redis";
const PAF_NOTIFICATION: &str = "heartbeat-pgsqlms-notify";
const PAF_PROMOTION: &str = "heartbeat-pgsqlms-promote";
const REDIS_METADATA: &str = include_str!("../ocf/ringbeat-redis.xml");
const MARIADB_METADATA: &str = include_str!("../ocf/ringbeat-mariadb.xml");

/// The name and the text of each file.
pub(crate) const FILES: [(&str, &str); 8] = [
    (PAF_NOTIFICATION, include_str!("../ocf/heartbeat-pgsqlms-notify")),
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
    pub const ALL: [Self; 3] = [
        Self { kind: "mariadb", metadata: MARIADB_METADATA },
        Self { kind: POSTGRES, metadata: include_str!("../ocf/ringbeat-postgres.xml") },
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

    /// Its executable.
    fn path(self, tools: &Path) -> PathBuf {
        let name: String = format!("{PROVIDER}-{}", self.kind);
        if self.kind == POSTGRES {
            std::env::current_exe().unwrap_or_default().with_file_name(name)
        } else {
            tools.join(name)
        }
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
        ("heartbeat", "pgsqlms") if order.action == Action::Notify => tools.join(PAF_NOTIFICATION),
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
        for agent in ShippedAgent::ALL.into_iter().filter(|agent| agent.kind != POSTGRES) {
            let output =
                Command::new("sh").arg(agent.path(tools.path())).arg("meta-data").output().expect("a shell");
            assert_eq!(String::from_utf8_lossy(&output.stdout), agent.metadata);
            assert!(agent.metadata().is_some_and(|metadata| metadata.can(Action::Promote)));
        }
    }

    /// Returns the name and the value of the wrapper's update, if PAF has set `reported` and the server answers `position`.
    fn update_by_paf_wrapper(reported: &str, position: &str) -> String {
        let folder = tempfile::tempdir().expect("a folder");
        let root: &Path = folder.path();
        crate::tools::install(root).expect("they can be written");
        std::fs::create_dir_all(root.join("resource.d/heartbeat")).expect("a folder");
        let query =
            format!("[ $3 = -U ] && echo $2 $4 || echo 'name=\"a\" host=\"n1\" value=\"{reported}\"'");
        let scripts =
            [("resource.d/heartbeat/pgsqlms", "true"), ("attrd_updater", &query), ("setpriv", position)];
        // A child writes them, because a file that this process has had open can be busy in another test's fork.
        for (name, text) in scripts {
            let write = "printf '#!/bin/sh\\n%s\\n' \"$1\" > \"$0\" && chmod +x \"$0\"";
            let status = Command::new("sh").args(["-c", write, name, text]).current_dir(root).status();
            assert!(status.expect("a shell").success());
        }
        let output = Command::new("sh")
            .args([&root.join(PAF_NOTIFICATION), Path::new("notify")])
            .envs([("OCF_ROOT", root), ("HA_SBIN_DIR", root)])
            .env("PATH", format!("{}:/usr/bin:/bin", root.display()))
            .env("OCF_RESOURCE_INSTANCE", "db")
            .env("OCF_RESKEY_CRM_meta_notify_type", "pre")
            .env("OCF_RESKEY_CRM_meta_notify_operation", "promote")
            .output()
            .expect("a shell");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    #[test]
    fn the_wrapper_of_paf_replaces_only_a_position_that_the_server_corrects() {
        let (at_segment_start, replayed) = ("4#67108864", "echo 4#67448592");
        assert_eq!(update_by_paf_wrapper(at_segment_start, replayed), "lsn_location-db 4#67448592\n");
        assert_eq!(update_by_paf_wrapper("4#67448592", replayed), "");
        assert_eq!(update_by_paf_wrapper("", replayed), "");
        assert_eq!(update_by_paf_wrapper(at_segment_start, "false"), "");
    }
}
