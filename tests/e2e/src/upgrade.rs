//! Another build, node by node, while the cluster serves.
//!
//! The daemon plays builds that speak other versions of messages. Deliberately not here: programs and maps of another ABI,
//! which are in `pins`.

use std::{net::Ipv4Addr, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_cluster::protocol::Versions;
use ringbeat_control::RingState;
use ringbeat_lab::{
    Lab, LabSpec, Node, StartOptions,
    bench::{failover::services::apply, prober::Prober},
    web::{self, PROCESS, ask, shop},
};

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        config_apply::command,
        expect::{Ear, all_up, client, quiet, status, wait},
        floating_ip::{ADDRESS, AWAY_MS, holder, patient, whole},
        resources::{LONG, double, is_at_rest, runs_on},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "upgrade/keeps_what_it_reaches", needs: ALL, timeout: LONG, run: keeps_what_it_reaches },
    Test { name: "upgrade/one_node_at_a_time", needs: ALL, timeout: LONG, run: one_at_a_time },
    Test { name: "upgrade/what_runs_stays", needs: ALL, timeout: LONG, run: what_runs_stays },
    Test { name: "upgrade/builds_are_shown", needs: ALL, timeout: LONG, run: builds_are_shown },
    Test { name: "upgrade/too_far_apart", needs: ALL, timeout: LONG, run: too_far_apart },
    Test { name: "upgrade/state_of_a_later_build", needs: ALL, timeout: LONG, run: state_of_a_later_build },
];

/// How long a daemon may take to go, and the next one to answer.
const PATIENCE: Duration = Duration::from_secs(10);
/// For so long the shop may be silent while all its nodes are upgraded, in ms: a gate may shut until a new view has agreed on what runs.
const SILENT_MS: u64 = 1000;

/// A lab of builds that speak these versions of messages.
fn of_build(ctx: &Ctx, speaks: (u8, u8)) -> Result<Lab> {
    let mut spec = ctx.spec();
    patient(&mut spec);
    let lab = Lab::up(spec)?;
    for node in lab.nodes() {
        node.start(&StartOptions { speaks: Some(speaks), ..StartOptions::default() })?;
    }
    all_up(&lab)?;
    whole(&lab)?;
    Ok(lab)
}

/// A planned restart with another build.
fn upgrade(node: &Node<'_>, speaks: (u8, u8)) -> Result<()> {
    client(node)?.handover(AWAY_MS - 1000)?;
    node.stop(PATIENCE)?;
    node.start(&StartOptions { speaks: Some(speaks), ..StartOptions::default() })?;
    node.wait_ready(PATIENCE)
}

/// A desired state with one service, which is another one each time.
fn service(round: usize) -> String {
    format!(
        r#"[cluster]
stonith_enabled = false

[[resource]]
name = "round-{round}"
kind = "service"
parameters = {{ command = ["/bin/sleep", "100000"] }}
"#
    )
}

/// The address of the configuration stays where it is, what is planned in a cluster of two builds is carried out, and the
/// new messages are spoken once everybody knows them.
fn one_at_a_time(ctx: &mut Ctx) -> Result<()> {
    let lab = of_build(ctx, (8, 8))?;
    let held = holder(&lab)?;
    let prober = Prober::watch(&lab, ADDRESS.parse::<Ipv4Addr>()?)?;
    prober.wait_for_answer(PATIENCE)?;
    let nodes: Vec<Node<'_>> = lab.nodes().collect();
    for (done, node) in nodes.iter().enumerate() {
        upgrade(node, (8, Versions::OWN.newest))?;
        ensure!(status(node)?.adopted.is_some(), "{} took nothing over", node.name());
        all_up(&lab)?;
        whole(&lab)?;
        let spoken = if done + 1 == nodes.len() { Versions::OWN.newest.into() } else { 8 };
        wait(&format!("all speak version {spoken}"), || {
            let all = nodes.iter().map(status).collect::<Result<Vec<_>>>()?;
            Ok(all.iter().all(|it| it.ring.state == RingState::Operational && it.ring.protocol == spoken))
        })?;
        let hint =
            status(node)?.warnings.iter().any(|warning| warning.contains("finish the rolling upgrade"));
        ensure!(hint == (spoken == 8), "{:?}", status(node)?.warnings);
        // Long enough to be packed.
        apply(node, &(service(done) + &"# a comment\n".repeat(1000)))?;
        let resource = format!("round-{done}");
        wait("what was planned runs", || Ok(runs_on(node, &resource)?.len() == 1))?;
    }
    let answers = prober.answers();
    ensure!(
        double(&answers).is_none(),
        Broken(format!("two nodes served the address: {:?}", double(&answers)))
    );
    ensure!(holder(&lab)? == held, "the address has left {held}");
    let silent_ms = prober.longest_unanswered_ns() / 1_000_000;
    ensure!(silent_ms <= SILENT_MS, "nobody answered for {silent_ms} ms");
    drop(prober);
    lab.down()
}

