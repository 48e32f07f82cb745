//! `ringbeat trace` on real programs. The frames on the switch's port are the judge.

use std::io::{BufRead as _, BufReader};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use aya::maps::{Array, Map, MapData};
use ringbeat_common::{frame::Kind, trace::word};
use ringbeat_lab::{LabSpec, Node};
use serde_json::Value;

use crate::{
    ALL, Ctx, TIMEOUT, Test,
    support::{
        commands::{ringbeat, spawn},
        expect::{cluster, wait},
        forge::{Forger, packet, record},
        node_config::hand_over,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "trace/native", needs: ALL, timeout: TIMEOUT, run: |ctx| shows_the_wire(ctx, "native", "") },
    Test { name: "trace/tc", needs: ALL, timeout: TIMEOUT, run: |ctx| shows_the_wire(ctx, "tc", "") },
    Test {
        name: "trace/older_kernel",
        needs: ALL,
        timeout: TIMEOUT,
        run: |ctx| shows_the_wire(ctx, "native", "xdp_frags,bpf_timer,tcx"),
    },
    Test { name: "trace/limits", needs: ALL, timeout: TIMEOUT, run: limits },
];

fn frames(output: &str) -> Vec<Value> {
    output.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

fn is_tracing(node: &Node<'_>) -> Result<bool> {
    let words: Array<MapData, u64> =
        Map::from_map_data(MapData::from_pin(node.pins()?.join("TRACE"))?)?.try_into()?;
    Ok(words.get(&word::UNTIL_NS, 0)? != 0)
}

fn shows_the_wire(ctx: &Ctx, datapath: &str, without: &str) -> Result<()> {
    let lab = cluster(
        ctx,
        LabSpec {
            datapath: Some(datapath.to_owned()),
            without: without.to_owned(),
            profile: "wan".to_owned(),
            ..ctx.spec()
        },
    )?;
    let (n1, n2, port) = (lab.node("n1")?, lab.node("n2")?, lab.node("switch")?.packets("n1l1")?);
    let (said, wire) = record(&port, || {
        let said = ringbeat(&n1, "-o json trace --link 1 --peer n2 --for 2s", 0)?;
        crate::support::expect::quiet();
        Ok(said)
    })?;
    let traced = frames(&said);
    for verdict in ["sent", "accepted", "answered"] {
        ensure!(traced.iter().any(|frame| frame["verdict"] == verdict), "no frame was {verdict}: {said}");
    }
    for frame in &traced {
        ensure!(frame["link"] == 1 && frame["peer"] == "n2" && frame["address"] == "10.77.1.2", "{frame}");
    }
    for frame in traced.iter().filter(|frame| !frame["sequence"].is_null()) {
        let is_on_wire = wire
            .iter()
            .any(|(seen, _)| frame["sequence"] == seen.sequence() && frame["stamp_ns"] == seen.stamp());
        ensure!(is_on_wire, "{frame} was not on the wire");
    }
    for secret in wire.iter().flat_map(|(seen, _)| [seen.tag(), seen.cluster_id()]) {
        ensure!(
            !said.contains(&secret.to_string()) && !said.contains(&format!("{secret:x}")),
            "a tag is shown: {said}"
        );
    }

    ctx.step("a dropped frame has its reason");
    ensure!(!is_tracing(&n1)?, "tracing has stayed on");
    let trace = spawn(&n1, "trace --verdict dropped --count 1 --for 20s")?;
    wait("tracing is on", || is_tracing(&n1))?;
    let unsigned = Forger::new(&n1)?.frame(Kind::Probe, &n2, &n1, 1)?;
    port.send(&packet(&n2, &n1, 1, &unsigned.to_bytes())?)?;
    let said = crate::support::commands::finish(trace, 0)?;
    ensure!(said.contains("forged: the signature is wrong") && said.contains("10.77.1.2"), "{said}");
    lab.down()
}

fn limits(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, ctx.spec())?;
    let n1 = lab.node("n1")?;
    let begin = Instant::now();
    let said = ringbeat(&n1, "-o json trace --rate 5 --for 1s", 0)?;
    let most = 7 * (begin.elapsed().as_secs() as usize + 1);
    ensure!((5..=most).contains(&frames(&said).len()) && said.contains("were not shown"), "{said}");

    ctx.step("it follows a graceful restart, and has the log for itself");
    let mut trace = spawn(&n1, "-o json trace --rate 5")?;
    wait("tracing is on", || is_tracing(&n1))?;
    ensure!(
        crate::support::commands::command(&n1, &["trace", "-c", "1"])?.1.contains("another `ringbeat trace`"),
        "two readers"
    );
    hand_over(&n1)?;
    let now_ns = ringbeat_lab::boottime_ns();
    let mut lines = BufReader::new(trace.stdout.take().context("no output")?).lines().map_while(Result::ok);
    ensure!(
        lines.any(|line| frames(&line).iter().any(|frame| frame["boot_ns"].as_u64() > Some(now_ns))),
        "the trace has ended"
    );

    ctx.step("the programs stop logging when the command is killed");
    trace.kill()?;
    trace.wait()?;
    wait("tracing is off", || Ok(!is_tracing(&n1)?))?;
    lab.down()
}
