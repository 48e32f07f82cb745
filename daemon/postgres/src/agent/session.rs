//! A connection to the local server or to another node's, and the facts that are read over it.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use postgres::{Client, Config, NoTls, SimpleQueryMessage};
use ringbeat_postgres::{
    Lineage, Lsn, NodeId, PrimaryFacts, Receiver, ReplicaFacts, ServerFacts, StreamFacts,
};

use super::accounts::PeerLogin;
use super::cluster::Cluster;
use super::configuration::{SOURCE, parse_standby_names};
use super::data_directory::{forks, segment_number};
use super::settings::Settings;

/// The user's defaults for sessions must not apply. And the agent's own commits must not wait for a replica, which may need them to log in.
const OPTIONS: &str = "-c synchronous_commit=local -c default_transaction_read_only=off -c statement_timeout=0 \
                       -c search_path=pg_catalog -c default_transaction_isolation=read\\ committed";
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// `pg_last_wal_receive_lsn` has a value only once the server has replayed all WAL on its disk, and has asked for more. Without a
/// source it never asks, and the wait of its startup process shows the end instead. The receiver is read before the position.
///
/// A replica that has diverged streams the end of its timeline again and again. It has replayed more than its sender offers.
const REPLICA_QUERY: &str =
    "SELECT pg_is_in_recovery(), current_setting('ringbeat.source', true),
    CASE WHEN r.latest_end_lsn < replayed THEN 'diverged' ELSE r.status END, r.sender_host,
    (SELECT min(pid) FROM pg_stat_get_activity(NULL) WHERE backend_type = 'walreceiver'),
    CASE WHEN pg_last_wal_receive_lsn() IS NOT NULL
        OR EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE wait_event = 'RecoveryRetrieveRetryInterval')
    THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0' END,
    greatest(r.latest_end_lsn - pg_last_wal_replay_lsn(), 0)
    FROM (SELECT pg_last_wal_replay_lsn() AS replayed) earlier LEFT JOIN pg_stat_get_wal_receiver() r ON true";
/// Commits begin to wait only when the checkpointer has read the list. It does so at once if it sleeps, and otherwise before it sleeps again.
const PRIMARY_QUERY: &str = "SELECT current_setting('synchronous_standby_names'), pg_walfile_name(pg_current_wal_flush_lsn() + 1),
    clock_timestamp() - pg_conf_load_time() > '100 ms'
        AND EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE wait_event IN ('CheckpointerMain', 'CheckpointWriteDelay')),
    pg_current_wal_flush_lsn() - '0/0'";
const STREAMS_QUERY: &str =
    "SELECT a.application_name, w.state, w.sent_lsn - '0/0', w.flush_lsn - '0/0', w.replay_lsn - '0/0'
    FROM pg_stat_get_wal_senders() w JOIN pg_stat_get_activity(NULL) a USING (pid) WHERE w.replay_lsn IS NOT NULL";

pub(super) struct Session {
    client: Client,
    /// Of a replica, at the last reading of its facts.
    pub(super) lag_bytes: u64,
    /// The process id of its WAL receiver then.
    pub(super) receiver_pid: Option<i32>,
}

impl Session {
    /// The error of the library tells a server that starts from one that refuses.
    pub(super) fn local(settings: &Settings, socket_directory: &Path) -> Result<Self, postgres::Error> {
        Self::open(Config::new().host_path(socket_directory).port(settings.port).user(&settings.user.name))
    }

    /// A server that hangs accepts the connection and never answers, so the caller needs a limit of its own.
    pub(super) fn remote(login: &PeerLogin) -> Result<Self> {
        let mut config = Config::new();
        config.hostaddr(login.host).port(login.port).user(&login.role).password(login.password()?);
        config.connect_timeout(PEER_TIMEOUT).tcp_user_timeout(5 * PEER_TIMEOUT).keepalives_idle(PEER_TIMEOUT);
        Self::open(&mut config).with_context(|| format!("cannot log in at {}", login.host))
    }

    fn open(config: &mut Config) -> Result<Self, postgres::Error> {
        let client: Client =
            config.dbname("postgres").application_name("ringbeat").options(OPTIONS).connect(NoTls)?;
        Ok(Self { client, lag_bytes: 0, receiver_pid: None })
    }

    pub(super) fn execute(&mut self, statements: &str) -> Result<()> {
        Ok(self.client.batch_execute(statements)?)
    }

    /// The rows as text. NULL is an empty text.
    pub(super) fn query<const N: usize>(&mut self, query: &str) -> Result<Vec<[String; N]>> {
        let row = |message: SimpleQueryMessage| match message {
            SimpleQueryMessage::Row(row) => {
                Some(std::array::from_fn(|column| row.get(column).unwrap_or_default().to_owned()))
            }
            _ => None,
        };
        Ok(self.client.simple_query(query)?.into_iter().filter_map(row).collect())
    }

