//! `ringbeatd --reserve-ports` and `--release-ports`: tell NetworkManager and systemd-networkd to leave a node's `ports` alone.
//!
//! A file in each manager's configuration lasts over a boot, and keeps its `wait-online` service from waiting for those ports.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringbeat_admin::ports::{NETWORK_MANAGER_FILE, NETWORKD_FILE, PortManager};
use thiserror::Error;

use super::managers::{is_running, state_of};
use crate::netstack::carrier;
use crate::netstack::netlink::{Netlink, NetlinkError};
use crate::sys::socket::interface_index;

const HEAD: &str = "# Written by `ringbeatd --reserve-ports`: ringbeatd configures these heartbeat ports.\n";
const NAME_PREFIX: &str = "interface-name:";
/// A copper port needs up to 5 s to negotiate its link.
const CARRIER_TIMEOUT: Duration = Duration::from_secs(10);
const CARRIER_POLL: Duration = Duration::from_millis(50);
/// For the heartbeats on a port to resume, before the next port is interrupted.
const RESUME_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Error)]
pub(crate) enum ReservationError {
    #[error("cannot reserve {0:?}: rename the port to letters, digits, '-', '_' and '.'")]
    Name(String),
    #[error("cannot write {path}: {source}")]
    File { path: &'static str, source: io::Error },
    #[error("`{command}` has failed: {output}")]
    Command { command: String, output: String },
    #[error("cannot bring {interface} up again: {source}")]
    Raise { interface: String, source: NetlinkError },
}

/// Makes these the reserved ports, and gives all others back. A manager that does not run gets no new file.
pub(crate) fn reserve_ports(ports: &[&str]) -> Result<(), ReservationError> {
    // Both files take patterns and lists.
    let is_plain = |name: &str| name.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it));
    for manager in PortManager::ALL {
        let (path, is_live) = (file_of(manager), is_running(manager.name()));
        let before: String = fs::read_to_string(path).unwrap_or_default();
        if !is_live && before.is_empty() {
            continue;
        }
        if let Some(name) = ports.iter().find(|name| !is_plain(name)) {
            return Err(ReservationError::Name((*name).to_owned()));
        }
        if ports.is_empty() && before.is_empty() {
            continue;
        }
        let written =
            if ports.is_empty() { fs::remove_file(path) } else { write(path, &text(manager, ports)) };
        written.map_err(|source| ReservationError::File { path, source })?;
        match manager {
            _ if !is_live => {}
            PortManager::NetworkManager => tell_network_manager(ports, &before)?,
            PortManager::Networkd => drop(run("networkctl", &["reload"])?),
        }
    }
    Ok(())
}

const fn file_of(manager: PortManager) -> &'static str {
    match manager {
        PortManager::NetworkManager => NETWORK_MANAGER_FILE,
        PortManager::Networkd => NETWORKD_FILE,
    }
}

fn text(manager: PortManager, ports: &[&str]) -> String {
    match manager {
        // A list in `[keyfile]` would replace the host's own, or be replaced by it.
        PortManager::NetworkManager => {
            let devices: Vec<String> = ports.iter().map(|name| format!("{NAME_PREFIX}{name}")).collect();
            format!("{HEAD}[device-ringbeat]\nmatch-device={}\nmanaged=0\n", devices.join(";"))
        }
        PortManager::Networkd => {
            format!("{HEAD}[Match]\nName={}\n\n[Link]\nUnmanaged=yes\n", ports.join(" "))
        }
    }
}

/// The ports in NetworkManager's file.
fn listed(text: &str) -> impl Iterator<Item = &str> {
    let devices = text.lines().filter_map(|line| line.strip_prefix("match-device="));
    devices.flat_map(|list| list.split(';')).filter_map(|device| device.strip_prefix(NAME_PREFIX))
}

/// systemd-networkd does not run as root.
fn write(path: &str, text: &str) -> io::Result<()> {
    Path::new(path).parent().map_or(Ok(()), fs::create_dir_all)?;
    let mut file: File = File::create(path)?;
    file.set_permissions(Permissions::from_mode(0o644))?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// NetworkManager applies the file only to a port that appears, so the present ones are named to it.
fn tell_network_manager(ports: &[&str], former_file: &str) -> Result<(), ReservationError> {
    run("nmcli", &["general", "reload", "conf"])?;
    for name in ports {
        let Ok(ifindex) = interface_index(name) else { continue };
        if run("nmcli", &["--get-values", "GENERAL.NM-MANAGED", "device", "show", name])?.trim() == "yes" {
            take_from_network_manager(name, ifindex)?;
        }
    }

    // Only a port that was taken in this boot has that line. The host's own rules decide for the others at the next boot.
    for name in listed(former_file).filter(|name| !ports.contains(name)) {
        let state = interface_index(name).map(|ifindex| state_of(PortManager::NetworkManager, ifindex));
        if state.is_ok_and(|state| state.lines().any(|line| line == "managed=false")) {
            run("nmcli", &["device", "set", name, "managed", "yes"])?;
        }
    }
    Ok(())
}

/// NetworkManager may take the port down as it gives it up, and a running daemon raises a port only once.
fn take_from_network_manager(name: &str, ifindex: u32) -> Result<(), ReservationError> {
    let had_carrier: bool = carrier::fault(name).is_none();
    run("nmcli", &["device", "set", name, "managed", "no"])?;
    let raised = Netlink::open().and_then(|mut netlink| netlink.set_up(ifindex, true));
    raised.map_err(|source| ReservationError::Raise { interface: name.to_owned(), source })?;
    if had_carrier {
        let began: Instant = Instant::now();
        while carrier::fault(name).is_some() && began.elapsed() < CARRIER_TIMEOUT {
            sleep(CARRIER_POLL);
        }
        sleep(RESUME_TIME);
    }
    Ok(())
}

fn run(program: &str, arguments: &[&str]) -> Result<String, ReservationError> {
    let failed = |output: String| ReservationError::Command {
        command: format!("{program} {}", arguments.join(" ")),
        output,
    };
    let output = Command::new(program).args(arguments).env("LC_ALL", "C").stdin(Stdio::null()).output();
    let output = output.map_err(|error| failed(error.to_string()))?;
    if !output.status.success() {
        return Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
