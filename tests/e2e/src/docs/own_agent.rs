//! docs/how-to/own-agent.md, with its agent and its commands.

use std::fs;

use anyhow::{Result, ensure};
use ringbeat_lab::{Lab, Node};

use super::text_of;
use crate::{
    Ctx,
    support::{
        expect::{all_up, wait_for},
        page::Page,
        resources::{Agent, SERVER},
    },
};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

pub(super) fn follow(ctx: &mut Ctx) -> Result<()> {
    // The nodes share the directory of agents with other tests, so the provider has a name of its own.
    let provider: Agent = Agent::new(ctx, "")?;
    let page: Page = Page::read("own-agent.md")?.replace("site", &provider.provider);
    let lab: Lab = ctx.running(ctx.spec())?;
    all_up(&lab)?;
    fs::write(lab.dir().join("marker"), page.blocks("Write the agent", "bash")?)?;

    let n1: Node<'_> = lab.node("n1")?;
    for heading in ["Install it", "Add the resource", "Test it"] {
        for command in page.steps(heading, NODES)? {
            let script: String = format!("cd {}; {} 2>&1", lab.dir().display(), command.script);
            let output = n1.output("sh", &["-ec", &script])?;
            ensure!(output.status.success(), "{script}: {}", text_of(&output.stdout));
            command.check_output(&text_of(&output.stdout))?;
        }
    }

    let markers = NODES.map(|node| Ok::<_, anyhow::Error>(lab.node(node)?.root()?.join("run/active")));
    let present: Vec<_> = markers.into_iter().flatten().filter(|marker| marker.exists()).collect();
    ensure!(present.len() == 1, "the file is at {present:?}");
    fs::remove_file(&present[0])?;
    wait_for(SERVER, "the resource is restarted", || Ok(present[0].exists()))?;
    lab.down()
}
