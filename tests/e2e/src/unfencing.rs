//! Debian's `fence_scsi` against a disk whose persistent reservations are files.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};
use ringbeat_lab::{Cut, Lab, LabSpec, ProcessState, bench::failover::services::apply};
use ringbeat_policy::desired::Role;
use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};

use crate::{
    Broken, Ctx, PACKAGES, Test,
    support::{
        expect::{all_up, quiet, wait, wait_or_broken},
        resources::{Agent, LONG},
        sheet::settled,
    },
};

pub(super) const TESTS: &[Test] =
    &[Test { name: "fencing/scsi_unfencing", needs: PACKAGES, timeout: LONG, run: scsi_unfencing }];

/// The part of sg_persist that the agent uses. Only a registered key may preempt another.
const SG_PERSIST: &str = r#"#!/bin/sh
cd "$(dirname "$0")" || exit 1
while getopts nioyVIRAkrT:K:S:d: option; do
    case $option in K) own=$OPTARG ;; S) other=$OPTARG ;; [IRAkr]) verb=$option ;; esac
done
case $verb in
I) touch "keys/$other" ;;
R) [ -e "keys/$own" ] && echo "$own" > holder ;;
A) [ -e "keys/$own" ] && rm -f "keys/$other" && echo "$own" > holder ;;
k) for key in $(ls keys); do echo "    0x$key"; done ;;
r) [ ! -e holder ] || echo "    Key=0x$(cat holder) " ;;
esac
"#;

/// A mount is the file `mounted.KEY`, and a start without a registration leaves the file `denied`.
const FILE_SYSTEM: &str = r#"cd "$OCF_RESKEY_disk" || exit 7
key=a${OCF_RESKEY_CRM_meta_on_node#n}
case $1 in
start) [ -e "keys/$key" ] || { touch denied; exit 1; }; touch "mounted.$key" ;;
stop) while [ -e "busy.$key" ]; do sleep 0.02; done; rm -f "mounted.$key" ;;
monitor) [ -e "mounted.$key" ] || exit 7 ;;
*) exit 3 ;;
esac
"#;

fn shared_disk(lab: &Lab) -> Result<PathBuf> {
    let disk = lab.dir().join("disk");
    fs::create_dir_all(disk.join("keys"))?;
    fs::write(disk.join("sg_persist"), SG_PERSIST)?;
    fs::set_permissions(disk.join("sg_persist"), fs::Permissions::from_mode(0o755))?;
    // The agent only checks the type of the file. No driver has this major number.
    mknodat(CWD, disk.join("lun"), FileType::BlockDevice, Mode::empty(), makedev(60, 0))?;
    Ok(disk)
}

fn configuration(disk: &Path, agent: &Agent) -> String {
    let (disk, agent) = (disk.display(), agent.name());
    let device = |node: u8| {
        format!(
            "[[fence_device]]\nname = 'scsi-n{node}'\nagent = 'fence_scsi'\nunfence = true\nnodes = ['n{node}']\n\
             parameters = {{ key = 'a{node}', devices = '{disk}/lun', sg_persist_path = '{disk}/sg_persist', \
             sg_turs_path = '/bin/true' }}\n"
        )
    };
    format!(
        "[cluster]\ngrace_period_ms = 0\nno_quorum_policy = 'freeze'\n\
         [[resource]]\nname = 'fs'\nkind = 'ocf'\nagent = '{agent}'\nparameters = {{ disk = '{disk}' }}\n\
         [[location]]\nname = 'there'\nresource = 'fs'\nnode = 'n3'\nscore = 100\n{}",
        [1, 2, 3].map(device).concat()
    )
}

fn scsi_unfencing(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let (disk, agent, n1) = (shared_disk(&lab)?, Agent::new(ctx, FILE_SYSTEM)?, lab.node("n1")?);
    let has = |file: &str| disk.join(file).exists();
    let runs_on = || settled(&n1, "fs", Role::Started);
    apply(&n1, &configuration(&disk, &agent))?;
    wait("it runs on n3", || Ok(runs_on()? == ["n3"]))?;
    wait("the idle nodes have registered", || Ok(has("keys/a1") && has("keys/a2")))?;

    lab.cut(&Cut::node("n3"))?;
    wait("it runs elsewhere", || Ok(runs_on()?.iter().any(|node| node != "n3")))?;
    quiet();
    ensure!(!has("keys/a3"), Broken("it runs elsewhere, and n3 has its key".to_owned()));
    ensure!(has("mounted.a3"), "n3 has not kept its stale mount");

    fs::write(disk.join("busy.a3"), "")?;
    lab.heal(None)?;
    let n3 = lab.node("n3")?;
    let asked = wait("n3 has asked the disk", || Ok(n3.log_tail(500)?.contains("fenced from its storage")));
    ensure!(!has("keys/a3"), Broken("n3 has registered with a stale mount".to_owned()));
    asked?;
    fs::remove_file(disk.join("busy.a3"))?;
    let returned = wait("it runs on n3 again", || Ok(runs_on()? == ["n3"] && has("keys/a3")));
    ensure!(!has("denied"), Broken("it was started on a node without a registration".to_owned()));
    returned?;

    // A member that is fenced has power and a network, so it must end its own daemon.
    let fenced = n1.output("ringbeat", &["fence", "n3", "--reason", "a test", "--yes", "--wait"])?;
    ensure!(fenced.status.success(), "{fenced:?}");
    ensure!(!has("keys/a3"), Broken("n3 is reported as fenced, and has its key".to_owned()));
    wait_or_broken("n3 has ended its daemon", || Ok(n3.daemon_state()? == ProcessState::Dead))?;
    lab.down()
}
