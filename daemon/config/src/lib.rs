//! The configuration file of Ringbeat: `/etc/ringbeat/ringbeat.toml` parsed, validated and explained.
//!
//! [`Config::parse`] turns text into a [`Config`], or into a [`ConfigError`] that shows the place and says what to do;
//! [`Config::load`] does so for a file and checks the key file too. A `Config` in hand is valid: its fields are
//! private, and there is no other way to make one. So the daemon checks nothing twice and knows before it touches an
//! interface that the file is good.
//!
//! The way through: `raw` (the form, with the place of each value) → `validate` (the meaning) → the types here.
//!
//! Deliberately not here: whether interfaces and addresses exist on this machine (the daemon sees them come and go),
//! looking up the host's name (the caller passes it in), key derivation, exit codes, and rendering of errors.
#![forbid(unsafe_code)]

mod corosync;
mod error;
mod host;
mod key;
mod key_files;
mod kind;
pub mod lenient;
mod logging;
mod profile;
mod provisional;
mod quorum;
mod raw;
mod reload;
mod ring;
mod service;
pub mod text;
mod timeout;
mod timing;
mod totem;
mod validate;
mod wiring;

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ipnet::IpNet;
use miette::NamedSource;
use ringbeat_cluster::quorum::{Rule, Voters};
use serde::ser::{Serialize, SerializeStruct, Serializer};

pub use crate::corosync::{CorosyncConfig, is_cmap_key};
pub use crate::error::{ConfigError, Place};
pub use crate::host::NodeAddress;
pub use crate::key::{AuthKey, KEY_BYTES_LEAST, KEY_BYTES_MADE, KEY_BYTES_MAX, KeyError};
pub use crate::key_files::{KeyFiles, KeySet};
pub use crate::kind::FileKind;
pub use crate::logging::{LogLevel, LogSubsystem, LoggingConfig};
pub use crate::profile::{Datapath, Profile};
pub use crate::reload::{KeyChange, ReloadError, ReloadPlan};
pub use crate::ring::{Cipher, LinkMode, RING_PORT_BASE, RingConfig};
pub use crate::service::{Service, unusable};
pub use crate::timing::Timing;
pub use crate::totem::Totem;
pub use crate::wiring::Port;

/// The largest configuration file that is read, in bytes.
pub const CONFIG_BYTES_MAX: usize = 1 << 20;
/// The fewest nodes that make a cluster.
pub const NODES_LEAST: usize = 1;
/// The UDP port of link 0; link `id` has this plus `id`, unless the file says another.
pub const PORT_BASE: u16 = 5405;
/// Where the configuration file is, unless the caller is told otherwise.
pub const CONFIG_PATH: &str = "/etc/ringbeat/ringbeat.toml";

/// A valid configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    cluster: Cluster,
    ring: RingConfig,
    quorum: Rule,
    links: Vec<Link>,
    nodes: Vec<Node>,
    services: Vec<Service>,
    http_listen: Option<SocketAddr>,
    corosync: Option<CorosyncConfig>,
    logging: LoggingConfig,
    me: usize,
    has_default_timing: bool,
}

/// What holds for the whole cluster, or for this node's daemon.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Cluster {
    name: String,
    version: u64,
    authkey: PathBuf,
    state: PathBuf,
    control: PathBuf,
    datapath: Datapath,
    daemon_stall_ms: u32,
    gate_slack_us: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    clock_drift_percent: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kernel_pacing: Option<bool>,
    realtime: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    watchdog: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sysrq: Option<PathBuf>,
}

/// A heartbeat network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    id: u8,
    interface: Option<String>,
    network: Option<IpNet>,
    port: u16,
    profile: Profile,
    interval_us: u32,
    count: u32,
    priority: u8,
    mcastaddr: Option<IpAddr>,
    ttl: u8,
    ring_port: Option<u16>,
    tune: bool,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Node {
    id: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    nodeid: Option<u32>,
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    corosync_name: Option<String>,
    addresses: Vec<NodeAddress>,
    votes: u8,
    witness: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ports: Vec<Port>,
}

impl Config {
    /// Makes a configuration of a file's text. Pure: nothing but the arguments is looked at.
    ///
    /// `file_name` is shown in errors. `hostname` says which node this is where `cluster.node` does not.
    pub fn parse(text: &str, file_name: &str, hostname: Option<&str>) -> Result<Self, ConfigError> {
        Self::parse_with_default(text, file_name, hostname, Profile::default())
    }

