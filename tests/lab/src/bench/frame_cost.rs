//! The cost of a frame in this build's BPF programs, against those of another build.
//!
//! The two take turns frame by frame, because a machine's speed drifts by more than their difference.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use ringbeat_common::frame::Kind;
use ringbeat_common::view::View;
use ringbeatd::plane::{KernelPlane, Tried};
use serde::Serialize;

use super::Quantiles;
use super::datapath::{LEASE_US, foreign, frame, packet, plane, serve};

const TURNS: u64 = 40_000;
/// A foreign packet changes no state and takes less time than a clock reading, so it runs many times in a row.
const FOREIGN_REPEAT: u32 = 20_000;
/// Each repeated run of an XDP program waits for two RCU grace periods.
const FOREIGN_TURNS: u64 = 51;

/// Medians. Those of a frame include the test run's two clock readings.
#[derive(Debug, Serialize)]
pub(super) struct CostRatio {
    this_ns: f64,
    other_ns: f64,
    ratio: f64,
}

pub(super) fn run(other: &Path) -> Result<BTreeMap<String, CostRatio>> {
    let other: Vec<u8> = std::fs::read(other).with_context(|| format!("cannot read {}", other.display()))?;
    let this: &[u8] = ringbeat_ebpf_object::KERNEL.context("this build has no kernel programs")?;
    crate::sys::spaces::fresh_network(|| compare([plane(this)?, plane(&other)?]))
        .context("cannot make a network namespace")?
}

fn compare(mut planes: [KernelPlane; 2]) -> Result<BTreeMap<String, CostRatio>> {
    let view: View = View::new(1, 0, 0b11, LEASE_US, 1);
    for plane in &mut planes {
        serve(plane, view)?;
    }
    let (mut costs, mut sequence): (BTreeMap<String, CostRatio>, u64) = (BTreeMap::new(), 0);
    for hook in ["xdp", "tc"] {
        for (name, kind) in [("probe", Some(Kind::Probe)), ("answer", Some(Kind::Answer)), ("foreign", None)]
        {
            let mut samples: [Vec<f64>; 2] = Default::default();
            for turn in 0..if kind.is_some() { TURNS } else { FOREIGN_TURNS } {
                sequence += 1;
                let (bytes, repeat): (Vec<u8>, u32) = match kind {
                    Some(kind) => (packet(&frame(kind, 1, sequence, view)), 1),
                    None => (foreign(), FOREIGN_REPEAT),
                };
                for side in if turn % 2 == 0 { [0, 1] } else { [1, 0] } {
                    let tried: Tried = match hook {
                        "xdp" => planes[side].try_out(&bytes, repeat)?,
                        _ => planes[side].try_classifier("heartbeat_tc", &bytes, repeat)?,
                    };
                    samples[side].push(tried.took_ns as f64);
                }
            }
            let [this_ns, other_ns] = samples.map(|samples| Quantiles::of(samples).p50);
            costs
                .insert(format!("{hook}_{name}"), CostRatio { this_ns, other_ns, ratio: this_ns / other_ns });
        }
    }
    for plane in &planes {
        ensure!(plane.drops(0).iter().all(|count| *count == 0), "frames were refused, which costs less");
    }
    Ok(costs)
}
