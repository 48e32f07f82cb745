//! Datagrams that wait for ARP or neighbour discovery never leave once their service runs on another node.

use std::{collections::BTreeSet, net::UdpSocket, time::Duration};

use anyhow::{Result, ensure};
use ringbeat_lab::{Cut, Lab, LabSpec, Node, bench::failover::services::apply, lab::Links};

use crate::{
    ALL, Broken, Ctx, TIMEOUT, Test,
    support::{
        commands::{ringbeat, shell},
        expect::{PATIENCE, all_up, wait},
        resources::runs_on,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "queued_packets/stop", needs: ALL, timeout: TIMEOUT, run: stop },
    Test { name: "queued_packets/lost_lease", needs: ALL, timeout: TIMEOUT, run: lost_lease },
    Test { name: "queued_packets/dead_daemon", needs: ALL, timeout: TIMEOUT, run: dead_daemon },
    Test { name: "queued_packets/shutdown", needs: ALL, timeout: TIMEOUT, run: shutdown },
];

/// Sends its first argument to the client in both families, from sockets that it closes at once.
const SEND: &str = "printf $0-4 >/dev/udp/10.78.0.250/7000; printf $0-6 >/dev/udp/fd78::250/7000";

fn stop(ctx: &mut Ctx) -> Result<()> {
    arrives(ctx, &["host", "stays"], |_, n1| ringbeat(n1, "resource ban moves n1", 0).map(drop))
}

/// The daemon stalls, so it stops nothing.
fn lost_lease(ctx: &mut Ctx) -> Result<()> {
    arrives(ctx, &["host"], |lab, n1| n1.pause().and_then(|_| lab.cut(&Cut::node("n1"))).map(drop))
}

fn dead_daemon(ctx: &mut Ctx) -> Result<()> {
    arrives(ctx, &["host"], |_, n1| n1.kill().map(drop))
}

/// With the kernel's default number of requests, the queues expire before the daemon exits.
fn shutdown(ctx: &mut Ctx) -> Result<()> {
    arrives(ctx, &[], |_, n1| {
        set_requests(n1, 3)?;
        n1.stop(PATIENCE).map(drop)
    })
}

fn set_requests(node: &Node<'_>, count: u32) -> Result<()> {
    shell(node, &format!("echo {count} | tee /proc/sys/net/ipv[46]/neigh/svc0/mcast_solicit"))
}

/// Two services and another program of n1 send to a client that does not answer. After `fault` it does, and hears only `senders`.
fn arrives(ctx: &Ctx, senders: &[&str], fault: fn(&Lab, &Node<'_>) -> Result<()>) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let socket = lab.client().in_network(|| UdpSocket::bind("[::]:7000"))??;
    socket.set_read_timeout(Some(PATIENCE))?;
    all_up(&lab)?;
    set_requests(&n1, 60)?;
    lab.cut(&Cut::node("client").links(Links::Service))?;
    let service = |name: &str| {
        let script = format!("if [ $HOSTNAME = n1 ]; then {SEND}; touch /run/$0; fi; exec sleep 999");
        format!(
            "[[resource]]\nname = '{name}'\nkind = 'service'\nparameters.command = ['/bin/bash', '-c', '{script}', '{name}']\n\
             [[location]]\nname = '{name}-home'\nresource = '{name}'\nnode = 'n1'\nscore = 10\n"
        )
    };
    apply(&n1, &["moves", "stays"].map(service).concat())?;
    wait("the services have sent", || Ok(shell(&n1, "ls /run/moves /run/stays").is_ok()))?;
    shell(&n1, &format!("bash -c '{SEND}' host"))?;

    fault(&lab, &n1)?;
    wait("the service has moved", || Ok(runs_on(&n2, "moves")?.iter().any(|node| node != "n1")))?;
    lab.heal(Some("client"))?;
    shell(&n1, &format!("bash -c '{SEND}' last"))?;
    let (mut heard, mut buffer) = (BTreeSet::new(), [0; 16]);
    while let Ok(length) = socket.recv(&mut buffer) {
        heard.insert(String::from_utf8_lossy(&buffer[..length]).into_owned());
        if heard.contains("last-4") && heard.contains("last-6") {
            socket.set_read_timeout(Some(Duration::from_millis(50)))?;
        }
    }
    let expected: BTreeSet<String> =
        senders.iter().chain(&["last"]).flat_map(|name| [format!("{name}-4"), format!("{name}-6")]).collect();
    ensure!(heard.is_subset(&expected), Broken(format!("late datagrams: {:?}", &heard - &expected)));
    ensure!(heard == expected, "lost datagrams: {:?}", &expected - &heard);
    lab.down()
}
