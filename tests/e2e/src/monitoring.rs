//! The snapshot and its readers: `mon`, `top`, `metrics` and HTTP.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{Read, Write},
    path::PathBuf,
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::{HealthLevel, MemberState};
use ringbeat_lab::{
    Cut, Lab, LabSpec, Node, StartOptions,
    bench::failover::{
        monitors::{connect_http, enable_http, http},
        services::apply,
    },
    lab::program,
};

use crate::{
    ALL, Broken, Ctx, PACKAGES, Skip, Test,
    support::{
        commands::command,
        expect::{all_up, client, status, wait},
        fence_device::Fence,
        node_config::{configure, restart},
        resources::{Agent, LONG, is_at_rest, runs_on},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "monitoring/node_stops_under_mon", needs: ALL, timeout: LONG, run: node_stops },
    Test { name: "monitoring/failures_and_fencing", needs: ALL, timeout: LONG, run: failures_and_fencing },
    Test { name: "monitoring/witness_and_no_quorum", needs: ALL, timeout: LONG, run: witness_and_no_quorum },
    Test { name: "monitoring/clients_share_snapshots", needs: ALL, timeout: LONG, run: clients_share },
    Test { name: "monitoring/metrics", needs: PACKAGES, timeout: LONG, run: metrics },
    Test { name: "monitoring/http_limits", needs: ALL, timeout: LONG, run: http_limits },
    Test { name: "monitoring/rules", needs: &[crate::Need::Packages], timeout: LONG, run: rules },
    Test { name: "monitoring/top", needs: ALL, timeout: LONG, run: top },
];

const SECRET: &str = "hunter2";
const SITE: &str = r#"
[[resource]]
name = "web"
kind = "service"
parameters = { command = ["/bin/sh", "-c", "exec sleep 1000", "hunter2"] }
[[resource]]
name = "log"
kind = "service"
parameters = { command = ["/bin/sleep", "1000"] }
[[group]]
name = "site"
members = ["web"]
[[clone]]
name = "logs"
of = "log"
[[location]]
name = "web-on-n3"
resource = "web"
node = "n3"
score = 100
"#;

