//! A member of the group `ringbeat` sees the cluster without its secrets, and changes nothing.

use anyhow::{Result, ensure};
use ringbeat_lab::{Lab, LabSpec, Node, StartOptions, bench::failover::services::apply};

use crate::{
    ALL, Ctx, Test,
    support::{commands::ringbeat, expect::wait, floating_ip::LONG, node_config::is_done},
};

pub(super) const TESTS: &[Test] = &[Test { name: "read_only/group", needs: ALL, timeout: LONG, run: group }];

/// Gives the node its own /etc/group, and a copy of the command, because the workspace may be closed to others.
const PREPARE: &str = r#"{ echo ringbeat:x:4242:; cat /etc/group; } >/run/group && mount --bind /run/group /etc/group &&
install -m 755 "$(command -v ringbeat)" /run/ringbeat-copy && mkdir -p /run/ringbeat && chmod 0711 /run/ringbeat"#;
const CONFIGURATION: &str = r#"# the old password was s3cr0
[[resource]]
name = "web"
kind = "service"
parameters = { command = ["/bin/sleep", "1000"], environment = ["TOKEN=s3cr1"] }
[[resource]]
name = "leaky"
kind = "service"
parameters = { command = ["/bin/sh", "-c", "echo bad login $PW; sleep 0.1; exit 1"], environment = ["PW=s3cr2"] }
meta = { migration_threshold = 1 }
"#;

fn as_user(node: &Node<'_>, group: u32, line: &str) -> Result<String> {
    let line = format!("--reuid=65534 --regid=65534 --groups={group} /run/ringbeat-copy {line}");
    let output = node.output("setpriv", &line.split(' ').collect::<Vec<_>>())?;
    Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn group(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(LabSpec { profile: "lan".to_owned(), ..ctx.spec() })?;
    let n1 = lab.node("n1")?;
    let prepared = n1.output("sh", &["-c", PREPARE])?;
    ensure!(prepared.status.success(), "{prepared:?}");
    lab.nodes().try_for_each(|node| node.start(&StartOptions::default()).map(drop))?;
    is_done(&lab, &["n1", "n2", "n3"], 3)?;
    apply(&n1, CONFIGURATION)?;
    ringbeat(&n1, "attribute set rack=east token=s3cr3", 0)?;
    wait("the failure is shown", || Ok(as_user(&n1, 4242, "resources")?.contains("bad login (hidden)")))?;
    let before = ringbeat(&n1, "config show", 0)?;

    ctx.step("reading works, and shows no secret");
    for (line, words) in [
        ("mon -1", "web"),
        ("-o json mon -1", "leaky"),
        ("status", "quorate: yes"),
        ("node", "online"),
        ("attribute", "east"),
        ("metrics", "ringbeat_"),
        ("-o json events", "config_changed"),
        ("why leaky", "As recorded on n1, n2, n3"),
        ("explain web", "n3"),
        ("resource is-here leaky", "no: leaky is "),
        ("simulate failover --kill n1", "web: n"),
        ("doctor", "config: ok"),
        ("config show", "(hidden)"),
        ("-o json config history", "attribute"),
    ] {
        let text = as_user(&n1, 4242, line)?;
        let is_clean = !["s3cr", "denied", "cannot parse"].iter().any(|word| text.contains(word));
        ensure!(text.contains(words) && is_clean, "`{line}`: {text}");
    }

    ctx.step("changes and other users are refused");
    for line in [
        "resource disable web --force",
        "resource cleanup",
        "resource reload web",
        "node standby n1",
        "attribute set a=b --until-restart",
        "handover",
        "reload",
    ] {
        let text = as_user(&n1, 4242, line)?;
        ensure!(text.contains("has read-only access"), "`{line}`: {text}");
    }
    ensure!(as_user(&n1, 4243, "status")?.contains("permission denied"), "another group has access");
    ensure!(before.contains("s3cr1") && ringbeat(&n1, "config show", 0)? == before, "{before}");
    lab.down()
}
