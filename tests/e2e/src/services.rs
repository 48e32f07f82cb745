//! What the desired state runs: started, watched, started again, moved, fenced, and never on two nodes that are heard.
//!
//! The service is a small web server that says on which node it is, behind an address of the desired state. Whoever answers
//! that address is asked from outside, as a client does.

use std::{
    fs,
    net::Ipv4Addr,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::FailoverPhase;
use ringbeat_lab::{
    Cut, Lab, LabSpec, Node, ProcessState, StartOptions,
    bench::{
        failover::{
            Scenario, run_desired_in,
            services::{Resource, apply, run_in},
        },
        prober::{Answer, Prober},
    },
    boottime_ns,
    web::{ADDRESS, DIE, ask, shop},
};

use crate::{
    ALL, ALONE, Broken, Ctx, PACKAGES, Test,
    support::{
        commands::shell,
        expect::{all_up, client, quiet, wait},
        fence_device::Fence,
        floating_ip::runs,
        resources::{Agent, LONG, WATCH, answers, cleared_away, double, holder, report, runs_on, stays, web},
        store::{DISK, FOLDER},
    },
};

/// An address of the desired state under a fault, judged as those of the configuration file are.
macro_rules! fault {
    ($name:literal, $scenario:expr, $skewed:literal) => {
        Test { name: $name, needs: ALONE, timeout: LONG, run: |ctx| survives(ctx, $scenario, $skewed) }
    };
}

pub(super) const TESTS: &[Test] = &[
    fault!("services/address_killed", Scenario::Kill, false),
    fault!("services/address_crashed", Scenario::Crash, false),
    fault!("services/address_cut", Scenario::Cut, false),
    fault!("services/address_mute", Scenario::Oneway, false),
    fault!("services/address_deaf", Scenario::Deaf, false),
    fault!("services/address_frozen", Scenario::Freeze, false),
    fault!("services/address_frozen_with_all", Scenario::FreezeAll, false),
    fault!("services/address_stalled", Scenario::Stall, false),
    fault!("services/address_without_its_interface", Scenario::Nic, false),
    fault!("services/address_beside_older_pins", Scenario::OlderPins, false),
    fault!("services/address_on_foreign_pins", Scenario::ForeignPins, false),
    fault!("services/address_paused", Scenario::Pause, false),
    fault!("services/address_parted_from_one", Scenario::Peer, false),
    fault!("services/address_restarted", Scenario::Restart, false),
    fault!("services/address_rebooted", Scenario::Reboot, false),
    fault!("services/address_alone", Scenario::Alone, false),
    fault!("services/address_stopped", Scenario::Stop, false),
    fault!("services/address_on_standby", Scenario::Standby, false),
    fault!("services/address_crashed_with_wrong_clocks", Scenario::Crash, true),
    fault!("services/address_of_another_node", Scenario::Other, false),
    fault!("services/address_in_another_view", Scenario::Apply, false),
    Test {
        name: "services/server_cut",
        needs: ALONE,
        timeout: LONG,
        run: |ctx| is_single(ctx, Scenario::Cut),
    },
    Test {
        name: "services/server_killed",
        needs: ALONE,
        timeout: LONG,
        run: |ctx| is_single(ctx, Scenario::Kill),
    },
    Test { name: "services/moves_when_its_node_dies", needs: ALL, timeout: LONG, run: node_dies },
    Test { name: "services/move_when_all_disks_are_full", needs: ALL, timeout: LONG, run: disks_are_full },
    Test { name: "services/started_again_where_it_was", needs: ALL, timeout: LONG, run: process_dies },
    Test { name: "services/dead_in_maintenance", needs: ALL, timeout: LONG, run: dies_in_maintenance },
    Test { name: "services/outlives_its_daemon", needs: ALL, timeout: LONG, run: daemon_restarts },
    Test { name: "services/through_a_partition", needs: ALL, timeout: LONG, run: partition },
    Test { name: "services/fenced_first", needs: PACKAGES, timeout: LONG, run: fenced_first },
    Test { name: "services/no_start_anywhere", needs: ALL, timeout: LONG, run: no_start_anywhere },
    Test { name: "services/hung_agent", needs: PACKAGES, timeout: LONG, run: hung_agent },
    Test { name: "services/wrong_parameter", needs: ALL, timeout: LONG, run: wrong_parameter },
    Test { name: "services/addresses_renamed", needs: ALL, timeout: LONG, run: addresses_renamed },
    Test { name: "services/follows_its_clients", needs: ALL, timeout: LONG, run: follows_its_clients },
];

fn survives(ctx: &mut Ctx, scenario: Scenario, skewed: bool) -> Result<()> {
    let seen = run_desired_in(ctx.spec(), scenario, runs(), skewed)?;
    ctx.step(&serde_json::to_string(&seen)?);
    ensure!(seen.double_answers == 0, Broken(format!("two nodes served the address: {:?}", seen.wrong)));
    ensure!(seen.missed == 0, "nobody took over in {} runs", seen.missed);
    ensure!(seen.moved == 0, "the address moved in {} runs, without need", seen.moved);
    Ok(())
}

/// The same of a server without an address, which only the gate of its cgroup keeps single.
fn is_single(ctx: &mut Ctx, scenario: Scenario) -> Result<()> {
    let seen = run_in(ctx.spec(), Resource::Service, scenario, runs())?;
    ctx.step(&serde_json::to_string(&seen)?);
    ensure!(seen.double_answers == Some(0), Broken("two nodes accepted connections".to_owned()));
    ensure!(seen.missed == 0, "nobody took over in {} runs", seen.missed);
    Ok(())
}

fn node_dies(ctx: &mut Ctx) -> Result<()> {
    let lab = web(ctx)?;
    for _ in 0..3 {
        let held = answers(&lab)?.context("somebody answers")?;
        lab.crash(&held)?;
        wait("another one answers", || Ok(answers(&lab)?.is_some_and(|node| node != held)))?;
        let next = answers(&lab)?;
        lab.boot(&held)?;
        lab.node(&held)?.start(&StartOptions::default())?;
        all_up(&lab)?;
        stays(&lab, &next)?;
        let everywhere = lab.nodes().map(|node| runs_on(&node, "web")).collect::<Result<Vec<_>>>()?;
        ensure!(everywhere.iter().all(|on| on.len() == 1), "it runs on {everywhere:?}");
    }
    lab.down()
}

/// Nobody can write anything down any more: what runs is looked after all the same, and moves.
fn disks_are_full(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    for node in lab.nodes() {
        shell(
            &node,
            &format!(
                "cp -a {FOLDER} /run/kept && mount -t tmpfs -o {DISK} small {FOLDER} && cp -a /run/kept/. {FOLDER}"
            ),
        )?;
    }
    lab.start_all()?;
    all_up(&lab)?;
    let n1 = lab.node("n1")?;
    apply(&n1, &shop()?)?;
    wait("the service answers", || Ok(answers(&lab)?.is_some()))?;
    for node in lab.nodes() {
        shell(&node, &format!("! cat /dev/zero > {FOLDER}/filler"))?;
    }
    ctx.step("its process dies, and its node");
    let held = answers(&lab)?.context("somebody answers")?;
    ensure!(ask(&lab, DIE)?.is_none(), "it did not die");
    wait("it answers again", || Ok(answers(&lab)?.as_ref() == Some(&held)))?;
    lab.crash(&held)?;
    wait("another one answers", || Ok(answers(&lab)?.is_some_and(|node| node != held)))?;
    ctx.step("there is room again, and the state can be changed");
    let left: Vec<Node<'_>> = lab.nodes().filter(|node| node.name() != held).collect();
    left.iter().try_for_each(|node| shell(node, &format!("rm {FOLDER}/filler")))?;
    wait("the change is made", || Ok(apply(&left[0], "[cluster]\nstonith_enabled = false\n").is_ok()))?;
    wait("nothing runs any more", || Ok(answers(&lab)?.is_none()))?;
    lab.down()
}

fn process_dies(ctx: &mut Ctx) -> Result<()> {
    let lab = web(ctx)?;
    let held = answers(&lab)?;
    for _ in 0..3 {
        ensure!(ask(&lab, DIE)?.is_none(), "it did not die");
        wait("it answers again", || Ok(answers(&lab)?.is_some()))?;
        ensure!(answers(&lab)? == held, "it moved for the death of a process");
    }
    lab.down()
}

/// Somebody works on the cluster, and ends the server: it stays dead, and nothing is done about it before that is over.
fn dies_in_maintenance(ctx: &mut Ctx) -> Result<()> {
    let lab = web(ctx)?;
    let held = answers(&lab)?.context("somebody answers")?;
    let (n1, node) = (lab.node("n1")?, lab.node(&held)?);
    apply(&n1, &shop()?.replacen("[cluster]", "[cluster]\nmaintenance_mode = true", 1))?;
    // Its node may hear of that a little later.
    quiet();
    let since = client(&node)?.stats()?.events_told;
    let told = || -> Result<Vec<String>> {
        let events = client(&node)?.events(Some(since), None)?;
        Ok(events.into_iter().filter(|event| event.resource.is_some()).map(|event| event.kind).collect())
    };
    ensure!(ask(&lab, DIE)?.is_none(), "it did not die");
    wait("its death is told", || Ok(!told()?.is_empty()))?;
    quiet();
    ensure!(told()? == ["service_died"], "something was done: {:?}", told()?);
    ensure!(answers(&lab)?.is_none(), "it was started again");
    apply(&n1, &shop()?)?;
    wait("it answers again", || Ok(answers(&lab)?.is_some()))?;
    lab.down()
}

/// The daemon dies, and with it the lease: nobody is served by this node. It comes back and finds the process.
fn daemon_restarts(ctx: &mut Ctx) -> Result<()> {
    let lab = web(ctx)?;
    let held = answers(&lab)?.context("somebody answers")?;
    let node = lab.node(&held)?;
    node.kill()?;
    wait("another one answers", || Ok(answers(&lab)?.is_some_and(|node| node != held)))?;
    wait("it is dead", || Ok(node.daemon_state()? == ProcessState::Dead))?;
    let next = answers(&lab)?;
    node.start(&StartOptions::default())?;
    all_up(&lab)?;
    cleared_away(&lab)?;
    stays(&lab, &next)?;
    lab.down()
}

/// The holder is cut off from the others, on its heartbeat links alone: clients still reach it. Nobody may hear two.
fn partition(ctx: &mut Ctx) -> Result<()> {
    let lab = web(ctx)?;
    for _ in 0..3 {
        let held = answers(&lab)?.context("somebody answers")?;
        lab.cut(&Cut::node(&held))?;
        wait("another one answers", || Ok(answers(&lab)?.is_some_and(|node| node != held)))?;
        let next = answers(&lab)?;
        wait("the minority has stopped it", || Ok(runs_on(&lab.node(&held)?, "web")?.is_empty()))?;
        lab.heal(None)?;
        all_up(&lab)?;
        stays(&lab, &next)?;
    }
    lab.down()
}

/// What the lease cannot keep single waits until its node has been turned off, and no moment less.
fn fenced_first(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let fence = Fence::new(&lab)?;
    let agent = fence.agent();
    let desired = format!(
        "[[resource]]\nname = \"disk\"\nkind = \"ocf\"\nagent = \"heartbeat:Dummy\"\n\
         [[fence_device]]\nname = \"power\"\nagent = {agent:?}\n"
    );
    apply(&lab.node("n1")?, &desired)?;
    let on = |of: &str| runs_on(&lab.node(of)?, "disk");
    let (held, other) = holder(&lab, "disk")?;
    fence.hold(&held)?;
    lab.cut(&Cut::node(&held))?;
    let requested = wait("the node is to be fenced", || Ok(fence.wants(&held)));
    let end = Instant::now() + WATCH;
    while Instant::now() < end {
        let waits = on(&other)?.iter().all(|node| *node == held);
        ensure!(waits, Broken("it was started before its node was off".to_owned()));
        thread::sleep(Duration::from_millis(10));
    }
    requested?;
    fence.let_go(&held)?;
    wait("it runs elsewhere", || Ok(on(&other)?.iter().any(|node| *node != held)))?;
    let (report, _) = report(&lab.node(&other)?)?;
    ctx.step(&format!("{:?}", report.fencings));
    lab.down()
}

/// An OCF agent of this test's, whose start goes as `start` says.
fn agent(ctx: &Ctx, start: &str) -> Result<Agent> {
    agent_that(ctx, ":", start)
}

/// One that does something first of all, whatever it is asked.
fn agent_that(ctx: &Ctx, first: &str, start: &str) -> Result<Agent> {
    Agent::new(
        ctx,
        &format!(
            "{first}\nstate=\"$HA_RSCTMP/$OCF_RESOURCE_INSTANCE.up\"\ncase \"$1\" in\nstart) {start} ;;\n\
             stop) rm -f \"$state\" ;;\nmonitor) [ -e \"$state\" ] || exit 7 ;;\nesac\n"
        ),
    )
}

fn no_start_anywhere(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let agent = agent(ctx, "echo no licence >&2; exit 1")?;
    let desired = format!(
        "[cluster]\nstonith_enabled = false\n[[resource]]\nname = \"bad\"\nkind = \"ocf\"\nagent = \"{}:scripted\"\n",
        agent.provider
    );
    apply(&lab.node("n1")?, &desired)?;
    wait("each node has tried once", || {
        let (_, status) = report(&lab.node("n1")?)?;
        let failed = status.iter().flat_map(|status| &status.instances).filter(|it| it.start_failed);
        Ok(failed.count() == lab.nodes().count())
    })?;
    wait("it is left alone then", || Ok(report(&lab.node("n1")?)?.0.standing == FailoverPhase::Idle))?;
    client(&lab.node("n2")?)?.cleanup(Some("bad"), None)?;
    wait("it is tried again", || {
        let events = client(&lab.node("n1")?)?.events(None, None)?;
        Ok(events.iter().filter(|event| event.kind == "resource_failed").count() > lab.nodes().count())
    })?;
    lab.down()
}

/// An agent that never ends, and does not care for SIGTERM, costs its timeout; all else goes on.
fn hung_agent(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let pulse = lab.dir().join("pulse");
    let agent = agent(ctx, &format!("trap '' TERM; while :; do touch {pulse:?}; sleep 0.05; done"))?;
    let desired = format!(
        "[cluster]\nstonith_enabled = false\n\
         [[resource]]\nname = \"hung\"\nkind = \"ocf\"\nagent = \"{}:scripted\"\n\
         operations = [{{ action = \"start\", timeout_ms = 300 }}]\n\
         [[resource]]\nname = \"well\"\nkind = \"ocf\"\nagent = \"heartbeat:Dummy\"\n",
        agent.provider
    );
    apply(&lab.node("n1")?, &desired)?;
    wait("the other one runs", || Ok(runs_on(&lab.node("n1")?, "well")?.len() == 1))?;
    wait("the hung one is given up", || {
        let (report, status) = report(&lab.node("n1")?)?;
        let failed = status.iter().flat_map(|status| &status.instances).filter(|it| it.start_failed).count();
        Ok(failed == lab.nodes().count() && report.standing == FailoverPhase::Idle)
    })?;
    fs::remove_file(&pulse)?;
    quiet();
    ensure!(!pulse.exists(), "the agent lives on");
    lab.down()
}

/// An agent that lacks a parameter refuses whatever it is asked, and a stop too: no node is ended for that.
fn wrong_parameter(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let fence = Fence::new(&lab)?;
    let agent = agent_that(ctx, "[ -n \"$OCF_RESKEY_device\" ] || exit 6", "touch \"$state\"")?;
    let desired = |parameters: &str| {
        format!(
            "[[resource]]\nname = \"disk\"\nkind = \"ocf\"\nagent = \"{}:scripted\"\nparameters = {{ {parameters} }}\n\
             [[fence_device]]\nname = \"power\"\nagent = {:?}\n",
            agent.provider,
            fence.agent()
        )
    };
    apply(&lab.node("n1")?, &desired("dev = \"/dev/sdb1\""))?;
    let tried = wait("one node has tried, and OCF_ERR_CONFIGURED keeps the others from it", || {
        let (report, status) = report(&lab.node("n1")?)?;
        let failed = status.iter().flat_map(|status| &status.instances).filter(|it| it.start_failed).count();
        Ok(failed == 1 && report.standing == FailoverPhase::Idle)
    });
    for node in lab.nodes() {
        ensure!(
            node.daemon_state()? != ProcessState::Dead,
            Broken(format!("{} has ended itself", node.name()))
        );
        ensure!(!fence.wants(node.name()), Broken(format!("{} is to be fenced", node.name())));
    }
    tried?;
    apply(&lab.node("n1")?, &desired("device = \"/dev/sdb1\""))?;
    wait("it runs with the right one", || Ok(runs_on(&lab.node("n1")?, "disk")?.len() == 1))?;
    lab.down()
}

/// Two addresses are renamed, renamed and moved, and change places. Clients reach each at its place in the end, and on two nodes
/// at no time.
fn addresses_renamed(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let addresses: [Ipv4Addr; 2] = [ADDRESS.parse()?, SECOND.parse()?];
    let probers = [Prober::watch(&lab, addresses[0])?, Prober::watch(&lab, addresses[1])?];
    let steps = [
        ("as they are at first", [("one", "n1"), ("two", "n2")]),
        ("renamed where it is", [("first", "n1"), ("two", "n2")]),
        ("renamed, and moved", [("again", "n3"), ("two", "n2")]),
        ("changed places", [("two", "n2"), ("again", "n3")]),
        ("and back", [("again", "n3"), ("two", "n2")]),
    ];
    for (what, places) in steps {
        let resources = places.iter().zip(addresses).map(|((name, node), address)| {
            format!(
                "[[resource]]\nname = \"{name}\"\nkind = \"address\"\n\
                 parameters = {{ address = \"{address}/24\", interface = \"svc0\" }}\n\
                 [[location]]\nname = \"{name}-there\"\nresource = \"{name}\"\nnode = \"{node}\"\nscore = 100\n"
            )
        });
        probers.iter().for_each(Prober::forget);
        apply(&lab.node("n1")?, &resources.collect::<String>())?;
        for ((_, node), prober) in places.iter().zip(&probers) {
            let id = lab.node(node)?.id()?;
            wait(&format!("{what}: {node} answers, and goes on"), || {
                let since_ns = boottime_ns();
                thread::sleep(WATCH);
                let late: Vec<Answer> =
                    prober.answers().into_iter().filter(|answer| answer.sent_ns > since_ns).collect();
                Ok(!late.is_empty() && late.iter().all(|answer| answer.node == id))
            })?;
            let double = double(&prober.answers());
            ensure!(double.is_none(), Broken(format!("{what}: two nodes answered: {double:?}")));
        }
        ctx.step(what);
    }
    lab.down()
}

/// What serves clients leaves a node that has lost its way to them, and comes back only if it does not want to stay where it is.
fn follows_its_clients(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let n1 = lab.node("n1")?;
    let reach = "[[reach]]\nname = \"clients\"\naddresses = [\"10.78.0.250\"]\nmultiplier = 100\n\
                 interval_ms = 100\ntimeout_ms = 300\ndampen_ms = 500\n";
    let desired = |stickiness: u32| {
        format!(
            "{reach}[[resource]]\nname = \"web\"\nkind = \"service\"\n\
             parameters = {{ command = [\"/bin/sleep\", \"infinity\"] }}\nmeta = {{ resource_stickiness = {stickiness} }}\n\
             [[location]]\nname = \"web-at-n1\"\nresource = \"web\"\nnode = \"n1\"\nscore = 10\n\
             [[location]]\nname = \"web-near-clients\"\nresource = \"web\"\nrule = {{ score_attribute = \"clients\", \
             all = [{{ attribute = {{ name = \"clients\", is = \"defined\" }} }}] }}\n"
        )
    };
    let reached = |wanted: [Option<&str>; 3]| {
        let nodes = report(&n1)?.1.map(|status| status.nodes).unwrap_or_default();
        let found = nodes.iter().map(|node| node.attributes.get("clients").map(ToString::to_string));
        Ok(found.eq(wanted.map(|value| value.map(str::to_owned))))
    };
    let interface = |state: &str| {
        let output = n1.output("ip", &["link", "set", "svc0", state])?;
        ensure!(output.status.success(), "svc0 {state}: {output:?}");
        Ok(())
    };
    apply(&n1, reach)?;
    wait("all nodes reach the client", || reached([Some("100"); 3]))?;
    apply(&n1, &desired(50))?;
    wait("it runs where it likes to", || Ok(runs_on(&n1, "web")? == ["n1"]))?;

    interface("down")?;
    wait("n1 reaches nobody", || reached([Some("0"), Some("100"), Some("100")]))?;
    wait("it runs elsewhere", || Ok(matches!(&runs_on(&n1, "web")?[..], [node] if node != "n1")))?;
    let next = runs_on(&n1, "web")?;

    interface("up")?;
    wait("n1 reaches the client again", || reached([Some("100"); 3]))?;
    wait("nothing is left to do", || Ok(report(&n1)?.0.standing == FailoverPhase::Idle))?;
    ensure!(runs_on(&n1, "web")? == next, "it came back, and wanted to stay on {next:?}");
    apply(&n1, &desired(0))?;
    wait("it comes back", || Ok(runs_on(&n1, "web")? == ["n1"]))?;

    apply(&n1, "[cluster]\n")?;
    wait("nobody looks any more", || reached([None; 3]))?;
    lab.down()
}

/// Beside [`ADDRESS`].
const SECOND: &str = "10.78.0.78";
