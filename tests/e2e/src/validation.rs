//! What the nodes say of a wanted state before it is one, and what real agents take over without a restart.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use anyhow::{Result, ensure};
use ringbeat_control::{EventRecord, FailoverPhase};
use ringbeat_lab::{LabSpec, bench::failover::services::apply};

use crate::{
    Ctx, PACKAGES, Skip, Test,
    support::{
        commands::{self, ringbeat, shell},
        config_apply::command,
        expect::{all_up, client, wait},
        resources::{LONG, is_at_rest, report, runs_on},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "validation/each_node_looks", needs: PACKAGES, timeout: LONG, run: each_node_looks },
    Test {
        name: "validation/reload_agent",
        needs: PACKAGES,
        timeout: LONG,
        run: |ctx| reload(ctx, "pacemaker:Dummy"),
    },
    Test { name: "validation/started_by_hand", needs: PACKAGES, timeout: LONG, run: started_by_hand },
    Test {
        name: "validation/reload",
        needs: PACKAGES,
        timeout: LONG,
        run: |ctx| reload(ctx, "heartbeat:Dummy"),
    },
    Test { name: "validation/shared_outlet", needs: crate::ALL, timeout: LONG, run: shared_outlet },
    Test { name: "validation/sbd", needs: crate::ALL, timeout: LONG, run: sbd },
];

fn each_node_looks(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let n1 = lab.node("n1")?;
    for name in ["n1", "n3"] {
        let program = lab.node(name)?.root()?.join("run/web");
        fs::write(&program, "#!/bin/sh\nexec sleep infinity\n")?;
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?;
    }
    let desired = |fake: &str| {
        format!(
            "[cluster]\nstonith_enabled = false\n\
             [[resource]]\nname = \"web\"\nkind = \"service\"\nparameters = {{ command = \"/run/web\" }}\n\
             [[resource]]\nname = \"disk\"\nkind = \"ocf\"\nagent = \"heartbeat:Dummy\"\nparameters = {{ {fake} = \"1\" }}\n"
        )
    };
    let page = "[[resource]]\nname = \"page\"\nkind = \"service\"\n\
                parameters = { command = \"/bin/true\", check = \"http://127.0.0.1/\", check_status = \"2xx\" }\n";
    let wrong = desired("faek") + page;
    for (more, exit) in [(&["--check"][..], 4), (&[], 4)] {
        let (code, told) = command(&n1, &wrong, more)?;
        ctx.step(&told);
        ensure!(code == exit, "exit code {code}: {told}");
        for part in [
            "on n2: web: its command /run/web was not found",
            "on n1, n2, n3: disk: its agent has no parameter `faek`; did you mean `fake`?",
            "on n1, n2, n3: page: check_status: \"2xx\" is not an HTTP status",
        ] {
            ensure!(told.contains(part), "nobody says {part:?}: {told}");
        }
        ensure!(client(&n1)?.state(None)?.version.is_none(), "it was changed all the same");
    }
    // Where it never runs nothing is missing.
    let away = "[[location]]\nname = \"not-n2\"\nresource = \"web\"\nnode = \"n2\"\nscore = \"-INFINITY\"\n";
    let (code, told) = command(&n1, &(desired("fake") + away), &[])?;
    ensure!(code == 0 && !told.contains("error"), "{code}: {told}");
    // Somebody insists, and one node is not there to be asked.
    lab.crash("n3")?;
    wait("n3 is missed", || {
        Ok(report(&n1)?.1.is_some_and(|status| status.nodes.iter().any(|it| it.state != Default::default())))
    })?;
    let (code, told) = command(&n1, &desired("fake"), &["--force"])?;
    ctx.step(&told);
    ensure!(code == 0 && told.contains("on n3: offline"), "{code}: {told}");
    lab.down()
}

/// A parameter that the agent can take over reaches it without a restart; of another one it is started anew.
fn reload(ctx: &mut Ctx, agent: &str) -> Result<()> {
    let path = Path::new("/usr/lib/ocf/resource.d").join(agent.replace(':', "/"));
    if !path.exists() {
        return Err(Skip(format!("{} is missing", path.display())).into());
    }
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let n1 = lab.node("n1")?;
    let desired = |fake: &str, state: &str| {
        format!(
            "[cluster]\nstonith_enabled = false\n[[resource]]\nname = \"dummy\"\nkind = \"ocf\"\nagent = \"{agent}\"\n\
             parameters = {{ fake = \"{fake}\", state = \"/run/{state}\" }}\n"
        )
    };
    apply(&n1, &desired("one", "first"))?;
    wait("it runs", || {
        Ok(runs_on(&n1, "dummy")?.len() == 1 && report(&n1)?.0.standing == FailoverPhase::Idle)
    })?;
    // What an agent can take over is asked for once its resource runs: the command asks, too, before anything changes.
    let since = |last: u64| -> Result<Vec<EventRecord>> {
        let events = client(&n1)?.events(Some(last), None)?;
        Ok(events.into_iter().filter(|event| event.resource.as_deref() == Some("dummy")).collect())
    };
    let last =
        || Ok::<_, anyhow::Error>(client(&n1)?.events(None, None)?.last().map_or(0, |event| event.seq));
    let before = last()?;
    let (code, told) = command(&n1, &desired("two", "first"), &["--wait"])?;
    ensure!(code == 0, "{code}: {told}");
    let events = since(before)?;
    let has = |events: &[EventRecord], kind: &str, text: Option<&str>| {
        events.iter().any(|event| event.kind == kind && (text.is_none() || event.text.as_deref() == text))
    };
    ctx.step(&format!("{events:#?}"));
    ensure!(has(&events, "done", Some("reload")), "it was not reloaded: {events:#?}");
    ensure!(!has(&events, "resource_stopped", None), "it was stopped: {events:#?}");

    let before = last()?;
    let (code, told) = command(&n1, &desired("three", "second"), &["--wait"])?;
    ensure!(code == 0, "{code}: {told}");
    let events = since(before)?;
    ensure!(has(&events, "resource_stopped", None) && has(&events, "resource_started", None), "{events:#?}");
    lab.down()
}

