//! `ringbeat probe`: the outages of an address as a client sees them. It needs no daemon.

use std::net::{IpAddr, ToSocketAddrs as _};
use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;

use clap::Args;
use ringbeat_admin::span::Span;
use ringbeat_probe::{Gap, ProbeError, ProbeMethod, ProbeTarget, Prober, source_for};
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

use crate::bench::latency::Latency;
use crate::bench::{refusal, to_ms};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::mon::words::local_time;
use crate::operation::catch_interrupts;
use crate::output::Output;
use crate::table::one_line;

const MS: u64 = 1_000_000;
/// Outages and Ctrl-C show within this time, in ns.
const TURN_NS: u64 = 100 * MS;
/// Without a first answer by then, the user is told.
const FIRST_ANSWER_NS: u64 = 2000 * MS;
/// A gap at the very end that is shorter than this is an answer on its way.
const IN_FLIGHT_NS: u64 = 20 * MS;
const INTERVAL_MIN_NS: u64 = MS / 10;

#[derive(Debug, Args)]
pub(crate) struct ProbeOptions {
    /// An IP address or a host name
    address: String,
    /// Send ARP requests instead of pings; for an IPv4 address on a local network
    #[arg(long, conflicts_with = "tcp")]
    arp: bool,
    /// Open TCP connections to this port instead
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    tcp: Option<u16>,
    /// Time between probes, 100us or more [default: 1ms for ping, else 10ms]
    #[arg(long, value_name = "TIME")]
    interval: Option<Span>,
    /// Stop after this time [default: at Ctrl-C]
    #[arg(long, value_name = "TIME")]
    duration: Option<Span>,
    /// Send on this interface [default: by the routes]
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
}

/// The result, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct ProbeReport {
    address: IpAddr,
    /// `ping`, `arp` or `tcp`.
    method: &'static str,
    port: Option<u16>,
    interval_ms: f64,
    seconds: f64,
    probes: u64,
    answers: u64,
    /// The longest delay of a probe on this machine.
    stall_max_ms: f64,
    /// The time from the start to the first answer, if probes were lost before it.
    unanswered_at_start_ms: Option<f64>,
    /// Whether the address answered at the end.
    answering: bool,
    /// Of the outages that have ended.
    outage_ms: Latency,
    outages: Vec<Outage>,
}

#[derive(Debug, Serialize)]
struct Outage {
    /// The last answer before it, in ms since 1970.
    time_ms: u64,
    /// Within one interval.
    outage_ms: f64,
    /// The outage may be too long by this delay of the probes.
    stall_ms: f64,
    /// With ARP, the MAC address that has answered since.
    answered_by: Option<String>,
    ended: bool,
}

fn boot_ns() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    now.tv_sec.unsigned_abs() * 1000 * MS + now.tv_nsec.unsigned_abs()
}

pub(crate) fn run(output: Output, options: &ProbeOptions) -> Result<Exit, Failure> {
    let target: ProbeTarget = options.target()?;
    let mut prober: Prober = Prober::open(&target, boot_ns).map_err(explain)?;
    if source_for(target.address).is_ok_and(|own| own == target.address) {
        output.warn("this machine has the address itself, so the result is not a client's");
    }
    let (method, interval_ms): (&'static str, f64) = (method_name(target.method), to_ms(target.interval_ns));
    output.narrate(|_| {
        format!("Probing {} by {method} every {interval_ms} ms; Ctrl-C ends it.\n", target.address)
    });
    let (is_interrupted, began_ns) = (catch_interrupts()?, boot_ns());
    let end_ns: u64 = options.duration.map_or(u64::MAX, |duration| began_ns + duration.0.as_nanos() as u64);
    let (mut outages, mut has_warned): (Vec<Outage>, bool) = (Vec::new(), false);
    while boot_ns() < end_ns && !is_interrupted.load(Ordering::Relaxed) {
        prober.run_for(TURN_NS.min(end_ns.saturating_sub(boot_ns())));
        for outage in prober.meter.take_gaps().into_iter().map(|gap| Outage::new(gap, true)) {
            output.progress("");
            output.narrate(|_| outage.line());
            outages.push(outage);
        }
        if prober.meter.answers == 0 && boot_ns() > began_ns + FIRST_ANSWER_NS && !has_warned {
            has_warned = true;
            output.progress("");
            output.warn("no answer yet; check the address, the route and the firewall");
        }
        let (probes, answers) = (prober.meter.probes, prober.meter.answers);
        output.progress(&format!("{probes} probes, {answers} answers, {} outages", outages.len()));
    }
    output.progress("");
    let outage_ms = Latency::of_ms(outages.iter().map(|outage| outage.outage_ms));
    let open: Option<Gap> = prober.meter.open_gap().filter(|gap| gap.outage_ns >= IN_FLIGHT_NS);
    outages.extend(open.map(|gap| Outage::new(gap, false)));
    let report = ProbeReport {
        address: target.address,
        method,
        port: options.tcp,
        interval_ms,
        seconds: to_ms(boot_ns() - began_ns) / 1000.0,
        probes: prober.meter.probes,
        answers: prober.meter.answers,
        stall_max_ms: to_ms(prober.meter.stall_max_ns),
        unanswered_at_start_ms: prober
            .meter
            .first_answer_ns
            .map(|answer_ns| answer_ns.saturating_sub(began_ns))
            .filter(|wait_ns| *wait_ns >= IN_FLIGHT_NS + target.interval_ns)
            .map(to_ms),
        answering: prober.meter.answers != 0 && open.is_none(),
        outage_ms,
        outages,
    };
    output.value(&report, |report, _| report.summary())?;
    Ok(if report.answering { Exit::Fine } else { Exit::NotAsWanted })
}

const fn method_name(method: ProbeMethod) -> &'static str {
    match method {
        ProbeMethod::Ping => "ping",
        ProbeMethod::Arp => "arp",
        ProbeMethod::Tcp(_) => "tcp",
    }
}

