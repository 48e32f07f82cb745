//! Agents that end with each exit code that OCF knows, with one that it does not know, or never, and flood their output.
//!
//! Whatever they say, the cluster tells what has failed where, tries it on each node, and comes to rest; and a resource that is
//! well is left alone. The same of the program that checks a service. Deliberately not here: what agents are told, and stops that
//! fail (`stops`).

use std::{collections::BTreeSet, fs};

use anyhow::{Result, ensure};
use ringbeat_control::FailoverPhase;
use ringbeat_lab::{LabSpec, Node, bench::failover::services::apply};
use ringbeat_policy::status::Instance;

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        expect::{all_up, client, quiet, wait},
        resources::{Agent, LONG, report},
        sheet::Sheet,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "services/each_exit_code", needs: ALL, timeout: LONG, run: each_exit_code },
    Test { name: "services/checked_by_a_program", needs: ALL, timeout: LONG, run: checked_by_a_program },
];

/// All but 0, and one that is none.
const CODES: [&str; 12] = ["1", "2", "3", "4", "5", "6", "7", "8", "9", "190", "191", "42"];
/// Those that say that it runs: promoted, or about to fail.
const WELL: [&str; 3] = ["8", "190", "191"];
/// In place of a code: it writes without end.
const FLOOD: &str = "flood";

/// It is well but for one action, `at`, which ends with `code`.
const SCRIPT: &str = r#"
state="$folder/$OCF_RESOURCE_INSTANCE.$OCF_RESKEY_CRM_meta_on_node.up"
case "$1" in
start) touch "$state" ;;
stop) rm -f "$state" ;;
monitor) [ -e "$state" ] || exit 7 ;;
esac
[ "$1" = "$OCF_RESKEY_at" ] || exit 0
[ "$OCF_RESKEY_code" != flood ] || exec yes
echo "it says $OCF_RESKEY_code" >&2
exit "$OCF_RESKEY_code"
"#;

/// One whose start ends with this code, and one whose monitor does.
fn odd(agent: &Agent, code: &str) -> String {
    let (agent, timeout_ms) = (agent.name(), if code == FLOOD { 500 } else { 20_000 });
    let both = ["start", "monitor"].map(|at| {
        format!(
            "[[resource]]\nname = \"{at}-{code}\"\nkind = \"ocf\"\nagent = \"{agent}\"\n\
             parameters = {{ at = \"{at}\", code = \"{code}\" }}\n\
             operations = [{{ action = \"start\", timeout_ms = {timeout_ms} }}, \
             {{ action = \"monitor\", interval_ms = 200, timeout_ms = {timeout_ms} }}]\n"
        )
    });
    both.concat()
}

/// On how many nodes it has failed, and on how many it runs; none as long as something is left to do.
fn outcome(node: &Node<'_>, resource: &str) -> Result<Option<(usize, usize)>> {
    let (report, status) = report(node)?;
    let Some(status) = status.filter(|_| report.standing == FailoverPhase::Idle) else { return Ok(None) };
    let count = |is: fn(&Instance) -> bool| {
        status.instances.iter().filter(|it| it.resource == resource && is(it)).count()
    };
    Ok(Some((count(|it| it.fail_count > 0), count(|it| it.role.is_active()))))
}

