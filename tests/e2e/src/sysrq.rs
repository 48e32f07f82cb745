//! A node that has to end itself resets its machine.
//!
//! A plain file stands in for the kernel's trigger, which the lab masks.

use std::fs;

use anyhow::{Result, ensure};
use ringbeat_lab::{Cut, Lab, LabSpec, ProcessState, bench::failover::services::apply};

use crate::{
    Broken, Ctx, PACKAGES, Test,
    support::{
        expect::{all_up, wait_or_broken},
        node_config::configure,
        resources::{LONG, holder},
    },
};

pub(super) const TESTS: &[Test] = &[Test {
    name: "sysrq/written_by_who_ends_itself",
    needs: PACKAGES,
    timeout: LONG,
    run: who_ends_itself,
}];

fn who_ends_itself(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    let trigger = |name: &str| lab.dir().join(format!("{name}.sysrq"));
    for node in lab.nodes() {
        let path = trigger(node.name());
        configure(&node, |text| text.replacen("[cluster]\n", &format!("[cluster]\nsysrq = {path:?}\n"), 1))?;
    }
    ctx.step("no daemon starts without the file");
    let refused = lab.node("n1")?.output("ringbeatd", &[])?;
    let said = String::from_utf8_lossy(&refused.stderr);
    ensure!(refused.status.code() == Some(4) && said.contains("cluster.sysrq"), "{refused:?}");
    for node in lab.nodes() {
        fs::write(trigger(node.name()), "")?;
    }
    lab.start_all()?;
    all_up(&lab)?;
    let desired = "[cluster]\nno_quorum_policy = \"suicide\"\n\
                   [[resource]]\nname = \"disk\"\nkind = \"ocf\"\nagent = \"heartbeat:Dummy\"\n";
    apply(&lab.node("n1")?, desired)?;
    let (held, _) = holder(&lab, "disk")?;
    ctx.step(&format!("{held} loses the others"));
    lab.cut(&Cut::node(&held))?;
    wait_or_broken("its daemon ends", || Ok(lab.node(&held)?.daemon_state()? == ProcessState::Dead))?;
    wait_or_broken("its machine is reset", || Ok(fs::read(trigger(&held))? == b"b"))?;
    for node in lab.nodes().filter(|node| node.name() != held) {
        ensure!(fs::read(trigger(node.name()))?.is_empty(), Broken(format!("{} is reset, too", node.name())));
    }
    lab.down()
}