/// Three nodes with HTTP on. `change` edits their node configuration.
fn cluster(ctx: &Ctx, change: impl Fn(&str) -> String) -> Result<Lab> {
    let lab = Lab::up(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    for node in lab.nodes() {
        configure(&node, |text| change(text) + "\n")?;
        enable_http(&node)?;
    }
    lab.start_all()?;
    all_up(&lab)?;
    Ok(lab)
}

/// The same, running [`SITE`].
fn site(ctx: &Ctx) -> Result<Lab> {
    let lab = cluster(ctx, str::to_owned)?;
    let n1 = lab.node("n1")?;
    apply(&n1, SITE)?;
    wait("all resources run", || Ok(runs_on(&n1, "web")? == ["n3"] && runs_on(&n1, "log")?.len() == 3))?;
    wait("nothing is left to do", || is_at_rest(&n1))?;
    Ok(lab)
}

/// Fails unless `text` has all `parts`. Runs of spaces count as one.
fn has(text: &str, parts: &[&str]) -> Result<bool> {
    let squeezed = text.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    let missing = parts.iter().find(|part| !squeezed.contains(**part));
    ensure!(missing.is_none(), "{missing:?} is not in:\n{text}");
    Ok(true)
}

/// Waits until `mon -1` has this exit code and prints these parts.
fn check_says(node: &Node<'_>, code: i32, parts: &[&str]) -> Result<()> {
    wait("mon -1 shows it", || {
        let (found, text) = command(node, &["mon", "-1"])?;
        ensure!(found == code, "exit code {found}, not {code}:\n{text}");
        ensure!(!text.contains('\x1b'), "a control character reached the output: {text:?}");
        has(&text, parts)
    })
}

/// A command that keeps running, with its output in a file.
struct Background {
    child: Child,
    output: PathBuf,
}

impl Background {
    fn start(lab: &Lab, node: &Node<'_>, name: &str, line: &[&str]) -> Result<Self> {
        let (output, mut command) = (lab.dir().join(name), node.command(line[0])?);
        command.args(&line[1..]).env("TERM", "xterm").env("SHELL", "/bin/sh").env_remove("NO_COLOR");
        Ok(Self { child: node.spawn(command.stdin(Stdio::piped()).stdout(File::create(&output)?))?, output })
    }

    /// Runs a shell command on a terminal of 80 by 24.
    fn on_terminal(lab: &Lab, node: &Node<'_>, name: &str, shell: &str) -> Result<Self> {
        let shell = format!("stty cols 80 rows 24; {shell}");
        Self::start(lab, node, name, &["script", "-qfec", &shell, "/dev/null"])
    }

    fn text(&self) -> Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(&self.output)?).into_owned())
    }

    /// Waits until the last page that `mon` has written to a pipe has these parts.
    fn shows(&self, parts: &[&str]) -> Result<()> {
        wait("mon shows it", || has(self.text()?.trim_end().rsplit("\n\n").next().unwrap_or_default(), parts))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn node_stops(ctx: &mut Ctx) -> Result<()> {
    let lab = site(ctx)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    let mon = Background::start(&lab, &n1, "mon", &["ringbeat", "mon"])?;
    let json = Background::start(&lab, &n1, "json", &["ringbeat", "mon", "-o", "json"])?;
    let healthy =
        ["3 of 3 nodes online, 2 of 2 resources running", "Group site:", "log service started on n1, n2, n3"];
    mon.shows(&healthy)?;
    mon.shows(&["web service started on n3"])?;
    // A machine that refuses real-time scheduling has a warning of its own.
    check_says(&n1, i32::from(!status(&n1)?.warnings.is_empty()), &healthy)?;

    ctx.step("n3 shuts down");
    n3.stop(Duration::from_secs(30))?;
    mon.shows(&["WARNING: cluster lab, 2 of 3 nodes online, 2 of 2", "node offline: n3", "n3 offline"])?;
    mon.shows(&[&format!("web service started on {}", runs_on(&n1, "web")?.concat())])?;
    check_says(&n1, 1, &["n3 offline"])?;
    check_says(&n3, 3, &["UNKNOWN: the daemon is not running"])?;
    wait("the JSON stream has it", || {
        let last: serde_json::Value = serde_json::from_str(json.text()?.lines().last().unwrap_or_default())?;
        Ok(last["nodes"][2]["state"] == "offline" && last["health"] == "warning")
    })?;

    ctx.step("the daemon under mon restarts");
    n3.start(&StartOptions::default())?;
    mon.shows(&healthy)?;
    n1.stop(Duration::from_secs(30))?;
    mon.shows(&["UNKNOWN", "Reconnecting"])?;
    n1.start(&StartOptions::default())?;
    mon.shows(&healthy)?;
    ensure!(!mon.text()?.contains('\x1b') && !json.text()?.contains(SECRET), "{}", mon.text()?);

    for (environment, is_coloured) in [("", true), ("NO_COLOR=1", false)] {
        let terminal =
            Background::on_terminal(&lab, &n1, "terminal", &format!("{environment} ringbeat mon"))?;
        wait("a page is drawn", || has(&terminal.text()?, &["\x1b[?1049h", "Resources:"]))?;
        ensure!(terminal.text()?.contains("\x1b[38;5;2") == is_coloured, "{:?}", terminal.text()?);
    }
    drop((mon, json));
    lab.down()
}

fn failures_and_fencing(ctx: &mut Ctx) -> Result<()> {
    let script = "case $1 in\nstart) [ -e /run/full ] && { printf 'ocf-exit-reason:disk \\033[2Jfull\\n' >&2; exit 1; }; \
                  touch /run/db;;\nstop) rm -f /run/db;;\nmonitor) [ -e /run/db ] || exit 7;;\nesac\nexit 0\n";
    let agent = Agent::new(ctx, script)?;
    let lab = cluster(ctx, str::to_owned)?;
    let (n1, fence) = (lab.node("n1")?, Fence::new(&lab)?);
    let desired = format!(
        "[[resource]]\nname = 'db'\nkind = 'ocf'\nagent = '{}'\n[[location]]\nname = 'db-on-n3'\nresource = 'db'\n\
         node = 'n3'\nscore = 100\n[[fence_device]]\nname = 'pdu'\nagent = '{}'\nparameters = {{ password = '{SECRET}' }}\n",
        agent.name(),
        fence.agent().display()
    );
    apply(&n1, &desired)?;
    wait("db runs", || Ok(runs_on(&n1, "db")? == ["n3"] && is_at_rest(&n1)?))?;
    for name in ["n1", "n2"] {
        fs::write(lab.node(name)?.root()?.join("run/full"), "")?;
    }
    fence.hold("n3")?;
    lab.cut(&Cut::node("n3"))?;
    check_says(
        &n1,
        2,
        &["resource not running: db", "fencing pending: n3", "n3 lost", "lost on n3", "n3: pending"],
    )?;
    fence.let_go("n3")?;
    check_says(
        &n1,
        2,
        &["n3 fenced", "n3: done", "start of db on n1", "start of db on n2", "exit code 1", "full"],
    )?;
    let metrics = http(&n1, "GET /metrics")?.1;
    has(
        &metrics,
        &["ringbeat_fencings_total{outcome=\"done\"} 1", "ringbeat_resource_running{resource=\"db\"} 0"],
    )?;
    ensure!(
        !(metrics + &command(&n1, &["mon", "-1", "-o", "json"])?.1).contains(SECRET),
        Broken("the password is shown".to_owned())
    );
    let saved: &str = "umask 022; ringbeat config show >/run/saved; stat -c %a /run/saved";
    ensure!(
        n1.output("sh", &["-c", saved])?.stdout == b"600\n",
        Broken("others can read the password".to_owned())
    );
    drop(fence);
    lab.down()
}

fn witness_and_no_quorum(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, |text| text.replace("name = \"n2\"", "name = \"n2\"\nwitness = true"))?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    apply(&n1, SITE)?;
    wait("web runs", || Ok(runs_on(&n1, "web")? == ["n3"]))?;
    let code = i32::from(!status(&n2)?.warnings.is_empty());
    check_says(&n2, code, &["3 of 3 nodes online", "n2 online (witness)", "not known on a witness"])?;
    ensure!(http(&n2, "GET /readyz")?.0 == 200, "the witness is not ready");

    lab.cut(&Cut::node("n1"))?;
    let last_known = ["CRITICAL", "no quorum: 1 of 3 votes", "Resources (last known state)", "Group site:"];
    check_says(&n1, 2, &last_known)?;
    ctx.step("after a restart, only its disk has the configuration");
    restart(&n1)?;
    check_says(&n1, 2, &last_known)?;
    check_says(&n1, 2, &["web service unknown", "n3 unseen"])?;
    ensure!(http(&n1, "GET /readyz")? == (503, "no quorum\n".to_owned()), "ready without quorum");
    ensure!(http(&n1, "GET /healthz")?.0 == 200, "not healthy without quorum");
    lab.down()
}

