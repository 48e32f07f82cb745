//! A node on which the kernel's gate cannot stand: what only the lease keeps single is refused there, and runs on the others.
//!
//! Everything likes that node best, so each resource is tried there first. Deliberately not here: addresses of the configuration
//! file; those are in `pins`.

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Lab, LabSpec, StartOptions, bench::failover::services::apply, web::shop};
use ringbeat_policy::desired::Role;

use crate::{
    Broken, Ctx, PACKAGES, Test,
    support::{
        commands::shell,
        disturbances::without_bpf,
        expect::{all_up, client, wait},
        resources::{LONG, answers, stays},
        sheet::settled,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test {
        name: "services/elsewhere_without_bpffs",
        needs: PACKAGES,
        timeout: LONG,
        run: |ctx| {
            elsewhere(ctx, "umount /sys/fs/bpf", &StartOptions::default(), "cannot pin the BPF programs")
        },
    },
    Test {
        name: "services/elsewhere_without_capabilities",
        needs: PACKAGES,
        timeout: LONG,
        run: |ctx| elsewhere(ctx, ":", &without_bpf(), "the kernel refused the BPF programs"),
    },
];

/// An address and a server behind it, a service by itself, and an agent's resource.
fn desired() -> Result<String> {
    let more = "[[resource]]\nname = \"alone\"\nkind = \"service\"\n\
                parameters = { command = [\"/bin/sleep\", \"infinity\"] }\n\
                [[resource]]\nname = \"disk\"\nkind = \"ocf\"\nagent = \"heartbeat:Dummy\"\n";
    let places = ["shop", "alone", "disk"].map(|name| {
        format!("[[location]]\nname = \"{name}-at-n1\"\nresource = \"{name}\"\nnode = \"n1\"\nscore = 100\n")
    });
    Ok(format!("{}\n{more}{}", shop()?, places.concat()))
}

/// n1 runs this line first, and its daemon is started like this: then it says why it refuses what needs the gate.
fn elsewhere(ctx: &Ctx, line: &str, options: &StartOptions, why: &str) -> Result<()> {
    let lab = Lab::up(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    let (n2, of_others) = (lab.node("n2")?, StartOptions::default());
    shell(&lab.node("n1")?, line)?;
    for node in lab.nodes() {
        node.start(if node.name() == "n1" { options } else { &of_others })?;
    }
    all_up(&lab)?;
    apply(&n2, &desired()?)?;
    wait("another one than n1 answers", || Ok(answers(&lab)?.is_some_and(|node| node != "n1")))?;
    wait("the service by itself runs elsewhere, too", || {
        Ok(matches!(&settled(&n2, "alone", Role::Started)?[..], [node] if node != "n1"))
    })?;
    wait("the disk, which needs no gate, runs on n1", || Ok(settled(&n2, "disk", Role::Started)? == ["n1"]))?;
    let events = client(&n2)?.events(None, None)?;
    for resource in ["address", "alone"] {
        let told = events.iter().any(|event| {
            (event.kind.as_str(), event.resource.as_deref()) == ("resource_failed", Some(resource))
                && event.node.as_deref() == Some("n1")
                && event.text.as_ref().is_some_and(|text| text.contains(why))
        });
        ensure!(told, "nobody says why {resource} is not on n1: {events:#?}");
    }

    ctx.step("the one that serves is gone, and the last one serves by the grants of n1");
    let held = answers(&lab)?.context("somebody answers")?;
    lab.crash(&held)?;
    wait("the last one answers", || Ok(answers(&lab)?.is_some_and(|node| node != held)))?;
    let next = answers(&lab)?;
    ensure!(next.as_deref() != Some("n1"), Broken("n1 serves without a gate".to_owned()));
    stays(&lab, &next)?;
    lab.down()
}