fn each_exit_code(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let n1 = lab.node("n1")?;
    let sheet = Sheet::new(&lab, "well")?;
    let (well, agent) =
        (sheet.plain_agent(ctx)?, Agent::new(ctx, &format!("folder={:?}{SCRIPT}", lab.dir()))?);
    let desired = format!(
        "[cluster]\nstonith_enabled = false\n[defaults]\nresource_stickiness = 1\nmigration_threshold = 1\n\
         [[resource]]\nname = \"well\"\nkind = \"ocf\"\nagent = \"{}\"\n\
         operations = [{{ action = \"monitor\", interval_ms = 200 }}]\n",
        well.name()
    );
    apply(&n1, &desired)?;
    wait("the one that is well runs", || Ok(outcome(&n1, "well")? == Some((0, 1))))?;
    let lines = sheet.lines()?;
    for code in CODES.into_iter().chain([FLOOD]) {
        ctx.step(code);
        apply(&n1, &format!("{desired}{}", odd(&agent, code)))?;
        let wanted = match code {
            _ if WELL.contains(&code) => (0, 1),
            // OCF_ERR_CONFIGURED bans it from all nodes at once.
            "6" => (1, 0),
            _ => (lab.nodes().count(), 0),
        };
        let says = if code == FLOOD { "timed out after".to_owned() } else { format!("it says {code}") };
        let names = ["start", "monitor"].map(|at| format!("{at}-{code}"));
        let outcomes = || names.iter().map(|name| outcome(&n1, name)).collect::<Result<Vec<_>>>();
        let what = format!("each has failed on {} nodes, and runs on {}", wanted.0, wanted.1);
        wait(&what, || Ok(outcomes()? == [Some(wanted); 2]))?;
        // The monitors have spoken by then.
        quiet();
        wait(&format!("{what}, and stays so"), || Ok(outcomes()? == [Some(wanted); 2]))?;
        let events = client(&n1)?.events(None, None)?;
        for name in &names {
            let up = lab
                .nodes()
                .filter(|node| lab.dir().join(format!("{name}.{}.up", node.name())).exists())
                .count();
            ensure!(up < 2, Broken(format!("{name} is up on {up} nodes")));
            ensure!(up == wanted.1, "{name} is really up on {up} nodes");
            let told = events.iter().filter(|event| {
                event.kind == "resource_failed"
                    && event.resource.as_ref() == Some(name)
                    && event.text.as_ref().is_some_and(|text| text.contains(&says))
            });
            let told: BTreeSet<_> = told.filter_map(|event| event.node.as_ref()).collect();
            ensure!(told.len() == wanted.0, "{name}: it is told why it failed on {told:?} alone");
        }
    }
    ensure!(sheet.lines()? == lines, "the one that is well was not left alone: {:#?}", sheet.lines()?);
    lab.down()
}

/// A service that its program finds ill is started anew; one that is left alone is not, and then it is told why.
fn checked_by_a_program(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let (n1, file) = (lab.node("n1")?, lab.dir().join("well"));
    let script = format!("test -e {} || {{ echo it lacks a file; exit 1; }}", file.display());
    let desired = |is_managed: bool| {
        format!(
            "[cluster]\nstonith_enabled = false\n[[resource]]\nname = \"web\"\nkind = \"service\"\n\
             meta = {{ is_managed = {is_managed} }}\n\
             parameters = {{ command = [\"/bin/sleep\", \"infinity\"], check_interval_ms = 20, \
             check_patience_ms = 1000, check = [\"/bin/sh\", \"-c\", {script:?}] }}\n"
        )
    };
    let is_told = |kind: &str, text: &str| -> Result<bool> {
        let all =
            lab.nodes().map(|node| Ok(client(&node)?.events(None, None)?)).collect::<Result<Vec<_>>>()?;
        let says = |told: &String| told.contains(text);
        Ok(all.iter().flatten().any(|event| event.kind == kind && event.text.as_ref().is_some_and(says)))
    };
    fs::write(&file, "")?;
    apply(&n1, &desired(true))?;
    wait("it runs", || Ok(outcome(&n1, "web")? == Some((0, 1))))?;
    fs::remove_file(&file)?;
    wait("it is ended", || is_told("service_died", "failed its health check"))?;
    fs::write(&file, "")?;
    apply(&n1, &desired(false))?;
    // Its node may hear of that a little later.
    quiet();
    fs::remove_file(&file)?;
    wait("it is told why it is ill", || is_told("resource_failed", "it lacks a file"))?;
    lab.down()
}
