//! Debian's client libraries and tools of Corosync, on ringbeatd.

mod faults;
mod groups;
mod long_token;
mod qdevice;
mod recovery;
mod reload;
mod tools;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{
    CorosyncSpec, Lab, LabSpec, Node,
    library_clients::{self, LineClient},
    pacemaker::run,
};

use crate::{Ctx, PACKAGES, Skip, Test, support::expect::wait};

const TIMEOUT: Duration = Duration::from_secs(180);
/// Not in the order of the nodes, and one beyond 31 bits.
const NODEIDS: [u32; 3] = [700, 4_000_000_000, 90];

pub(super) const TESTS: &[Test] = &[
    Test { name: "libraries/cpg_calls", needs: PACKAGES, timeout: TIMEOUT, run: groups::calls },
    Test {
        name: "libraries/membership_order",
        needs: PACKAGES,
        timeout: TIMEOUT,
        run: groups::membership_order,
    },
    Test { name: "libraries/flow_control", needs: PACKAGES, timeout: TIMEOUT, run: groups::flow_control },
    Test { name: "libraries/faulty_clients", needs: PACKAGES, timeout: TIMEOUT, run: faults::faulty_clients },
    Test { name: "libraries/no_leaks", needs: PACKAGES, timeout: TIMEOUT, run: faults::no_leaks },
    Test { name: "libraries/stalled_thread", needs: PACKAGES, timeout: TIMEOUT, run: faults::stalled_thread },
    Test {
        name: "libraries/peer_of_two_ends",
        needs: PACKAGES,
        timeout: TIMEOUT,
        run: faults::peer_of_two_ends,
    },
    Test { name: "libraries/access", needs: PACKAGES, timeout: TIMEOUT, run: faults::access },
    Test {
        name: "libraries/beside_corosync",
        needs: PACKAGES,
        timeout: TIMEOUT,
        run: faults::beside_corosync,
    },
    Test { name: "libraries/tools", needs: PACKAGES, timeout: TIMEOUT, run: tools::tell_the_truth },
    Test {
        name: "libraries/shutdown_and_kill",
        needs: PACKAGES,
        timeout: TIMEOUT,
        run: tools::shutdown_and_kill,
    },
    Test {
        name: "libraries/reload",
        needs: PACKAGES,
        timeout: TIMEOUT,
        run: reload::adds_and_removes_a_node,
    },
    Test {
        name: "libraries/grow_and_shrink",
        needs: PACKAGES,
        timeout: TIMEOUT,
        run: reload::grows_and_shrinks,
    },
    Test { name: "libraries/new_key", needs: PACKAGES, timeout: TIMEOUT, run: reload::changes_the_key },
    Test { name: "libraries/unblock", needs: PACKAGES, timeout: TIMEOUT, run: recovery::unblock },
    Test {
        name: "libraries/expected_votes",
        needs: PACKAGES,
        timeout: TIMEOUT,
        run: recovery::expected_votes,
    },
    Test {
        name: "libraries/long_token",
        needs: PACKAGES,
        timeout: TIMEOUT,
        run: long_token::delays_nothing_else,
    },
    Test { name: "libraries/qdevice", needs: PACKAGES, timeout: TIMEOUT, run: qdevice::decides_a_split },
];

/// A lab with a corosync.conf, not started. Its token rides out the stalls of a loaded machine.
fn prepare(ctx: &Ctx, nodes: u8, quorum: &str) -> Result<Lab> {
    prepare_with(ctx, nodes, &[("token", "1000"), ("token_coefficient", "0")], quorum)
}

fn prepare_with(ctx: &Ctx, nodes: u8, totem: &[(&str, &str)], quorum: &str) -> Result<Lab> {
    if !library_clients::can_compile() || !ringbeat_lab::pacemaker::is_installed() {
        return Err(Skip(
            "Corosync or its headers are missing: `cargo xtask setup` installs them".to_owned(),
        )
        .into());
    }
    let totem = totem.iter().map(|&(key, value)| (key.into(), value.into())).collect();
    let corosync =
        CorosyncSpec { nodeids: NODEIDS.into(), totem, quorum: quorum.to_owned(), ..CorosyncSpec::default() };
    Lab::up(LabSpec { nodes, corosync: Some(corosync), ..ctx.spec() })
}

fn cluster(ctx: &Ctx, nodes: u8) -> Result<Lab> {
    let lab = prepare(ctx, nodes, "")?;
    lab.start_all()?;
    lab.nodes().try_for_each(|node| {
        shows(&node, "corosync-quorumtool", &[&format!("Nodes: {nodes}"), "Quorate: Yes"])
    })?;
    Ok(lab)
}

/// The command must fail, and the daemon's log must have these words.
fn is_refused(node: &Node<'_>, line: &str, words: &str) -> Result<()> {
    ensure!(run(node, line).is_err(), "`{line}` has succeeded");
    wait(words, || Ok(node.log_tail(30)?.contains(words)))
}

/// The output of a command line, with single spaces for all white space.
fn output(node: &Node<'_>, line: &str) -> Result<String> {
    let output = node.output("sh", &["-c", &format!("exec 2>&1; {line}")])?;
    Ok(String::from_utf8_lossy(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Waits until the output of a command line has all these parts.
fn shows(node: &Node<'_>, line: &str, parts: &[&str]) -> Result<()> {
    let what = format!("`{line}` on {} shows {parts:?}", node.name());
    wait(&what, || output(node, line).map(|text| parts.iter().all(|part| text.contains(part))))
        .with_context(|| format!("{:?}", output(node, line)))
}

/// A `member` program, and its name as `NODEID/PID`.
struct GroupMember {
    client: LineClient,
    id: String,
}

impl GroupMember {
    fn join(node: &Node<'_>, program: &str, group: &str) -> Result<Self> {
        let mut client = LineClient::start(node, program, &[group])?;
        let id = client.expect("self ")?.replace("self ", "");
        client.expect(&format!("joined={id}:join"))?;
        Ok(Self { client, id })
    }

    /// One on each node, once each has seen all join.
    fn join_all(lab: &Lab, program: &str) -> Result<[Self; 3]> {
        let join = |name: &str| Self::join(&lab.node(name)?, program, "test");
        let mut members = [join("n1")?, join("n2")?, join("n3")?];
        let last = format!("joined={}:join", members[2].id);
        members[..2].iter_mut().try_for_each(|member| member.client.expect(&last).map(drop))?;
        Ok(members)
    }

    /// Has a command carried out, and waits for its end.
    fn command(&mut self, line: &str) -> Result<()> {
        self.client.send(line)?;
        self.client.expect(&format!("done {line}")).map(drop)
    }
}

/// Waits for the line with `part` from each member. It must be the same on all.
fn all_print(members: &mut [GroupMember], part: &str) -> Result<String> {
    let lines: Vec<String> = members.iter_mut().map(|it| it.client.expect(part)).collect::<Result<_>>()?;
    if lines.iter().any(|line| *line != lines[0]) {
        return Err(crate::Broken(format!("the members disagree: {lines:#?}")).into());
    }
    Ok(lines[0].clone())
}

fn ensure_shm_is_empty(node: &Node<'_>) -> Result<()> {
    wait("/dev/shm is empty", || {
        let files = run(node, "ls -A /dev/shm")?;
        ensure!(files.is_empty(), "/dev/shm on {} has {files}", node.name());
        Ok(true)
    })
}
