//! Statements and refusals that need real processes and networks. `mistakes` has those of readiness.

use std::thread;

use anyhow::{Result, anyhow, ensure};
use ringbeat_lab::bench::failover::services::apply;
use ringbeat_lab::{Cut, Lab, LabSpec, StartOptions};

use crate::support::commands::{prints, ringbeat, shell};
use crate::support::config_apply::command;
use crate::support::expect::{PATIENCE, all_up};
use crate::support::node_config::configure;
use crate::support::resources::LONG;
use crate::support::sample_service::{WEB, web_on_n1};
use crate::{ALL, Ctx, PACKAGES, Test};

pub(super) const TESTS: &[Test] = &[
    Test { name: "statements/services", needs: PACKAGES, timeout: LONG, run: services },
    Test { name: "statements/refusals", needs: ALL, timeout: LONG, run: refusals },
    Test { name: "statements/other_nodes", needs: ALL, timeout: LONG, run: other_nodes },
    Test { name: "statements/new_cluster", needs: ALL, timeout: LONG, run: new_cluster },
];

fn services(ctx: &mut Ctx) -> Result<()> {
    let lab = web_on_n1(ctx, WEB)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    ringbeat(&n3, "resource set web --wait -- /bin/sleep 4711", 0)?;
    shell(&n1, "pkill -KILL -xf '/bin/sleep 4711'")?;
    prints(&n3, "mon -1", &["web on n1: 1 restart,", "signal 9"])?;

    ctx.step("another process answers the check");
    shell(
        &n1,
        "setsid -f python3 -m http.server -d /run -b 127.0.0.1 8080 >/dev/null 2>&1; until ss -Hltn | grep -q :8080; do sleep 0.05; done",
    )?;
    ringbeat(&n3, "resource set web check=tcp:127.0.0.1:8080 --op start:timeout=1s -- /bin/sleep 4712", 0)?;
    prints(&n3, "mon -1", &["start of web on n1", "another process answers it"])?;

    ctx.step("the same process is a proxy if it answers with an error until the service runs");
    let ready = "resource add behind service check=http://127.0.0.1:8080/ready --disabled -- /bin/sh -c";
    shell(&n1, &format!("ringbeat {ready} 'touch /run/ready; exec sleep 4714'"))?;
    ringbeat(&n3, "resource move behind n1", 0)?;
    ringbeat(&n3, "resource enable behind", 0)?;
    prints(&n3, "why behind", &["behind started on n1"])?;

    ctx.step("a command puts itself into the background");
    ringbeat(&n3, "resource add forking service -- /usr/bin/setsid -f /bin/sleep 4713", 0)?;
    prints(&n3, "mon -1", &["must stay in the foreground"])?;
    lab.down()
}

fn refusals(ctx: &mut Ctx) -> Result<()> {
    let lab = web_on_n1(ctx, WEB)?;
    let n1 = lab.node("n1")?;
    let text = ringbeat(&n1, "resource add ip address address=10.78.0.100/16", 4)?;
    ensure!(text.contains("use the prefix /24"), "{text}");

    ctx.step("a program that an earlier member of its group provides");
    ringbeat(&n1, "resource group add shop web --wait", 0)?;
    let add = "resource add app service --group shop --check -- /run/app infinity";
    ringbeat(&n1, add, 4)?;
    shell(&n1, "cp /bin/sleep /run/app")?;
    ringbeat(&n1, add, 0)?;

    ctx.step("without a daemon, the log cannot tell a group from a resource that has not changed");
    let n3 = lab.node("n3")?;
    n3.stop(PATIENCE)?;
    let code = prints(&n3, "why shop", &["name a member"])?;
    ensure!(code != 0, "why ends with {code}");
    n3.start(&StartOptions::default())?;
    n3.wait_ready(PATIENCE)?;
    prints(&n3, "mon -1", &["3 of 3 nodes online"])?;

    ctx.step("all nodes apply the same file at once");
    for round in 0..3 {
        let text = format!(
            "{WEB}[[resource]]\nname = 'ip'\nkind = 'address'\nparameters.address = '10.78.0.10{round}/24'\n"
        );
        let results = thread::scope(|scope| {
            let (lab, text) = (&lab, &text);
            ["n1", "n2", "n3"]
                .map(|name| scope.spawn(move || command(&lab.node(name)?, text, &["--yes"])))
                .map(|thread| thread.join())
        });
        for result in results {
            let (code, said) = result.map_err(|_| anyhow!("a thread has panicked"))??;
            ensure!(code == 0, "{said}");
        }
    }
    lab.down()
}

/// The witness n3 sees none of these faults by itself.
fn other_nodes(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(LabSpec { links: 2, addresses: Vec::new(), ..ctx.spec() })?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    for node in lab.nodes() {
        configure(&node, |text| text.replace("\"n3\"\n", "\"n3\"\nwitness = true\n"))?;
    }
    lab.start_all()?;
    all_up(&lab)?;
    apply(
        &n1,
        &format!("{WEB}[[track]]\nname = 'dns'\ncommand = ['/usr/bin/test', '!', '-e', '/run/broken']\n"),
    )?;
    prints(&n3, "mon -1", &["OK:"])?;
    shell(&n1, "touch /run/broken")?;
    lab.cut(&Cut::node("n1").link(1).peer("n2"))?;
    let code = prints(&n3, "mon -1", &["track dns fails on: n1", "link 1 between: n1 - n2"])?;
    ensure!(code == 1, "mon ends with {code}");
    prints(&n1, "mon -1", &["Checks:", "fails on n1"])?;
    shell(&n1, "rm /run/broken")?;
    lab.heal(None)?;
    prints(&n3, "mon -1", &["OK:"])?;
    prints(
        &n3,
        "doctor",
        &["links: warning: link 1 has had outages in the last hour: ", "1 on n1", " found ("],
    )?;
    lab.down()
}

fn new_cluster(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    let n1 = lab.node("n1")?;
    n1.start(&StartOptions::default())?;
    lab.node("n2")?.start(&StartOptions::default())?;
    prints(&n1, "mon -1", &["2 of 3 nodes online", "node offline: n3\n"])?;
    for more in ["", "[[track]]\nname = 'dns'\ncommand = ['/bin/true']\n"] {
        let (code, text) = command(&n1, &format!("{WEB}{more}"), &[])?;
        ensure!(
            code != 0
                && text.contains("no quorum")
                && text.contains("nothing was changed")
                && !text.contains("--force"),
            "{text}"
        );
    }
    let with_track = format!("{WEB}[[track]]\nname = 'dns'\ncommand = ['/bin/true']\n");
    let (code, text) = command(&n1, &with_track, &["--check"])?;
    ensure!(code != 0 && text.contains("no quorum"), "{text}");
    lab.down()
}
