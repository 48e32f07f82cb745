//! `ringbeat trace`: prints the heartbeats that the kernel programs handle, which tcpdump cannot see behind XDP.
//!
//! The programs filter and limit by themselves, and the daemon takes no part.

mod kernel;
mod line;

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use ringbeat_admin::span::Span;
use ringbeat_common::trace::{TraceRecord, Verdict};
use ringbeat_config::Config;

use self::kernel::{KernelTrace, TraceFilter, boot_time};
use self::line::{HEADER, TracedFrame, verdict_name};
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::link_name;
use crate::node_config;
use crate::output::Output;

/// Between two checks for Ctrl-C and for a stopped daemon.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(crate) struct TraceOptions {
    /// Only this link, by id or interface; can be repeated.
    #[arg(long = "link", value_name = "LINK", value_parser = crate::link_name::parse)]
    links: Vec<String>,
    /// Only frames from and to this node; can be repeated.
    #[arg(long = "peer", value_name = "NODE")]
    peers: Vec<String>,
    /// Only frames with this verdict; can be repeated.
    #[arg(long = "verdict", value_name = "VERDICT", value_parser = PossibleValuesParser::new(Verdict::ALL.map(verdict_name)).map(verdict_bit))]
    verdicts: Vec<u64>,
    /// The most frames to show in a second, up to 100000.
    #[arg(long, value_name = "FRAMES", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    rate: u64,
    /// Stop after this many frames.
    #[arg(long, short, value_name = "FRAMES", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Stop after this time.
    #[arg(long = "for", value_name = "TIME")]
    duration: Option<Span>,
}

fn verdict_bit(name: String) -> u64 {
    Verdict::ALL
        .into_iter()
        .find(|verdict| verdict_name(*verdict) == name)
        .map_or(0, |verdict| 1 << verdict as u8)
}

impl TraceOptions {
    fn filter(&self, config: &Config, cluster: &Cluster<'_>) -> Result<TraceFilter, Failure> {
        let mut links: u64 = 0;
        for name in &self.links {
            // The file may leave the interface to the daemon, which is asked last, because it may hang.
            let configured = config.links().iter().map(|link| (link.id(), link.interface().unwrap_or("-")));
            let id: u8 = link_name::resolve(name, configured).or_else(|unknown| {
                let running =
                    cluster.client().ok().and_then(|mut client| client.link().ok()).ok_or(unknown)?;
                link_name::resolve(name, running.iter().map(|link| (link.id, link.interface.as_str())))
            })?;
            links |= 1 << id;
        }
        let mut peers: u64 = 0;
        for name in &self.peers {
            let Some(node) = config.nodes().iter().find(|node| node.name().eq_ignore_ascii_case(name)) else {
                let known: Vec<String> = config.nodes().iter().map(|node| node.name().to_owned()).collect();
                return Err(Failure::NoSuchNode { name: name.clone(), known });
            };
            peers |= 1 << node.slot();
        }
        let verdicts: u64 = self.verdicts.iter().fold(0, |set, bit| set | bit);
        let [links, peers, verdicts] =
            [links, peers, verdicts].map(|set| if set == 0 { u64::MAX } else { set });
        Ok(TraceFilter { links, peers, verdicts, per_second: self.rate })
    }
}

pub(crate) fn run(cluster: &Cluster<'_>, options: &TraceOptions) -> Result<Exit, Failure> {
    if !rustix::process::geteuid().is_root() {
        return Err(Failure::Wish {
            what: "tracing the kernel programs needs root".to_owned(),
            help: "run the command with sudo; `ringbeat link` counts the dropped frames without root"
                .to_owned(),
        });
    }
    let config: Config = node_config::load(cluster.config)?;
    let (name, filter): (&str, TraceFilter) = (config.cluster().name(), options.filter(&config, cluster)?);
    let mut trace: Option<KernelTrace> =
        Some(KernelTrace::open(name, filter)?.ok_or_else(|| no_programs(name))?);
    let is_interrupted = crate::operation::catch_interrupts()?;
    let mut printer =
        FramePrinter { output: cluster.output, config: &config, limit: options.count, shown: 0 };
    if cluster.output.is_text() {
        cluster.output.raw(HEADER.as_bytes())?;
    }
    let (begin, mut left_out): (Instant, u64) = (Instant::now(), 0);
    loop {
        let is_over: bool = is_interrupted.load(Ordering::Relaxed)
            || printer.is_full()
            || options.duration.is_some_and(|Span(duration)| begin.elapsed() >= duration);
        if let Some(ended) = trace.take_if(|trace| is_over || !trace.is_current()) {
            let (records, lost) = ended.finish();
            printer.print(&records)?;
            left_out += lost;
            if !is_over {
                cluster.output.warn("ringbeatd has stopped; waiting for its next start");
            }
        }
        if is_over {
            break;
        }
        if let Some(trace) = &mut trace {
            printer.print(&trace.read(POLL_INTERVAL))?;
        } else {
            std::thread::sleep(POLL_INTERVAL);
            // A starting daemon pins its programs one by one.
            trace = KernelTrace::open(name, filter).ok().flatten();
        }
    }
    if left_out > 0 {
        let rate: u64 = options.rate;
        cluster
            .output
            .warn(&format!("{left_out} frames were not shown (--rate {rate}); raise it, or add filters"));
    }
    Ok(Exit::Fine)
}

fn no_programs(cluster: &str) -> Failure {
    Failure::Wish {
        what: format!("no heartbeat programs of the cluster {cluster} are loaded on this node"),
        help: "start ringbeatd; if `ringbeat link` shows the mode socket, tcpdump sees the heartbeats"
            .to_owned(),
    }
}

struct FramePrinter<'a> {
    output: Output,
    config: &'a Config,
    limit: Option<u64>,
    shown: u64,
}

impl FramePrinter<'_> {
    fn is_full(&self) -> bool {
        self.limit.is_some_and(|limit| self.shown >= limit)
    }

    fn print(&mut self, records: &[TraceRecord]) -> Result<(), Failure> {
        let (now, boot): (Timestamp, Duration) = (Timestamp::now(), boot_time());
        for record in records {
            if self.is_full() {
                break;
            }
            let age: Duration = boot.saturating_sub(Duration::from_nanos(record.now_ns));
            let time: ZonedDateTime =
                now.checked_sub(age).unwrap_or(now).to_zoned_datetime(TimeZone::system());
            if let Some(frame) = TracedFrame::new(record, self.config, &time) {
                self.output.line(&frame, TracedFrame::render)?;
                self.shown += 1;
            }
        }
        Ok(())
    }
}