    /// As [`Config::parse`], with this profile if the file [sets no timeout](Config::has_default_timing).
    pub fn parse_with_default(
        text: &str,
        file_name: &str,
        hostname: Option<&str>,
        profile: Profile,
    ) -> Result<Self, ConfigError> {
        Self::parse_keeping_source(text.to_owned(), file_name, hostname, profile).map(|parsed| parsed.config)
    }

    /// Reads the file, makes a configuration of it, and checks that the key files may be used.
    pub fn load(path: &Path, hostname: Option<&str>) -> Result<Self, ConfigError> {
        Self::load_with_keys(path, hostname).map(|(config, _keys, _text)| config)
    }

    /// As [`Config::load`], and hands out the keys that were checked, and the file's text.
    pub fn load_with_keys(
        path: &Path,
        hostname: Option<&str>,
    ) -> Result<(Self, KeySet, String), ConfigError> {
        let file_name = path.display().to_string();
        let text = read_text(path, &file_name)?;
        let parsed = Self::parse_keeping_source(text.clone(), &file_name, hostname, Profile::default())?;
        match KeyFiles::of(parsed.config.cluster.authkey()).load() {
            Ok(keys) => Ok((parsed.config, keys, text)),
            Err(source) => {
                let (span, label) = match parsed.authkey {
                    Some(span) => (span, "set here"),
                    None => (parsed.cluster, "authkey is not set here, so the default path applies"),
                };
                Err(ConfigError::Key { source, at: Some(Place::new(&parsed.source, span, label)) })
            }
        }
    }

    /// A commented file with every key: it parses on a host named `n1`, `n2` or `n3`.
    pub const fn example() -> &'static str {
        include_str!("../example.toml")
    }

    /// What holds for the whole cluster.
    pub const fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// How the ordered ring goes over the links.
    pub const fn ring(&self) -> &RingConfig {
        &self.ring
    }

    /// Where the HTTP endpoint listens; none if it is off.
    pub const fn http_listen(&self) -> Option<SocketAddr> {
        self.http_listen
    }

    /// The service for Corosync's client libraries; none if it is off.
    pub const fn corosync(&self) -> Option<&CorosyncConfig> {
        self.corosync.as_ref()
    }

    /// Where the daemon's log goes.
    pub const fn logging(&self) -> &LoggingConfig {
        &self.logging
    }

    /// The rule of quorum, checked against the nodes.
    pub const fn quorum(&self) -> &Rule {
        &self.quorum
    }

    /// The nodes and their votes, as that rule counts them.
    pub fn voters(&self) -> Voters {
        quorum::voters(&self.nodes)
    }

    /// The links, in ascending order of ids: 1 to `LINKS_MAX`.
    pub fn links(&self) -> &[Link] {
        &self.links
    }

    /// The nodes, in ascending order of ids: [`NODES_LEAST`] to `NODES_MAX`.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The service addresses, in the file's order: the place of each is the number of its gate.
    pub fn services(&self) -> &[Service] {
        &self.services
    }

    /// The length of the lease, the slowest link's deadline, in µs; `LEASE_MAX_NS` where links are slower than that.
    pub fn lease_us(&self) -> u32 {
        let longest_ns = self.links.iter().map(Link::deadline_ns).max().unwrap_or(0);
        u32::try_from(longest_ns.min(ringbeat_common::limits::LEASE_MAX_NS) / 1000).unwrap_or(u32::MAX)
    }

    /// Two nodes vote, with as many votes each: whoever is left of them has no lease, and no watchdog is armed.
    pub fn is_even_pair(&self) -> bool {
        let mut votes = self.nodes.iter().map(Node::votes).filter(|votes| *votes != 0);
        matches!((votes.next(), votes.next(), votes.next()), (Some(one), Some(other), None) if one == other)
    }

    /// The index of this node in [`Config::nodes`].
    pub const fn me(&self) -> usize {
        self.me
    }

    /// This node.
    pub fn own(&self) -> &Node {
        &self.nodes[self.me]
    }

    fn parse_keeping_source(
        text: String,
        file_name: &str,
        hostname: Option<&str>,
        default_profile: Profile,
    ) -> Result<Parsed, ConfigError> {
        if text.len() > CONFIG_BYTES_MAX {
            return Err(ConfigError::FileTooLarge { file: file_name.to_owned() });
        }
        let source = Arc::new(NamedSource::new(file_name, text));
        let raw = raw::RawConfig::read(&source)?;
        let authkey = raw.cluster.get_ref().authkey.as_ref().map(toml::Spanned::span);
        let cluster = raw.cluster.span();
        let config = validate::config(raw, &source, hostname, default_profile)?;
        Ok(Parsed { config, source, authkey, cluster })
    }
}

