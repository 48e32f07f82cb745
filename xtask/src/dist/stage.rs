//! The files that all package formats share.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::files::{copy, copy_directory, empty_directory, output, write};
use super::{book, man_page};
use crate::architecture::Architecture;
use crate::process::{Profile, Workspace};

pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");
pub(super) const BINARIES: [&str; 3] = ["ringbeat", "ringbeatd", "ringbeat-postgres"];
pub(super) const DOC: &str = "usr/share/doc/ringbeat";

/// Files of the source tree, and where they are installed.
const COPIED: [(&str, &str); 15] = [
    ("packaging/firewalld.xml", "usr/lib/firewalld/services/ringbeat.xml"),
    ("packaging/ringbeatd.service", "usr/lib/systemd/system/ringbeatd.service"),
    ("packaging/ringbeatd-witness@.service", "usr/lib/systemd/system/ringbeatd-witness@.service"),
    ("packaging/ringbeat-routes.service", "usr/lib/systemd/system/ringbeat-routes.service"),
    ("packaging/ringbeat-sbd.service", "usr/lib/systemd/system/ringbeat-sbd.service"),
    ("packaging/corosync/corosync.service.conf", "usr/share/ringbeat/systemd/corosync.service.conf"),
    ("packaging/corosync/ringbeatd.service.conf", "usr/share/ringbeat/systemd/ringbeatd.service.conf"),
    ("packaging/man/ringbeat-corosync.8", "usr/share/man/man8/ringbeat-corosync.8"),
    ("packaging/ringbeat.default", "etc/default/ringbeat"),
    ("packaging/man/ringbeat-drbd.8", "usr/share/man/man8/ringbeat-drbd.8"),
    ("packaging/man/ringbeat-postgres.8", "usr/share/man/man8/ringbeat-postgres.8"),
    ("packaging/man/ringbeatd.8", "usr/share/man/man8/ringbeatd.8"),
    ("packaging/man/ringbeat.toml.5", "usr/share/man/man5/ringbeat.toml.5"),
    ("packaging/monitoring/ringbeat-alerts.yml", "usr/share/ringbeat/monitoring/ringbeat-alerts.yml"),
    ("packaging/monitoring/ringbeat-dashboard.json", "usr/share/ringbeat/monitoring/ringbeat-dashboard.json"),
];
/// Arguments of `ringbeat`, and where its output is installed.
const GENERATED: [([&str; 2], &str); 4] = [
    (["completions", "bash"], "usr/share/bash-completion/completions/ringbeat"),
    (["completions", "zsh"], "usr/share/zsh/site-functions/_ringbeat"),
    (["completions", "fish"], "usr/share/fish/vendor_completions.d/ringbeat.fish"),
    (["config", "example"], "usr/share/doc/ringbeat/examples/ringbeat.toml"),
];

/// A directory with each file at its installed path.
#[derive(Debug)]
pub(super) struct StagedTree {
    pub(super) path: PathBuf,
    pub(super) arch: Architecture,
    pub(super) profile: Profile,
}

impl StagedTree {
    /// `host_command` is a `ringbeat` that runs on this machine.
    pub(super) fn fill(&self, workspace: &Workspace, bin_dir: &Path, host_command: &Path) -> Result<()> {
        let (root, tree) = (workspace.root(), &self.path);
        empty_directory(tree)?;
        for name in BINARIES {
            let binary = tree.join("usr/bin").join(name);
            copy(&bin_dir.join(name), &binary, 0o755)?;
            let mut strip = workspace.program(self.arch.strip_program());
            output(strip.args(["--remove-section=.comment", "--strip-all"]).arg(binary))?;
        }
        for (from, to) in COPIED {
            copy(&root.join(from), &tree.join(to), 0o644)?;
        }
        copy(
            &root.join("packaging/corosync/ringbeat-corosync"),
            &tree.join("usr/bin/ringbeat-corosync"),
            0o755,
        )?;
        copy(&root.join("packaging/ringbeat-drbd"), &tree.join("usr/bin/ringbeat-drbd"), 0o755)?;
        for (args, to) in GENERATED {
            write(&tree.join(to), &output(Command::new(host_command).args(args))?, 0o644)?;
        }
        let man1 = tree.join("usr/share/man/man1");
        fs::create_dir_all(&man1)?;
        output(Command::new(host_command).arg("man").arg(man1))?;
        man_page::write_cluster_configuration(workspace, &tree.join("usr/share/man/man5"))?;

        // The pages keep their places relative to each other, because they link to each other.
        let doc = tree.join(DOC);
        for page in ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "SECURITY.md"] {
            copy(&root.join(page), &doc.join(page), 0o644)?;
        }
        copy_directory(&root.join("docs"), &doc.join("docs"))?;
        // The manual links to these notes beside the code.
        for page in [
            "benches/README.md",
            "daemon/FILES.md",
            "daemon/agents/README.md",
            "daemon/client/README.md",
            "daemon/control/README.md",
            "daemon/corosync/README.md",
            "daemon/src/network/README.md",
            "common/heartbeat.md",
            "daemon/cluster/src/discovery/wire.md",
            "daemon/core/src/failover/interruptions.md",
            "daemon/cluster/src/membership/protocol.md",
            "daemon/cluster/src/srp/wire.md",
            "daemon/sim/src/adversaries/lease/mutants.md",
            "ebpf/maps.md",
            "tests/README.md",
            "tests/vm/README.md",
            "packaging/README.md",
            "CONTRIBUTING.md",
        ] {
            copy(&root.join(page), &doc.join(page), 0o644)?;
        }
        book::build(workspace, &doc)?;
        output(workspace.program("gzip").arg("-9nr").arg(tree.join("usr/share/man"))).map(drop)
    }

    /// A copy that one format may change.
    pub(super) fn copy_for(&self, format: &str) -> Result<PathBuf> {
        let tree = self.path.with_extension(format);
        empty_directory(&tree)?;
        output(Command::new("cp").arg("-aT").args([&self.path, &tree]))?;
        Ok(tree)
    }
}

/// For the formats that have no `copyright` file.
pub(super) fn copy_licences(workspace: &Workspace, to: &Path) -> Result<()> {
    let copy_one = |name| copy(&workspace.root().join(name), &to.join(name), 0o644);
    ["LICENSE-MIT", "LICENSE-APACHE"].into_iter().try_for_each(copy_one)
}
