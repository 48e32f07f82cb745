//! Readiness follows the standbys' real state, and `why` and `doctor` name causes that lie on other nodes.

use anyhow::{Result, ensure};

use crate::{
    ALL, Ctx, Test,
    support::{
        commands::{command, prints, shell},
        expect::{wait, wait_for},
        resources::LONG,
        sample_service::{WEB, web_on_n1},
        store::FOLDER,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "diagnoses/readiness", needs: ALL, timeout: LONG, run: readiness },
    Test { name: "diagnoses/checks", needs: ALL, timeout: LONG, run: checks },
    Test { name: "diagnoses/state_disk", needs: ALL, timeout: LONG, run: state_disk },
];

const SHOP: &str = r#"
[[resource]]
name = "ip"
kind = "address"
parameters = { address = "10.78.0.77/24", interface = "svc0" }
[[group]]
name = "shop"
members = ["ip", "web"]
[[track]]
name = "proxy"
command = ["/bin/sh", "-c", "test ! -e /run/ill || exit 7"]
interval_ms = 200
timeout_ms = 5000
[[location]]
name = "tracked"
resource = "shop"
rule = { score = "-INFINITY", all = [{ attribute = { name = "proxy", is = "ne", value = "1" } }] }
[[notify]]
resource = "shop"
on = ["master"]
command = ["/bin/false"]
"#;

fn readiness(ctx: &mut Ctx) -> Result<()> {
    let lab = web_on_n1(ctx, &format!("{WEB}{SHOP}"))?;
    let (n1, n2, n3) = (lab.node("n1")?, lab.node("n2")?, lab.node("n3")?);
    let table = [
        "ok: if n1 fails, ip, web would start on n2 after ",
        "ok: if n3 fails, no resource would move",
        "client network: ok: floating IPs leave a node that is cut off on svc0",
    ];
    prints(&n3, "doctor", &table)?;

    ctx.step("one standby has no carrier, and the other fails its check");
    shell(&n2, "ip link set svc0 down")?;
    shell(&n3, "touch /run/ill")?;
    let causes = [
        "if n1 fails, ip, web would be down",
        "on n2: svc0: administratively down",
        "on n3: location tracked: track proxy fails",
    ];
    ensure!(prints(&n1, "mon -1", &causes)? == 1, "mon does not warn");
    prints(
        &n2,
        "metrics",
        &["ringbeat_failover_ready{node=\"n1\"} 0", "ringbeat_track_passing{track=\"proxy\",node=\"n3\"} 0"],
    )?;

    ctx.step("the forecast comes true");
    shell(&n3, "rm /run/ill")?;
    prints(&n2, "doctor", &["ok: if n1 fails, ip, web would start on n3"])?;
    lab.crash("n1")?;
    prints(&n2, "why web", &["web started on n3", "Not read: n1"])?;
    prints(&n2, "mon -1", &["if n2 fails, ip, web would be down: the remaining nodes would have no quorum"])?;
    lab.down()
}

fn checks(ctx: &mut Ctx) -> Result<()> {
    let lab = web_on_n1(ctx, &format!("{WEB}{SHOP}"))?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    prints(&n1, "events --kind notify_failed", &["/bin/false (MASTER) of shop failed on n1"])?;
    shell(&n1, "touch /run/ill")?;
    prints(
        &n3,
        "why shop",
        &["web started on n2", "Cause: track proxy fails on n1: exited with 7", "location tracked"],
    )?;
    wait("all nodes give one answer", || {
        Ok(command(&n1, &["why", "shop"])? == command(&n3, &["why", "shop"])?)
    })?;

    ctx.step("a node that was away knows what happened meanwhile");
    n3.stop(LONG)?;
    shell(&n1, "rm /run/ill")?;
    prints(&n1, "why web", &["web started on n1 (was on n2)"])?;
    n3.start(&ringbeat_lab::StartOptions::default())?;
    prints(&n3, "why web", &["web started on n1 (was on n2)", "As recorded on n1, n2, n3."])?;

    ctx.step("a health check that never passes");
    let add = "resource add app service check=tcp:127.0.0.1:9 --op start:timeout=500ms -- /bin/sleep 1000";
    ensure!(prints(&n1, add, &[])? == 0, "app is not added");
    prints(&n3, "why app", &["check tcp:127.0.0.1:9: Connection refused"])?;
    lab.down()
}

fn state_disk(ctx: &mut Ctx) -> Result<()> {
    let lab = web_on_n1(ctx, WEB)?;
    let (n1, n2, n3) = (lab.node("n1")?, lab.node("n2")?, lab.node("n3")?);
    shell(&n1, &format!("mount -t tmpfs -o size=4k full {FOLDER} && ! cat /dev/zero >{FOLDER}/filler"))?;
    shell(&n2, &format!("mount --bind -o ro {FOLDER} {FOLDER}"))?;
    // Opening it blocks, as on a disk that hangs.
    shell(&n3, &format!("mkfifo {FOLDER}/write-test"))?;
    // The next test write is due within 10 s, and counts as hung after another 8 s.
    let found = [
        "state disk: bad: ",
        "n2 (Read-only file system",
        "n3 (a write hangs)",
        &format!("disk full: n1 ({FOLDER})"),
    ];
    wait_for(LONG / 3, "the hung disk is found", || Ok(command(&n1, &["doctor"])?.1.contains(found[2])))?;
    ensure!(prints(&n1, "doctor", &found)? == 1, "doctor succeeds");
    lab.down()
}
