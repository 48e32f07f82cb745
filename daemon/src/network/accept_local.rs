//! The sysctl `accept_local` of the links' interfaces.
//!
//! A cloned machine has this node's address too, and without the sysctl the kernel drops its handshake. A note beside the control
//! socket lists the interfaces that were changed, so that a later daemon's clean shutdown restores them too.

use std::fs;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use ringbeat_config::Config;
use ringbeat_core::node::state_files::RuntimeFile;

use crate::sys::socket::interface_name;

/// The sysctl is restored, or cannot be written.
static IS_FINAL: Mutex<bool> = Mutex::new(false);

/// Sets and restores the sysctl.
pub struct AcceptLocal {
    note: PathBuf,
}

impl AcceptLocal {
    /// For the daemon with this configuration.
    pub fn of(config: &Config) -> Self {
        Self { note: RuntimeFile::AcceptLocal.beside(config.cluster().control()) }
    }

    pub(super) fn enable(&self, ifindex: u32) {
        let mut is_final = IS_FINAL.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(path) = sysctl(ifindex).filter(|_| !*is_final) else { return };
        if !fs::read_to_string(&path).is_ok_and(|value| value.trim() == "0") {
            return;
        }
        if let Err(error) = fs::write(&path, "1") {
            *is_final = error.kind() != io::ErrorKind::NotFound;
            return tracing::warn!(%path, %error, "cannot set accept_local; a second machine with this node's id and address would not be detected");
        }
        let note: io::Result<fs::File> = fs::File::options().append(true).create(true).open(&self.note);
        let _ = note.and_then(|mut note| writeln!(note, "{ifindex}"));
    }

    /// Clears it where Ringbeat has set it.
    pub fn restore(&self) {
        *IS_FINAL.lock().unwrap_or_else(PoisonError::into_inner) = true;
        for path in fs::read_to_string(&self.note)
            .unwrap_or_default()
            .lines()
            .filter_map(|it| sysctl(it.parse().ok()?))
        {
            let _ = fs::write(path, "0");
        }
        let _ = fs::remove_file(&self.note);
    }
}

fn sysctl(ifindex: u32) -> Option<String> {
    Some(format!("/proc/sys/net/ipv4/conf/{}/accept_local", interface_name(ifindex)?))
}
