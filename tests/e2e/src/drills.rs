//! `ringbeat cluster drill`, and what readiness makes of it.

use std::thread;

use anyhow::{Result, anyhow, ensure};
use ringbeat_control::{FencingOutcome, StoreState};
use ringbeat_lab::{Lab, LabSpec, StartOptions, bench::failover::services::apply, web::ADDRESS};

use crate::{
    ALL, Ctx, Test,
    support::{
        expect::{all_up, client, wait},
        fence_device::Fence,
        host_tools::{expect, run},
        resources::{Agent, LONG, runs_on},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "drills/moves", needs: ALL, timeout: LONG, run: moves },
    Test { name: "drills/broken_standby", needs: ALL, timeout: LONG, run: broken_standby },
    Test { name: "drills/silent_address", needs: ALL, timeout: LONG, run: silent_address },
    Test { name: "drills/failing_steps", needs: ALL, timeout: LONG, run: failing_steps },
    Test { name: "drills/fencing", needs: ALL, timeout: LONG, run: fencing },
    Test { name: "drills/unready_node", needs: ALL, timeout: LONG, run: unready_node },
    Test { name: "drills/slow_replicas", needs: ALL, timeout: LONG, run: slow_replicas },
];

/// A sticky group on n2, whose service exits where the file /run/broken exists.
fn start(ctx: &Ctx) -> Result<(Fence, Lab)> {
    let lab = ctx.running(LabSpec { profile: "wan".to_owned(), addresses: Vec::new(), ..ctx.spec() })?;
    let (fence, n1) = (Fence::new(&lab)?, lab.node("n1")?);
    all_up(&lab)?;
    wait("the store is settled", || Ok(client(&n1)?.state(None)?.standing == StoreState::Settled))?;
    let text = format!(
        "defaults = {{ resource_stickiness = 100 }}
        resource = [
            {{ name = 'ip', kind = 'address', parameters = {{ address = '{ADDRESS}/24' }} }},
            {{ name = 'app', kind = 'service', parameters = {{ command = ['/bin/sh', '-c', 'sleep 0.3; [ -e /run/broken ] || exec sleep 999'] }} }},
            {{ name = 'report', kind = 'service', parameters = {{ command = ['/bin/sleep', '998'] }} }},
        ]
        order = [{{ name = 'later', first = 'web', then = 'report' }}]
        notify = [{{ resource = 'web', on = ['master'], command = ['/bin/sh', '-c', '[ ! -e /run/hook ] || . /run/hook'] }}]
        group = [{{ name = 'web', members = ['ip', 'app'] }}]
        location = [{{ name = 'home', resource = 'web', node = 'n2', score = 10 }}, {{ name = 'aside', resource = 'report', node = 'n1', score = 10 }}]
        fence_device = [{{ name = 'pdu', agent = {:?}, plugs = {{ n2 = 'n2', n3 = 'n2' }} }}]",
        fence.agent()
    );
    apply(&n1, &text)?;
    is_home(&lab)?;
    Ok((fence, lab))
}

fn is_home(lab: &Lab) -> Result<()> {
    let n1 = lab.node("n1")?;
    wait("the group is on n2", || {
        Ok(client(&n1)?.failover()?.operations.is_empty()
            && runs_on(&n1, "app")? == ["n2"]
            && runs_on(&n1, "report")? == ["n1"])
    })
}

fn doctor_says(lab: &Lab, words: &str) -> Result<String> {
    expect(lab, "n1", "ringbeat doctor; :", 0, words)
}

