//! `doctor` finds problems anywhere in the cluster, and `report` packs them without secrets.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Cut, Node};

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        commands::{command, shell},
        expect::wait_for,
        node_config::{all_quorate, configure, restart},
        resources::LONG,
        sample_service::{WEB, web_on_n1},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "doctor/other_nodes", needs: ALL, timeout: LONG, run: other_nodes },
    Test { name: "doctor/report", needs: ALL, timeout: LONG, run: report },
];

/// Waits until `doctor` exits with this code and prints all these lines, each with advice unless it is ok.
fn finds(node: &Node<'_>, code: i32, parts: &[&str]) -> Result<()> {
    let fits = |(found, text): (i32, String)| {
        let lines: Vec<&str> = text.lines().chain([""]).collect();
        let has = |part: &&str| {
            lines.windows(2).any(|pair| {
                pair[0].contains(part) && (part.contains(": ok: ") || pair[1].starts_with("  help: "))
            })
        };
        found == code && parts.iter().all(has)
    };
    wait_for(LONG / 6, &format!("doctor finds {parts:?}"), || Ok(fits(command(node, &["doctor"])?)))
        .with_context(|| format!("{:?}", command(node, &["doctor"])))
}

fn other_nodes(ctx: &mut Ctx) -> Result<()> {
    let lab = web_on_n1(ctx, WEB)?;
    let (n2, n3) = (lab.node("n2")?, lab.node("n3")?);
    finds(&n2, 0, &["nodes: ok: all 3 are online", "resources: ok: ", "settings: ok: equal (3 checked)"])?;

    ctx.step("a link between two other nodes");
    lab.cut(&Cut::node("n3").peer("n1").link(1))?;
    finds(&n2, 0, &["links: warning: no heartbeats on link 1 between: n1 - n3"])?;
    lab.heal(None)?;

    ctx.step("a node that is cut off suspects itself");
    lab.cut(&Cut::node("n3"))?;
    finds(&n3, 1, &["nodes: bad: this node hears no peer"])?;
    ensure!(!command(&n2, &["doctor"])?.1.contains("hears no peer"), "n2 suspects itself");
    lab.heal(None)?;
    all_quorate(&lab)?;

    ctx.step("a setting that differs");
    configure(&n3, |text| text.replacen("[[link]]", "[ring]\nlink_mode = \"active\"\n\n[[link]]", 1))?;
    restart(&n3)?;
    all_quorate(&lab)?;
    finds(&n2, 0, &["settings: warning: the nodes differ: on n1, n2: "])?;

    ctx.step("a dead node, and a resource that can run nowhere else");
    for node in ["n2", "n3"] {
        ensure!(command(&n2, &["resource", "ban", "web", node])?.0 == 0, "web is not banned from {node}");
    }
    finds(&n2, 0, &["placement: warning: a ban keeps web off n3"])?;
    lab.crash("n1")?;
    finds(&n2, 1, &["nodes: bad: n1 is down", "resources: bad: resource not running: web"])?;
    lab.down()
}

fn report(ctx: &mut Ctx) -> Result<()> {
    let secret = "Tr0ub4dor";
    let failing = format!(
        "{WEB}# was {secret}0\n[[resource]]\nname = \"db\"\nkind = \"service\"\n\
         parameters = {{ command = [\"/bin/sh\", \"-c\", \"echo cannot log in with $DB_PASSWORD; exit 3\"], \
         environment = [\"DB_PASSWORD={secret}\"] }}\n"
    );
    let lab = web_on_n1(ctx, &failing)?;
    let n2 = lab.node("n2")?;
    wait_for(LONG / 6, "the failure quotes the password", || {
        Ok(command(&n2, &["resources"])?.1.contains(secret))
    })?;
    let (code, text) = command(&n2, &["report", "/run/report.tar.gz"])?;
    ensure!(code == 0, "{text}");
    ensure!(command(&n2, &["report", "/run/report.tar.gz"])?.0 == 1, "an existing file was overwritten");
    shell(&n2, "mkdir /run/report && tar -xzf /run/report.tar.gz -C /run/report --strip-components=1")?;
    let (directory, key) = (n2.root()?.join("run/report"), fs::read(n2.etc().join("authkey"))?);
    for entry in fs::read_dir(&directory)? {
        let (path, bytes) = entry.and_then(|entry| Ok((entry.path(), fs::read(entry.path())?)))?;
        for secret in [secret.as_bytes(), &key[..16]] {
            ensure!(
                !bytes.windows(secret.len()).any(|window| window == secret),
                Broken(format!("{} has a secret", path.display()))
            );
        }
    }
    for (file, part) in [
        ("snapshot.json", "cannot log in with (hidden)"),
        ("cluster.toml", "name = \"db\""),
        ("ringbeat.toml", "hb0"),
        ("events.txt", "web started on n1"),
        ("doctor.txt", "all 3 are online"),
    ] {
        let text = fs::read_to_string(directory.join(file))?;
        ensure!(text.contains(part), "{file} lacks {part:?}: {text}");
    }

    ctx.step("without the daemon, logs are left out");
    n2.stop(LONG)?;
    let (code, text) = command(&n2, &["report", "/run/down.tar.gz"])?;
    ensure!(code == 0 && text.contains("--with-logs"), "{text}");
    shell(
        &n2,
        &format!("tar -tzf /run/down.tar.gz | grep -q doctor.txt && ! zgrep -q {secret} /run/down.tar.gz"),
    )?;
    lab.down()
}