/// The work of the real-time threads is the number of distinct snapshots.
fn clients_share(ctx: &mut Ctx) -> Result<()> {
    let lab = site(ctx)?;
    let n1 = lab.node("n1")?;
    let (start, events_before) = (Instant::now(), client(&n1)?.stats()?.events_told);
    let poll = || -> Result<Vec<u64>> {
        let mut client = client(&n1)?;
        (0..20)
            .map(|_| Ok(client.snapshot()?.time_ms))
            .inspect(|_| thread::sleep(Duration::from_millis(100)))
            .collect()
    };
    let times: Result<Vec<Vec<u64>>> = thread::scope(|scope| {
        let clients: Vec<_> = (0..10).map(|_| scope.spawn(poll)).collect();
        clients.into_iter().map(|client| client.join().ok().context("a client panicked")?).collect()
    });
    let taken = times?.into_iter().flatten().collect::<BTreeSet<u64>>().len() as u64;
    let allowed = start.elapsed().as_secs() + 2 + (client(&n1)?.stats()?.events_told - events_before);
    ensure!((2..=allowed).contains(&taken), "200 requests took {taken} snapshots; {allowed} are allowed");

    // A cached snapshot must not hide a change.
    client(&n1)?.snapshot()?;
    apply(&n1, &format!("{SITE}[[node]]\nname = 'n2'\nstandby = true\n"))?;
    let snapshot = client(&n1)?.snapshot()?;
    ensure!(
        snapshot.nodes[1].standby && snapshot.nodes[1].state == MemberState::Online,
        "{:?}",
        snapshot.nodes
    );
    ensure!(snapshot.health >= HealthLevel::Warning, "{:?}", snapshot.problems);
    lab.down()
}