/// Somebody starts by hand what runs elsewhere. A monitor with `role = "stopped"` finds it, and one is left.
fn started_by_hand(ctx: &mut Ctx) -> Result<()> {
    if !Path::new("/usr/lib/ocf/resource.d/heartbeat/Dummy").exists() {
        return Err(Skip("heartbeat:Dummy is missing".to_owned()).into());
    }
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let n1 = lab.node("n1")?;
    let desired = "[cluster]\nstonith_enabled = false\n[[resource]]\nname = \"dummy\"\nkind = \"ocf\"\nagent = \"heartbeat:Dummy\"\n\
                   parameters = { state = \"/run/dummy\" }\n\
                   operations = [{ action = \"monitor\", interval_ms = 200, role = \"stopped\" }]\n\
                   [[location]]\nname = \"there\"\nresource = \"dummy\"\nnode = \"n1\"\nscore = 100\n";
    apply(&n1, desired)?;
    wait("it runs", || Ok(runs_on(&n1, "dummy")? == ["n1"] && is_at_rest(&n1)?))?;
    let of = |node: &str| Ok::<_, anyhow::Error>(lab.node(node)?.root()?.join("run/dummy"));
    ensure!(of("n1")?.exists() && !of("n3")?.exists(), "its agent is another one than this test knows");
    // What the agent does to start it.
    fs::write(of("n3")?, "")?;
    wait("it was found there, and stopped", || Ok(!of("n3")?.exists()))?;
    wait("one runs", || Ok(runs_on(&n1, "dummy")? == ["n1"] && of("n1")?.exists() && is_at_rest(&n1)?))?;
    ensure!(!of("n3")?.exists(), "it is back on n3");
    lab.down()
}

/// A new device with one outlet for all nodes needs `--force`, and a stored one is only warned of.
fn shared_outlet(ctx: &mut Ctx) -> Result<()> {
    let lab = crate::support::expect::cluster(ctx, ctx.spec())?;
    let (n1, file) = (lab.node("n1")?, lab.dir().join("cluster.toml"));
    apply(&n1, "# empty\n")?;
    std::fs::write(
        &file,
        "[[fence_device]]\nname = 'pdu'\nagent = '/bin/true'\nparameters = { plug = '3' }\n",
    )?;
    let file = file.to_string_lossy();
    for (words, is_accepted) in [
        (&["config", "apply", &file][..], false),
        (&["config", "apply", &file, "--force"], true),
        (&["node", "standby", "n2"], true),
    ] {
        let (code, text) = crate::support::commands::command(&n1, words)?;
        ensure!(
            (code == 0) == is_accepted && text.contains("would switch the same machine"),
            "{words:?}: {text}"
        );
    }
    lab.down()
}

/// A process of that name stands in for sbd. `tests/vm` runs the real one.
fn sbd(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let start_sbd: &str = "cp /bin/sleep /run/sbd; /run/sbd 1000 >/dev/null 2>&1 & echo $! >/run/sbd.pid";
    let add: &str = "stonith add pill /nowhere/fence_sbd --node n1 --node n2 --node n3 devices=/dev/shared";
    ringbeat(&n1, "resource add idle service -- /bin/sleep 1000", 0)?;
    for name in ["n1", "n3"] {
        shell(&lab.node(name)?, start_sbd)?;
    }
    let (code, refusal) = commands::command(&n1, &add.split(' ').collect::<Vec<_>>())?;
    ensure!(code != 0 && refusal.contains("sbd does not run") && refusal.contains("n2"), "{refusal}");

    shell(&n2, start_sbd)?;
    ringbeat(&n1, add, 0)?;
    let is_reported = || {
        Ok::<_, anyhow::Error>(
            commands::command(&n1, &["mon", "-1"])?.1.contains("without a reset: pill on n2"),
        )
    };
    shell(&n2, "kill $(cat /run/sbd.pid)")?;
    wait("mon reports the end of sbd", is_reported)?;
    shell(&n2, start_sbd)?;
    wait("the report ends", || Ok(!is_reported()?))?;
    lab.down()
}