/// What the desired state runs goes on, an address and what follows it: nobody orders anything, and the same process serves.
fn what_runs_stays(ctx: &mut Ctx) -> Result<()> {
    let mut spec = LabSpec { addresses: Vec::new(), ..ctx.spec() };
    patient(&mut spec);
    let lab = ctx.running(spec)?;
    all_up(&lab)?;
    whole(&lab)?;
    apply(&lab.node("n1")?, &shop()?)?;
    let serving = || -> Result<Option<(String, String)>> { Ok(ask(&lab, "/")?.zip(ask(&lab, PROCESS)?)) };
    wait("the shop answers", || Ok(serving()?.is_some()))?;
    let before = serving()?.context("it answered just before")?;
    let prober = Prober::watch(&lab, web::ADDRESS.parse::<Ipv4Addr>()?)?;
    // By then each disk has the desired state, by which the next daemon knows the address.
    quiet();
    for node in lab.nodes() {
        let other = lab.nodes().find(|other| other.name() != node.name()).context("another node")?;
        let mut ear = Ear::on(&other)?;
        upgrade(&node, (8, 8))?;
        ensure!(status(&node)?.adopted.is_some(), "{} took nothing over", node.name());
        all_up(&lab)?;
        whole(&lab)?;
        wait("nothing is left to do", || is_at_rest(&other))?;
        quiet();
        let about = ear.told()?.iter().filter(|event| event.resource.is_some());
        let about: Vec<String> =
            about.map(|event| format!("{} {:?} {:?}", event.kind, event.resource, event.text)).collect();
        ensure!(about.is_empty(), "{} was upgraded, and that led to {about:?}", node.name());
        wait("the same process serves", || Ok(serving()?.as_ref() == Some(&before)))?;
    }
    let (answers, silent_ms) = (prober.answers(), prober.longest_unanswered_ns() / 1_000_000);
    ensure!(
        double(&answers).is_none(),
        Broken(format!("two nodes served the address: {:?}", double(&answers)))
    );
    ctx.step(&format!("no request went unanswered for longer than {silent_ms} ms"));
    ensure!(silent_ms <= SILENT_MS, "nobody answered for {silent_ms} ms");
    drop(prober);
    lab.down()
}

/// A build that has no version in common with the others shares no view with them, and they go on.
fn too_far_apart(ctx: &mut Ctx) -> Result<()> {
    let lab = of_build(ctx, (8, 9))?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    n3.stop(PATIENCE)?;
    n3.start(&StartOptions { speaks: Some((10, 11)), ..StartOptions::default() })?;
    n3.wait_ready(PATIENCE)?;
    wait("both sides say so", || {
        let says = |node: &Node<'_>, what: &str| -> Result<bool> {
            Ok(status(node)?.warnings.iter().any(|warning| warning.contains(what)))
        };
        Ok(says(&n1, "n3 supports protocol versions 10 to 11 and this node 8 to 9")?
            && says(&n3, "n1 supports protocol versions 8 to 9 and this node 10 to 11")?)
    })?;
    let [here, there] = [status(&n1)?, status(&n3)?];
    ensure!(!there.quorate, Broken("n3 is quorate".to_owned()));
    ensure!(here.quorate && here.view.is_some_and(|view| view.members.len() == 2), "n1 and n2 do not go on");
    holder(&lab)?;
    n3.stop(PATIENCE)?;
    n3.start(&StartOptions { speaks: Some((9, 10)), ..StartOptions::default() })?;
    whole(&lab)?;
    lab.down()
}

