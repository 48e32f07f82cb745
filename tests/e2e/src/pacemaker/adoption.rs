//! Runs docs/how-to/migrate-from-pacemaker.md: Ringbeat adopts the resources of a live cluster, gives them back, and fails them over.

use std::{collections::BTreeSet, fs, path::Path, thread, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Engine, pacemaker::TIMEOUT};
use ringbeat_policy::desired::Role;

use super::cluster::{Cluster, NODES, without};
use crate::{
    Broken, Ctx,
    support::{
        expect::wait_for,
        host_tools::{self, expect},
        sheet::settled,
    },
};

const PAGE: &str = "../../docs/how-to/migrate-from-pacemaker.md";

pub(super) fn adopts_and_fails_over(ctx: &mut Ctx) -> Result<()> {
    let cluster = Cluster::with_resources(ctx, Engine::Corosync)?;
    let holder = cluster.settled(&NODES)?;
    // Stateful rewrites its file at each start, promotion and demotion.
    let roles = || NODES.iter().map(|node| shell(&cluster, node, "stat -c '%n %i %y' /run/Stateful-*"));
    let snapshot = || {
        anyhow::Ok((
            cluster.address_holders()?,
            cluster.server_process(&holder)?,
            roles().collect::<Result<Vec<_>>>()?,
        ))
    };
    let before = snapshot()?;

    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE))?;
    let lab = &cluster.lab;
    host_tools::install(lab)?;
    host_tools::remove_cluster(lab)?;
    for shown in ringbeat_manual::commands(&page)? {
        let (who, line) = (shown.machine.as_str(), shown.script.as_str());
        if !["n1", "all"].contains(&who) {
            continue;
        }
        if line.contains("cluster takeover") {
            ctx.step("Pacemaker's configuration changes during the trial");
            let policy = "crm_attribute --name no-quorum-policy";
            expect(lab, "n1", &format!("{policy} --update freeze; {line}"), 1, "another no-quorum-policy")?;
            expect(lab, "n1", &format!("{policy} --delete"), 0, "")?;
            ctx.step("a step fails after Pacemaker has stopped");
            expect(
                lab,
                "n1",
                &format!("echo stop corosync >../n3/fail; {line}"),
                1,
                "pacemaker runs the resources as before",
            )?;
            ensure!(cluster.settled(&NODES)? == holder, "the group has left {holder}");
            wait_for(TIMEOUT, "the engines agree", || {
                shell(&cluster, "n1", "ringbeat cluster trial").map(|_| true)
            })?;
        } else if line.contains("cluster trial") {
            wait_for(TIMEOUT, "quorum", || {
                shell(&cluster, "n1", "ringbeat status && ringbeat node").map(|_| true)
            })?;
        }
        for node in if who == "all" { &NODES } else { &NODES[..1] } {
            let printed: String = shell(&cluster, node, line)?;
            ctx.step(&format!("{node}# {line}\n{printed}"));
            shown.check_output(&printed)?;
        }
    }
    ensure!(wait_running(&cluster, &NODES)? == holder, "the group has left {holder}");
    // A restart that the first monitors cause would begin in this time.
    thread::sleep(Duration::from_secs(2));
    let after = snapshot()?;
    ensure!(after == before, Broken(format!("resources changed: {before:?} became {after:?}")));
    cluster.ensure_not_fenced(&NODES)?;

    ctx.step(&expect(lab, "n1", "ringbeat cluster drill --yes", 0, "passed")?);
    ctx.step("Pacemaker gets what Ringbeat has started, and keeps it through a restart of ringbeatd");
    let before = snapshot()?;
    shell(&cluster, "n2", "systemctl start corosync pacemaker")?;
    wait_for(TIMEOUT, "the retired Pacemaker has no resources", || {
        Ok(!shell(&cluster, "n2", "cibadmin --query")?.contains("<primitive"))
    })?;
    wait_for(TIMEOUT, "mon names it", || {
        expect(lab, "n1", "ringbeat mon -1", 2, "pacemaker runs on n2").map(|_| true)
    })?;
    shell(&cluster, "n1", "ringbeat cluster takeover --undo --yes")?;
    shell(&cluster, "n1", "ringbeat cluster trial --stop")?;
    shell(&cluster, &holder, "systemctl stop ringbeatd; systemctl start ringbeatd")?;
    wait_for(TIMEOUT, "it has joined", || {
        shell(&cluster, &holder, "ringbeat status && ringbeat node").map(|_| true)
    })?;
    ensure!(cluster.settled(&NODES)? == holder, "the group has left {holder}");
    shell(
        &cluster,
        "n1",
        "ringbeat cluster trial converted/cluster.toml && ringbeat cluster takeover --yes",
    )?;
    let after = snapshot()?;
    ensure!(after == before, Broken(format!("resources changed: {before:?} became {after:?}")));

    ctx.step(&format!("{holder} crashes, and the imported device fences it before the takeover"));
    cluster.fence.hold(&holder)?;
    cluster.lab.turn_off(&holder)?;
    let requested = cluster.wait_fence_request(&holder);
    ensure!(cluster.address_holders()?.is_empty(), Broken("the address moved before fencing".into()));
    requested?;
    cluster.fence.let_go(&holder)?;
    let next = wait_running(&cluster, &without(&holder))?;
    cluster.ensure_not_fenced(&without(&holder))?;
    let holders = cluster.address_holders()?;
    ensure!(holders.len() < 2, Broken(format!("the address is on {holders:?}")));
    ensure!(holders == [next.clone()], "the address is not on {next}");
    cluster.server_process(&next)?;
    cluster.down()
}