    pub(super) fn row<const N: usize>(&mut self, query: &str) -> Result<[String; N]> {
        self.query(query)?.pop().context("a query has returned no row")
    }

    pub(super) fn setting(&mut self, name: &str) -> Result<String> {
        self.row(&format!("SELECT current_setting('{name}', true)")).map(|[value]| value)
    }

    /// None if it is a primary.
    pub(super) fn replica_facts(&mut self, cluster: &Cluster) -> Result<Option<ReplicaFacts>> {
        debug_assert!(REPLICA_QUERY.contains(SOURCE), "the query reads our setting");
        let [is_replica, source, status, host, pid, position, lag] = self.row(REPLICA_QUERY)?;
        (self.lag_bytes, self.receiver_pid) = (lag.parse().unwrap_or(0), pid.parse().ok());
        let sender: Option<&NodeId> = cluster
            .names
            .keys()
            .find(|node| host.parse().is_ok_and(|host| cluster.host(**node) == Some(host)));
        let receiver: Receiver = match (status.as_str(), sender) {
            // It has no status until it has connected.
            ("", _) if pid.is_empty() => Receiver::Absent,
            ("streaming", Some(node)) => Receiver::Streaming(*node),
            (_, Some(node)) => Receiver::Paused(*node),
            _ => Receiver::Connecting,
        };
        Ok((is_replica == "t").then(|| ReplicaFacts {
            source: source.parse().ok(),
            receiver,
            position: position.parse().ok(),
        }))
    }

    /// Of the local server.
    pub(super) fn facts(&mut self, settings: &Settings, cluster: &Cluster) -> Result<ServerFacts> {
        if let Some(replica) = self.replica_facts(cluster)? {
            return Ok(ServerFacts::Replica(replica));
        }
        let [names, file, is_applied, position] = self.row(PRIMARY_QUERY)?;
        let history: String =
            fs::read_to_string(settings.data.join(format!("pg_wal/{}.history", &file[..8])))
                .unwrap_or_default();
        let stream = |[name, state, sent, flushed, replayed]: [String; 5]| {
            let stream = StreamFacts {
                is_streaming: state == "streaming",
                sent: sent.parse().ok()?,
                flushed: flushed.parse().ok()?,
                replayed: replayed.parse().ok()?,
            };
            Some((cluster.id(&name)?, stream))
        };
        // The sender of an earlier connection can linger beside the present one.
        let mut streams: Vec<(NodeId, StreamFacts)> =
            self.query(STREAMS_QUERY)?.into_iter().filter_map(stream).collect();
        streams.sort_by_key(|(_, stream)| stream.flushed);
        Ok(ServerFacts::Primary(PrimaryFacts {
            synchronous: parse_standby_names(cluster, &names),
            is_applied: is_applied == "t",
            position: position.parse()?,
            fork: forks(&history).last().map_or(0, |(_, fork)| *fork),
            streams: streams.into_iter().collect(),
        }))
    }

    /// Of a replica: its timeline, which may be outdated, and the position that it has replayed.
    pub(super) fn replayed(&mut self) -> Result<(u32, Lsn)> {
        let [timeline, position] = self.row(
            "SELECT greatest(timeline_id, min_recovery_end_timeline), pg_last_wal_replay_lsn() - '0/0'
             FROM pg_control_checkpoint(), pg_control_recovery()",
        )?;
        Ok((timeline.parse()?, position.parse()?))
    }

    /// Of a primary: whether it still has the WAL from this position on.
    pub(super) fn has_wal_from(&mut self, position: Lsn) -> Result<bool> {
        let [oldest, segment_bytes] =
            self.row("SELECT '00000000' || min(substr(name, 9)), max(size) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'")?;
        let segment_bytes: u64 = segment_bytes.parse()?;
        Ok(segment_number(&oldest, segment_bytes) <= Some(position / segment_bytes))
    }

    /// Of a primary: how a replica that has replayed so much relates to it. `pg_rewind` has the last word on a divergence.
    pub(super) fn lineage(&mut self, (timeline, position): (u32, Lsn)) -> Result<Lineage> {
        let [file] = self.row("SELECT pg_walfile_name(pg_current_wal_lsn() + 1)")?;
        if u32::from_str_radix(&file[..8], 16)? != timeline {
            let [history] = self.row(&format!(
                "SELECT encode(pg_read_binary_file('pg_wal/{}.history'), 'escape')",
                &file[..8]
            ))?;
            if !forks(&history).iter().any(|(ended, fork)| *ended == timeline && position <= *fork) {
                return Ok(Lineage::Diverged);
            }
        }
        Ok(if self.has_wal_from(position)? { Lineage::Compatible } else { Lineage::Outrun })
    }
}
