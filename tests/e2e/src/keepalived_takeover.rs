//! Trial, takeover and the way back with Debian's keepalived, while a client pings.

use std::{fs, path::Path, time::Duration};

use anyhow::{Result, ensure};
use ringbeat_lab::{Cut, Lab, LabSpec, StartOptions, bench::prober::Prober, web::ADDRESS};

use crate::{
    Broken, Ctx, PACKAGES, Skip, Test,
    support::{
        expect::{client, wait_for},
        host_tools::{self, expect, run},
        node_config::all_quorate,
        resources::double,
    },
};

const LONG: Duration = Duration::from_secs(180);
const SOON: Duration = Duration::from_secs(20);
const LOSS_MAX_NS: u64 = 50_000_000;
const TAKEOVER: &str = "ringbeat cluster takeover --yes";
const UNDO: &str = "ringbeat cluster takeover --undo --yes";

pub(super) const TESTS: &[Test] = &[
    Test { name: "keepalived/trial", needs: PACKAGES, timeout: LONG, run: trial },
    Test { name: "keepalived/takeover", needs: PACKAGES, timeout: LONG, run: |ctx| there_and_back(ctx, "") },
    Test {
        name: "keepalived/virtual_mac",
        needs: PACKAGES,
        timeout: LONG,
        run: |ctx| there_and_back(ctx, "use_vmac"),
    },
    Test { name: "keepalived/failed_steps", needs: PACKAGES, timeout: LONG, run: failed_steps },
    Test { name: "keepalived/master_dies", needs: PACKAGES, timeout: LONG, run: master_dies },
    Test { name: "keepalived/command_killed", needs: PACKAGES, timeout: LONG, run: command_killed },
    Test {
        name: "keepalived/fails_over_meanwhile",
        needs: PACKAGES,
        timeout: LONG,
        run: fails_over_meanwhile,
    },
];

/// n2 is master although n1 has the higher priority, and Ringbeat is on trial.
struct Routers {
    lab: Lab,
    prober: Prober,
}

impl Routers {
    fn start(ctx: &Ctx, option: &str) -> Result<Self> {
        ensure!(
            Path::new("/usr/sbin/keepalived").exists(),
            Skip("keepalived is missing; run `cargo xtask setup`".to_owned())
        );
        let lab = Lab::up(LabSpec { nodes: 2, addresses: Vec::new(), ..ctx.spec() })?;
        host_tools::install(&lab)?;
        for (node, priority) in [("n2", 100), ("n1", 150)] {
            let conf = format!(
                "vrrp_script check {{\n script \"/usr/bin/test ! -e /run/down\"\n interval 1\n}}\n\
                 vrrp_instance web {{\n interface svc0\n virtual_router_id 51\n priority {priority}\n nopreempt\n {option}\n\
                 version 3\n advert_int 0.4\n virtual_ipaddress {{\n {ADDRESS}/24\n }}\n\
                 virtual_ipaddress_excluded {{\n fd99::7/64 dev svc0\n }}\n\
                 virtual_routes {{\n 198.51.100.0/24 via 10.78.0.200 dev svc0\n fd51::/64 dev svc0\n }}\n\
                 virtual_rules {{\n from 198.51.100.0/24 table 7\n }}\n\
                 track_script {{\n check\n }}\n notify \"/bin/sh /run/notify\"\n}}\n\
                 vrrp_instance cron {{\n interface svc0\n virtual_router_id 52\n priority {priority}\n nopreempt\n\
                  notify \"/bin/sh /run/elected\"\n}}\n"
            );
            fs::write(host_tools::directory(&lab, node).join("keepalived.conf"), conf)?;
            run(
                &lab,
                node,
                "echo 'echo $3 >>/run/states' >/run/notify; echo 'echo $3 >>/run/elections' >/run/elected; systemctl enable keepalived; systemctl start keepalived",
            )?;
            wait_for(SOON, "n2 is master", || {
                Ok(run(&lab, "n2", "cat /run/states /run/elections")?.matches("MASTER").count() == 2)
            })?;
        }
        let prober = Prober::watch(&lab, ADDRESS.parse()?)?;
        run(
            &lab,
            "n1",
            "ringbeat import ../n[12]/keepalived.conf --node n1=10.77.0.1 --node n2=10.77.0.2 --availability-first --write new",
        )?;
        lab.nodes()
            .try_for_each(|it| run(&lab, it.name(), "cp ../n1/new/ringbeat.toml /etc/ringbeat/").map(drop))?;
        lab.start_all()?;
        all_quorate(&lab)?;
        expect(&lab, "n1", "ringbeat cluster trial new/cluster.toml", 0, "if n2 fails, ")?;
        Ok(Self { lab, prober })
    }

