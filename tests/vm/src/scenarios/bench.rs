//! `ringbeat bench` from the installed package. The runs must complete on every link; their times are not judged.

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::cluster::{NODES, TestCluster};

const RUNS: usize = 3;
const REPORT: &str = "/tmp/bench.html";

/// n1 measures both peers on all links, and the membership stays as it is.
pub(super) fn detection(cluster: &mut TestCluster) -> Result<()> {
    cluster.wait_for_members()?;
    let view = json(cluster, "status")?["view"].clone();
    let links = json(cluster, "link")?.as_array().map_or(0, Vec::len);
    // A link that is not up yet is skipped, which fails the command.
    let report =
        cluster.wait_until(|cluster| json(cluster, &format!("bench --runs {RUNS} --html {REPORT}")))?;
    for peer in 0..NODES.len() - 1 {
        for link in 0..links {
            let result = &report["peers"][peer]["links"][link];
            let has_latency = result["verdict_ms"]["p50"].as_f64() > Some(0.0);
            ensure!(result["completed"] == RUNS && has_latency, "peer {peer}, link {link}: {result}");
        }
    }
    cluster.run(1, &format!("grep -q '<svg' {REPORT} && rm {REPORT}"))?;
    ensure!(json(cluster, "status")?["view"] == view, "the benchmark has changed the membership");
    Ok(())
}

fn json(cluster: &mut TestCluster, words: &str) -> Result<Value> {
    let output = cluster.run(1, &format!("ringbeat -o json {words}"))?;
    serde_json::from_str(&output).with_context(|| format!("cannot parse `ringbeat {words}`"))
}
