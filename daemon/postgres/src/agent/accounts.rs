//! Each node logs in to the others with a role and a password of its own. The password never leaves the node: the node publishes its
//! SCRAM verifier, from which the primary makes the role.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use postgres_protocol::escape::escape_literal;
use ringbeat_postgres::NodeId;
use serde::{Deserialize, Serialize};

use super::cluster::{Cluster, NodeAttribute};
use super::data_directory::write_durably;
use super::session::Session;
use super::settings::Settings;

/// It has the rights, and the nodes' roles are its members.
pub(super) const GROUP_ROLE: &str = "ringbeat_nodes";
const ROLE_PREFIX: &str = "ringbeat_node_";
/// What `pg_rewind` calls.
const FILE_FUNCTIONS: &str = "pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean), pg_read_binary_file(text), \
                              pg_read_binary_file(text, bigint, bigint, boolean)";
/// In the format of `.pgpass`, with the verifier in a comment.
const PASSWORD_FILE: &str = "pgpass";
const ANY_SERVER: &str = "*:*:*:*:";

/// How this node connects to another's server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PeerLogin {
    pub(super) node: NodeId,
    pub(super) host: IpAddr,
    pub(super) port: u16,
    pub(super) role: String,
    own_name: String,
    password_file: PathBuf,
}

impl PeerLogin {
    pub(super) fn new(settings: &Settings, cluster: &Cluster, node: NodeId) -> Result<Self> {
        Ok(Self {
            node,
            host: cluster
                .host(node)
                .with_context(|| format!("{} has not published its address yet", cluster.name(node)))?,
            port: settings.port,
            role: format!("{ROLE_PREFIX}{}", cluster.own),
            own_name: cluster.name(cluster.own),
            password_file: settings.state.join(PASSWORD_FILE),
        })
    }

    /// For libpq. Without the keepalives, a login to a node that dies meanwhile hangs for hours.
    pub(super) fn conninfo(&self) -> String {
        let Self { host, port, role, own_name, .. } = self;
        let file: String = self.password_file.to_string_lossy().replace('\\', "\\\\").replace('\'', "\\'");
        format!(
            "host={host} port={port} user={role} dbname=postgres application_name={own_name} passfile='{file}' \
             connect_timeout=2 keepalives_idle=2 keepalives_interval=1 tcp_user_timeout=5000"
        )
    }

    /// For PostgreSQL's tools. Under the node's name, the WAL stream of a copy would acknowledge commits.
    pub(super) fn tool_conninfo(&self) -> String {
        format!("{} application_name='ringbeat copy'", self.conninfo())
    }

    pub(super) fn password(&self) -> Result<String> {
        let text: String = fs::read_to_string(&self.password_file)
            .with_context(|| format!("cannot read {}", self.password_file.display()))?;
        Ok(text.lines().find_map(|line| line.strip_prefix(ANY_SERVER)).unwrap_or_default().to_owned())
    }
}

/// Of this node's password, which is made if there is none.
pub(super) fn own_verifier(settings: &Settings) -> Result<String> {
    let path: PathBuf = settings.state.join(PASSWORD_FILE);
    if let Some(verifier) =
        fs::read_to_string(&path).unwrap_or_default().lines().find_map(|line| line.strip_prefix("# "))
    {
        return Ok(verifier.to_owned());
    }
    let password: String =
        format!("{:016x}{:016x}{:016x}", getrandom::u64()?, getrandom::u64()?, getrandom::u64()?);
    let verifier: String = postgres_protocol::password::scram_sha_256(password.as_bytes());
    write_durably(&path, &format!("# {verifier}\n{ANY_SERVER}{password}\n"))?;
    Ok(verifier)
}

/// On the primary: gives each node its role, and drops the roles of nodes that were removed.
pub(super) fn keep(session: &mut Session, cluster: &Cluster) -> Result<()> {
    let rows =
        session.query("SELECT rolname, rolpassword FROM pg_authid WHERE rolname ^@ 'ringbeat_node'")?;
    let mut roles: BTreeMap<String, String> =
        rows.into_iter().map(|[name, verifier]| (name, verifier)).collect();
    let mut statements: Vec<String> = Vec::new();
    if roles.remove(GROUP_ROLE).is_none() {
        statements.push(format!("CREATE ROLE {GROUP_ROLE} IN ROLE pg_monitor, pg_checkpoint"));
        statements.push(format!("GRANT CONNECT ON DATABASE postgres TO {GROUP_ROLE}"));
        statements.push(format!("GRANT EXECUTE ON FUNCTION {FILE_FUNCTIONS} TO {GROUP_ROLE}"));
    }
    for node in cluster.names.keys() {
        let role: String = format!("{ROLE_PREFIX}{node}");
        let stored: Option<String> = roles.remove(&role);
        let verifier =
            cluster.get(*node, NodeAttribute::Verifier).filter(|text| text.starts_with("SCRAM-SHA-256$"));
        let Some(verifier) = verifier.filter(|verifier| stored.as_deref() != Some(verifier)) else {
            continue;
        };
        if stored.is_none() {
            statements.push(format!("CREATE ROLE {role} LOGIN REPLICATION IN ROLE {GROUP_ROLE}"));
        }
        statements.push(format!("ALTER ROLE {role} PASSWORD {}", escape_literal(verifier)));
    }
    let is_ours =
        |role: &&String| role.strip_prefix(ROLE_PREFIX).is_some_and(|id| id.parse::<NodeId>().is_ok());
    statements.extend(roles.keys().filter(is_ours).map(|role| format!("DROP ROLE {role}")));
    if statements.is_empty() { Ok(()) } else { session.execute(&statements.join("; ")) }
}
