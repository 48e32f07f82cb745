//! Clients that are faulty, many or unauthorised, and a second server.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{
    COROSYNC_CONF, Engine, Node, StartOptions,
    library_clients::{FAULTY, LineClient, MEMBER},
    pacemaker::run,
    sys::ptrace::HeldThread,
};

use super::{GroupMember, all_print, cluster, ensure_shm_is_empty, output, prepare, shows};
use crate::{Broken, Ctx, support::expect::wait};

pub(super) fn faulty_clients(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3)?;
    let (n1, faulty) = (lab.node("n1")?, FAULTY.compile(&lab)?);
    let mut members = GroupMember::join_all(&lab, &MEMBER.compile(&lab)?)?;
    let modes = [
        "size",
        "short",
        "length",
        "unknown",
        "unread",
        "handshake",
        "greedy",
        "truncate request-header",
        "truncate request-data",
        "truncate response-header",
        "truncate response-data",
        "overwrite request-header",
        "overwrite request-data",
        "overwrite response-header",
        "random",
    ];
    for (number, mode) in (1..).zip(modes) {
        ctx.step(mode);
        run(&n1, &format!("{faulty} {mode}"))?;
        members[0].client.send("send 1 5")?;
        all_print(&mut members, &format!("size=5 count={number} "))?;
    }
    let changes = members[0].client.lines.iter().filter(|line| line.starts_with("change")).count();
    ensure!(changes == 3, "the group has changed: {:#?}", members[0].client.lines);
    shows(&n1, "corosync-cmapctl -m stats stats.ipcs.global.active", &["= 3"])?;
    ensure_shm_is_empty(&n1)?;

    ctx.step("nothing stays in /dev/shm when the daemon is killed");
    n1.kill()?;
    members[0].client.expect("disconnected")?;
    ensure_shm_is_empty(&n1)?;
    drop(members);
    lab.down()
}

/// What a daemon holds.
#[derive(Debug)]
struct Usage {
    descriptors: usize,
    shared_mappings: usize,
    private_kib: u64,
    shm_kib: u64,
}

impl Usage {
    fn of(node: &Node<'_>) -> Result<Self> {
        let proc = format!("/proc/{}", node.daemon()?.context("no daemon")?.pid);
        let status = fs::read_to_string(format!("{proc}/status"))?;
        let private =
            status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next());
        let shm = rustix::fs::statvfs(node.root()?.join("dev/shm"))?;
        Ok(Self {
            descriptors: fs::read_dir(format!("{proc}/fd"))?.count(),
            shared_mappings: fs::read_to_string(format!("{proc}/maps"))?.matches("/dev/shm/").count(),
            private_kib: private.context("no RssAnon")?.parse()?,
            shm_kib: (shm.f_blocks - shm.f_bfree) * shm.f_frsize / 1024,
        })
    }
}

pub(super) fn no_leaks(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 2)?;
    let (n1, faulty) = (lab.node("n1")?, FAULTY.compile(&lab)?);
    // The daemon also opens files of its own for a moment, and the kernel frees a ring only after its mapping has
    // gone. One sample can count either, but a leak is in every sample.
    let settled = |descriptors_max: usize| {
        wait("the clients' descriptors and files are released", || {
            let usage = Usage::of(&n1)?;
            ensure!(usage.shared_mappings == 0 && usage.shm_kib == 0, "shared memory has leaked: {usage:?}");
            ensure!(usage.descriptors <= descriptors_max, "over {descriptors_max} descriptors: {usage:?}");
            Ok(true)
        })?;
        Usage::of(&n1)
    };
    // The first clients fill the buffers that the daemon reuses.
    run(&n1, &format!("{faulty} churn 200"))?;
    let before = settled(usize::MAX)?;
    run(&n1, &format!("{faulty} churn 1000"))?;
    let after = settled(before.descriptors)?;
    ctx.step(&format!("1,000 clients: {before:?}, then {after:?}"));
    ensure!(after.private_kib < before.private_kib + 1024, "memory has leaked");
    wait("the group is gone", || Ok(!output(&lab.node("n2")?, "corosync-cpgtool")?.contains("churn")))?;

    let mut holder = LineClient::start(&n1, &faulty, &["hold", "100"])?;
    holder.expect("holding")?;
    let held = Usage::of(&n1)?;
    let each_kib = (held.shm_kib + held.private_kib.saturating_sub(after.private_kib)) / 100;
    ctx.step(&format!("one of 100 clients costs {each_kib} KiB"));
    ensure!((3000..=4096).contains(&each_kib), "{held:?}");
    drop(holder);
    settled(before.descriptors)?;
    lab.down()
}

