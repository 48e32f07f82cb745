//! The RPM under Debian's rpm. Its database has no other package, so dependencies are not checked.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::{package, service, tutorial};
use crate::cluster::{NODES, TestCluster};
use crate::host;

const SPEC: &str = include_str!("../../../../packaging/rpm/ringbeat.spec");
/// Makes the same package with a higher version. Its settings differ, or rpm would keep the old file in any case.
const MAKE_UPGRADE: &str = r#"mkdir tree; rpm2archive -n - < ringbeat.rpm | tar -x -C tree
    echo '# A new comment.' >> tree/etc/sysconfig/ringbeat
    rpmbuild -bb --nodeps --define 'package_version 999' --define "staged_tree $PWD/tree" --define "_topdir $PWD" \
        --define "_rpmdir $PWD" --define '_rpmfilename upgrade.rpm' --define '_binary_payload w0.gzdio' ringbeat.spec"#;

const INSTALL: &str = r#"rpm --install --nodeps ringbeat.rpm
    systemctl is-enabled ringbeatd; getent group ringbeat
    systemctl start ringbeatd; [ "$(systemctl is-active ringbeatd)" = inactive ]
    systemctl stop nginx; hostname > /var/www/html/index.html"#;
const IS_SET_TO_START: &str = "test -L /etc/default/ringbeat; grep -x START=yes /etc/sysconfig/ringbeat";

/// Gives corosync.service its settings in /etc/sysconfig, and runs the node from that unit.
const SWITCH: &str = r#"systemctl stop ringbeatd; rm /etc/default/corosync
    sed -i s,/etc/default/,/etc/sysconfig/, /lib/systemd/system/corosync.service
    echo START=no > /etc/sysconfig/corosync
    ringbeat-corosync enable 2>&1 | grep 'until /etc/sysconfig/corosync has'
    echo 'RINGBEAT_OPTIONS="--config /etc/ringbeat/ringbeat.toml"' > /etc/sysconfig/corosync
    systemctl start corosync
    pid=$(systemctl show --value --property MainPID corosync)
    rpm --reinstall --nodeps upgrade.rpm 2>&1 | grep 'systemctl restart corosync'
    grep -x ringbeatd /proc/$pid/comm"#;

/// Adds `ringbeat.rpm` and `upgrade.rpm` to the guests' home directory.
pub(super) fn add_files(home_archive: &Path, package: &Path, scratch: &Path) -> Result<()> {
    let dir = scratch.join("rpm");
    host::copy(package, &dir.join("ringbeat.rpm"))?;
    host::write(&dir.join("ringbeat.spec"), SPEC, 0o644)?;
    host::run(Command::new("sh").args(["-ec", MAKE_UPGRADE]).current_dir(&dir))?;
    let mut tar = Command::new("tar");
    tar.arg("-rf").arg(home_archive).arg("-C").arg(dir).args(["ringbeat.rpm", "upgrade.rpm"]);
    host::run(&mut tar).map(drop)
}

/// Ends with the tutorial's cluster.
pub(super) fn install(cluster: &mut TestCluster) -> Result<()> {
    cluster.run_all(INSTALL)?;
    for start in ["ringbeat cluster setup", "ringbeat resource add ip", "ringbeat resource add nginx"] {
        cluster.run(1, &tutorial::command(start)?)?;
    }
    cluster.run_all(IS_SET_TO_START)?;
    cluster.wait_until_idle().map(drop)
}

pub(super) fn upgrade(cluster: &mut TestCluster) -> Result<()> {
    service::keeps_resources(cluster, |cluster, _| {
        for node in NODES {
            cluster.run(node, "rpm --upgrade --nodeps upgrade.rpm")?;
            cluster.wait_for_members()?;
        }
        cluster
            .run_all(&format!("rpm --query ringbeat-999; systemctl is-enabled ringbeatd; {IS_SET_TO_START}"))
            .map(drop)
    })
}

/// Leaves n3 switched, so that the erase has to undo that.
pub(super) fn corosync(cluster: &mut TestCluster) -> Result<()> {
    cluster.run(3, SWITCH)?;
    cluster.wait_until_idle().map(drop)
}

pub(super) fn erase(cluster: &mut TestCluster) -> Result<()> {
    cluster.run_all(
        "rpm --erase ringbeat; test -s /etc/ringbeat/authkey; test -s /var/lib/ringbeat/state.redb
        rm -r /etc/ringbeat /var/lib/ringbeat /run/ringbeat /etc/sysconfig/ringbeat.rpm*",
    )?;
    // dpkg has nothing to purge, so this only checks for leftovers.
    package::purge(cluster)
}
