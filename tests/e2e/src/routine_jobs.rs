//! The commands that do a routine job on all nodes, whole and interrupted, while a client watches. Scripts stand in for ssh and systemctl.

use std::{fs, net::TcpStream};

use anyhow::{Result, ensure};
use ringbeat_lab::Lab;

use crate::{
    ALL, Ctx, Test,
    support::{
        commands::{output, ringbeat},
        expect::{client, link, status},
        floating_ip::LONG,
        holder_watch::Serving,
        node_config::configure,
        remote_hosts::{interrupt, prepare, remote},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "routine_jobs/reload_all", needs: ALL, timeout: LONG, run: reload_all },
    Test { name: "routine_jobs/key_rotate", needs: ALL, timeout: LONG, run: key_rotate },
];

const RELOAD: &str = "reload --all --yes";

fn files(lab: &Lab) -> Result<Vec<String>> {
    Ok(lab
        .nodes()
        .map(|node| fs::read_to_string(node.etc().join("ringbeat.toml")))
        .collect::<Result<_, _>>()?)
}

fn all_run(lab: &Lab, version: u64) -> Result<()> {
    let files = files(lab)?;
    ensure!(files.iter().all(|file| *file == files[0]), "{files:?}");
    for node in lab.nodes() {
        let running = status(&node)?.config_version;
        ensure!(running == version, "{} runs version {running}, not {version}", node.name());
    }
    Ok(())
}

fn reload_all(ctx: &mut Ctx) -> Result<()> {
    let mut serving = Serving::start(ctx, 3)?;
    serving.write(|settings| settings.links = vec![0, 1])?;
    serving.reload("link.1")?;
    let lab = &serving.lab;
    prepare(lab)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);

    ctx.step("a second vote, without a new version");
    configure(&n1, |text| text.replace("name = \"n1\"", "name = \"n1\"\nvotes = 2 # the large one"))?;
    let before = files(lab)?;
    remote(lab, "reload --all --check", 0, "node.n1.votes = 2")?;
    ensure!(files(lab)? == before, "the preview has changed a file");
    remote(lab, RELOAD, 0, "Version 3 is in force")?;
    all_run(lab, 3)?;
    remote(lab, RELOAD, 0, "Version 3 is in force")?;

    ctx.step("another node's edit is not lost, and the nodes do not change");
    let good = files(lab)?.remove(0);
    configure(&n2, |text| text.replace("daemon_stall_ms = 5000", "daemon_stall_ms = 7000"))?;
    remote(lab, RELOAD, 1, "that edit would be lost")?;
    configure(&n2, |_| good.clone())?;
    configure(&n1, |text| text.replace("name = \"n3\"", "name = \"n4\""))?;
    remote(lab, RELOAD, 1, "has other nodes than the cluster")?;

    ctx.step("the vote goes again, with an interruption between two reloads");
    configure(&n1, |_| good.replace("votes = 2", "votes = 1"))?;
    interrupt(lab, RELOAD, "Reloading n2")?;
    remote(lab, RELOAD, 0, "Version 4 is in force")?;
    all_run(lab, 4)?;
    serving.is_undisturbed()?;
    // A restarted daemon has none of the events that `is_undisturbed` reads.
    let service = || {
        lab.nodes()
            .map(|node| output(&node, "pgrep -fx '/bin/sleep 1000' || true"))
            .collect::<Result<String>>()
    };
    let process = service()?;

    ctx.step("a link is removed and the metrics are turned on, with an interruption between two restarts");
    serving.settings.links = vec![0];
    configure(&n1, |_| serving.settings.text() + "\n[http]\nlisten = \"127.0.0.1:9664\"\n")?;
    interrupt(lab, RELOAD, "Restarting n2")?;
    std::thread::sleep(std::time::Duration::from_secs(3));
    crate::support::expect::all_up(lab)?;
    remote(lab, RELOAD, 0, "Restarting n3")?;
    all_run(lab, 5)?;
    for node in lab.nodes() {
        ensure!(link(&node, 1).is_err(), "{} still has link 1", node.name());
        node.in_network(|| TcpStream::connect("127.0.0.1:9664"))??;
    }
    ensure!(!process.trim().is_empty() && service()? == process, "the service was restarted");
    serving.watch.no_silence_above(20)?;
    serving.judge()
}

/// The one key that all nodes have, on their disks too.
fn only_key(lab: &Lab) -> Result<Vec<u8>> {
    let key = fs::read(lab.node("n1")?.etc().join("authkey"))?;
    for node in lab.nodes() {
        let report = client(&node)?.keys()?;
        ensure!(report.next.is_none() && report.former.is_none(), "{}: {report:?}", node.name());
        ensure!(fs::read(node.etc().join("authkey"))? == key, "{} has another key", node.name());
        for end in ["next", "former", "to_come"] {
            ensure!(!node.etc().join(format!("authkey.{end}")).exists(), "{} has authkey.{end}", node.name());
        }
    }
    Ok(key)
}

fn key_rotate(ctx: &mut Ctx) -> Result<()> {
    let serving = Serving::start(ctx, 3)?;
    let lab = &serving.lab;
    prepare(lab)?;
    let mut keys = vec![only_key(lab)?];
    remote(lab, "key rotate --check", 0, "will create a key")?;
    ensure!(only_key(lab)? == keys[0], "the preview has changed the key");
    for stop in [None, Some("Step 1"), Some("Step 2: n2"), Some("Step 3")] {
        if let Some(words) = stop {
            ctx.step(&format!("interrupted at {words}"));
            interrupt(lab, "key rotate --yes", words)?;
        }
        remote(lab, "key rotate --yes", 0, "and accept no other")?;
        let key = only_key(lab)?;
        ensure!(!keys.contains(&key), "the key is not new");
        keys.push(key);
    }

    ctx.step("a rotation that was begun by hand on one node");
    let n3 = lab.node("n3")?;
    ringbeat(&n3, "keygen --path /etc/ringbeat/authkey.to_come", 0)?;
    ringbeat(&n3, "key add /etc/ringbeat/authkey.to_come", 0)?;
    let begun = fs::read(n3.etc().join("authkey.next"))?;
    remote(lab, "key rotate --yes", 0, "will complete the rotation")?;
    ensure!(only_key(lab)? == begun, "the nodes have another key than the one that was added");
    serving.is_undisturbed()?;
    serving.judge()
}