    /// The holder has each address, route and rule once, and the other node has none.
    fn is_on(&self, holder: &str) -> Result<()> {
        let script = format!(
            "{{ ip -o address; ip route; ip -6 route; ip rule; }} | grep -E '{ADDRESS}/|fd99::7|198.51.100|fd51' || :"
        );
        wait_for(SOON, &format!("{holder} has it all"), || {
            for node in ["n1", "n2"] {
                let found = run(&self.lab, node, &script)?;
                ensure!(found.lines().count() == if node == holder { 5 } else { 0 }, "{node} has {found}");
            }
            Ok(true)
        })?;
        self.prober.wait_for_answer(SOON)
    }

    fn states(&self) -> Result<[String; 2]> {
        let read = |node: &str| run(&self.lab, node, "cat /run/elections /run/states");
        Ok([read("n1")?, read("n2")?])
    }

    /// Runs a command on n1, during which n2 has to keep serving.
    fn undisturbed(&self, ctx: &Ctx, script: &str, code: i32, words: &str) -> Result<()> {
        self.prober.forget();
        self.prober.wait_for_answer(SOON)?;
        self.prober.forget();
        let text = expect(&self.lab, "n1", script, code, words)?;
        std::thread::sleep(Duration::from_millis(1500));
        self.is_on("n2")?;
        let (twice, loss_ns) = (double(&self.prober.answers()), self.prober.longest_unanswered_ns());
        ctx.step(&format!("{script}: the client lost {} ms\n{text}", loss_ns / 1_000_000));
        ensure!(twice.is_none(), Broken(format!("two nodes served the address: {twice:?}")));
        ensure!(loss_ns <= LOSS_MAX_NS, "that is too long");
        self.prober.forget();
        self.prober.wait_for_answer(SOON)
    }

    /// Whichever engine is in charge moves everything to n1 and back.
    fn fails_over(&self) -> Result<()> {
        for (from, to) in [("n2", "n1"), ("n1", "n2")] {
            run(&self.lab, from, "touch /run/down")?;
            self.is_on(to)?;
            run(&self.lab, from, "rm /run/down")?;
            wait_for(SOON, "the check passes", || {
                Ok(run(&self.lab, from, "tail -n 1 /run/states")? == "BACKUP\n")
            })?;
        }
        Ok(())
    }

    /// Waits until both daemons have taken their last step.
    fn await_daemons(&self) -> Result<()> {
        for node in self.lab.nodes() {
            wait_for(SOON, "the daemon has ended the takeover", || {
                Ok(fs::read_to_string(node.var().join("former-keepalived.stage"))?.starts_with("ended"))
            })?;
        }
        Ok(())
    }

    fn down(self) -> Result<()> {
        drop(self.prober);
        self.lab.down()
    }
}

fn trial(ctx: &mut Ctx) -> Result<()> {
    let it = Routers::start(ctx, "")?;
    let (lab, before) = (&it.lab, it.states()?);
    let reports = |words: &str| {
        wait_for(SOON, words, || expect(lab, "n1", "ringbeat cluster trial; :", 0, words).map(|_| true))
    };
    lab.cut(&Cut::node("n2"))?;
    reports("from n2 to n1: ")?;
    lab.heal(None)?;
    all_quorate(lab)?;
    lab.node("n2")?.kill()?;
    lab.node("n2")?.start(&StartOptions::default())?;
    all_quorate(lab)?;
    reports("agrees")?;
    expect(
        lab,
        "n1",
        "ringbeat config apply new/cluster.toml; ringbeat resource move web n1 --wait=2s; ringbeat cluster trial",
        5,
        "would run it on n1",
    )?;
    expect(lab, "n1", TAKEOVER, 1, "Ringbeat would stop")?;
    expect(lab, "n1", "ringbeat resource clear web", 0, "this is a trial")?;
    it.is_on("n2")?;
    ensure!(
        it.prober.unanswered() == 0 && it.states()? == before,
        Broken("the trial has disturbed keepalived".to_owned())
    );
    run(lab, "n2", "touch /run/down")?;
    reports("the other engine moved")?;
    reports("from n2 to n1: check became 0 on n2")?;
    run(lab, "n2", "rm /run/down")?;
    run(lab, "n1", "systemctl stop keepalived")?;
    it.is_on("n2")?;
    ctx.step(&run(lab, "n1", "ringbeat cluster trial; ringbeat mon -1; ringbeat doctor; :")?);
    it.undisturbed(ctx, "ringbeat cluster trial --stop", 0, "has ended")?;
    it.down()
}