fn explain(error: ProbeError) -> Failure {
    let help: &str = match error {
        ProbeError::Denied(_) => "run it with sudo, or use --tcp PORT, which any user may",
        ProbeError::NotIpv4 => "leave out --arp to ping an IPv6 address",
        ProbeError::NotOnLink(_) => "leave out --arp to ping across routers, or name an --interface",
        ProbeError::NoInterface(_) => "`ip link` lists the interfaces",
        ProbeError::Socket(_) => "check that this machine has the address family, or use --tcp PORT",
    };
    refusal(one_line(&error.to_string()), help)
}

impl ProbeOptions {
    fn target(&self) -> Result<ProbeTarget, Failure> {
        // A floating IP is often pasted with its prefix length, and a link-local one has its interface.
        let host: &str = self.address.split('/').next().unwrap_or_default().trim_matches(['[', ']']);
        let (host, zone): (&str, Option<&str>) =
            host.split_once('%').map_or((host, None), |(host, zone)| (host, Some(zone)));
        let mut found = (host, 0).to_socket_addrs().into_iter().flatten().map(|found| found.ip());
        let address: IpAddr = found
            .clone()
            .find(|address| address.is_ipv4() || !self.arp)
            .or(found.next())
            .ok_or_else(|| {
            let what: String = format!("{} is no IP address or known host name", one_line(&self.address));
            refusal(what, "give the address alone, and a port with --tcp")
        })?;
        let method: ProbeMethod =
            self.tcp.map_or(if self.arp { ProbeMethod::Arp } else { ProbeMethod::Ping }, ProbeMethod::Tcp);
        let usual_ns: u64 = if method == ProbeMethod::Ping { MS } else { 10 * MS };
        let interval_ns: u64 = self.interval.map_or(usual_ns, |interval| interval.0.as_nanos() as u64);
        if interval_ns < INTERVAL_MIN_NS {
            return Err(refusal("the interval is too short", "give --interval 100us or more"));
        }
        Ok(ProbeTarget {
            address,
            method,
            interface: self.interface.clone().or(zone.map(str::to_owned)),
            interval_ns,
        })
    }
}

impl Outage {
    fn new(gap: Gap, ended: bool) -> Self {
        let wall_ms: u64 = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        Self {
            time_ms: wall_ms.saturating_sub((boot_ns() - gap.from_ns) / MS),
            outage_ms: to_ms(gap.outage_ns),
            stall_ms: to_ms(gap.stall_ns),
            answered_by: gap.answered_by.map(|mac| mac.map(|byte| format!("{byte:02x}")).join(":")),
            ended,
        }
    }

    fn line(&self) -> String {
        let mut line: String =
            format!("{}  outage of {:.1} ms", local_time(self.time_ms, "%H:%M:%S%.3f"), self.outage_ms);
        if let Some(mac) = &self.answered_by {
            line += &format!(", then answered by {mac}");
        }
        if self.stall_ms > self.outage_ms / 10.0 {
            line += &format!(" (this machine stalled for {:.1} ms)", self.stall_ms);
        }
        line + if self.ended { "\n" } else { " so far\n" }
    }
}

impl ProbeReport {
    fn summary(&self) -> String {
        let open: String = self.outages.iter().filter(|outage| !outage.ended).map(Outage::line).collect();
        let Latency { min, p50, max, .. } = self.outage_ms;
        let result: String = match self.outages.iter().filter(|outage| outage.ended).count() {
            _ if self.answers == 0 => "The address has never answered.".to_owned(),
            0 if self.answering && self.unanswered_at_start_ms.is_some() => "No outage since.".to_owned(),
            0 if self.answering => "No outage.".to_owned(),
            0 => "The address has stopped answering.".to_owned(),
            1 => format!("1 outage of {max:.1} ms."),
            count => format!("{count} outages: min {min:.1} ms, median {p50:.1} ms, max {max:.1} ms."),
        };
        let start: String = self
            .unanswered_at_start_ms
            .map(|ms| format!("The first answer came after {ms:.0} ms. "))
            .unwrap_or_default();
        format!(
            "{open}\n{} probes and {} answers in {:.1} s. {start}{result}\n",
            self.probes, self.answers, self.seconds
        )
    }
}
