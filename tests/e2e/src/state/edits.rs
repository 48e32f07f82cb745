//! Changes of the cluster configuration on real daemons: validation on the control socket, and the removal of a resource.

use anyhow::{Result, bail, ensure};
use ringbeat_control::{ClientError, code};

use super::{Ctx, client, lab, succeeds, wait};
use crate::{
    Broken,
    support::commands::{command, shell},
};

pub(super) fn invalid_proposals(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let node = lab.node("n1")?;
    shell(&node, "printf '[cluster]\\nStonith-Timeout = 2min # slow\\n' | ringbeat config apply -")?;
    let mut client = client(&node)?;
    let before = client.state(None)?;
    ensure!(before.value.as_deref() == Some("[cluster]\nstonith_timeout_ms = 120000 # slow\n"), "{before:?}");
    // A long text is validated by a child process.
    for padding in [String::new(), "#".repeat(100_000)] {
        for (text, cause) in [
            ("not TOML", "line 1: syntax error"),
            ("[[resource]]\nname = \"a\\u001b\"", "`a\\u001b` is not a valid name"),
            ("[[node]]\nname = \"n9\"", "there is no node `n9`"),
            ("[cluster]\nstonith_enabled = \"no\"", "only the canonical spelling is stored"),
        ] {
            match client.propose(before.version.as_deref(), "test", "", &format!("{text}\n{padding}")) {
                Err(ClientError::Refused(reply))
                    if reply.code == code::INVALID_CONFIG && reply.message.contains(cause) => {}
                other => bail!("{text}: {other:?}"),
            }
        }
    }
    ensure!(
        client.state(None)?.changes == before.changes,
        Broken("a refused text is in the history".to_owned())
    );
    client.propose(before.version.as_deref(), "test", "", &"#".repeat(100_000))?;
    lab.down()
}

pub(super) fn removed_with_its_failures(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let node = lab.node("n1")?;
    let listed = || Ok::<_, anyhow::Error>(command(&node, &["resources"])?.1);
    succeeds(&node, &["resource", "create", "web", "service", "--force", "--", "/nonexistent"])?;
    wait("web has failed on all nodes", || Ok(listed()?.matches("failed: start of web").count() == 3))?;
    succeeds(&node, &["resource", "delete", "web", "--wait"])?;
    wait("web is no longer listed", || Ok(!listed()?.contains("web")))?;
    let said =
        succeeds(&node, &["resource", "create", "web", "service", "--wait", "--", "/bin/sleep", "600"])?;
    ensure!(!said.contains("failed"), "{said}");
    lab.down()
}
