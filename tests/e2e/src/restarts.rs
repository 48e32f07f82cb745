//! What must outlast a stop or a restart of the daemon, and what keeps a restart from beginning. `series` covers the rest.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::StoreState;
use ringbeat_lab::{
    Node, StartOptions,
    bench::failover::services::apply,
    web::{ADDRESS, shop},
};

use crate::{
    ALL, Ctx, Test,
    support::{
        commands::{command, shell},
        expect::{client, status, wait},
        node_config::{configure, forget_config_in_force},
        resources::{LONG, answers, is_at_rest, web},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "restarts/background_program", needs: ALL, timeout: LONG, run: background_program },
    Test { name: "restarts/address_in_maintenance", needs: ALL, timeout: LONG, run: address_in_maintenance },
    Test {
        name: "restarts/address_changed_meanwhile",
        needs: ALL,
        timeout: LONG,
        run: address_changed_meanwhile,
    },
    Test { name: "restarts/successor_cannot_start", needs: ALL, timeout: LONG, run: successor_cannot_start },
    Test { name: "restarts/former_cluster", needs: ALL, timeout: LONG, run: former_cluster },
    Test { name: "restarts/heard_node_is_not_off", needs: ALL, timeout: LONG, run: heard_node_is_not_off },
];

fn start(node: &Node<'_>) -> Result<()> {
    node.start(&StartOptions::default())?;
    node.wait_ready(LONG)
}

/// The script is added while the resource runs, so this also shows that a new script gets the current state.
fn background_program(ctx: &mut Ctx) -> Result<()> {
    let lab = web(ctx)?;
    let holder = lab.node(&answers(&lab)?.context("a holder")?)?;
    let notify = |script: &str| {
        format!("[[notify]]\nresource = 'shop'\non = ['master']\ncommand = ['/bin/sh', '-c', '{script}']\n")
    };
    let first = shop()? + &notify("touch /run/first");
    apply(&holder, &first)?;
    wait("the first script has run", || Ok(holder.root()?.join("run/first").exists()))?;
    apply(&holder, &(first + &notify("while echo working; do echo >> /run/work; sleep 0.05; done &")))?;
    let work = holder.root()?.join("run/work");
    wait("the program runs", || Ok(work.exists()))?;
    holder.stop(LONG)?;
    let size = fs::metadata(&work)?.len();
    wait("it runs on without the daemon", || Ok(fs::metadata(&work)?.len() > size + 3))?;
    lab.down()
}

fn address_in_maintenance(ctx: &mut Ctx) -> Result<()> {
    let lab = web(ctx)?;
    let holder = lab.node(&answers(&lab)?.context("a holder")?)?;
    shell(&holder, "ringbeat node maintenance --all --wait")?;
    for node in lab.nodes() {
        node.stop(LONG)?;
    }
    // This daemon never gets the cluster configuration.
    start(&holder)?;
    holder.stop(LONG)?;
    for node in lab.nodes() {
        start(&node)?;
    }
    wait("the service answers again", || Ok(answers(&lab)?.as_deref() == Some(holder.name())))?;
    let events = client(&holder)?.events(None, None)?;
    ensure!(events.iter().all(|event| event.kind != "resource_failed"), "{events:?}");
    lab.down()
}

/// The former address may belong to another machine by now.
fn address_changed_meanwhile(ctx: &mut Ctx) -> Result<()> {
    let lab = web(ctx)?;
    let holder = lab.node(&answers(&lab)?.context("a holder")?)?;
    let other = lab.node(if holder.name() == "n1" { "n2" } else { "n1" })?;
    shell(&holder, "ringbeat node maintenance --all --wait")?;
    holder.stop(LONG)?;
    let renumber = format!("ringbeat config show | sed s/{ADDRESS}/10.78.0.78/ >/run/new.toml");
    shell(&other, &format!("{renumber} && ringbeat config apply /run/new.toml --force"))?;
    start(&holder)?;
    wait("the cluster is at rest", || is_at_rest(&holder))?;
    ensure!(answers(&lab)?.is_none(), "the former address is back");
    lab.down()
}

fn successor_cannot_start(ctx: &mut Ctx) -> Result<()> {
    let lab = web(ctx)?;
    let n1 = lab.node("n1")?;
    let refused = |reason: &str| -> Result<()> {
        let (code, text) = command(&n1, &["handover", "--ms", "500"])?;
        ensure!(code != 0 && text.contains(reason), "{code}: {text}");
        Ok(())
    };
    let views = n1.var().join("views");
    let text = fs::read_to_string(&views)?;
    fs::write(&views, "damaged")?;
    refused("views is damaged")?;
    fs::write(&views, text)?;
    n1.set_read_only(true)?;
    refused(" /var/lib/ringbeat")?;
    n1.set_read_only(false)?;
    shell(&n1, "ringbeatd --check")?;
    configure(&n1, |text| format!("{text}\nunknown = 1\n"))?;
    refused("would refuse to start again")?;
    lab.down()
}

fn former_cluster(ctx: &mut Ctx) -> Result<()> {
    let lab = web(ctx)?;
    let n1 = lab.node("n1")?;
    let restart_as = |name: &str| -> Result<Vec<String>> {
        n1.stop(LONG)?;
        configure(&n1, |text| text.replacen("name = \"lab", &format!("name = \"lab{name}"), 1))?;
        start(&n1)?;
        let files = fs::read_dir(n1.var())?.flatten().map(|it| it.file_name().to_string_lossy().into_owned());
        Ok(files.filter(|name| name.starts_with("former-")).collect())
    };
    ensure!(
        restart_as("2")?.is_empty() && !client(&n1)?.state(None)?.changes.is_empty(),
        "a new name alone is no new cluster"
    );

    fs::write(n1.etc().join("authkey"), (0..=255).collect::<Vec<u8>>())?;
    let former = restart_as("3")?.pop().context("nothing was set aside")?;
    ensure!(n1.var().join(&former).join("state.redb").exists(), "the store is not in {former}");
    ensure!(client(&n1)?.state(None)?.changes.is_empty(), "the former configuration is still there");
    let warnings = status(&n1)?.warnings;
    ensure!(warnings.iter().any(|it| it.contains(&former)), "{warnings:?}");
    lab.down()
}

/// n1 has no quorum only because its node configuration differs.
fn heard_node_is_not_off(ctx: &mut Ctx) -> Result<()> {
    let lab = web(ctx)?;
    let n1 = lab.node("n1")?;
    n1.stop(LONG)?;
    configure(&n1, |text| {
        text.replace("profile = \"lan\"", "profile = \"wan\"").replace("version = 1", "version = 2")
    })?;
    forget_config_in_force(&n1)?;
    start(&n1)?;
    wait("n1 hears the others", || {
        Ok(status(&n1)?.peers_up == 2 && client(&n1)?.state(None)?.standing == StoreState::ShortOfVotes)
    })?;
    for words in
        [&["cluster", "recover", "--yes"][..], &["fence", "n2", "--confirm", "--yes", "--reason", "off"]]
    {
        let (code, text) = command(&n1, words)?;
        ensure!(code != 0 && text.contains("n2 is not off"), "{words:?} exits with {code}: {text}");
    }
    lab.node("n2")?.kill()?;
    wait("n1 knows that the daemon of n2 is dead", || Ok(status(&n1)?.peers_up == 1))?;
    let (code, text) = command(&n1, &["fence", "n2", "--confirm", "--yes", "--reason", "off"])?;
    ensure!(code != 0 && text.contains("n2 is not off"), "without its daemon: {code}: {text}");
    lab.down()
}