/// Runs promtool, which must succeed.
fn promtool(args: &[&str], input: &str) -> Result<()> {
    let unpacked = program("ringbeat")?.with_file_name("../tools/promtool");
    let mut command = if unpacked.exists() { Command::new(unpacked) } else { Command::new("promtool") };
    let child =
        command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.map_err(|_| Skip("promtool is missing; run `cargo xtask setup`".to_owned()))?;
    child.stdin.take().context("no standard input")?.write_all(input.as_bytes())?;
    let output = child.wait_with_output()?;
    ensure!(
        output.status.success(),
        "promtool {args:?}: {}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );
    Ok(())
}

fn metrics(ctx: &mut Ctx) -> Result<()> {
    let lab = site(ctx)?;
    let n1 = lab.node("n1")?;
    ensure!(http(&n1, "GET /readyz")? == (200, "ok\n".to_owned()), "not ready");
    lab.crash("n3")?;
    // The status keeps the instance on the lost node.
    let holder = || Ok(runs_on(&n1, "web")?.into_iter().find(|node| node != "n3"));
    wait("web has moved", || holder().map(|holder| holder.is_some()))?;
    let holder = holder()?.context("web has stopped")?;
    let active = format!(
        "ha_cluster_pacemaker_resources{{node=\"{holder}\",resource=\"web\",role=\"started\",managed=\"true\",\
         status=\"active\",agent=\"service\",group=\"site\",clone=\"\"}} 1\n"
    );
    let wanted = [
        &active,
        "ringbeat_health 1\n",
        "ringbeat_resource_ok{resource=\"web\"} 1\n",
        "ringbeat_resource_failovers_total{resource=\"web\"} 1\n",
        "ringbeat_resource_failovers_total{resource=\"log\"} 0\n",
        "ringbeat_resource_ok{resource=\"log\"} 1\n",
        "ringbeat_peer_up{link=\"1\",peer=\"n3\"} 0\n",
        "\nringbeat_lease_margin_seconds 0.0",
        "ha_cluster_corosync_quorum_votes{type=\"total_votes\"} 2\n",
        "ha_cluster_pacemaker_nodes{node=\"n3\",type=\"member\",status=\"online\"} 0\n",
    ];
    wait("HTTP has the failover", || has(&http(&n1, "GET /metrics")?.1, &wanted))?;
    wait("the command has it", || has(&command(&n1, &["metrics"])?.1, &wanted))?;
    let text = http(&n1, "GET /metrics")?.1;
    let value = |series: &str| -> Result<f64> {
        Ok(text
            .lines()
            .find_map(|line| line.strip_prefix(series))
            .context(series.to_owned())?
            .trim()
            .parse()?)
    };
    // The profile's deadline is 20 ms.
    let detections = value("ringbeat_detection_seconds_count{event=\"peer_down\"}")?;
    let latency = value("ringbeat_detection_seconds_sum{event=\"peer_down\"}")? / detections;
    ensure!((0.02..5.0).contains(&latency), "{detections} detections took {latency} s each");
    ensure!(value("ringbeat_round_trip_seconds_count{link=\"0\",peer=\"n2\"}")? > 0.0, "no round trips");
    ensure!(value("ringbeat_view_changes_total ")? >= 2.0 && !text.contains(SECRET), "{text}");
    promtool(&["check", "metrics"], &text)?;
    lab.down()
}

fn http_limits(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, str::to_owned)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    for (request, status) in
        [("POST /metrics", 405), ("DELETE /healthz", 405), ("GET /", 404), ("HEAD /healthz", 200)]
    {
        ensure!(http(&n1, request)?.0 == status, "{request} did not get {status}");
    }
    let long = http(&n1, &format!("GET /healthz?{}", "a".repeat(20_000)));
    ensure!(!matches!(long, Ok((200, _))), "an oversized request was served");

    ctx.step("idle connections are closed, and delay nothing else");
    let mut idle = (0..100).map(|_| connect_http(&n1)).collect::<Result<Vec<_>>>()?;
    client(&n1)?.snapshot()?;
    let asked = std::time::Instant::now();
    ensure!(http(&n1, "GET /healthz")?.0 == 200, "no answer behind idle connections");
    ensure!(asked.elapsed() < Duration::from_secs(2), "the answer took {:?}", asked.elapsed());
    idle[0].read_to_end(&mut Vec::new()).context("an idle connection stays open")?;

    ctx.step("a port that is in use costs only the endpoint");
    n2.stop(Duration::from_secs(30))?;
    let taken = n2.in_network(|| std::net::TcpListener::bind("127.0.0.1:9664"))??;
    n2.start(&StartOptions::default())?;
    check_says(&n2, 1, &["3 of 3 nodes online", "cannot listen on 127.0.0.1:9664"])?;
    drop(taken);

    configure(&n2, |text| text.split("[http]").next().unwrap_or_default().to_owned())?;
    restart(&n2)?;
    ensure!(connect_http(&n2).is_err(), "it listens without [http]");
    lab.down()
}

