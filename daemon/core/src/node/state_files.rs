//! The files of the state directory, and the space that is reserved so that they can be written on a full disk. And the
//! files of the runtime directory.

use std::path::{Path, PathBuf};

use ringbeat_cluster::limits::{STATE_HISTORY_BYTES_MAX, STATE_VALUE_MAX};

/// The store holds two histories while one replaces the other, and its database grows by doubling. The rest is for its own pages.
const STORE_FACTOR: u64 = 5;
/// A witness reserves this for [`DurableFile::Store`]. Its longest history has two changes.
pub const WITNESS_STORE_BYTES: u64 = STORE_FACTOR * 2 * STATE_VALUE_MAX as u64;
/// The smallest block of a file system.
pub const BLOCK_BYTES_MIN: u64 = 512;

/// A file that has to survive a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DurableFile {
    /// The cluster configuration, with fail counts and the mark of a sole survivor.
    Store,
    /// The ceiling of view epochs, and the longest lease.
    Views,
    /// The counter of incarnations.
    Incarnation,
    /// The voters, and the node configuration in force.
    Electorate,
    /// The state of the quorum options.
    Quorum,
    /// The nodes that have shut down or were fenced.
    Absent,
    /// The latest recovery.
    Recovery,
    /// The cluster's name and the ids of its keys.
    Cluster,
    /// The converted corosync.conf.
    CorosyncConf,
    /// The nodes found by discovery.
    NodeList,
    /// The last addresses of host names.
    Hosts,
    /// The longest pauses of virtual machines.
    Pauses,
}

impl DurableFile {
    /// Every file, those that membership needs first.
    pub const ALL: [Self; 12] = [
        Self::Views,
        Self::Incarnation,
        Self::Electorate,
        Self::Quorum,
        Self::Recovery,
        Self::Cluster,
        Self::Absent,
        Self::CorosyncConf,
        Self::NodeList,
        Self::Hosts,
        Self::Pauses,
        Self::Store,
    ];

    /// Its name in the state directory.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Store => "state.redb",
            Self::Views => "views",
            Self::Incarnation => "incarnation",
            Self::Electorate => "electorate",
            Self::Quorum => "quorum",
            Self::Absent => "absent",
            Self::Recovery => "recovery",
            Self::Cluster => "cluster",
            Self::CorosyncConf => "corosync.toml",
            Self::NodeList => "nodes.toml",
            Self::Hosts => "hosts",
            Self::Pauses => "pauses",
        }
    }

    /// The length up to which it can be written on a full disk; 0 if nothing is reserved.
    ///
    /// A text file with more than [`BLOCK_BYTES_MIN`] needs a format that allows trailing spaces.
    pub const fn reserved_bytes(self) -> u64 {
        match self {
            Self::Store => STORE_FACTOR * STATE_HISTORY_BYTES_MAX as u64,
            Self::Views | Self::Incarnation | Self::Quorum | Self::Recovery | Self::Cluster => {
                BLOCK_BYTES_MIN
            }
            Self::Electorate | Self::CorosyncConf | Self::NodeList | Self::Hosts => 64 << 10,
            Self::Absent => 256 << 10,
            Self::Pauses => 4 << 10,
        }
    }

    /// Whether only some node configurations use it. Its space is reserved once it exists.
    pub const fn is_optional(self) -> bool {
        matches!(self, Self::CorosyncConf | Self::NodeList | Self::Hosts | Self::Pauses)
    }
}

/// A file or directory beside the control socket. It does not outlast a reboot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuntimeFile {
    /// Locked by the running daemon.
    Lock,
    /// Marks a clean shutdown.
    Clean,
    /// The interfaces whose sysctl has to be restored.
    AcceptLocal,
    /// Marks that the daemon has stopped Pacemaker.
    Pacemaker,
    /// A link to the corosync.conf in use.
    CorosyncConf,
    /// The state for the next daemon.
    Restart,
    /// The results of checks, for a graceful restart.
    Attributes,
    /// Marks an armed watchdog.
    Watchdog,
    /// The cgroup IDs of services.
    Cgroups,
    /// The definitions of started resources.
    Starts,
    /// The state of OCF agents.
    Agents,
    /// The claim and the locks of `cluster takeover`.
    Takeover,
    /// The settings of tuned NICs that have to be restored.
    Tuning,
}

impl RuntimeFile {
    /// Every file.
    pub const ALL: [Self; 13] = [
        Self::Lock,
        Self::Clean,
        Self::AcceptLocal,
        Self::Pacemaker,
        Self::CorosyncConf,
        Self::Restart,
        Self::Attributes,
        Self::Watchdog,
        Self::Cgroups,
        Self::Starts,
        Self::Agents,
        Self::Takeover,
        Self::Tuning,
    ];

    /// Its path for the daemon with this control socket.
    pub fn beside(self, control: &Path) -> PathBuf {
        control.with_extension(match self {
            Self::Lock => "lock",
            Self::Clean => "clean",
            Self::AcceptLocal => "accept_local",
            Self::Pacemaker => "pacemaker",
            Self::CorosyncConf => "conf",
            Self::Restart => "restart",
            Self::Attributes => "attributes",
            Self::Watchdog => "watchdog",
            Self::Cgroups => "cgroups",
            Self::Starts => "starts",
            Self::Agents => "agents",
            Self::Takeover => "takeover",
            Self::Tuning => "tuning",
        })
    }
}
