//! Gives a ringbeat.toml without a timeout the profile `guest`, if the cluster has a virtual machine.
//!
//! A virtual machine chooses the profile by itself, and the other nodes take it from its heartbeats. To membership that is the same as an
//! edit of every file. A node keeps the profile from then on, because its state directory records it.

use std::process::{Command, Stdio};
use std::sync::LazyLock;

use ringbeat_config::{Config, ConfigError, Profile};
use ringbeat_core::node::supervisor::GuestConfig;

/// The first line of the saved copy of such a file.
const MARK: &str = "# No timeout is set, and the profile is guest.\n";
/// vMotion and Hyper-V's live migration pause a guest for longer than the timeout. These are the names of `systemd-detect-virt`.
const SLOW_HYPERVISORS: [&str; 2] = ["vmware", "microsoft"];
const SLOW_HYPERVISOR_WAIT_MS: u32 = 1000;

/// None on a physical machine. `cluster setup` asks the same program.
static HYPERVISOR: LazyLock<Option<String>> = LazyLock::new(|| {
    let mut command = Command::new("systemd-detect-virt");
    let output = command.arg("--vm").env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
});

/// Finds the hypervisor if this file may need it, so that the main loop never waits for the program.
pub(crate) fn detect_hypervisor(file: &Config) {
    if file.has_default_timing() || file.is_guest() {
        LazyLock::force(&HYPERVISOR);
    }
}

/// A witness holds nothing, so its machine is no reason for a longer timeout.
pub(crate) fn is_virtual_server(config: &Config) -> bool {
    !config.own().witness() && HYPERVISOR.is_some()
}

/// The file with the profile `guest`, and the text to save for it. None if it sets a timeout, or timers that rule the profile out.
pub(crate) fn with_guest_profile(file: &Config, text: &str) -> Option<(Config, String)> {
    if !file.has_default_timing() {
        return None;
    }
    let text: String = format!("{MARK}{text}");
    Some((parse_saved(&text, Some(file.own().name())).ok()?, text))
}

/// Reads the copy of a node configuration from the state directory.
pub(crate) fn parse_saved(text: &str, hostname: Option<&str>) -> Result<Config, ConfigError> {
    let (text, profile) =
        text.strip_prefix(MARK).map_or((text, Profile::default()), |file| (file, Profile::Guest));
    Config::parse_with_default(text, "the saved configuration", hostname, profile)
}

/// The supervisor's settings for this machine; none with any other profile.
pub(crate) fn guest_config(config: &Config) -> Option<GuestConfig> {
    let is_slow = || HYPERVISOR.as_deref().is_some_and(|name| SLOW_HYPERVISORS.contains(&name));
    config
        .is_guest()
        .then(|| GuestConfig { least_wait_ms: if is_slow() { SLOW_HYPERVISOR_WAIT_MS } else { 0 } })
}
