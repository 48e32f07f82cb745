//! `ringbeat-lab bench peers` in its smallest form, against Debian's keepalived and BIRD.

use std::{fs, process::Command};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Lab, LabSpec, bench::peers, lab::program};
use serde_json::Value;

use crate::{Ctx, PACKAGES_ALONE, Skip, TIMEOUT, Test};

pub(super) const TESTS: &[Test] =
    &[Test { name: "bench/peers", needs: PACKAGES_ALONE, timeout: TIMEOUT.saturating_mul(4), run: compares }];

const ENGINES: [&str; 3] = ["ringbeat-lan", "keepalived-fast", "bird-lan"];
/// All three have timeouts of 20 ms or more, which run from the last heartbeat. A shorter time was measured wrongly.
const LEAST_MS: f64 = 5.0;

fn compares(ctx: &mut Ctx) -> Result<()> {
    if !peers::is_installed() {
        return Err(Skip("keepalived or BIRD is missing; run `cargo xtask setup`".to_owned()).into());
    }
    // The frame removes a lab's folder, however the test ends.
    let folder = Lab::up(LabSpec { nodes: 1, links: 1, ..ctx.spec() })?;
    let engines = ENGINES.join(",");
    let line = format!(
        "bench peers --engines {engines} --measures crash,kill,idle,tolerance --runs 1 --turns 1 --seconds 1 --cold"
    );
    let mut command = Command::new(program("ringbeat-lab")?);
    command.args(line.split(' ')).args(["--name", &ctx.name("peers"), "--out"]).arg(folder.dir());
    let output = command.output()?;
    let tables = String::from_utf8_lossy(&output.stdout);
    tables.lines().for_each(|line| ctx.step(line));
    ensure!(output.status.success(), "{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    ensure!(tables.contains("keepalived-fast / ringbeat-lan"), "the ratio is not printed");
    ensure!(tables.contains("highest steal time"), "the state of the machine is not printed");

    let result: Value = serde_json::from_slice(&fs::read(folder.dir().join("peers.json"))?)?;
    let chart = fs::read_to_string(folder.dir().join("peers.svg"))?;
    let chart = roxmltree::Document::parse(&chart).context("the chart is not XML")?;
    for (at, name) in ENGINES.into_iter().enumerate() {
        let engine = &result["engines"][at];
        ensure!(engine["engine"] == name && engine["idle"]["rss_mib"].as_f64() > Some(1.0), "{engine}");
        let is_drawn = chart.descendants().any(|node| node.text() == engine["label"].as_str());
        ensure!(is_drawn == (name != "bird-lan"), "the chart has the engines that move an address: {name}");
        ensure!(engine["tolerances_ms"][0].as_f64() > Some(LEAST_MS), "{name}: {}", engine["tolerances_ms"]);
        for fault in ["crash", "kill"] {
            let series = &engine[fault];
            ensure!(series["runs"] == 1 && series["missed"] == 0, "{name}, {fault}: {series}");
            // The benchmark discards an attempt after a false alarm. Only the other engines may need that.
            ensure!(name != "ringbeat-lan" || series["repeated"] == 0, "a false alarm: {series}");
            ensure!(series["address_ms"].is_null() == (name == "bird-lan"), "{name}, {fault}: {series}");
        }
        for time in ["detection_ms", "address_ms", "tcp_ms"] {
            let ms = engine["crash"][time]["p50"].as_f64();
            ensure!(
                ms.is_none_or(|ms| ms >= LEAST_MS),
                "{name}: {time} is shorter than its timers allow: {engine}"
            );
        }
    }
    folder.down()
}