struct Parsed {
    config: Config,
    source: error::Source,
    authkey: Option<std::ops::Range<usize>>,
    cluster: std::ops::Range<usize>,
}

fn read_text(path: &Path, file_name: &str) -> Result<String, ConfigError> {
    let unreadable = |source: std::io::Error| match source.kind() {
        std::io::ErrorKind::NotFound => ConfigError::FileMissing { path: path.to_owned() },
        _ => ConfigError::FileUnreadable { path: path.to_owned(), source },
    };
    let bytes =
        File::open(path).and_then(|file| text::read_bounded(file, CONFIG_BYTES_MAX)).map_err(unreadable)?;
    if bytes.len() > CONFIG_BYTES_MAX {
        return Err(ConfigError::FileTooLarge { file: file_name.to_owned() });
    }
    let text::DecodedText { text, invalid_at } = text::DecodedText::new(&bytes);
    let Some(start) = invalid_at else { return Ok(text) };
    let span = start..start + char::REPLACEMENT_CHARACTER.len_utf8();
    let source = Arc::new(NamedSource::new(file_name, text));
    Err(ConfigError::NotUtf8 { at: Place::new(&source, span, "invalid UTF-8") })
}

impl Cluster {
    /// What tells this cluster from others.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The version of the configuration, from 1 on.
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// Where the key file is, absolute.
    pub fn authkey(&self) -> &Path {
        &self.authkey
    }

    /// The folder of durable state, absolute.
    pub fn state(&self) -> &Path {
        &self.state
    }

    /// The control socket, absolute, and short enough for a socket's name.
    pub fn control(&self) -> &Path {
        &self.control
    }

    /// How heartbeats get to and from the wire.
    pub const fn datapath(&self) -> Datapath {
        self.datapath
    }

    /// For how long a daemon may be stalled until it counts as failed.
    pub const fn daemon_stall_ms(&self) -> u32 {
        self.daemon_stall_ms
    }

    /// By how much gates close before the lease ends, for packets that have passed them already, in µs.
    pub const fn gate_slack_us(&self) -> u32 {
        self.gate_slack_us
    }

    /// How far the rate of any node's clock is from true time at most, if that is less than Linux allows.
    pub const fn clock_drift_percent(&self) -> Option<u8> {
        self.clock_drift_percent
    }

    /// A warning if the file has a key that is still accepted, and no longer has an effect.
    pub fn obsolete_key_warning(&self) -> Option<&'static str> {
        self.kernel_pacing
            .and(Some("`kernel_pacing` has no effect, because a thread sends all heartbeats; remove the key"))
    }

    /// Whether the probe thread asks for real-time scheduling.
    pub const fn realtime(&self) -> bool {
        self.realtime
    }

    /// The watchdog's device, absolute; none: this node has none that anybody may count on.
    pub fn watchdog(&self) -> Option<&Path> {
        self.watchdog.as_deref()
    }

    /// The kernel's trigger by which a node that has to end itself resets its machine, absolute; none: only its daemon ends.
    pub fn sysrq(&self) -> Option<&Path> {
        self.sysrq.as_deref()
    }
}

impl Link {
    /// The id, below `LINKS_MAX`; not the index in [`Config::links`], as ids may have gaps.
    pub const fn id(&self) -> u8 {
        self.id
    }

    /// The name of the interface; none: it is the one that has this node's address.
    pub fn interface(&self) -> Option<&str> {
        self.interface.as_deref()
    }

    /// The network that all nodes have an address in; none: they may be in different ones.
    pub const fn network(&self) -> Option<IpNet> {
        self.network
    }

    /// The UDP port.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// The profile that was chosen; [`Link::interval_us`] and [`Link::count`] tell what came of it.
    pub const fn profile(&self) -> Profile {
        self.profile
    }

    /// Time from one probe to the next, in µs.
    pub const fn interval_us(&self) -> u32 {
        self.interval_us
    }