/// Prepares a trial beside a live cluster, and returns the node of the group.
fn begin_trial(ctx: &Ctx) -> Result<(Cluster, String)> {
    let cluster = Cluster::with_resources(ctx, Engine::Corosync)?;
    let holder: String = cluster.settled(&NODES)?;
    host_tools::install(&cluster.lab)?;
    for node in NODES {
        fs::remove_file(cluster.lab.node(node)?.var().join("views"))?;
        shell(&cluster, node, "set -e; cibadmin --query >cib.xml; ringbeat import --trial /etc/corosync/corosync.conf cib.xml --write converted
            cp converted/ringbeat.toml /etc/ringbeat/; systemctl start ringbeatd")?;
    }
    wait_for(TIMEOUT, "the trial begins", || {
        shell(&cluster, "n1", "ringbeat cluster trial converted/cluster.toml").map(|_| true)
    })?;
    Ok((cluster, holder))
}

/// Has all nodes run `prefix` before the fence agent's `status`, as long as `work` lasts.
fn with_fence_agent(
    cluster: &Cluster,
    prefix: &str,
    work: impl FnOnce() -> Result<String>,
) -> Result<String> {
    let wrapper = format!(
        r#"#!/bin/sh
        input=$(cat)
        case $input in
        *action=metadata*) exec echo '<resource-agent><actions><action name="reboot"/><action name="status"/></actions></resource-agent>' ;;
        *action=status*) {prefix} ;;
        esac
        echo "$input" | {}"#,
        cluster.fence.agent().display()
    );
    fs::write(host_tools::directory(&cluster.lab, "fence"), wrapper)?;
    for node in NODES {
        shell(cluster, node, "chmod +x ../fence; mount --bind ../fence /usr/sbin/fence_dummy")?;
    }
    let text: String = work()?;
    for node in NODES {
        shell(cluster, node, "umount --lazy /usr/sbin/fence_dummy")?;
    }
    Ok(text)
}

/// Fence devices fail, the command is killed, and at last the holder dies with the command.
pub(super) fn survives_faults(ctx: &mut Ctx) -> Result<()> {
    const TAKEOVER: &str = "ringbeat cluster takeover --yes";
    let (cluster, holder) = begin_trial(ctx)?;
    let lab = &cluster.lab;
    let server = cluster.server_process(&holder)?;
    let pacemaker_is_in_charge = || {
        wait_for(TIMEOUT, "the trial goes on", || {
            shell(
                &cluster,
                "n1",
                "ringbeat cluster trial && ! cibadmin --query | grep -E 'maintenance-mode|ringbeat'",
            )
            .map(|_| true)
        })?;
        ensure!(
            cluster.settled(&NODES)? == holder && cluster.server_process(&holder)? == server,
            "the server was restarted"
        );
        Ok(())
    };
    ctx.step(&with_fence_agent(&cluster, "echo no proxy >&2; exit 1", || {
        expect(lab, "n1", &format!("{TAKEOVER} --force"), 1, "`status` fails: no proxy")
    })?);
    shell(&cluster, "n1", "! ls /var/lib/ringbeat/former-*")?;
    ctx.step(&with_fence_agent(&cluster, "corosync-cmapctl >/dev/null || exit 1", || {
        expect(lab, "n1", TAKEOVER, 1, "may need Corosync")
    })?);
    pacemaker_is_in_charge()?;

    ctx.step("the command is killed while Pacemaker is in maintenance mode");
    let trap = r#"printf '#!/bin/sh\n/usr/sbin/crm_resource "$@"; crm_attribute -qGn maintenance-mode && mv $0 $0.ran && sleep 3; :\n' >../crm_resource"#;
    expect(
        lab,
        "n1",
        &format!(
            "{trap}; chmod +x ../crm_resource; {TAKEOVER} &
            until [ -e ../crm_resource.ran ] || ! kill -0 $!; do sleep 0.1; done; kill -KILL $!; wait $!"
        ),
        137,
        "",
    )?;
    pacemaker_is_in_charge()?;

    ctx.step("the holder dies with the command, while Pacemaker stops");
    shell(&cluster, &holder, &format!("echo stop pacemaker >hang; setsid {TAKEOVER} >out 2>&1 &"))?;
    wait_for(TIMEOUT, "the stop has begun", || {
        Ok(host_tools::directory(lab, &holder).join("hangs").exists())
    })?;
    lab.turn_off(&holder)?;
    let survivors = without(&holder);
    let next: String = wait_running(&cluster, &survivors)?;
    ensure!(
        cluster.address_holders()? == [next],
        Broken("the address is not on the new holder alone".to_owned())
    );
    cluster.wait_fence_request(&holder)?;
    cluster.ensure_not_fenced(&survivors)?;
    for node in survivors {
        wait_for(TIMEOUT, "Corosync has stopped", || {
            shell(&cluster, node, "! systemctl is-active corosync").map(|_| true)
        })?;
    }
    cluster.down()
}

fn shell(cluster: &Cluster, node: &str, line: &str) -> Result<String> {
    host_tools::run(&cluster.lab, node, line)
}

/// Waits until Ringbeat is idle with the clone on these nodes, and returns the one with the group and the promoted role.
fn wait_running(cluster: &Cluster, online: &[&str]) -> Result<String> {
    let node = cluster.lab.node(online[0])?;
    wait_for(TIMEOUT, "Ringbeat runs all resources", || {
        let promoted = settled(&node, "db", Role::Promoted)?;
        let instances: BTreeSet<String> = settled(&node, "db", Role::Unpromoted)?.into_iter().collect();
        let (ip, server) = (settled(&node, "ip", Role::Started)?, settled(&node, "server", Role::Started)?);
        Ok(promoted.len() == 1 && instances.iter().eq(online) && ip == promoted && server == promoted)
    })?;
    settled(&node, "db", Role::Promoted)?.pop().context("the promoted instance is gone")
}