/// A node that cannot read the desired state says so, gives away what it has, and coordinates nothing, though it would be the first to. All
/// nodes are asked before, so it takes somebody who insists.
fn state_of_a_later_build(ctx: &mut Ctx) -> Result<()> {
    const WORD: &str = "node_failure_threshold";
    let lab = Lab::up(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    let of_before = StartOptions {
        speaks: Some((8, 8)),
        env: vec![("RINGBEAT_LAB_UNKNOWN".to_owned(), WORD.to_owned())],
        ..StartOptions::default()
    };
    let of_now = StartOptions::default();
    for node in lab.nodes() {
        node.start(if node.name() == "n1" { &of_before } else { &of_now })?;
    }
    all_up(&lab)?;
    whole(&lab)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let state = |cluster: &str, command: &str| {
        format!(
            "[cluster]\nstonith_enabled = false\n{cluster}[[resource]]\nname = \"web\"\nkind = \"service\"\n\
             parameters = {{ command = [\"/bin/sleep\", \"{command}\"] }}\n\
             [[location]]\nname = \"first\"\nresource = \"web\"\nnode = \"n1\"\nscore = 100\n"
        )
    };
    let is_on = |name: &str| -> Result<bool> { Ok(runs_on(&n2, "web")? == [name] && is_at_rest(&n2)?) };
    apply(&n1, &state("", "1000000"))?;
    wait("it runs on n1", || is_on("n1"))?;

    let later = state(&format!("{WORD} = 3\n"), "1000000");
    let (code, told) = command(&n2, &later, &[])?;
    ctx.step(&told);
    ensure!(code == 4 && told.contains("on n1: this node cannot read it"), "exit code {code}: {told}");
    let (code, told) = command(&n2, &later, &["--force"])?;
    ensure!(code == 0, "exit code {code}: {told}");
    wait("n1 gives it away", || {
        Ok(runs_on(&n2, "web")?.first().is_some_and(|node| node != "n1") && is_at_rest(&n2)?)
    })?;
    let nodes = String::from_utf8_lossy(&n2.output("ringbeat", &["node"])?.stdout).into_owned();
    ensure!(nodes.contains("cannot read the cluster configuration"), "{nodes}");
    // Whoever plans can read it.
    apply(&n2, &state(&format!("{WORD} = 3\n"), "2000000"))?;
    wait("the next change is carried out", || Ok(runs_on(&n2, "web")?.len() == 1 && is_at_rest(&n2)?))?;

    n1.stop(PATIENCE)?;
    n1.start(&StartOptions::default())?;
    wait("the build of the others brings it back", || is_on("n1"))?;
    lab.down()
}

/// A service that may run only where clients are reached goes on, though its node's new daemon has not looked yet.
fn keeps_what_it_reaches(ctx: &mut Ctx) -> Result<()> {
    let lab = of_build(ctx, (8, 9))?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let desired = "[[reach]]\nname = 'clients'\naddresses = ['10.78.0.250']\n\
        [[resource]]\nname = 'web'\nkind = 'service'\nparameters = { command = ['/bin/sleep', 'infinity'] }\n\
        [[location]]\nname = 'there'\nresource = 'web'\nnode = 'n2'\nscore = 10\n\
        [[location]]\nname = 'near'\nresource = 'web'\nscore = '-INFINITY'\n\
        rule = { all = [{ attribute = { name = 'clients', is = 'not_defined' } }] }";
    apply(&n1, desired)?;
    wait("it runs on n2", || Ok(runs_on(&n1, "web")? == ["n2"]))?;
    quiet();
    let since = client(&n1)?.stats()?.events_told;
    upgrade(&n2, (8, 9))?;
    all_up(&lab)?;
    quiet();
    let events = client(&n1)?.events(Some(since), None)?;
    ensure!(events.iter().all(|event| event.kind != "ordered"), "something was done: {events:#?}");
    lab.down()
}

/// `--version` of both executables and `ringbeat node` name the same release and commit, and an absent node has none.
fn builds_are_shown(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(ctx.spec())?;
    let n1 = lab.node("n1")?;
    let printed = |program: &str, arg: &str| Ok(String::from_utf8(n1.output(program, &[arg])?.stdout)?);
    let version: Result<String> = printed("ringbeatd", "--version");
    let version = version?.trim().replace("ringbeatd ", "");
    let commit =
        version.strip_prefix(concat!(env!("CARGO_PKG_VERSION"), " (")).and_then(|it| it.strip_suffix(')'));
    let is_commit =
        |it: &str| it == "unknown" || it.len() == 8 && it.chars().all(|it| it.is_ascii_hexdigit());
    ensure!(commit.is_some_and(is_commit), "no commit in {version:?}");
    ensure!(printed("ringbeat", "--version")?.trim() == format!("ringbeat {version}"));
    let shown_for = |count: usize| Ok(printed("ringbeat", "node")?.matches(&version).count() == count);
    wait("all three builds are shown", || shown_for(3))?;
    lab.node("n3")?.stop(PATIENCE)?;
    wait("two builds are shown", || shown_for(2))?;
    lab.down()
}
