//! Two servers with a direct cable, and a witness that is only on the LAN.

use anyhow::{Result, ensure};
use ringbeat_lab::{
    Cut, Lab, LabSpec, StartOptions,
    bench::{failover::services::apply, prober::Prober},
    web::{ADDRESS, shop},
};

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        commands::{prints, ringbeat, shell},
        expect::{all_up, status, wait},
        node_config::{all_quorate, hand_over},
        resources::{LONG, answers, double, stays},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "partial_links/any_one_failure", needs: ALL, timeout: LONG, run: any_one_failure },
    Test { name: "partial_links/link_modes", needs: ALL, timeout: LONG, run: link_modes },
];

const CABLE: u8 = 0;
const LAN: u8 = 1;

/// n2 serves, because the lower id would win a tie.
fn pair(ctx: &Ctx, link_mode: &str, link_keys: &str) -> Result<Lab> {
    let config = format!(
        "[cluster]\nname = 'lab'\ndaemon_stall_ms = 5000\n[ring]\nlink_mode = '{link_mode}'\n\
         [[link]]\nid = 0\ninterval_us = 40000\n{link_keys}\n[[link]]\nid = 1\ninterval_us = 40000\n\
         [[node]]\nid = 1\nname = 'n1'\naddresses = ['10.77.0.1', '10.77.1.1']\n\
         [[node]]\nid = 2\nname = 'n2'\naddresses = ['10.77.0.2', '10.77.1.2']\n\
         [[node]]\nid = 3\nname = 'n3'\nwitness = true\naddresses = ['-', '10.77.1.3']\n"
    );
    let lab = Lab::up(LabSpec { config: Some(config), addresses: Vec::new(), ..ctx.spec() })?;
    shell(&lab.node("n3")?, "ip address flush dev hb0 && ip link set hb0 down")?;
    lab.start_all()?;
    all_quorate(&lab)?;
    let n1 = lab.node("n1")?;
    apply(&n1, &shop()?)?;
    ringbeat(&n1, "node standby n1 --wait", 0)?;
    wait("n2 serves", || Ok(answers(&lab)?.as_deref() == Some("n2")))?;
    ringbeat(&n1, "node unstandby n1 --wait", 0)?;
    for node in lab.nodes() {
        prints(&node, "mon -1", &["OK: "])?;
        let doctor = ringbeat(&node, "doctor", 0)?;
        ensure!(!doctor.lines().any(|line| line.contains("warning") && line.contains("link")), "{doctor}");
    }
    Ok(lab)
}

fn members_are(lab: &Lab, names: &[&str]) -> Result<()> {
    wait(&format!("the view {names:?}"), || {
        Ok(status(&lab.node(names[0])?)?.view.is_some_and(|view| view.members == names))
    })
}

fn any_one_failure(ctx: &mut Ctx) -> Result<()> {
    let lab = pair(ctx, "passive", "")?;
    let prober = Prober::watch(&lab, ADDRESS.parse()?)?;
    let n2_serves = || {
        wait("a node serves", || Ok(answers(&lab)?.is_some()))?;
        stays(&lab, &Some("n2".to_owned()))
    };
    let heal = || {
        lab.heal(None)?;
        all_up(&lab)?;
        members_are(&lab, &["n1", "n2", "n3"])?;
        n2_serves()
    };
    ctx.step("graceful restarts");
    for name in ["n2", "n3"] {
        hand_over(&lab.node(name)?)?;
    }
    heal()?;

    ctx.step("the servers lose each other, and both reach the witness");
    lab.cut(&Cut::node("n1").peer("n2"))?;
    members_are(&lab, &["n2", "n3"])?;
    n2_serves()?;
    heal()?;

    ctx.step("the cable fails");
    lab.cut(&Cut::node("n1").link(CABLE))?;
    prints(&lab.node("n3")?, "mon -1", &["WARNING", "link 0"])?;
    ringbeat(&lab.node("n1")?, "attribute set --node n1 cable=out", 0)?;
    n2_serves()?;
    heal()?;

    ctx.step("the LAN fails");
    for name in ["n1", "n2"] {
        lab.cut(&Cut::node(name).link(LAN))?;
    }
    members_are(&lab, &["n1", "n2"])?;
    n2_serves()?;
    heal()?;

    for (lost, others) in [("n3", ["n1", "n2"]), ("n1", ["n2", "n3"])] {
        ctx.step(&format!("{lost} crashes"));
        lab.crash(lost)?;
        members_are(&lab, &others)?;
        n2_serves()?;
        lab.boot(lost)?;
        lab.node(lost)?.start(&StartOptions::default())?;
        heal()?;
    }
    ensure!(prober.first_of_others(2, 0).is_none(), "n1 has served");

    ctx.step("the holder crashes");
    lab.crash("n2")?;
    wait("n1 serves", || Ok(answers(&lab)?.as_deref() == Some("n1")))?;
    let both = double(&prober.answers());
    ensure!(both.is_none(), Broken(format!("two holders: {both:?}")));
    drop(prober);
    lab.down()
}

/// The ring reaches the witness, although the best link does not.
fn link_modes(ctx: &mut Ctx) -> Result<()> {
    for (link_mode, link_keys) in [("active", ""), ("rr", ""), ("passive", "mcastaddr = '239.192.77.1'")] {
        ctx.step(link_mode);
        pair(ctx, link_mode, link_keys)?.down()?;
    }
    Ok(())
}