pub(super) fn access(ctx: &mut Ctx) -> Result<()> {
    let lab = prepare(ctx, 1, "")?;
    let n1 = lab.node("n1")?;
    fs::write(
        n1.file("/etc/corosync/uidgid.d/test"),
        "uidgid {\n    uid: daemon\n}\nuidgid {\n    gid: 4242\n}\n",
    )?;
    lab.start_all()?;
    let as_user = |uid: u32, gid: u32, arguments: &str| {
        output(
            &n1,
            &format!("setpriv --reuid {uid} --regid {gid} --clear-groups corosync-cmapctl {arguments}"),
        )
    };
    let may_read = |uid, gid| as_user(uid, gid, "-g totem.cluster_name").map(|text| text.contains("= lab"));
    ensure!(
        may_read(0, 500)? && may_read(1, 500)? && may_read(500, 4242)?,
        "root or a listed user is refused"
    );
    for (uid, gid) in [(500, 500), (500, 0), (4242, 1)] {
        let text = as_user(uid, gid, "-g totem.cluster_name")?;
        ensure!(!text.contains("= lab"), Broken(format!("uid {uid}, gid {gid} has access")));
        ensure!(text.contains("CS_ERR_ACCESS"), "uid {uid}, gid {gid}: {text}");
    }
    wait("the refusal is logged", || Ok(n1.log_tail(20)?.contains("uid 500 and gid 500 have no access")))?;

    ctx.step("root alone can grant access at run time");
    ensure!(as_user(1, 1, "-s uidgid.uid.500 u8 1")?.contains("CS_ERR_ACCESS") && !may_read(500, 500)?);
    run(&n1, "corosync-cmapctl -s uidgid.uid.500 u8 1")?;
    ensure!(may_read(500, 500)?, "the grant has no effect");
    run(&n1, "corosync-cmapctl -d uidgid.uid.500")?;
    ensure!(!may_read(500, 500)?, Broken("the grant outlives its key".to_owned()));
    lab.down()
}

pub(super) fn beside_corosync(ctx: &mut Ctx) -> Result<()> {
    let lab = prepare(ctx, 1, "")?;
    let n1 = lab.node("n1")?;
    n1.set_engine(Engine::Corosync)?;
    n1.start(&StartOptions::default())?;
    shows(&n1, "corosync-quorumtool", &["Quorate: Yes"])?;
    let refused = n1.output("ringbeatd", &["--corosync-conf", COROSYNC_CONF])?;
    let text = String::from_utf8_lossy(&refused.stderr);
    ensure!(
        refused.status.code() == Some(5) && text.contains("corosync (pid "),
        "{}: {text}",
        refused.status
    );
    shows(&n1, "corosync-cfgtool -s", &["transport knet"])?;
    lab.down()
}

/// A node whose main loop or ring hangs tells its clients that quorum is lost before its peers drop it.
pub(super) fn stalled_thread(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    let pid = n3.daemon()?.context("a daemon")?.pid;
    let is_ring = |task: &std::fs::DirEntry| {
        std::fs::read(task.path().join("comm")).is_ok_and(|it| it == b"ringbeat-ring\n")
    };
    let ring = std::fs::read_dir(format!("/proc/{pid}/task"))?
        .flatten()
        .find(is_ring)
        .context("the ring's thread")?;
    for tid in [pid.to_string().parse()?, ring.file_name().to_string_lossy().parse()?] {
        let held = HeldThread::new(tid)?;
        shows(&n1, "corosync-quorumtool", &["Nodes: 2", "Quorate: Yes"])?;
        let said = output(&n3, "timeout 5 corosync-quorumtool")?;
        ensure!(said.contains("Quorate: No"), Broken(format!("n3 was dropped, and says: {said}")));
        drop(held);
        shows(&n3, "corosync-quorumtool", &["Nodes: 3", "Quorate: Yes"])?;
    }
    lab.down()
}

/// Pacemaker's resources have no gate, so only a clean shutdown lets the other one of two nodes go on.
pub(super) fn peer_of_two_ends(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 2)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    n2.kill()?;
    shows(&n1, "corosync-quorumtool", &["Nodes: 1", "Quorate: No"])?;
    n2.start(&StartOptions::default())?;
    shows(&n1, "corosync-quorumtool", &["Nodes: 2", "Quorate: Yes"])?;
    n2.stop(super::TIMEOUT)?;
    shows(&n1, "corosync-quorumtool", &["Nodes: 1", "Quorate: Yes"])?;
    lab.down()
}
