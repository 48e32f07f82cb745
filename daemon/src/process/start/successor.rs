//! Whether the next daemon, with the files as they are now, could complete a graceful restart of this one.
//!
//! If it could not, this node would vanish with its resources running, and its peers would fence it.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use ringbeat_config::Config;
use ringbeat_core::node::state_files::DurableFile;

use super::{electorate, load, sysrq};
use crate::configuration::agreed::{config_id, digest_of};
use crate::configuration::keys::Keys;
use crate::disk::identity::ClusterIdentity;
use crate::disk::persist::{StateFile, is_out_of_space};
use crate::disk::reserve;
use crate::disk::standing::KeptStanding;
use crate::process::exit::{Exit, Refusal};

/// The installed executable has so long for [`check`]. It is less than a control client waits.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);
/// The unit's `EnvironmentFile`.
const DEFAULTS: &str = "/etc/default/ringbeat";

/// `ringbeatd --check`: what a start would refuse, as far as that shows without disturbing a running daemon.
pub fn check(path: &Path) -> Result<(), Refusal> {
    let (config, keys, text) = load(path)?;
    sysrq(&config)?;
    let state = config.cluster().state();
    if !state.exists() || ClusterIdentity::of(&config, &keys).former().is_some() {
        return Ok(());
    }
    reserve::read(&state.join("views")).map_err(|error| Refusal::new(Exit::State, &error))?;
    electorate(&config, &text)?;
    KeptStanding::open(state, [config.quorum()]).map_err(|error| Refusal::new(Exit::State, &error))?;
    let probe = StateFile::durable(state.join(format!("check-{}", std::process::id())));
    let written = probe.write("\n");
    probe.remove();
    let has_spare = |file: &DurableFile| StateFile::durable(state.join(file.name())).has_spare();
    let needed = [DurableFile::Views, DurableFile::Electorate, DurableFile::Cluster];
    if written.as_ref().is_err_and(is_out_of_space) && needed.iter().all(has_spare) {
        return Ok(());
    }
    written.map_err(|error| {
        Refusal::because(Exit::State, format!("cannot write to {}: {error}", state.display()))
    })
}

/// Has the executable that is installed now run [`check`]. An upgrade may have replaced the running one.
pub(super) fn check_installed(path: &Path) -> Result<(), String> {
    let running = std::env::current_exe().map_err(|error| format!("cannot find the executable: {error}"))?;
    let program = running.to_string_lossy().trim_end_matches(" (deleted)").to_owned();
    let failed = |error: std::io::Error| format!("cannot run {program}: {error}");
    let mut command = Command::new(&program);
    command.arg("--check").arg("--config").arg(path).env_remove("NOTIFY_SOCKET").env_remove("JOURNAL_STREAM");
    let mut child =
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().map_err(failed)?;
    let deadline = Instant::now() + CHECK_TIMEOUT;
    let status = loop {
        if let Some(status) = child.try_wait().map_err(failed)? {
            break status;
        }
        if Instant::now() >= deadline {
            let _ = child.kill();
            // It ends only once its disk answers.
            std::thread::spawn(move || child.wait());
            return Err(format!("`{program} --check` has not ended in {CHECK_TIMEOUT:?}; check the disks"));
        }
        std::thread::sleep(Duration::from_millis(2));
    };
    if status.success() {
        return Ok(());
    }
    let mut said = String::new();
    child.stderr.iter_mut().for_each(|output| drop(output.read_to_string(&mut said)));
    let said = if said.trim().is_empty() { status.to_string() } else { said };
    Err(format!("ringbeatd would refuse to start again: {}", said.trim().trim_start_matches("ringbeatd: ")))
}

/// Whether the unit's `ExecCondition` would keep the next daemon from starting.
fn is_start_disabled(defaults: &str) -> bool {
    let mut values =
        defaults.lines().filter_map(|line| line.split_once('=')).filter(|(key, _)| key.trim() == "START");
    values.next_back().is_some_and(|(_, value)| value.trim().trim_matches(['"', '\'']) != "yes")
}

/// The running daemon's configuration, and where the next one reads its own.
pub(super) struct SuccessorCheck {
    pub(super) path: PathBuf,
    pub(super) running: Arc<ArcSwap<Config>>,
    /// Runs [`check`].
    pub(super) check_start: fn(&Path) -> Result<(), String>,
}

impl SuccessorCheck {
    /// Reads the files, so it may block. Returns the cluster id of the next daemon's key, or why it could not take over.
    pub(super) fn run(&self) -> Result<u64, String> {
        let refused =
            |refusal: Refusal| format!("ringbeatd would refuse to start again: {}", refusal.message);
        let (next, keys, text) = load(&self.path).map_err(refused)?;
        sysrq(&next).map_err(refused)?;
        // corosync.service takes START from another file.
        let has_condition = next.corosync().is_none() && std::env::var_os("START").is_some();
        if has_condition && is_start_disabled(&StateFile::volatile(DEFAULTS).text()) {
            return Err(format!("no daemon would start again: set START=yes in {DEFAULTS}"));
        }
        let running = self.running.load_full();
        let (old, new) = (running.cluster(), next.cluster());
        let changes = [
            ("the cluster's name", old.name() != new.name()),
            ("the datapath", old.datapath() != new.datapath()),
            ("the state or control path", (old.state(), old.control()) != (new.state(), new.control())),
            ("a link", !running.has_links_of(&next)),
            ("an [[address]]", running.services() != next.services()),
            ("this node's id", running.own().id() != next.own().id()),
            ("this node's address", running.own().addresses() != next.own().addresses()),
            ("a port of this node", running.own().ports() != next.own().ports()),
        ];
        if let Some((what, _)) = changes.iter().find(|(_, has_changed)| *has_changed) {
            return Err(format!("{what} has changed in {}", self.path.display()));
        }
        let voters = electorate(&next, &text).map_err(refused)?;
        let id = config_id(&running);
        if !voters.goes_on() || id != config_id(&next) && !voters.before().contains(&digest_of(id)) {
            return Err(format!(
                "the nodes or votes in {} are not a valid change from the current ones",
                self.path.display()
            ));
        }
        (self.check_start)(&self.path)?;
        Ok(Keys::derive(&keys, new.name()).used.cluster_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_start_setting_counts() {
        let texts =
            ["", "#START=no\n", "START=no\nSTART=\"yes\"\r\n", "START=yes\n START = no\n", "START=\n"];
        assert_eq!(texts.map(is_start_disabled), [false, false, false, true, true]);
    }
}
