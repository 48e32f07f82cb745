//! Prepared takeover of `address` resources, and `hot_standby`.

use anyhow::{Result, ensure};
use ringbeat_control::{FailoverPhase, RingState};
use ringbeat_lab::{Lab, LabSpec, Node, ProcessState, StartOptions, bench::failover::services::apply};

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        commands::{output, shell},
        expect::{all_up, client, status, wait},
        floating_ip::{NO_RATE_LIMIT, answers, count, patient},
        resources::{LONG, is_at_rest, report, runs_on},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "takeover/without_a_ring", needs: ALL, timeout: LONG, run: without_a_ring },
    Test { name: "takeover/hot_standby", needs: ALL, timeout: LONG, run: hot_standby },
];

const ADDRESSES: [&str; 2] = ["10.78.0.101/24", "fd78::101/64"];

/// A group of two addresses that prefers n1, then this node.
fn configuration(second: &str, more: &str) -> String {
    let [four, six] = ADDRESSES;
    format!(
        "cluster = {{ stonith_enabled = false }}\n\
         group = [{{ name = 'both', members = ['four', 'six'] }}]\n\
         location = [{{ name = 'first', resource = 'both', node = 'n1', score = 200 }},\n\
                     {{ name = 'second', resource = 'both', node = '{second}', score = 100 }}]\n\
         [[resource]]\nname = 'four'\nkind = 'address'\n\
         parameters = {{ address = '{four}', interface = 'svc0', routes = 'blackhole 203.0.113.0/24'{more} }}\n\
         [[resource]]\nname = 'six'\nkind = 'address'\nparameters = {{ address = '{six}'{more} }}\n"
    )
}

fn start(ctx: &Ctx, more: &str) -> Result<Lab> {
    let mut spec = LabSpec { addresses: Vec::new(), profile: "wan".to_owned(), ..ctx.spec() };
    patient(&mut spec);
    let lab = Lab::up(spec)?;
    shell(&lab.client(), "ip address replace fd78::fa/64 dev svc0 nodad")?;
    for node in lab.nodes() {
        shell(
            &node,
            &format!("{NO_RATE_LIMIT} && ip address replace fd78::{}/64 dev svc0 nodad", node.id()?),
        )?;
    }
    lab.start_all()?;
    all_up(&lab)?;
    apply(&lab.node("n1")?, &configuration("n2", more))?;
    prepared(&lab.node("n2")?)?;
    all_answer(&lab)?;
    Ok(lab)
}

fn prepared(successor: &Node<'_>) -> Result<()> {
    wait(&format!("{} is the successor", successor.name()), || {
        let successors = report(successor)?.0.successors;
        Ok(successors.values().filter(|node| *node == successor.name()).count() == ADDRESSES.len())
    })
}

fn all_answer(lab: &Lab) -> Result<()> {
    let bare = ADDRESSES.iter().filter_map(|address| address.split('/').next());
    bare.into_iter().try_for_each(|it| wait(&format!("{it} answers"), || answers(&lab.client(), it)))
}

fn has_route(node: &Node<'_>) -> Result<bool> {
    Ok(output(node, "ip route")?.contains("blackhole 203.0.113.0/24"))
}

fn events(node: &Node<'_>) -> Result<String> {
    Ok(format!("{:?}", client(node)?.events(None, None)?))
}

fn without_a_ring(ctx: &mut Ctx) -> Result<()> {
    let lab = start(ctx, "")?;
    let (n2, n3) = (lab.node("n2")?, lab.node("n3")?);
    ensure!(count(&n2, &ADDRESSES)? == 0, "the successor has the addresses without hot_standby");
    // `why` sends ordered messages, which the rule below would block.
    wait("n3 names the successor", || {
        Ok(output(&n3, "ringbeat why four")?.contains("n2 has prepared the failover of four."))
    })?;
    // The token of three nodes never goes from n3 to n2, and that of the two survivors must.
    let senders = [n3.address(0)?, n3.address(1)?].join(", ");
    let rule = format!("ip saddr {{ {senders} }} udp dport {{ 5421, 5422 }} drop");
    shell(
        &n2,
        &format!("nft 'table inet test {{ chain in {{ type filter hook input priority 0; {rule}; }}; }}'"),
    )?;
    prepared(&n2)?;
    lab.crash("n1")?;
    all_answer(&lab)?;
    wait("n2 has the route", || has_route(&n2))?;
    ensure!(status(&n2)?.ring.state != RingState::Operational, "a ring has formed");

    ctx.step("the ring forms, and every member logs the move");
    shell(&n2, "nft delete table inet test")?;
    wait("n3 knows the holder", || {
        Ok(runs_on(&n3, "six")?.contains(&"n2".to_owned()) && report(&n3)?.0.standing == FailoverPhase::Idle)
    })?;
    ensure!(count(&n2, &ADDRESSES)? == 2 && count(&n3, &ADDRESSES)? == 0);
    ensure!(events(&n3)?.contains("n1 is lost; the failover was prepared"), "{}", events(&n3)?);
    lab.down()
}

fn hot_standby(ctx: &mut Ctx) -> Result<()> {
    const HOT: &str = ", hot_standby = true";
    let lab = start(ctx, HOT)?;
    let (n1, n2, n3) = (lab.node("n1")?, lab.node("n2")?, lab.node("n3")?);
    let stands_by = |node: &Node<'_>, other: &Node<'_>| {
        prepared(node)?;
        let what = format!("{} alone has the addresses on standby", node.name());
        wait(&what, || Ok((count(node, &ADDRESSES)?, count(other, &ADDRESSES)?) == (2, 0)))?;
        ensure!(!has_route(node)?, "{} has the route of a standby address", node.name());
        Ok(())
    };
    stands_by(&n2, &n3)?;

    ctx.step("the successor does not answer for the addresses");
    shell(
        &n1,
        "nft 'table inet test { chain in { type filter hook input priority 0; udp dport 9 drop; }; }'",
    )?;
    let mac = output(&n2, "cat /sys/class/net/svc0/address")?;
    for address in ["10.78.0.101", "fd78::101"] {
        shell(&lab.client(), &format!("ip neighbour replace {address} lladdr {} dev svc0", mac.trim()))?;
        ensure!(!answers(&lab.client(), address)?, Broken(format!("n2 answers for {address}")));
        shell(&lab.client(), &format!("ip neighbour delete {address} dev svc0"))?;
    }
    shell(&n1, "nft delete table inet test")?;

    ctx.step("another successor, which is killed and restarted");
    apply(&n1, &configuration("n3", HOT))?;
    stands_by(&n3, &n2)?;
    n3.kill()?;
    wait("the daemon is dead", || Ok(n3.daemon_state()? == ProcessState::Dead))?;
    n3.start(&StartOptions::default())?;
    wait("n3 is back", || is_at_rest(&n1))?;
    stands_by(&n3, &n2)?;
    for node in [&n1, &n2, &n3] {
        ensure!(!events(node)?.contains("AddressConflict"), "{}", events(node)?);
    }

    ctx.step("the holder crashes");
    lab.crash("n1")?;
    all_answer(&lab)?;
    wait("n3 has the route", || has_route(&n3))?;
    wait("the start is logged", || Ok(events(&n2)?.contains("the failover was prepared")))?;
    apply(&n2, "cluster = { stonith_enabled = false }")?;
    wait("the addresses are gone", || Ok(count(&n2, &ADDRESSES)? + count(&n3, &ADDRESSES)? == 0))?;
    lab.down()
}
