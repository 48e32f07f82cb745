//! What agents do, written down by themselves on one sheet for all nodes; and a test that has them wait, or fail, where it wants.
//!
//! The order of the lines decides what happened before what, and no clock. Deliberately not here: what the lines have to be.

use std::{
    collections::BTreeSet,
    fs::{self, OpenOptions},
    io::{ErrorKind, Write as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::FailoverPhase;
use ringbeat_lab::{Lab, Node};
use ringbeat_policy::{desired::Role, status::NodeState};

use super::{
    expect::wait,
    resources::{Agent, report},
};
use crate::{Broken, Ctx, Skip};

pub(crate) const AGENTS: &str = "/usr/lib/ocf/resource.d";

/// Where all nodes write down what the agents of one resource do.
pub(crate) struct Sheet {
    folder: PathBuf,
}

impl Sheet {
    /// Of a resource of this name.
    pub(crate) fn new(lab: &Lab, name: &str) -> Result<Self> {
        let folder = lab.dir().join("sheets").join(name);
        fs::create_dir_all(&folder)?;
        fs::write(folder.join("lines"), "")?;
        Ok(Self { folder })
    }

    /// An agent that writes down what Debian's does, and lets that do it.
    pub(crate) fn agent(&self, ctx: &Ctx, real: &str) -> Result<Agent> {
        let real = Path::new(AGENTS).join(real);
        if !real.exists() {
            return Err(Skip(format!("{} is missing", real.display())).into());
        }
        self.agent_that(ctx, &format!("\"{}\" \"$@\"", real.display()))
    }

    /// One that remembers its role, and nothing else.
    pub(crate) fn plain_agent(&self, ctx: &Ctx) -> Result<Agent> {
        self.agent_that(
            ctx,
            r#"
state="$HA_RSCTMP/${OCF_RESOURCE_INSTANCE%:*}.role"
case "$1" in
start | demote) echo unpromoted > "$state" ;;
promote) echo promoted > "$state" ;;
stop) rm -f "$state" ;;
monitor)
    case "$(cat "$state" 2> /dev/null)" in
    promoted) (exit 8) ;;
    unpromoted) ;;
    *) (exit 7) ;;
    esac
    ;;
esac"#,
        )
    }

    /// The lines of `deed` do the work. Before that the agent waits where [`Sheet::hold`] has said so, and fails where
    /// [`Sheet::fails`] has. Where [`Sheet::score`] has said so the node's score is set as agents do it, after whatever the agent
    /// has set.
    fn agent_that(&self, ctx: &Ctx, deed: &str) -> Result<Agent> {
        let folder = self.folder.display();
        let lines = format!(
            r#"
set -f
node="$OCF_RESKEY_CRM_meta_on_node"
told() {{ eval "echo \"$1 [\${{OCF_RESKEY_CRM_meta_$2% }}]\""; }}
write() {{ echo "$node" "$@" >> "{folder}/lines"; }}
case "$1" in
monitor | meta-data | validate-all) is_quiet=yes ;;
notify)
    write "$OCF_RESKEY_CRM_meta_notify_type-$OCF_RESKEY_CRM_meta_notify_operation" $(
        for list in start stop promote demote active master slave; do told "$list" "notify_${{list}}_uname"; done)
    is_quiet=yes ;;
migrate_*) write begins "$1" $(told source migrate_source; told target migrate_target) ;;
*) write begins "$1" ;;
esac
if [ -e "{folder}/$1.held" ]; then
    [ -z "$is_quiet" ] || write waits "$1"
    while [ -e "{folder}/$1.held" ]; do sleep 0.01; done
fi
if [ -e "{folder}/$node.$1.fails" ]; then
    echo "it does not $1" >&2
    (exit 1)
else
    {deed}
fi
code=$?
if [ -e "{folder}/$node.score" ]; then
    case "$1" in
    start | monitor | promote | demote)
        [ "$code" = 7 ] || "$HA_SBIN_DIR/crm_master" -l reboot -v "$(cat "{folder}/$node.score")" ;;
    esac