fn there_and_back(ctx: &mut Ctx, option: &str) -> Result<()> {
    let it = Routers::start(ctx, option)?;
    let (lab, before) = (&it.lab, it.states()?);
    it.undisturbed(ctx, TAKEOVER, 0, "stays on n2")?;
    for node in ["n1", "n2"] {
        run(
            lab,
            node,
            "! systemctl is-active keepalived && ! systemctl is-enabled keepalived && ! ip link | grep vrrp",
        )?;
    }
    let n2 = lab.node("n2")?;
    client(&n2)?.handover(10_000)?;
    n2.stop(SOON)?;
    n2.start(&StartOptions::default())?;
    all_quorate(lab)?;
    it.is_on("n2")?;
    ensure!(it.states()? == before, "notify scripts have run: {:?}", it.states()?);
    it.fails_over()?;
    ctx.step(&expect(lab, "n1", "ringbeat cluster drill --yes", 0, "passed")?);
    wait_for(SOON, "the drill is no fault", || Ok(it.states()?[1].ends_with("MASTER\nBACKUP\nMASTER\n")))?;
    it.undisturbed(ctx, UNDO, 0, "keepalived runs the resources again")?;
    run(lab, "n1", "systemctl is-enabled keepalived")?;
    it.fails_over()?;
    it.down()
}

fn failed_steps(ctx: &mut Ctx) -> Result<()> {
    let it = Routers::start(ctx, "")?;
    let before = it.states()?;
    it.undisturbed(
        ctx,
        &format!("echo disable >../n2/fail; {TAKEOVER}"),
        1,
        "keepalived runs the resources as before",
    )?;
    let signalled = |signal: &str| {
        format!(
            "{TAKEOVER} & until ringbeat config show | grep -q holders; do :; done; kill -{signal} $!; wait $!"
        )
    };
    it.undisturbed(ctx, &signalled("TERM"), 1, "interrupted")?;
    ensure!(it.states()? == before, "notify scripts have run: {:?}", it.states()?);
    it.fails_over()?;
    let again =
        format!("{}; ringbeat mon -1 | grep 'takeover: it has not ended' && {TAKEOVER}", signalled("KILL"));
    it.undisturbed(ctx, &again, 0, "Ringbeat runs")?;
    it.undisturbed(
        ctx,
        &format!("echo start >../n2/fail; {UNDO}"),
        1,
        "Ringbeat runs the resources as before",
    )?;
    it.fails_over()?;
    it.down()
}

/// n2 loses power after keepalived was killed on both nodes.
fn master_dies(ctx: &mut Ctx) -> Result<()> {
    let it = Routers::start(ctx, "")?;
    let lab = &it.lab;
    run(lab, "n1", &before_cleanup("n2", "touch $0.ran; sleep 1"))?;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            wait_for(SOON, "keepalived is killed", || Ok(host_tools::directory(lab, "nft.ran").exists()))?;
            fs::remove_file(host_tools::directory(lab, "n2").join("logins"))?;
            lab.turn_off("n2")
        });
        expect(lab, "n1", &format!("{TAKEOVER} --timeout 8s"), 1, "the daemons have not finished")
            .map(|text| ctx.step(&text))
    })?;
    it.prober.forget();
    it.prober.wait_for_answer(SOON)?;
    ctx.step("n2 returns, and the daemons leave keepalived in charge");
    lab.node("n2")?.start(&StartOptions::default())?;
    it.await_daemons()?;
    for node in ["n1", "n2"] {
        run(lab, node, "systemctl is-enabled keepalived && systemctl is-active keepalived")?;
    }
    it.is_on("n1")?;
    ctx.step("after the trial's end, Ringbeat leaves keepalived alone");
    wait_for(SOON, "the trial ends", || run(lab, "n1", "ringbeat cluster trial --stop").map(|_| true))?;
    expect(lab, "n1", TAKEOVER, 1, "not in a trial")?;
    run(lab, "n1", "! ringbeat mon -1 | grep 'beside Ringbeat'")?;
    it.down()
}

