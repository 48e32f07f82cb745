//! A daemon that finds what the one before it has left: half started, started otherwise, or not wanted any more.
//!
//! Deliberately not here: addresses (`upgrade`).

use std::fs;

use anyhow::{Result, ensure};
use ringbeat_lab::{Lab, LabSpec, ProcessState, StartOptions, bench::failover::services::apply};
use ringbeat_policy::desired::Role;

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        expect::{all_up, quiet, wait},
        node_config::{all_quorate, restart},
        resources::{Agent, LONG, is_at_rest},
        sheet::{Sheet, settled},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "heirs/start_cut_short", needs: ALL, timeout: LONG, run: start_cut_short },
    Test { name: "heirs/changed_meanwhile", needs: ALL, timeout: LONG, run: changed_meanwhile },
    Test { name: "heirs/orphan", needs: ALL, timeout: LONG, run: orphan },
];

fn lab(ctx: &mut Ctx) -> Result<Lab> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    Ok(lab)
}

/// Only n3 may run these. No device can fence it, so the others wait for it.
fn want(lab: &Lab, rest: &str) -> Result<()> {
    let others = "node = [{ name = 'n1', standby = true }, { name = 'n2', standby = true }]";
    apply(&lab.node("n1")?, &format!("{others}\n{rest}")).map(drop)
}

fn runs(lab: &Lab, name: &str) -> Result<()> {
    all_quorate(lab)?;
    wait(&format!("{name} runs"), || Ok(settled(&lab.node("n1")?, name, Role::Started)? == ["n3"]))
}

fn ocf(name: &str, agent: &Agent) -> String {
    format!("[[resource]]\nname = '{name}'\nkind = 'ocf'\nagent = '{}'\n", agent.name())
}

/// A service that has a file of its name from its start until it is stopped in good order, and writes its number there.
fn service(lab: &Lab, name: &str) -> String {
    let file = lab.dir().join(name);
    let script = format!("trap 'rm {0}; exit' TERM; echo $$ > {0}; sleep 1000 & wait", file.display());
    format!(
        "[[resource]]\nname = '{name}'\nkind = 'service'\nmeta = {{ fence = 'required' }}\n\
         parameters = {{ command = ['/bin/sh', '-c', {script:?}], stop_patience_ms = 5000 }}\n"
    )
}

/// What needs the disk waits for a start that has really ended. Once all runs, a new daemon changes nothing.
fn start_cut_short(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let (sheet, web) = (Sheet::new(&lab, "disk")?, lab.dir().join("web"));
    let agent = sheet.plain_agent(ctx)?;
    sheet.hold("start")?;
    let group = "[[group]]\nname = 'all'\nmembers = ['disk', 'web']";
    want(&lab, &format!("{}{}{group}", ocf("disk", &agent), service(&lab, "web")))?;
    sheet.wait(0, "n3 begins start")?;
    restart(&lab.node("n3")?)?;
    wait("something follows", || Ok(web.exists() || sheet.lines()?.len() > 3))?;
    ensure!(!web.exists(), Broken("it runs without its disk".to_owned()));
    sheet.let_go("start")?;
    runs(&lab, "web")?;
    sheet.one_started()?;
    quiet();
    let before = (sheet.lines()?, fs::read(&web)?);
    restart(&lab.node("n3")?)?;
    quiet();
    runs(&lab, "web")?;
    ensure!((sheet.lines()?, fs::read(&web)?) == before, "something was started anew: {:#?}", sheet.lines()?);
    lab.down()
}

/// A parameter and a kind change while the daemon is away: each is stopped as what it was started.
fn changed_meanwhile(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let script = format!(
        "[ \"$OCF_RESKEY_CRM_meta_on_node$1\" = n3monitor ] || [ \"$1\" != monitor ] || exit 7\nfile={}/$OCF_RESKEY_file\n\
         case $1 in start) touch $file ;; stop) rm -f $file ;; monitor) [ -e $file ] || exit 7 ;; esac\n",
        lab.dir().display()
    );
    let agent = Agent::new(ctx, &script)?;
    let with = |name: &str, file: &str| format!("{}parameters = {{ file = '{file}' }}\n", ocf(name, &agent));
    let there = || ["old", "web", "new", "other"].map(|file| lab.dir().join(file).exists());
    want(&lab, &(with("disk", "old") + &service(&lab, "web")))?;
    runs(&lab, "disk")?;
    wait("both are there", || Ok(there() == [true, true, false, false]))?;
    let n3 = lab.node("n3")?;
    n3.kill()?;
    wait("the daemon is dead", || Ok(n3.daemon_state()? == ProcessState::Dead))?;
    want(&lab, &(with("disk", "new") + &with("web", "other")))?;
    n3.start(&StartOptions::default())?;
    wait("only the new ones are there", || Ok(there() == [false, false, true, true]))?;
    lab.down()
}

/// It is left alone as long as the cluster is to leave orphans alone, and then stopped in good order.
fn orphan(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let web = lab.dir().join("web");
    want(&lab, &service(&lab, "web"))?;
    runs(&lab, "web")?;
    want(&lab, "[cluster]\nstop_orphan_resources = false")?;
    restart(&lab.node("n3")?)?;
    all_quorate(&lab)?;
    wait("nothing is left to do", || is_at_rest(&lab.node("n3")?))?;
    quiet();
    ensure!(web.exists(), "it was ended");
    want(&lab, "")?;
    wait("it is stopped", || Ok(!web.exists()))?;
    lab.down()
}
