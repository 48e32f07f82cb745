//! What commands and services do without options. The module `misbehaviour` has the servers that fail.

use std::fs;

use anyhow::{Result, ensure};
use ringbeat_lab::{Lab, LabSpec};

use crate::{
    ALL, Ctx, PACKAGES, Test,
    support::{
        commands::{command, output, prints, ringbeat, shell},
        config_apply,
        expect::{all_up, logs, wait},
        resources::{Agent, LONG, runs_on},
        systemd::{self, write_unit},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "resource_defaults/moves", needs: ALL, timeout: LONG, run: moves },
    Test { name: "resource_defaults/holds", needs: ALL, timeout: LONG, run: holds },
    Test { name: "resource_defaults/services", needs: ALL, timeout: LONG, run: services },
    Test { name: "resource_defaults/primaries", needs: ALL, timeout: LONG, run: primaries },
    Test { name: "resource_defaults/units", needs: PACKAGES, timeout: LONG, run: units },
];

const WEB: &str =
    "[[resource]]\nname = 'web'\nkind = 'service'\nparameters = { command = ['/bin/sleep', 'infinity'] }\n";

fn cluster(ctx: &Ctx, spec: LabSpec) -> Result<Lab> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), profile: "wan".to_owned(), ..spec })?;
    all_up(&lab)?;
    Ok(lab)
}

fn moves(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, ctx.spec())?;
    let n1 = lab.node("n1")?;
    let is_pinned = || Ok::<bool, anyhow::Error>(ringbeat(&n1, "config show", 0)?.contains("move-web"));
    ringbeat(&n1, "resource add web service --wait -- /bin/sleep infinity", 0)?;
    ensure!(ringbeat(&n1, "resource move web --wait", 0)?.contains("then start web on n2"));
    ensure!(runs_on(&n1, "web")? == ["n2"] && !is_pinned()?);
    ringbeat(&n1, "resource clear web --wait", 0)?;

    ctx.step("the daemon completes a move, and a restart keeps the node");
    ringbeat(&n1, "resource move web n3", 0)?;
    wait("it has moved", || Ok(runs_on(&n1, "web")? == ["n3"]))?;
    prints(&n1, "mon -1", &["OK: "])?;
    ensure!(ringbeat(&n1, "resource restart web", 0)?.contains("then start web on n3"));
    ensure!(runs_on(&n1, "web")? == ["n3"] && !is_pinned()?);

    ctx.step("a move that cannot happen changes nothing");
    ringbeat(&n1, "node standby n2 --wait", 0)?;
    ensure!(ringbeat(&n1, "resource move web n2", 5)?.contains("nothing was changed") && !is_pinned()?);

    ctx.step("against a preference a constraint stays, which a higher score outweighs");
    ringbeat(&n1, "constraint location web n3 --score 100", 0)?;
    ensure!(ringbeat(&n1, "resource move web n1 --wait", 0)?.contains("would move back"));
    ensure!(runs_on(&n1, "web")? == ["n1"] && is_pinned()?);
    ringbeat(&n1, "constraint location web n3 --score 1000 --wait", 0)?;
    ensure!(runs_on(&n1, "web")? == ["n3"]);
    lab.down()
}

fn holds(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, ctx.spec())?;
    let n1 = lab.node("n1")?;
    let applies = |text: &str, more: &[&str], code: i32| {
        let (found, printed) = config_apply::command(&n1, text, more)?;
        ensure!(found == code, "{more:?} exits with {found}: {printed}");
        Ok(printed)
    };
    applies(WEB, &["--check", "--exit-code"], 5)?;
    applies(WEB, &["--wait"], 0)?;
    for (hold, release) in [
        ("node standby n1", "node unstandby n1"),
        ("node maintenance n2", "node unmaintenance n2"),
        ("node maintenance --all", "node unmaintenance --all"),
        ("resource disable web", "resource enable web"),
        ("resource unmanage web", "resource manage web"),
    ] {
        ringbeat(&n1, &format!("{hold} --wait"), 0)?;
        applies(WEB, &["--check", "--exit-code"], 0)?;
        let printed = applies(WEB, &["--wait"], 0)?;
        ensure!(printed.contains(release) && !printed.contains("then "), "{printed}");
        ensure!(
            !ringbeat(&n1, &format!("{release} --wait"), 0)?.contains("nothing changes"),
            "`{hold}` has ended"
        );
        applies(WEB, &["--check", "--exit-code"], 0)?;
    }
    ringbeat(&n1, "resource disable web --wait", 0)?;
    applies(&format!("{WEB}meta = {{ target_role = 'started' }}"), &["--wait"], 0)?;
    ensure!(runs_on(&n1, "web")?.len() == 1, "a file that names the hold ends it");
    lab.down()
}

