//! `ringbeat resource reload` reaches resources on all nodes, and restarts none.

use std::{fs, os::unix::fs::PermissionsExt as _};

use anyhow::{Result, ensure};
use ringbeat_lab::{LabSpec, bench::failover::services::apply};

use crate::{
    Ctx, PACKAGES, Test,
    support::{commands::ringbeat, expect::wait, floating_ip::LONG, node_config::is_done},
};

pub(super) const TESTS: &[Test] =
    &[Test { name: "resource_reload/kinds", needs: PACKAGES, timeout: LONG, run: kinds }];

const CONFIGURATION: &str = r#"
clone = [{ name = "webs", of = "web" }, { name = "dummies", of = "dummy" }]
resource = [
    { name = "web", kind = "service", parameters = { command = ["FOLDER/script", "serve"] } },
    { name = "plain", kind = "service", parameters = { command = ["/bin/sleep", "1000"] } },
    { name = "dummy", kind = "ocf", agent = "heartbeat:Dummy" },
    { name = "init", kind = "lsb", agent = "FOLDER/script" },
]
"#;
const SCRIPT: &str = r#"#!/bin/sh
note() { echo "$1 $(uname -n)" >>"$0.log"; }
case $1 in
serve) trap 'note HUP' HUP; trap 'note USR2' USR2; note ready; while :; do sleep 1000 & wait; done ;;
start) touch /run/started ;;
stop) rm -f /run/started ;;
status) [ -e /run/started ] || exit 3 ;;
reload) [ ! -e "$0.hangs" ] || { note hangs; sleep 1000; }; echo 'syntax error' >&2; exit 1 ;;
esac
"#;

fn kinds(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { profile: "wan".to_owned(), ..ctx.spec() })?;
    is_done(&lab, &["n1", "n2", "n3"], 3)?;
    let (n1, script) = (lab.node("n1")?, lab.dir().join("script"));
    fs::write(&script, SCRIPT)?;
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
    apply(&n1, &CONFIGURATION.replace("FOLDER", &lab.dir().to_string_lossy()))?;
    ringbeat(&n1, "resource enable webs --wait 30", 0)?;
    let count = |words: &str| {
        fs::read_to_string(script.with_extension("log")).unwrap_or_default().matches(words).count()
    };
    wait("the services are ready", || Ok(count("ready") == 3))?;
    for (line, code, words) in [
        ("webs", 0, "on n3: reloaded"),
        ("web --node n2 --signal USR2", 0, "on n2: reloaded"),
        ("dummy", 0, "on n2: reloaded"),
        ("plain", 5, "no handler for SIGHUP"),
        ("init", 5, "not reloaded: syntax error"),
        ("other", 1, "there is no resource"),
    ] {
        let text = ringbeat(&n1, &format!("resource reload {line}"), code)?;
        ensure!(text.contains(words), "`{line}`: {text}");
    }
    wait("the signals arrive", || Ok(["HUP", "USR2", "USR2 n2", "ready"].map(count) == [3, 1, 1, 3]))?;
    let events = ringbeat(&n1, "events", 0)?;
    ensure!(!events.contains("resource_stopped") && !events.contains("resource_failed"), "{events}");

    ctx.step("a stop does not wait for a reload that hangs");
    fs::write(script.with_extension("hangs"), "")?;
    n1.output("sh", &["-c", "ringbeat resource reload init >/dev/null 2>&1 &"])?;
    wait("the reload hangs", || Ok(count("hangs") == 1))?;
    ringbeat(&n1, "resource disable init --wait=10s", 0)?;
    ringbeat(&n1, "resource reload init", 1)?;
    lab.down()
}
