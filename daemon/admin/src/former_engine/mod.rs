//! The files and shell scripts of a takeover. The command runs the scripts through ssh, and a daemon on its own node.
//!
//! Each script runs under `set -e` after [`TakeoverFiles::prelude`], and can be repeated.

pub mod keepalived;
pub mod pacemaker;
mod query;

use std::collections::BTreeSet;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use ringbeat_core::node::admin::takeover::{EngineKind, LocalStep, TakeoverStage};
use ringbeat_core::node::state_files::RuntimeFile;
use ringbeat_policy::desired::Desired;

pub use self::query::TakeoverAnswer;
use crate::shell::quoted;

/// Lists the units that are enabled and active. From then on, Ringbeat starts at boot where the former engine did.
const DISABLE: &str = r#"list() { for unit in $units; do if systemctl $1 --quiet $unit; then echo $unit; fi; done; }
    if [ ! -e "$former" ]; then list is-active | save "$former.active"; list is-enabled | save "$former"; fi
    if [ -s "$former" ]; then
        systemctl is-enabled --quiet ringbeatd || systemctl enable ringbeatd
        systemctl disable $(cat "$former")
    fi
    sync --file-system /etc"#;
/// Enables those units again.
const ENABLE: &str = r#"[ ! -s "$former" ] || systemctl enable $(cat "$former"); sync --file-system /etc"#;
/// Deletes both lists.
pub const FORGET: &str = r#"rm -f "$former" "$former.active""#;

/// Keeps the former engine from starting at boot. Fencing counts on some sbd to read a poison pill after any reboot.
pub fn disable(kind: EngineKind, desired: &Desired) -> String {
    if kind == EngineKind::Pacemaker && pacemaker::has_sbd(desired) {
        format!("systemctl enable ringbeat-sbd\n{DISABLE}")
    } else {
        DISABLE.to_owned()
    }
}

/// Undoes [`disable`]. The configuration may have lost its devices since.
pub fn enable(kind: EngineKind) -> String {
    match kind {
        EngineKind::Keepalived => ENABLE.to_owned(),
        EngineKind::Pacemaker => format!("{ENABLE}\n{}", pacemaker::DISABLE_SBD),
    }
}

/// Records a stage, and the `PATH` with which the daemon is to find the engine's tools.
pub fn record(stage: TakeoverStage) -> String {
    format!(r#"printf '%s\n' {} "$PATH" | save "$former.stage""#, stage.word())
}

/// Runs a script while no other host step runs on the node, if `guard` passes. No process that it starts keeps the lock.
pub fn locked(guard: &str, script: &str) -> String {
    format!("mkdir -p -m 700 \"$run\"; exec 9>>\"$run/lock\"; flock 9\n{guard}\n(\nexec 9>&-\n{script}\n)")
}

/// The files of one node.
#[derive(Clone, Debug)]
pub struct TakeoverFiles {
    state: PathBuf,
    /// The directory of the files that do not outlast a reboot.
    pub runtime: PathBuf,
}

impl TakeoverFiles {
    /// For the daemon with this state directory and control socket.
    pub fn new(state: &Path, control: &Path) -> Self {
        Self { state: state.to_owned(), runtime: RuntimeFile::Takeover.beside(control) }
    }

    /// Creates the runtime directory. Only root may read it, because a reader could hold its locks.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn create_runtime(&self) -> std::io::Result<()> {
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.runtime)
    }

    /// The list of the units that were enabled. It exists from a takeover until its way back.
    pub fn units(&self, kind: EngineKind) -> PathBuf {
        self.state.join(format!("former-{}", kind.name()))
    }

    /// See [`record`].
    pub fn stage(&self, kind: EngineKind) -> PathBuf {
        self.units(kind).with_extension("stage")
    }

    /// The id of the command that may take host steps, and the nodes that it needs, one on each line.
    pub fn claim(&self) -> PathBuf {
        self.runtime.join("claim")
    }

    /// See [`locked`].
    pub fn lock(&self) -> PathBuf {
        self.runtime.join("lock")
    }

    /// A command locks this file on its own node, and rewrites it each second.
    pub fn command(&self) -> PathBuf {
        self.runtime.join("command")
    }

    /// Defines `$former`, `$run`, `$units`, `runs` and `save FILE`.
    pub fn prelude(&self, kind: EngineKind) -> String {
        let (units, runs): (&str, &str) = match kind {
            EngineKind::Keepalived => ("keepalived", keepalived::RUNS),
            EngineKind::Pacemaker => (pacemaker::UNITS, pacemaker::RUNS),
        };
        let [former, run] = [&self.units(kind), &self.runtime].map(|path| quoted(&path.to_string_lossy()));
        format!(
            r#"former={former} run={run} units='{units}'
            runs() {{ {runs}; }}
            save() {{ mkdir -p "${{1%/*}}"; cat >"$1.new"; sync "$1.new"; mv "$1.new" "$1"; sync "${{1%/*}}"; }}"#
        )
    }

    /// The whole script for a step of the daemon, other than [`LocalStep::Revoke`]. The addresses of `kept` stay on the node.
    pub fn local_script(
        &self,
        kind: EngineKind,
        step: LocalStep,
        desired: &Desired,
        kept: &BTreeSet<String>,
    ) -> String {
        let (stop, resume): (String, String) = match kind {
            EngineKind::Keepalived => (keepalived::stop(desired, kept), keepalived::recover(desired)),
            EngineKind::Pacemaker => (pacemaker::retire(desired), pacemaker::recover()),
        };
        let ended: String = record(TakeoverStage::Ended);
        // The service comes first, and the units and files last, because those need a working disk.
        let script: String = match step {
            LocalStep::Revoke => String::new(),
            LocalStep::Yield | LocalStep::Stop => stop,
            LocalStep::Resume => format!("{}\n{resume}", record(TakeoverStage::Resumed)),
            LocalStep::Retire => format!("{stop}\n{}\n{ended}", disable(kind, desired)),
            LocalStep::Restore => format!("{resume}\n{}\n{FORGET}\n{ended}", enable(kind)),
        };
        // A new command may have claimed the node meanwhile.
        let guard =
            r#"[ -e "$former.stage" ] && [ ! -e "$run/claim" ] || exit 0; PATH=$(sed -n 2p "$former.stage")"#;
        format!("{}\n{}", self.prelude(kind), locked(guard, &script))
    }
}