    /// Intervals without a sign of life after which a peer is late.
    pub const fn count(&self) -> u32 {
        self.count
    }

    /// Of the links that the ring may take the one with the highest is taken first.
    pub const fn priority(&self) -> u8 {
        self.priority
    }

    /// The multicast group by which the ring's packets go to all at once; without one each node gets its own.
    pub const fn mcastaddr(&self) -> Option<IpAddr> {
        self.mcastaddr
    }

    /// Over so many routers less one multicast goes.
    pub const fn ttl(&self) -> u8 {
        self.ttl
    }

    /// Whether the daemon sets the link's NICs for low latency.
    pub const fn tune(&self) -> bool {
        self.tune
    }

    /// Time from one probe to the next, in ns.
    pub const fn interval_ns(&self) -> u64 {
        self.interval_us as u64 * 1_000
    }

    /// Time without a sign of life after which a peer is late, in ns.
    pub const fn deadline_ns(&self) -> u64 {
        self.interval_ns() * self.count as u64
    }
}

impl Node {
    /// The id, from 1 to `NODES_MAX`.
    pub const fn id(&self) -> u8 {
        self.id
    }

    /// The id that Corosync's clients see.
    pub fn nodeid(&self) -> u32 {
        self.nodeid.unwrap_or(self.id.into())
    }

    /// The name that Corosync's clients see in the nodelist; none if they see no name.
    pub fn corosync_name(&self) -> Option<&str> {
        Some(self.corosync_name.as_deref().unwrap_or(&self.name)).filter(|name| !name.is_empty())
    }

    /// The place in sets and tables: the id less one.
    pub const fn slot(&self) -> u8 {
        self.id - 1
    }

    /// The host's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The addresses, one for each of [`Config::links`], in the same order.
    pub fn addresses(&self) -> &[NodeAddress] {
        &self.addresses
    }

    /// The address on the link with this index in [`Config::links`].
    ///
    /// # Panics
    /// If there is no such link.
    pub fn address_on(&self, link_index: usize) -> &NodeAddress {
        &self.addresses[link_index]
    }

    /// Its votes in the quorum.
    pub const fn votes(&self) -> u8 {
        self.votes
    }

    /// Whether it votes and holds no resource.
    pub const fn witness(&self) -> bool {
        self.witness
    }
}

/// The resolved view: every default filled in, and which node this is.
impl Serialize for Config {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut view = serializer.serialize_struct("Config", 8)?;
        view.serialize_field("cluster", &self.cluster)?;
        view.serialize_field("ring", &self.ring)?;
        view.serialize_field("quorum", &quorum::Shown(&self.quorum, &self.voters()))?;
        view.serialize_field("own", self.own().name())?;
        view.serialize_field("links", &self.links)?;
        view.serialize_field("nodes", &self.nodes)?;
        view.serialize_field("addresses", &self.services)?;
        match self.http_listen {
            Some(listen) => view.serialize_field("http", &BTreeMap::from([("listen", listen)]))?,
            None => view.skip_field("http")?,
        }
        match &self.corosync {
            Some(corosync) => view.serialize_field("corosync", corosync)?,
            None => view.skip_field("corosync")?,
        }
        if self.logging == LoggingConfig::default() {
            view.skip_field("logging")?;
        } else {
            view.serialize_field("logging", &self.logging)?;
        }
        view.end()
    }
}

impl Serialize for Link {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut view = serializer.serialize_struct("Link", 11)?;
        view.serialize_field("id", &self.id)?;
        view.serialize_field("interface", &self.interface)?;
        view.serialize_field("network", &self.network.map(|network| network.to_string()))?;
        view.serialize_field("port", &self.port)?;
        view.serialize_field("profile", &self.profile)?;
        view.serialize_field("interval_us", &self.interval_us)?;
        view.serialize_field("count", &self.count)?;
        view.serialize_field("deadline_us", &(self.deadline_ns() / 1_000))?;
        view.serialize_field("priority", &self.priority)?;
        view.serialize_field("mcastaddr", &self.mcastaddr)?;
        view.serialize_field("ttl", &self.ttl)?;
        match self.ring_port {
            Some(port) => view.serialize_field("ring_port", &port)?,
            None => view.skip_field("ring_port")?,
        }
        if self.tune {
            view.serialize_field("tune", &true)?;
        } else {
            view.skip_field("tune")?;
        }
        view.end()
    }
}