/// The shipped alert rules pass their tests, and the dashboard's queries parse.
fn rules(_: &mut Ctx) -> Result<()> {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/monitoring");
    promtool(&["test", "rules", &format!("{folder}/ringbeat-alerts-test.yml")], "")?;
    let dashboard = fs::read_to_string(format!("{folder}/ringbeat-dashboard.json"))?;
    let dashboard: serde_json::Value =
        serde_json::from_str(&dashboard.replace("$__rate_interval", "1m").replace("$__range", "1h"))?;
    let panels = dashboard["panels"].as_array().context("no panels")?;
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten().enumerate();
    let rules: Vec<_> = targets
        .map(|(at, it)| serde_json::json!({ "record": format!("query{at}"), "expr": it["expr"] }))
        .collect();
    ensure!(rules.len() >= panels.len(), "a panel has no query");
    promtool(
        &["check", "rules", "/dev/stdin"],
        &serde_json::json!({ "groups": [{ "name": "all", "rules": rules }] }).to_string(),
    )
}

/// It draws, and restores the terminal however it ends.
fn top(ctx: &mut Ctx) -> Result<()> {
    let lab = site(ctx)?;
    let n1 = lab.node("n1")?;
    let (code, text) = command(&n1, &["top"])?;
    ensure!(code == 1 && text.contains("needs a terminal"), "{code}: {text}");
    let shell = "before=$(stty -g); sh -c 'echo $$ >/run/top.pid; exec ringbeat top'; echo \"ended $?\"; \
                 [ $before = $(stty -g) ] && echo restored";
    for (signal, ended) in [(None, "ended 0"), (Some("TERM"), "ended 143"), (Some("HUP"), "ended 129")] {
        let mut top = Background::on_terminal(&lab, &n1, "top", shell)?;
        wait("it draws", || has(&top.text()?, &["\x1b[?1049h", "site/web", "MARGIN"]))?;
        match signal {
            None => top.child.stdin.as_mut().context("no standard input")?.write_all(b"\tjq")?,
            Some(signal) => drop(n1.output("sh", &["-c", &format!("kill -{signal} $(cat /run/top.pid)")])?),
        }
        wait("it has ended", || has(&top.text()?, &["\x1b[?1049l", "\x1b[?25h", ended, "restored"]))?;
    }
    lab.down()
}