fi
[ -n "$is_quiet" ] || write ends "$1" "$code"
exit "$code"
"#
        );
        Agent::new(ctx, &lines)
    }

    /// From its next monitor on, the agent there wants so much to be promoted.
    pub(crate) fn score(&self, node: &str, score: u32) -> Result<()> {
        Ok(fs::write(self.folder.join(format!("{node}.score")), score.to_string())?)
    }

    /// This action lasts, on all nodes, until it is let go. One that is quiet otherwise says that it waits.
    pub(crate) fn hold(&self, action: &str) -> Result<()> {
        Ok(fs::write(self.folder.join(format!("{action}.held")), "")?)
    }

    pub(crate) fn let_go(&self, action: &str) -> Result<()> {
        Ok(fs::remove_file(self.folder.join(format!("{action}.held")))?)
    }

    /// Whether this action fails there from now on.
    pub(crate) fn fails(&self, node: &str, action: &str, fails: bool) -> Result<()> {
        let path = self.folder.join(format!("{node}.{action}.fails"));
        match if fails { fs::write(path, "") } else { fs::remove_file(path) } {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    pub(crate) fn write(&self, line: &str) -> Result<()> {
        let mut lines = OpenOptions::new().append(true).open(self.folder.join("lines"))?;
        // At once: agents write there, too.
        Ok(lines.write_all(format!("{line}\n").as_bytes())?)
    }

    pub(crate) fn lines(&self) -> Result<Vec<String>> {
        Ok(fs::read_to_string(self.folder.join("lines"))?.lines().map(str::to_owned).collect())
    }

    /// The lines from this one on.
    pub(crate) fn since(&self, from: usize) -> Result<Vec<String>> {
        Ok(self.lines()?.split_off(from))
    }

    /// Waits until this was written down, from a line on.
    pub(crate) fn wait(&self, from: usize, line: &str) -> Result<()> {
        wait(line, || Ok(self.since(from)?.iter().any(|written| written == line)))
    }

    /// From this line on all of these were told, before and after, that one was promoted; it was none before.
    pub(crate) fn all_heard(&self, from: usize, nodes: &[&str], promoted: &str) -> Result<()> {
        let lines = self.since(from)?;
        for (node, when) in nodes.iter().flat_map(|node| [(node, "pre"), (node, "post")]) {
            let told = format!("{node} {when}-promote start [] stop [] promote [{promoted}] demote [] ");
            let line = lines.iter().rfind(|line| line.starts_with(&told));
            let line = line.with_context(|| format!("nobody told {told:?}: {lines:#?}"))?;
            let ends = format!("master [] slave [{}]", nodes.join(" "));
            ensure!(line.ends_with(&ends), "{line:?} does not end with {ends:?}");
        }
        Ok(())
    }

    /// Whoever begins to be promoted is it until a demotion or a stop has succeeded, or its node has died.
    pub(crate) fn one_promoted(&self) -> Result<()> {
        self.one("promote", &["ends demote 0", "ends stop 0", "dies"])
    }

    /// Whoever begins to start runs until a stop has succeeded, or its node has died.
    pub(crate) fn one_started(&self) -> Result<()> {
        self.one("start", &["ends stop 0", "dies"])
    }

    fn one(&self, action: &str, ends: &[&str]) -> Result<()> {
        let (lines, begins) = (self.lines()?, format!("begins {action}"));
        let mut found = BTreeSet::new();
        for (at, line) in lines.iter().enumerate() {
            let (node, what) = line.split_once(' ').context("a line names its node")?;
            if what == begins {
                ensure!(found.insert(node), Broken(format!("begun twice: {:#?}", &lines[..=at])));
            } else if ends.contains(&what) {
                found.remove(node);
            }
            ensure!(found.len() < 2, Broken(format!("{action} on two nodes: {:#?}", &lines[..=at])));
        }
        Ok(())
    }
}

/// Writes this down on all sheets of a lab.
pub(crate) fn note(lab: &Lab, line: &str) -> Result<()> {
    for sheet in fs::read_dir(lab.dir().join("sheets")).into_iter().flatten() {
        Sheet { folder: sheet?.path() }.write(line)?;
    }
    Ok(())
}

/// Where it runs in this role or a higher one, as this node knows it; nothing as long as something is left to do.
pub(crate) fn settled(node: &Node<'_>, resource: &str, role: Role) -> Result<Vec<String>> {
    let (report, status) = report(node)?;
    let Some(status) = status.filter(|_| report.standing == FailoverPhase::Idle) else {
        return Ok(Vec::new());
    };
    let is_there =
        |name: &String| status.nodes.iter().any(|node| node.name == *name && node.state == NodeState::Online);
    let found = status.instances.iter().filter(|it| it.resource == resource && it.role >= role);
    Ok(found.map(|it| it.node.clone()).filter(is_there).collect())
}