fn services(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, ctx.spec())?;
    let n1 = lab.node("n1")?;
    let add = |words: &str, script: &str| {
        let words: Vec<&str> = words.split(' ').chain(["--", "/bin/sh", "-c", script]).collect();
        command(&n1, &[&["resource", "add"], &words[..]].concat())
    };

    ctx.step("a directory in /run, repeated variables, and a password that no line shows");
    let (code, printed) = add(
        "db service user=nobody runtime_directory=shop environment=A=1 environment=DB_PASSWORD=made-up-7391 --wait",
        "trap '' TERM; echo $A $DB_PASSWORD >$RUNTIME_DIRECTORY/seen; while :; do sleep 1; done",
    )?;
    ensure!(
        code == 0 && printed.contains("DB_PASSWORD=(hidden)") && !printed.contains("made-up"),
        "{printed}"
    );
    wait("it has written", || Ok(output(&n1, "cat /run/shop/seen")? == "1 made-up-7391\n"))?;
    ensure!(ringbeat(&n1, "resource set db user=root user=nobody", 1)?.contains("`user` is given twice"));

    ctx.step("a kill is an event and a warning");
    ringbeat(&n1, "resource set db --op stop:timeout=2s", 0)?;
    ringbeat(&n1, "resource disable db --wait", 0)?;
    prints(&n1, "events -n 20", &["service_killed"])?;
    prints(&lab.node("n2")?, "mon -1", &["WARNING", "did not stop in time, and was killed: db on n1"])?;
    ringbeat(&n1, "resource cleanup db", 0)?;
    prints(&lab.node("n2")?, "mon -1", &["OK: "])?;

    ctx.step("the last words after a flood are shown, but a report has no configured value in them");
    add(
        "app service environment=LICENCE=made-up-5150 meta.migration_threshold=1",
        "seq 100000; echo FATAL: $LICENCE; exit 1",
    )?;
    prints(&n1, "mon -1", &["FATAL: made-up-5150"])?;
    logs(&n1, "FATAL")?;
    let report =
        output(&n1, "ringbeat report /run/report.tar.gz >/dev/null && tar -xzOf /run/report.tar.gz")?;
    ensure!(report.contains("FATAL: (hidden)") && !report.contains("made-up"), "{report}");
    lab.down()
}

/// The agent asks for a promotion only at its first recurring monitor, and only once the file `allowed` exists.
fn primaries(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, ctx.spec())?;
    let (n1, allowed) = (lab.node("n1")?, lab.dir().join("allowed"));
    let script = format!(
        "case $1 in
meta-data) echo '<resource-agent name=\"scripted\"><actions><action name=\"promote\"/></actions></resource-agent>' ;;
start | demote) echo 0 >/run/role ;;
promote) echo 8 >/run/role ;;
stop) rm -f /run/role; crm_master -l reboot -D ;;
monitor) [ -e /run/role ] || exit 7; [ ! -e {} ] || crm_master -l reboot -v 10; exit $(cat /run/role) ;;
esac
exit 0",
        allowed.display()
    );
    let agent = Agent::new(ctx, &script)?;
    ringbeat(&n1, "property set stonith_enabled=false", 0)?;
    let add =
        format!("resource add db ocf:{} --promotable --op monitor:interval=500ms --wait=3s", agent.name());
    ensure!(ringbeat(&n1, &add, 5)?.contains("db has no promoted instance"));
    fs::write(&allowed, "")?;
    ringbeat(&n1, "resource enable db --wait", 0)?;

    let n3 = lab.node("n3")?;
    ringbeat(&n1, "resource move db-clone n3 --promoted --wait", 0)?;
    for restarted in ["db n3", "db-clone"] {
        ensure!(ringbeat(&n1, &format!("resource restart {restarted}"), 0)?.contains(" on n3: restart"));
        ensure!(output(&n3, "cat /run/role")? == "8\n", "`restart {restarted}` has moved the primary");
    }
    lab.down()
}

fn units(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, systemd::servers(ctx)?)?;
    let n1 = lab.node("n1")?;
    for node in lab.nodes() {
        let unit = "[Service]\nTimeoutStopSec=1\nExecStart=/bin/sh -c 'trap \"\" TERM; while :; do sleep 1; done'\n\
                    [Install]\nWantedBy=multi-user.target\nAlias=www.service";
        write_unit(&node, "web.service", unit)?;
        shell(&node, "systemctl enable web.service")?;
    }
    ringbeat(&n1, "resource add web systemd:www --wait", 0)?;
    for node in lab.nodes() {
        let link = "ls /etc/systemd/system/multi-user.target.wants";
        wait("the unit is disabled", || Ok(!output(&node, link)?.contains("web.service")))?;
    }
    ctx.step("the alias still works, and systemd's kill is an event");
    ringbeat(&n1, "resource move web n2 --wait", 0)?;
    prints(&n1, "events -n 20", &["service_killed"])?;
    lab.down()
}
