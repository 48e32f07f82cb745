//! This build against another, in turns.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use serde::Serialize;

use super::{
    Measure, PeersArgs, Session,
    engine::EngineName,
    results::{EngineResult, rounded},
    steady, tables,
};
use crate::{
    Engine,
    bench::{BenchArgs, Format, libcpg, print},
    lab::program,
};

const PREVIOUS: &str = "../releases/0.5.0/ringbeatd";
const WORSE_MAX: f64 = 1.2;

type Figure = (&'static str, fn(&EngineResult) -> Option<f64>);
/// Less is better in each.
const FIGURES: [Figure; 9] = [
    ("crash, detection, ms", |it| Some(it.crash.as_ref()?.detection_ms?.p50)),
    ("crash, address, ms", |it| Some(it.crash.as_ref()?.address_ms?.p50)),
    ("crash, TCP, ms", |it| Some(it.crash.as_ref()?.tcp_ms?.p50)),
    ("crash beside 10,000 sockets, TCP, ms", |it| Some(it.crowded_crash.as_ref()?.tcp_ms?.p50)),
    ("kill, address, ms", |it| Some(it.kill.as_ref()?.address_ms?.p50)),
    ("CPU at rest, %", |it| Some(it.idle?.cpu_pct)),
    ("memory, MiB", |it| Some(it.idle?.rss_mib)),
    ("false alarms", |it| {
        it.under_load.iter().chain(&it.under_hogs).map(|it| it.reports as f64).reduce(|a, b| a + b)
    }),
    ("lease lapses", |it| {
        it.under_load
            .iter()
            .chain(&it.under_hogs)
            .filter_map(|it| Some(it.lease_lapses? as f64))
            .reduce(|a, b| a + b)
    }),
];

/// Arguments of `bench regression`. The default engines are the three profiles, and the default measures crash, kill, idle and messages.
#[derive(Debug, Args)]
pub(in crate::bench) struct RegressionArgs {
    /// The other daemon, which does not get --set [default: that of the previous release]
    #[arg(long, value_name = "RINGBEATD")]
    against: Option<PathBuf>,
    #[command(flatten)]
    options: PeersArgs,
}

#[derive(Debug, Serialize)]
struct FigureRatio {
    figure: String,
    this: f64,
    other: f64,
    /// Above 1 if this build is worse.
    cost_ratio: f64,
}

impl FigureRatio {
    fn new(figure: String, [this, other]: [f64; 2], is_more_better: bool) -> Self {
        Self { figure, this, other, cost_ratio: if is_more_better { other / this } else { this / other } }
    }
}

pub(in crate::bench) fn regression(
    args: &BenchArgs,
    RegressionArgs { against, options }: &RegressionArgs,
) -> Result<()> {
    let other: PathBuf = against.clone().unwrap_or(program("ringbeatd")?.with_file_name(PREVIOUS));
    ensure!(
        other.is_file(),
        "{} is missing: run `cargo xtask bench regression`, or check --against",
        other.display()
    );
    let mut options: PeersArgs = options.clone();
    if options.engines.is_empty() {
        options.engines = vec![EngineName::RingbeatMetal, EngineName::RingbeatFast, EngineName::RingbeatLan];
    }
    if options.measures.is_empty() {
        options.measures = vec![Measure::Crash, Measure::Kill, Measure::Idle, Measure::Messages];
    }
    let ratios: Vec<FigureRatio> = measure(args, &options, other.canonicalize()?)?;
    let row = |it: &FigureRatio| {
        [vec![it.figure.clone()], [it.this, it.other, it.cost_ratio].map(rounded).to_vec()].concat()
    };
    match args.output {
        Format::Json => print(args, &ratios)?,
        Format::Text => print!(
            "{}",
            tables::table(
                "Medians",
                &["figure", "this build", "the other", "cost ratio"],
                ratios.iter().map(row).collect()
            )
        ),
    }
    let worse: Vec<&str> =
        ratios.iter().filter(|it| it.cost_ratio > WORSE_MAX).map(|it| it.figure.as_str()).collect();
    ensure!(worse.is_empty(), "more than a fifth worse: {}", worse.join("; "));
    Ok(())
}

fn measure(args: &BenchArgs, options: &PeersArgs, other: PathBuf) -> Result<Vec<FigureRatio>> {
    let mut sessions = [Session::new(args, options), Session::new(args, options)];
    (sessions[1].plain.daemon, sessions[1].plain.cluster_extra) = (Some(other), Default::default());
    let pair = |name: &EngineName| [(); 2].map(|()| EngineResult::new(*name, String::new()));
    let mut pairs: Vec<[EngineResult; 2]> =
        options.engines.iter().filter(|_| options.measures != [Measure::Messages]).map(pair).collect();
    let mut messages: [libcpg::Samples; 2] = Default::default();
    for turn in 0..options.turns {
        eprintln!("turn {} of {}", turn + 1, options.turns);
        let baseline = options
            .has(Measure::Idle)
            .then(|| steady::baseline(options.period(Measure::Idle)))
            .transpose()?;
        for pair in &mut pairs {
            sessions
                .iter_mut()
                .zip(pair)
                .try_for_each(|(session, result)| session.turn(result, turn, baseline))?;
        }
        for (session, samples) in
            sessions.iter_mut().zip(&mut messages).filter(|_| options.has(Measure::Messages))
        {
            session.messages(Engine::Ringbeat, samples)?;
        }
    }
    let mut ratios = Vec::new();
    for [this, other] in &pairs {
        let ratio = |(name, value): Figure, is_more_better: bool| {
            Some(FigureRatio::new(
                format!("{}: {name}", this.engine),
                [value(this)?, value(other)?],
                is_more_better,
            ))
        };
        ratios.extend(
            FIGURES
                .into_iter()
                .filter_map(|it| ratio(it, false))
                .chain(ratio(("tolerance, ms", EngineResult::tolerance_ms), true)),
        );
    }
    if options.has(Measure::Messages) {
        let [this, other] = messages
            .map(libcpg::EngineResult::of)
            .map(|it| [it.messages_per_s_1_kib, it.messages_per_s_16_kib, it.round_trip_us]);
        for (at, name) in
            ["messages of 1 KiB per s", "messages of 16 KiB per s", "round trip, µs"].into_iter().enumerate()
        {
            ratios.push(FigureRatio::new(name.to_owned(), [this[at].p50, other[at].p50], at < 2));
        }
    }
    Ok(ratios)
}