fn moves(ctx: &mut Ctx) -> Result<()> {
    let (_fence, lab) = start(ctx)?;
    let history = run(&lab, "n1", "ringbeat config history")?;
    doctor_says(&lab, "untested: the start of app, ip\n")?;
    expect(
        &lab,
        "n1",
        "ringbeat cluster drill",
        1,
        "move web to n3: interrupts app, ip twice; restarts report",
    )?;
    let report: serde_json::Value =
        serde_json::from_str(&run(&lab, "n1", "ringbeat -o json cluster drill --yes")?)?;
    let is_timed = |step: usize| {
        ["outage_ms", "return_outage_ms"].iter().all(|it| report["steps"][step][it].as_f64() > Some(0.0))
    };
    ensure!(is_timed(0) && is_timed(1) && runs_on(&lab.node("n1")?, "app")? == ["n2"], "{report}");
    let probers = [0, 1].map(|step| report["steps"][step]["probe"]["node"].as_str());
    ensure!(probers == [Some("n3"), Some("n1")], "each move is probed from the third node: {report}");
    let text = doctor_says(&lab, "with this configuration")?;
    ensure!(
        !text.contains("untested: the start") && run(&lab, "n1", "ringbeat config history")? == history,
        "{text}"
    );
    lab.down()
}

fn failing_steps(ctx: &mut Ctx) -> Result<()> {
    let (_fence, lab) = start(ctx)?;
    ctx.step("the command is killed while the group is away");
    run(
        &lab,
        "n3",
        &format!(
            "ringbeat cluster drill --to n3 --yes & until ip address | grep -q {ADDRESS}; do sleep 0.02; done; kill -KILL $!"
        ),
    )?;
    is_home(&lab)?;

    ctx.step("the notify script fails on n3, and then hangs");
    let drill = "ringbeat cluster drill web --to n3 --yes";
    expect(&lab, "n3", &format!("echo 'sleep 1.5; exit 1' >/run/hook; {drill}"), 5, "the notify script")?;
    expect(
        &lab,
        "n3",
        &format!("echo sleep 20 >/run/hook; {drill} --timeout 1s"),
        5,
        "All resources are where they were",
    )?;
    run(&lab, "n3", "rm /run/hook; pkill -xf 'sleep 20'")?;
    is_home(&lab)?;
    lab.down()
}

/// The service exits on n3.
fn broken_standby(ctx: &mut Ctx) -> Result<()> {
    let (_fence, lab) = start(ctx)?;
    ctx.step(&expect(
        &lab,
        "n3",
        "touch /run/broken; ringbeat cluster drill --to n3 --yes",
        5,
        "All resources are where they were",
    )?);
    doctor_says(&lab, "failed: the move of web to n3")?;
    run(&lab, "n1", "ringbeat property set batch_limit=9")?;
    doctor_says(&lab, "the configuration has changed since")?;
    lab.down()
}

/// The group runs on n3, and its address does not answer there. Only the command can know that.
fn silent_address(ctx: &mut Ctx) -> Result<()> {
    let (_fence, lab) = start(ctx)?;
    let drill = "echo 1 >/proc/sys/net/ipv4/icmp_echo_ignore_all; ringbeat cluster drill web --to n3 --yes";
    ctx.step(&expect(&lab, "n3", drill, 5, "did not answer n1")?);
    wait("doctor knows", || Ok(doctor_says(&lab, "failed: the move of web to n3").is_ok()))?;
    lab.down()
}

/// Each fault is younger than the last periodic check.
fn unready_node(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    let (fence, n1, claims) = (Fence::new(&lab)?, lab.node("n1")?, lab.dir().join("claims"));
    all_up(&lab)?;
    let text = format!(
        "location = [{{ name = 'home', resource = 'ip', node = 'n2', score = 10 }}]
        fence_device = [{{ name = 'pdu', agent = {:?} }}]
        [[resource]]
        name = 'ip'
        kind = 'address'
        [resource.parameters]
        address = '{ADDRESS}/24'
        claim = ['/bin/sh', '-c', 'echo $RINGBEAT_NODE >>{claims:?}']
        claim_check = ['/bin/sh', '-c', '[ ! -e /run/api ] || . /run/api; touch /run/asked; tail -1 {claims:?} | grep $RINGBEAT_NODE']",
        fence.agent()
    );
    apply(&n1, &text)?;
    let claimed = || std::fs::read_to_string(&claims).unwrap_or_default().replace('\n', " ");
    wait("n2 has claimed the address", || Ok(claimed() == "n2 "))?;
    for node in ["n1", "n3"] {
        wait("the first periodic check has passed", || Ok(run(&lab, node, "ls /run/asked").is_ok()))?;
    }
    let drill = |options: &str, words: &str| {
        ctx.step(&expect(&lab, "n1", &format!("ringbeat cluster drill --yes {options}"), 5, words)?);
        anyhow::Ok(())
    };

    run(&lab, "n2", "echo exit 2 >/run/api")?;
    drill("--to n3", "n2 is not ready for it: `claim_check` fails")?;
    run(&lab, "n2", "rm /run/api")?;
    run(&lab, "n3", "echo sleep 3 >/run/api")?;
    drill("--to n3 --timeout 300ms", "n3 is not ready for it: its readiness checks have not finished")?;
    for node in ["n1", "n3"] {
        run(&lab, node, "echo exit 2 >/run/api")?;
    }
    drill("--fence n2", "`claim_check` fails")?;
    ensure!(claimed() == "n2 " && !fence.wants("n2"), "the address has moved: {}", claimed());

    run(&lab, "n1", "rm /run/api")?;
    drill("", "n3 is not ready for it: `claim_check` fails")?;
    ensure!(claimed() == "n2 n1 n2 ", "the step to n1 alone should have run: {}", claimed());
    drop(fence);
    lab.down()
}

