//! More kinds of resources, with real daemons: copies with numbers, init scripts, units of a real systemd, and an address of IPv6.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{LabSpec, Node, bench::failover::services::apply, lab::SERVICE};
use rustix::process::{Pid, Signal, kill_process};

use crate::{
    ALL, Ctx, PACKAGES, Test,
    support::{
        commands::shell,
        expect::{all_up, wait},
        floating_ip::answers,
        resources::{Agent, LONG, holder},
        systemd,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "kinds/copies_with_numbers", needs: ALL, timeout: LONG, run: numbered },
    Test { name: "kinds/init_script", needs: ALL, timeout: LONG, run: init_script },
    Test { name: "kinds/unit", needs: PACKAGES, timeout: LONG, run: unit },
    Test { name: "kinds/address_of_ipv6", needs: ALL, timeout: LONG, run: address_of_ipv6 },
];

/// Lines of a script that runs as long as there is a file of this name in the folder, with its node's namespace behind it.
fn by_file(folder: &Path, name: &str) -> Result<String> {
    fs::create_dir_all(folder)?;
    Ok(format!(
        r#"file="{}/{name}@$(readlink /proc/self/ns/net)"
case "$1" in
start) touch "$file" ;;
stop) rm -f "$file" ;;
monitor) [ -e "$file" ] || exit 7 ;;
status) [ -e "$file" ] || exit 3 ;;
esac
"#,
        folder.display()
    ))
}

/// Waits until just these run.
fn run(folder: &Path, expected: &[&str]) -> Result<()> {
    wait(&format!("{expected:?} run"), || {
        let files = fs::read_dir(folder)?.flatten().map(|file| file.file_name());
        let mut names: Vec<String> =
            files.filter_map(|name| Some(name.to_str()?.split_once('@')?.0.to_owned())).collect();
        names.sort();
        Ok(names == expected)
    })
}

/// Each is stopped by the name that it was started with, whatever has become of its clone.
fn numbered(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let folder = lab.dir().join("running");
    let agent = Agent::new(ctx, &by_file(&folder, "$OCF_RESOURCE_INSTANCE-$OCF_RESKEY_CRM_meta_clone")?)?;
    let plain = format!("[[resource]]\nname = 'ip'\nkind = 'ocf'\nagent = '{}'\n", agent.name());
    let clone = format!(
        "{plain}[[clone]]\nname = 'all'\nof = 'ip'\nglobally_unique = true\nclone_max = 4\nclone_node_max = 2\n"
    );
    let four = &["ip:0-0", "ip:1-1", "ip:2-2", "ip:3-3"][..];
    for (desired, expected) in [(&*clone, four), (&plain, &["ip-"]), (&clone, four), ("", &[])] {
        apply(&lab.node("n1")?, desired)?;
        run(&folder, expected)?;
    }
    lab.down()
}

fn init_script(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let (folder, script) = (lab.dir().join("running"), lab.dir().join("script"));
    fs::write(&script, format!("#!/bin/sh\n{}", by_file(&folder, "old")?))?;
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
    let watched = "operations = [{ action = 'monitor', interval_ms = 100 }]";
    apply(
        &lab.node("n1")?,
        &format!("[[resource]]\nname = 'old'\nkind = 'lsb'\nagent = {script:?}\n{watched}"),
    )?;
    run(&folder, &["old"])?;
    ctx.step("it dies");
    fs::read_dir(&folder)?.try_for_each(|file| fs::remove_file(file?.path()))?;
    run(&folder, &["old"])?;
    apply(&lab.node("n1")?, "")?;
    run(&folder, &[])?;
    lab.down()
}

/// Each node has a systemd of its own. The unit is started on one, again when its process dies, and moved.
fn unit(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(systemd::servers(ctx)?)?;
    all_up(&lab)?;
    for node in lab.nodes() {
        systemd::write_unit(&node, "web.service", "[Service]\nExecStart=/bin/sleep infinity")?;
    }
    let processes = |node: &Node<'_>| -> Result<String> {
        let list = node.cgroup()?.join("system.slice/web.service/cgroup.procs");
        Ok(fs::read_to_string(list).unwrap_or_default())
    };
    let runs_only_on = |name: Option<&str>| {
        wait(&format!("the unit has a process on {name:?} alone"), || {
            lab.nodes().try_fold(true, |all, node| {
                Ok(all && processes(&node)?.is_empty() != (name == Some(node.name())))
            })
        })
    };
    let desired = "[[resource]]\nname = 'web'\nkind = 'systemd'\nagent = 'web'\n\
                   operations = [{ action = 'monitor', interval_ms = 100 }]\n";
    let n1 = lab.node("n1")?;
    apply(&n1, desired)?;
    let (held, _) = holder(&lab, "web")?;
    runs_only_on(Some(&held))?;

    ctx.step("its process dies");
    let node = lab.node(&held)?;
    let first = processes(&node)?;
    let pid = Pid::from_raw(first.trim().parse()?).context("a process")?;
    kill_process(pid, Signal::KILL)?;
    wait("it has another one", || Ok(!["", &first].contains(&processes(&node)?.as_str())))?;

    ctx.step("its node is put on standby");
    apply(&n1, &format!("{desired}[[node]]\nname = '{held}'\nstandby = true\n"))?;
    wait("it has moved", || Ok(holder(&lab, "web")?.0 != held))?;
    runs_only_on(Some(&holder(&lab, "web")?.0))?;
    apply(&n1, "")?;
    runs_only_on(None)?;
    lab.down()
}

/// Its node crashes. The client asks nobody meanwhile: only an advertisement can tell it where the address has gone.
fn address_of_ipv6(ctx: &mut Ctx) -> Result<()> {
    const ADDRESS: &str = "fd78::100";
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let client = lab.node("client")?;
    shell(&client, "ip -6 addr replace fd78::fa/64 dev svc0 nodad")?;
    // It would look for itself after some seconds.
    shell(&client, "echo 600 > /proc/sys/net/ipv6/neigh/svc0/delay_first_probe_time")?;
    let parameters = format!("parameters = {{ address = '{ADDRESS}/64', interface = 'svc0' }}");
    apply(&lab.node("n1")?, &format!("[[resource]]\nname = 'six'\nkind = 'address'\n{parameters}"))?;
    wait("it answers", || answers(&client, ADDRESS))?;
    let (held, _) = holder(&lab, "six")?;
    let is_known_at = |node: &Node<'_>| -> Result<bool> {
        let known = client.output("ip", &["neigh", "show", ADDRESS])?.stdout;
        let mac = node.mac(SERVICE)?.map(|byte| format!("{byte:02x}")).join(":");
        Ok(String::from_utf8_lossy(&known).contains(&mac))
    };
    ensure!(is_known_at(&lab.node(&held)?)?, "another one than {held} has answered");
    lab.crash(&held)?;
    wait("the client knows the next holder", || {
        let mut others = lab.nodes().filter(|node| node.name() != held);
        others.try_fold(false, |any, node| Ok(any || is_known_at(&node)?))
    })?;
    wait("it answers there", || answers(&client, ADDRESS))?;
    lab.down()
}
