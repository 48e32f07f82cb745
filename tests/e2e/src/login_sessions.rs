//! Servers that are started through `su` or `runuser` stay in their resource's cgroup, on nodes with logind.

use std::{fmt::Write as _, fs, os::unix::fs::PermissionsExt as _, path::Path, time::Duration};

use anyhow::{Result, ensure};
use ringbeat_lab::{Lab, LabSpec, Node, bench::failover::services::apply};

use crate::{
    Broken, Ctx, PACKAGES, Skip, Test,
    support::{
        commands::{command, output, prints, shell},
        expect::{all_up, wait, wait_for},
        resources::{Agent, LONG, holder, is_at_rest, runs_on},
        systemd::{SUSE_PAM, servers, write_unit},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "login_sessions/switches_of_user", needs: PACKAGES, timeout: LONG, run: switches_of_user },
    Test { name: "login_sessions/redis", needs: PACKAGES, timeout: LONG, run: redis },
];

/// The ways in which scripts run `$server` as another user, each with a resource name.
const SWITCHES: [(&str, &str); 9] = [
    ("su", r#"su daemon -s /bin/sh -c "$server""#),
    ("su-login", r#"su - daemon -s /bin/sh -c "$server""#),
    ("su-input", r#"echo "$server" | su -s /bin/sh - daemon"#),
    ("su-preserving", r#"su -m -s /bin/sh daemon -c "$server""#),
    ("su-absolute", r#"/bin/su -l -s /bin/sh daemon -c "$server""#),
    ("su-own-path", r#"PATH=/sbin:/usr/sbin:/bin:/usr/bin; su daemon -s /bin/sh -c "$server""#),
    ("runuser", r#"runuser daemon -s /bin/sh -c "$server""#),
    ("runuser-login", r#"/sbin/runuser -l daemon -s /bin/sh -c "$server""#),
    ("runuser-user", r#"runuser -u daemon -- sh -c "$server""#),
];
/// What pam_limits gives that user.
const OPEN_FILES: u32 = 777;

/// The body of an OCF agent or init script, whose server writes its PID to /run/servers/NAME.
fn script(name: &str, switch: &str) -> String {
    format!(
        r#"file=/run/servers/{name}
server="setsid sleep infinity >/dev/null 2>&1 & echo \$! > $file"
case $1 in
start) {switch} ;;
stop) [ ! -e $file ] || kill $(cat $file); rm -f $file ;;
monitor) [ -e $file ] || exit 7 ;;
status) [ -e $file ] || exit 3 ;;
*) exit 3 ;;
esac
"#
    )
}

fn write_init_script(path: &Path, body: &str) -> Result<()> {
    fs::write(path, format!("#!/bin/sh\n{body}"))?;
    Ok(fs::set_permissions(path, fs::Permissions::from_mode(0o755))?)
}

/// A file below /proc of the server of this resource.
fn of_server(node: &Node<'_>, name: &str, file: &str) -> Result<String> {
    let list = node.root()?.join("run/servers").join(name);
    wait(&format!("{name} has a server"), || Ok(fs::read_to_string(&list)?.ends_with('\n')))?;
    output(node, &format!("cat /proc/$(cat /run/servers/{name})/{file}"))
}

fn switches_of_user(ctx: &mut Ctx) -> Result<()> {
    let lab: Lab = ctx.running(LabSpec { nodes: 1, ..servers(ctx)? })?;
    let node = lab.node("n1")?;
    let limit: String = format!("echo 'daemon - nofile {OPEN_FILES}' >> /etc/security/limits.conf");
    shell(&node, &format!("mkdir -m 1777 /run/servers && {limit} && {SUSE_PAM}"))?;

    // An agent for each switch, and each other kind of resource with one.
    let (mut desired, mut agents): (String, Vec<Agent>) = (String::new(), Vec::new());
    let mut add = |name: &str, keys: String| writeln!(desired, "[[resource]]\nname = '{name}'\n{keys}");
    for (name, switch) in SWITCHES {
        let agent = Agent::new(ctx, &script(name, switch))?;
        add(name, format!("kind = 'ocf'\nagent = '{}'", agent.name()))?;
        agents.push(agent);
    }
    let leased = Agent::new(ctx, &script("leased", SWITCHES[0].1))?;
    let clone: &str = "[[clone]]\nname = 'all'\nof = 'leased'\npromotable = true";
    add(
        "leased",
        format!("kind = 'ocf'\nagent = '{}'\nmeta = {{ fence = 'lease' }}\n{clone}", leased.name()),
    )?;
    let init_script = lab.dir().join("init-script");
    write_init_script(&init_script, &script("lsb", SWITCHES[4].1))?;
    add("lsb", format!("kind = 'lsb'\nagent = {init_script:?}"))?;
    let foreground = |name: &str| {
        let path = lab.dir().join(name);
        let server: String = format!("echo $$ > /run/servers/{name}; exec sleep infinity");
        write_init_script(&path, &format!("exec su - daemon -s /bin/sh -c '{server}'\n")).map(|()| path)
    };
    add("service", format!("kind = 'service'\nparameters = {{ command = [{:?}] }}", foreground("service")?))?;
    write_unit(&node, "server.service", &format!("[Service]\nExecStart={:?}", foreground("unit")?))?;
    add("unit", "kind = 'systemd'\nagent = 'server'\nmeta = { fence = 'lease' }".to_owned())?;
    apply(&node, &desired)?;

    for name in SWITCHES.map(|(name, _)| name).into_iter().chain(["leased", "lsb", "service", "unit"]) {
        let cgroup: String = of_server(&node, name, "cgroup")?;
        let own: String =
            if name == "unit" { "/server.service".into() } else { format!("/{name}.resource/") };
        ensure!(cgroup.contains(&own), Broken(format!("the server of {name} has left its cgroup: {cgroup}")));
        let limits: String = of_server(&node, name, "limits")?;
        let open_files: &str = limits.lines().find(|line| line.contains("open files")).unwrap_or_default();
        ensure!(open_files.contains(&format!(" {OPEN_FILES} ")), "{name} lacks pam_limits: {open_files}");
    }
    ensure!(of_server(&node, "leased", "cgroup")?.contains("/leased/"), "the server is outside the gate");
    let login: String = of_server(&node, "su-login", "environ")?;
    ensure!(login.contains("LOGNAME=daemon") && !login.contains("OCF_"), "no login environment: {login}");
    ensure!(!command(&node, &["doctor"])?.1.contains("login session"), "doctor reports a session");

    ctx.step("an agent clears its environment, so its server is in a session");
    let agent = Agent::new(ctx, &script("cleared", r#"env -i su daemon -s /bin/sh -c "$server""#))?;
    apply(
        &node,
        &format!("{desired}[[resource]]\nname = 'cleared'\nkind = 'ocf'\nagent = '{}'", agent.name()),
    )?;
    ensure!(of_server(&node, "cleared", "cgroup")?.contains("/session-"), "this node's su opens no session");
    prints(&node, "doctor", &["sessions: warning: ", "su has moved sleep (pid "])?;
    lab.down()
}

/// Debian's agent starts Redis with `su`. The server's death is noticed at once, and a reboot stops it in order.
fn redis(ctx: &mut Ctx) -> Result<()> {
    ensure!(Path::new("/usr/bin/redis-server").exists(), Skip("redis-server is missing".to_owned()));
    let lab: Lab = ctx.running(servers(ctx)?)?;
    all_up(&lab)?;
    for node in lab.nodes() {
        shell(
            &node,
            "install -d -o redis /run/redis && printf 'save \"\"\\ndir /run/redis\\n' > /run/redis.conf",
        )?;
    }
    // An application that needs the database for its stop, which takes a while.
    let (application, last_answer) = (lab.dir().join("application"), lab.dir().join("last-answer"));
    let stop: String = format!("sleep 1; redis-cli ping > {last_answer:?}; rm -f /run/application");
    let actions: String =
        format!("start) touch /run/application ;; stop) {stop} ;; *) [ -e /run/application ] || exit 3 ;;");
    write_init_script(&application, &format!("case $1 in {actions} esac\n"))?;
    let database: &str = "[[resource]]
        name = 'db'
        kind = 'ocf'
        agent = 'heartbeat:redis'
        parameters = { config = '/run/redis.conf' }
        meta = { fence = 'none' }
        operations = [{ action = 'monitor', interval_ms = 600000 }]";
    apply(&lab.node("n1")?, database)?;
    let (first, other) = holder(&lab, "db")?;
    let (node, other) = (lab.node(&first)?, lab.node(&other)?);
    let server = || output(&node, "redis-cli info server | grep process_id | tr -dc 0-9");
    wait("Redis answers", || Ok(!server()?.is_empty() && is_at_rest(&node)?))?;

    ctx.step("the server dies, long before its next monitor");
    let killed: String = server()?;
    shell(&node, &format!("kill -KILL {killed}"))?;
    wait("another server answers", || Ok(!["", &killed].contains(&server()?.as_str())))?;

    ctx.step("its node is rebooted");
    let dependent: String = format!(
        "[[resource]]\nname = 'app'\nkind = 'lsb'\nagent = {application:?}\n\
         [[group]]\nname = 'all'\nmembers = ['db', 'app']"
    );
    apply(&node, &format!("defaults.resource_stickiness = 100\n{database}\n{dependent}"))?;
    wait("the application runs", || Ok(runs_on(&node, "app")? == [first.as_str()] && is_at_rest(&node)?))?;
    node.shut_down()?;
    let answer: String = fs::read_to_string(last_answer)?;
    ensure!(answer == "PONG\n", "Redis was stopped before the application, which got {answer:?}");
    let has_moved = || Ok(runs_on(&other, "app")?.iter().any(|name| *name != first));
    wait_for(Duration::from_secs(30), "both run on another node", has_moved)?;
    lab.down()
}