fn fencing(ctx: &mut Ctx) -> Result<()> {
    let (fence, lab) = start(ctx)?;
    expect(&lab, "n1", "ringbeat cluster drill --fence n1 --yes", 1, "another node")?;
    let text = thread::scope(|scope| {
        let drill = scope.spawn(|| {
            expect(&lab, "n1", "ringbeat cluster drill --fence n2 --yes --timeout 30s", 0, "passed")
        });
        wait("n2 is off", || {
            Ok(client(&lab.node("n1")?)?
                .failover()?
                .fencings
                .iter()
                .any(|it| it.outcome == FencingOutcome::Done))
        })?;
        fence.begin_anew("n2")?;
        lab.node("n2")?.start(&StartOptions::default())?;
        drill.join().map_err(|_| anyhow!("the thread has panicked"))?
    })?;
    is_home(&lab)?;
    ctx.step(&format!("{text}the outlet of n3 is that of n2"));
    ctx.step(&expect(
        &lab,
        "n1",
        "ringbeat cluster drill --fence n3 --yes",
        5,
        "n2 went silent; check the outlet of n3",
    )?);
    drop(fence);
    lab.down()
}

/// After each promotion of the drill, the replicas cannot be promoted for two or three seconds.
fn slow_replicas(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { profile: "wan".to_owned(), addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let promoted = lab.dir().join("promoted");
    let script = format!(
        r#"case $1 in
start | demote) echo 0 >/run/role ;;
promote) echo 8 >/run/role; [ ! -e {since} ] || touch {since}; sleep 0.5 ;;
stop) rm -f /run/role ;;
monitor) [ -e /run/role ] || exit 7
    if [ "$(cat /run/role)" = 8 ] || [ $(($(date +%s) - $(date -r {since} +%s || echo 0))) -ge 3 ]
    then crm_master -l reboot -v 10
    else crm_master -l reboot -D
    fi
    exit "$(cat /run/role)" ;;
esac
exit 0"#,
        since = promoted.display()
    );
    let (agent, n1) = (Agent::new(ctx, &script)?, lab.node("n1")?);
    let text = format!(
        "cluster.stonith_enabled = false
        resource = [{{ name = 'db', kind = 'ocf', agent = '{}', operations = [{{ action = 'monitor', interval_ms = 200 }}] }}]
        clone = [{{ name = 'dbs', of = 'db', promotable = true }}]",
        agent.name()
    );
    apply(&n1, &text)?;
    wait("all instances can be promoted", || {
        let plan = run(&lab, "n1", "ringbeat cluster drill --check; :")?;
        Ok(plan.matches("interrupts db twice").count() == 2)
    })?;
    run(&lab, "n1", &format!("touch -d @0 {0}.new; mv {0}.new {0}", promoted.display()))?;
    let report = run(&lab, "n1", "ringbeat cluster drill --yes")?;
    ensure!(report.matches("passed").count() == 2, "{report}");
    lab.down()
}
