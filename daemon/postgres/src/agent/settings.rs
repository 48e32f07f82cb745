//! The resource's parameters, and the places of its files on this node.

use std::env;
use std::fs::DirBuilder;
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ipnet::IpNet;
use nix::unistd::User;
use ringbeat_postgres::Durability;

use super::privileges::as_root;

const RUNTIME_ROOT: &str = "/run/ringbeat-postgres";
/// Debian rotates the files there.
const DEBIAN_LOGS: &str = "/var/log/postgresql";

#[derive(Debug)]
pub(super) struct Settings {
    pub(super) name: String,
    /// The floating IP.
    pub(super) address: IpNet,
    replication_network: Option<IpNet>,
    pub(super) data: PathBuf,
    pub(super) bindir: Option<PathBuf>,
    pub(super) config: Option<PathBuf>,
    pub(super) port: u16,
    pub(super) user: User,
    pub(super) durability: Durability,
    /// What this node keeps for good: its password, and whatever was set aside. It is beside the data, so no copy carries it.
    pub(super) state: PathBuf,
    /// Its files end with a reboot, and can be written while the disk is full.
    pub(super) runtime: PathBuf,
}

/// One of the variables that the cluster sets for an action. Empty if it is unset.
pub(super) fn meta(name: &str) -> String {
    env::var(format!("OCF_RESKEY_CRM_meta_{name}")).unwrap_or_default()
}

#[derive(Debug, thiserror::Error)]
#[error("there is no user {0}; install PostgreSQL's server")]
pub(super) struct NoUser(String);

pub(super) fn resource_name() -> Result<String> {
    let instance: String = env::var("OCF_RESOURCE_INSTANCE").context("only ringbeatd can run this action")?;
    Ok(instance.split(':').next().unwrap_or_default().to_owned())
}

/// Of this action.
pub(super) fn timeout() -> Duration {
    Duration::from_millis(meta("timeout").parse().unwrap_or(20_000))
}

fn parameter<T: FromStr>(name: &str, expected: &str) -> Result<Option<T>> {
    let Ok(text) = env::var(format!("OCF_RESKEY_{name}")) else { return Ok(None) };
    text.parse()
        .ok()
        .map(Some)
        .with_context(|| format!("the parameter `{name}` must be {expected}, not {text:?}"))
}

fn path_parameter(name: &str) -> Result<Option<PathBuf>> {
    let path: Option<PathBuf> = parameter(name, "a path")?;
    ensure!(
        path.as_ref().is_none_or(|path| path.is_absolute() && path.file_name().is_some()),
        "the parameter `{name}` must be a full path, starting with /"
    );
    Ok(path.map(|path| path.components().collect()))
}

impl Settings {
    pub(super) fn read() -> Result<Self> {
        let name: String = resource_name()?;
        let user: String = parameter("user", "a name")?.unwrap_or_else(|| "postgres".to_owned());
        let user: User = User::from_name(&user)?.ok_or(NoUser(user))?;
        let data: PathBuf = path_parameter("data")?.unwrap_or_else(|| user.dir.join(&name).join("data"));
        let max_lag: Option<u64> = parameter("max_lag_bytes", "a number of bytes")?;
        Ok(Self {
            address: parameter("address", "an address with its prefix, as in 192.0.2.50/24")?
                .context("the parameter `address` is missing")?,
            replication_network: parameter("replication_network", "a network, as in 10.0.0.0/24")?,
            bindir: path_parameter("bindir")?,
            config: path_parameter("config")?,
            port: parameter("port", "a TCP port")?.unwrap_or(5432),
            durability: max_lag
                .map_or(Durability::Synchronous, |max_lag| Durability::Asynchronous { max_lag }),
            state: data.with_added_extension("ringbeat"),
            runtime: Path::new(RUNTIME_ROOT).join(&name),
            name,
            data,
            user,
        })
    }

    /// Makes the directories that are missing, for the user.
    pub(super) fn make_directories(&self) -> Result<()> {
        as_root(|| DirBuilder::new().recursive(true).mode(0o755).create(RUNTIME_ROOT))?;
        for directory in [&self.runtime, &self.state, &self.data] {
            let missing: Vec<&Path> = directory.ancestors().take_while(|path| !path.exists()).collect();
            for path in missing.into_iter().rev() {
                let make = || DirBuilder::new().mode(0o700).create(path);
                // Root must not follow a path that the user can redirect.
                let is_roots = |path: &Path| path.symlink_metadata().is_ok_and(|entry| entry.uid() == 0);
                let made: Result<()> = if path.ancestors().skip(1).all(is_roots) {
                    as_root(|| {
                        make().and_then(|()| {
                            lchown(path, Some(self.user.uid.as_raw()), Some(self.user.gid.as_raw()))
                        })
                    })
                } else {
                    make().map_err(Into::into)
                };
                made.with_context(|| {
                    format!("cannot create {}; create it for the user {}", path.display(), self.user.name)
                })?;
            }
        }
        Ok(())
    }

    /// The output of the server, and of PostgreSQL's tools.
    pub(super) fn log(&self) -> PathBuf {
        let is_writable: bool = nix::unistd::eaccess(DEBIAN_LOGS, nix::unistd::AccessFlags::W_OK).is_ok();
        if is_writable {
            Path::new(DEBIAN_LOGS).join(format!("ringbeat-{}.log", self.name))
        } else {
            self.state.join("server.log")
        }
    }

    /// The address at which the other servers reach this one: its first in the network.
    pub(super) fn own_address(&self) -> Result<IpAddr> {
        let network: IpNet = self.replication_network.unwrap_or(self.address).trunc();
        let addresses = nix::ifaddrs::getifaddrs()?.filter_map(|entry| {
            let address = entry.address?;
            address
                .as_sockaddr_in()
                .map(|it| IpAddr::from(it.ip()))
                .or_else(|| address.as_sockaddr_in6().map(|it| it.ip().into()))
        });
        // Linux lists the IPv6 addresses that were added last, such as floating IPs, first.
        let mut own =
            addresses.filter(|address| network.contains(address) && *address != self.address.addr());
        let found: Option<IpAddr> = if network.addr().is_ipv4() { own.next() } else { own.last() };
        found.with_context(|| {
            format!("this node has no address of its own in {network}; set `replication_network` to a network that all servers are on")
        })
    }
}
