//! keepalived, BIRD and portblock's iptables, which `bench peers` runs inside lab nodes.
//!
//! Debian starts a service when it installs the package. A routing daemon must not run on the machine even briefly, so
//! these units are masked during the installation.

use std::{collections::BTreeSet, path::Path};

use super::{Source, Thing};
use crate::process::{self, Workspace};

pub(super) const PEERS: [Thing; 3] =
    [peer("iptables", "iptables"), peer("keepalived", "keepalived"), peer("bird2", "bird")];

const fn peer(name: &'static str, program: &'static str) -> Thing {
    let without = "`bench peers` needs --engines, and its test is skipped, or fails with CI=true";
    Thing {
        name,
        why: "`bench peers` compares with it",
        required: false,
        without,
        source: Source::Debian { program },
    }
}

/// Runs `install` while the peers among these absent services cannot start. The masks would not outlast a reboot.
pub(super) fn masked<T>(workspace: &Workspace, absent: &BTreeSet<&str>, install: impl FnOnce() -> T) -> T {
    let is_peer = |service: &&&str| {
        PEERS.iter().any(|peer| matches!(peer.source, Source::Debian { program } if program == **service))
    };
    let services: Vec<&str> = absent.iter().filter(is_peer).copied().collect();
    if services.is_empty() || !Path::new("/run/systemd/system").exists() {
        return install();
    }
    let systemctl = |verb| {
        let mut command = workspace.program("systemctl");
        command.args([verb, "--runtime"]).args(&services);
        if let Err(error) = process::with_progress("systemctl", &mut command) {
            eprintln!("note: cannot {verb} {}: {error:#}", services.join(" and "));
        }
    };
    systemctl("mask");
    let result = install();
    systemctl("unmask");
    result
}
