//! A database in virtual machines, with the default timeout. The primary's machine is paused, and at last crashes.

use std::{thread, time::Duration};

use anyhow::{Result, ensure};
use ringbeat_lab::{Cut, Lab, LabSpec, Links};

use super::{Database, INSTALLATION, add_command, healed, page};
use crate::{
    Ctx,
    databases::{Cluster, NODES},
    support::systemd,
};

fn pause(lab: &Lab, name: &str, length: Duration) -> Result<()> {
    let node = lab.node(name)?;
    lab.cut(&Cut::node(name).links(Links::All))?;
    node.freeze()?;
    thread::sleep(length);
    lab.heal(None)?;
    node.thaw().map(drop)
}

pub(super) fn lose_no_write(ctx: &mut Ctx) -> Result<()> {
    let (profile, hypervisor) = (LabSpec::UNSET.to_owned(), Some("kvm".to_owned()));
    let spec = LabSpec { profile, hypervisor, ..systemd::servers(ctx)? };
    let cluster = Cluster::without_daemons(spec, &INSTALLATION, page()?)?;
    cluster.start_daemons(&NODES)?;
    cluster.shell("n1", true, &add_command())?;
    let database = Database::of(cluster, 3)?;
    let (lab, roles) = (&database.cluster.lab, || healed(&database.cluster, 3));

    let [first, ..] = roles()?;
    database.after("a pause beyond any wait", 3, || pause(lab, first, Duration::from_secs(5)))?;
    let [second, replica, _] = roles()?;
    ensure!(second != first, "the paused primary has not been replaced");

    database.after("a replica's pause", 3, || pause(lab, replica, Duration::from_millis(1200)))?;
    database.after("a pause within the wait", 3, || pause(lab, second, Duration::from_millis(900)))?;
    ensure!(roles()?[0] == second, "a pause within the wait has moved the primary");

    database.after("a crash", 2, || lab.turn_off(second).map(drop))?;
    database.finish()
}