/// The script that has `action` run once on this node, right after its keepalived was killed.
fn before_cleanup(node: &str, action: &str) -> String {
    format!(
        r"printf '#!/bin/sh\n[ $(uname -n) = {node} ] || exit; rm $0; {action}\n' >../nft; chmod +x ../nft"
    )
}

/// No client notices that the daemons end the takeover, in either direction.
fn command_killed(ctx: &mut Ctx) -> Result<()> {
    let routers = Routers::start(ctx, "")?;
    let lab = &routers.lab;
    let ended = "until grep -q ended /var/lib/ringbeat/former-keepalived.stage; do sleep 0.1; done; ringbeat config history";
    for (node, owner) in [("n1", "the former engine"), ("n2", "Ringbeat")] {
        let trap: String = before_cleanup(node, "touch $0.ran; sleep 1");
        let script = format!(
            "{trap}; {TAKEOVER} & until rm ../nft.ran 2>&- || ! kill -0 $!; do sleep 0.05; done; kill -KILL $! || exit; {ended}"
        );
        routers.undisturbed(ctx, &script, 0, &format!("{owner} is in charge"))?;
        routers.await_daemons()?;
        routers.fails_over()?;
    }
    routers.undisturbed(ctx, TAKEOVER, 0, "Ringbeat runs")?;
    expect(lab, "n1", TAKEOVER, 1, "not in a trial")?;

    ctx.step("keepalived is started by mistake");
    run(lab, "n2", "systemctl start keepalived")?;
    wait_for(SOON, "mon names it", || {
        expect(lab, "n1", "ringbeat mon -1", 2, "keepalived runs on n2").map(|_| true)
    })?;
    routers.undisturbed(ctx, TAKEOVER, 0, "Ringbeat runs")?;
    wait_for(
        SOON,
        "mon drops it",
        || Ok(!run(lab, "n1", "ringbeat mon -1; :")?.contains("keepalived runs")),
    )?;
    routers.down()
}

/// keepalived moves the addresses after Ringbeat has adopted them.
fn fails_over_meanwhile(ctx: &mut Ctx) -> Result<()> {
    let routers = Routers::start(ctx, "")?;
    let lab = &routers.lab;
    let slow_disk = r"printf '#!/bin/sh\n! grep -qs verified -- $1 || { touch $0.ran; while [ -e $0 ]; do sleep 0.1; done; }\n' >../sync; chmod +x ../sync";
    run(lab, "n1", slow_disk)?;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let moved = wait_for(SOON, "the addresses are adopted", || {
                Ok(host_tools::directory(lab, "sync.ran").exists())
            })
            .and_then(|()| run(lab, "n2", "touch /run/down"))
            .and_then(|_| routers.is_on("n1"));
            fs::remove_file(host_tools::directory(lab, "sync"))?;
            moved
        });
        expect(lab, "n1", TAKEOVER, 1, "keepalived has moved an address").map(|text| ctx.step(&text))
    })?;
    routers.is_on("n1")?;
    run(lab, "n2", "rm /run/down")?;
    wait_for(SOON, "the engines agree", || run(lab, "n1", "ringbeat cluster trial").map(|_| true))?;
    ctx.step("keepalived's dump cannot be read");
    run(
        lab,
        "n1",
        r"printf '#!/bin/sh\ncase $* in *.data) exit 1 ;; esac; exec /bin/grep \042$@\042\n' >../grep; chmod +x ../grep",
    )?;
    expect(lab, "n1", &format!("{TAKEOVER} --force"), 1, "its state is unknown")?;
    ctx.step("a route has the protocol of keepalived before 2.1.4");
    run(lab, "n1", "rm ../grep; ip route append 198.51.100.0/24 via 10.78.0.200 dev svc0 proto 112")?;
    expect(lab, "n1", TAKEOVER, 0, "stays on n1")?;
    run(lab, "n1", "touch /run/down")?;
    routers.is_on("n2")?;
    routers.down()
}
