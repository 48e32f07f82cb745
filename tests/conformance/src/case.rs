//! One case: a CIB, and the result that Pacemaker's scheduler gives for it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use ringbeat_import::cib::{Cib, CibOptions, UNSUPPORTED};
use ringbeat_import::{InputFile, cluster_text};
use ringbeat_policy::desired::Moment;
use ringbeat_policy::scene::apply;
use ringbeat_policy::status::NodeState;
use ringbeat_policy::{Plan, Status, Task, plan};
use serde::Serialize;
use tempfile::TempDir;

use crate::outcome::Outcome;
use crate::summary;

/// The suite runs a case without a time of its own at the present. This is 2026-01-01, so that runs are repeatable.
const PRESENT: Moment = Moment(1_767_225_600);

/// A directory with xml/ and summary/.
pub(crate) enum CaseDirectory {
    Given(PathBuf),
    Unpacked(TempDir),
}

impl CaseDirectory {
    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::Given(path) => path,
            Self::Unpacked(directory) => directory.path(),
        }
    }
}

pub(crate) fn unpacked(directory: &Path) -> Result<CaseDirectory> {
    let archive = directory.join("cases.tar.xz");
    if directory.join("xml").exists() || !archive.exists() {
        return Ok(CaseDirectory::Given(directory.to_owned()));
    }
    let target = TempDir::new()?;
    let status = Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(target.path()).status();
    ensure!(status.context("cannot run tar")?.success(), "cannot unpack {}", archive.display());
    Ok(CaseDirectory::Unpacked(target))
}

pub(crate) struct Case {
    cib: Cib,
    pub(crate) expected: Outcome,
}

impl Case {
    /// The inner error says why the case is not comparable.
    pub(crate) fn load(directory: &Path, name: &str, time: Option<Moment>) -> Result<Result<Self, String>> {
        let file = InputFile::read(&directory.join(format!("xml/{name}.xml")))?;
        let options = CibOptions { models_pacemaker: true, ..CibOptions::at(time.unwrap_or(PRESENT)) };
        let mut cib = match Cib::parse(&file.text, &format!("{name}.xml"), &options) {
            Err(error) if error.code == UNSUPPORTED => return Ok(Err(error.message)),
            result => result?,
        };
        if let Some(fault) = cib.faults.first() {
            return Ok(Err(format!("the configuration is refused: {}", fault.message)));
        }
        let path = directory.join(format!("summary/{name}.summary"));
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let expected = summary::parse(&text, &cib).with_context(|| format!("in {}", path.display()))?;
        if text.contains("* RemoteOFFLINE:") || text.contains("* RemoteNode ") {
            return Ok(Err("remote nodes are not supported".to_owned()));
        }
        // crm_simulate takes it that probes find nothing, and goes on in the same transition.
        for node in cib.status.nodes.iter_mut().filter(|node| node.state == NodeState::Online) {
            node.probed = true;
            cib.status
                .instances
                .iter_mut()
                .filter(|it| it.node == node.name)
                .for_each(|it| it.unsought = false);
        }
        let expected = expected.without_fence_devices(&cib.desired);
        Ok(Ok(Self { cib, expected }))
    }

    pub(crate) fn run(&self) -> (Plan, Outcome) {
        let Cib { desired, status, .. } = &self.cib;
        let plan = plan(desired, status);
        let mut after = status.clone();
        // In the summary, a node that shuts down is still there, with its unmanaged resources.
        plan.steps
            .iter()
            .filter(|step| step.task != Task::Release)
            .for_each(|step| apply(desired, &mut after, step));
        let outcome = Outcome::of(&plan, &after).without_fence_devices(desired);
        (plan, outcome)
    }

    pub(crate) fn notes(&self) -> impl Iterator<Item = String> {
        self.cib.notes.iter().map(|note| format!("{}: {}: {}", note.at, note.key, note.text))
    }

    pub(crate) fn scene(&self) -> Result<String> {
        #[derive(Serialize)]
        struct Scene<'a> {
            status: &'a Status,
        }
        let title = format!("Pacemaker's result: {}", self.expected.to_string().trim().replace("\n  ", "; "));
        let configuration = cluster_text(&self.cib.desired, &title, &self.cib.notes, &[]);
        Ok(format!("{configuration}\n{}", toml::to_string(&Scene { status: &self.cib.status })?))
    }
}
