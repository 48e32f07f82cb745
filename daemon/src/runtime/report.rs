//! What the commands are told: values from the main loop's own state, nothing formatted.

use std::collections::BTreeMap;

use ringbeat_admin::readiness::MembershipFacts;
use ringbeat_admin::snapshot::NodeSample;
use ringbeat_common::drops::Drop;
use ringbeat_common::limits::STALL_TOLD_US;
use ringbeat_common::slot::Slot;
use ringbeat_common::view::View;
use ringbeat_config::Datapath;
use ringbeat_control::{
    AddressReport, Bpf, DaemonState, EdgeReport, ErrorReply, GateStats, HandoverReport, LeaseReport,
    LinkReport, LinkState, LinkStats, Mode, PeerLink, PeerReport, PeerStanding, Request, Stats, Status,
    ViewReport, Votes, code, incarnation_text,
};
use ringbeat_core::node::admin::{RestartObstacle, change_progress};
use ringbeat_failover_node::client_networks;
use ringbeat_failover_node::operations;
use ringbeat_health::watch::edge_state;

use super::Runtime;
use crate::address::wire::mac_text;
use crate::configuration::agreed::version_of;
use crate::configuration::keys::Keys;
use crate::control::server::Reply;
use crate::meter::histograms;
use crate::plane;
use crate::plane::features::Feature;
use crate::plane::reading::{SILENCES_MS, quantiles};
use crate::sys::clock::boot_ns;
use crate::sys::resident;
use ringbeat_core::node::floating::ConfiguredStatus;
use ringbeat_core::node::supervisor::Gate;

/// Readings of a cell that shows a loss: it has to show in each of them.
const LOSS_READINGS: usize = 3;

/// Answers a request.
pub(super) fn answer(runtime: &mut Runtime, request: Request, keys: Option<Keys>) -> Reply {
    match request {
        Request::Status => Reply::Status(Box::new(status(runtime))),
        Request::Link => Reply::Links(links(runtime, true)),
        Request::Peers => {
            let departing = runtime.supervisor.departing_nodes().map(|slot| name(runtime, slot));
            Reply::Peers(peers(runtime), departing.collect())
        }
        Request::Stats => Reply::Stats(Box::new(stats(runtime, true))),
        Request::Events { .. } | Request::EventLog => {
            Reply::Error(ErrorReply::new(code::INTERNAL, "the main loop does not keep events"))
        }
        Request::Discovery { .. } => {
            Reply::Error(ErrorReply::new(code::INTERNAL, "the main loop does not serve discovery"))
        }
        Request::Reload { .. } => {
            Reply::Error(ErrorReply::new(code::INTERNAL, "the main loop does not read files"))
        }
        Request::Snapshot { .. } => {
            runtime.share_faults();
            Reply::Sample(Box::new(sample(runtime)))
        }
        Request::TestSession { step } => runtime.test_step(step).map_or_else(Reply::Error, Reply::Test),
        Request::Handover { ms } => handover(runtime, ms, keys),
        Request::Quorum => Reply::Quorum(Box::new(runtime.quorum_report())),
        Request::QuorumDevice { epoch, votes } => {
            let said = runtime.device_said(epoch, votes);
            said.map_or_else(Reply::Error, |()| Reply::Quorum(Box::new(runtime.quorum_report())))
        }
        Request::Keys => Reply::Keys(Box::new(runtime.keys_report())),
        Request::MayChangeKeys { step, without } => {
            let may = runtime.may_change_keys(step, without);
            may.map_or_else(Reply::Error, |()| Reply::Keys(Box::new(runtime.keys_report())))
        }
        // The control socket asks the ring's thread for these, past the main loop.
        Request::State { .. } | Request::Propose { .. } => Reply::Error(ErrorReply::new(
            code::INTERNAL,
            "the main loop does not serve the cluster configuration",
        )),
        Request::Failover
        | Request::Updates
        | Request::Wait { .. }
        | Request::Inspect { .. }
        | Request::Cleanup { .. }
        | Request::Fence { .. }
        | Request::TurnOn { .. }
        | Request::SetAttribute { .. } => {
            Reply::Error(ErrorReply::new(code::INTERNAL, "the main loop does not serve the resource status"))
        }
        Request::TakeKeys { without } => {
            let taken = keys.map_or(Ok(()), |keys| runtime.take_keys(keys, without));
            taken.map_or_else(Reply::Error, |()| Reply::Keys(Box::new(runtime.keys_report())))
        }
    }
}

/// The main loop's part of a snapshot.
fn sample(runtime: &Runtime) -> NodeSample {
    // `meter::histograms` adds those of the kernel's maps.
    let with_histograms: bool = !runtime.kernel.plane.is_kernel();
    let mut timings = Vec::new();
    for link in runtime.kernel.links.iter().filter(|_| with_histograms) {
        for slot in runtime.peer_slots() {
            let trips = runtime.kernel.plane.cell(link.id, slot).trips;
            timings.push(histograms::timings(link.id, name(runtime, slot), &trips));
        }
    }
    let (status, links) = (status(runtime), links(runtime, with_histograms));
    let timeout_us = links.iter().map(|link| link.deadline_us).max().unwrap_or_default();
    let addresses = status.addresses.iter().map(|it| it.address.clone());
    let (supervisor, own) = (&runtime.supervisor, runtime.kernel.identity.slot);
    let pending = [
        change_progress(supervisor, own),
        runtime.key_change.report(supervisor, own),
        runtime.restart.report(),
    ];
    NodeSample {
        operations: pending
            .into_iter()
            .flatten()
            .map(|it| operations::report(it, |slot| runtime.events.name_of(slot)))
            .collect(),
        membership: MembershipFacts::new(runtime.supervisor.membership(), addresses, timeout_us, |slot| {
            name(runtime, slot)
        })
        .with_pause_wait(status.pause_wait.as_ref()),
        status,
        view_faults: runtime.view_faults(),
        quorum: runtime.quorum_report(),
        peers: peers(runtime),
        links,
        stats: stats(runtime, with_histograms),
        timings,
    }
}

fn handover(runtime: &mut Runtime, ms: u32, keys: Option<Keys>) -> Reply {
    let most = runtime.restart_window_ms();
    if ms == 0 || ms > most {
        let text = format!("{ms} ms is out of range: use 1 to {most}, or set daemon_stall_ms above that");
        return Reply::Error(ErrorReply::new(code::OUT_OF_RANGE, text));
    }
    if runtime.state() == DaemonState::Leaving {
        return Reply::Error(ErrorReply::new(
            code::WRONG_STATE,
            "the daemon is shutting down, and has already released its resources",
        ));
    }
    if let Some(obstacle) =
        runtime.restart_conditions().obstacle(&runtime.supervisor, keys.map(|keys| keys.used.cluster_id))
    {
        return Reply::Error(ErrorReply::new(code::WRONG_STATE, runtime.obstacle_text(obstacle)));
    }
    Reply::Handover(HandoverReport { ms, until_ns: runtime.hand_over(ms) })
}

fn status(runtime: &Runtime) -> Status {
    let slots = runtime.peer_slots();
    let heard = runtime.supervisor.detector().heard();
    let faults = runtime.daemon_faults().into_iter().chain(runtime.view_faults());
    let warnings: Vec<String> = faults.map(|fault| fault.text(runtime.info.config.own().name())).collect();
    let mut support = runtime.info.support.clone();
    if support.has(Feature::GracefulRestart).is_ok() {
        let obstacle = RestartObstacle::socket_peer(&runtime.supervisor, runtime.kernel_links());
        support.note(Feature::GracefulRestart, obstacle.map_or(Ok(()), |it| Err(runtime.obstacle_text(it))));
    }
    let missing = ringbeat_ebpf_object::MISSING;
    Status {
        cluster: runtime.info.config.cluster().name().to_owned(),
        node_id: runtime.info.config.own().id(),
        node_name: runtime.info.config.own().name().to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        state: runtime.state(),
        uptime_ms: (boot_ns() - runtime.since_ns) / 1_000_000,
        incarnation: incarnation_text(runtime.info.incarnation).unwrap_or_default(),
        config_version: version_of(runtime.kernel.identity.config_version),
        config_path: runtime.info.config_path.display().to_string(),
        bpf: Bpf { compiled: ringbeat_ebpf_object::KERNEL.is_some(), reason: missing.map(str::to_owned) },
        kernel: support.report(),
        realtime: runtime.realtime(),
        links_up: own_links(runtime).filter(|(index, _)| runtime.links.all[*index].fault.is_none()).count()
            as u32,
        links_total: own_links(runtime).count() as u32,
        peers_up: slots.iter().filter(|slot| heard & (1 << **slot) != 0).count() as u32,
        peers_total: slots.len() as u32,
        view: view_of(runtime, runtime.supervisor.membership().installed().view),
        announced: view_of(runtime, runtime.supervisor.membership().announced()).filter(|_| {
            runtime.supervisor.membership().announced() != runtime.supervisor.membership().installed().view
        }),
        quorate: runtime.supervisor.membership().is_quorate(),
        votes: votes(runtime),
        lease: lease(runtime),
        addresses: addresses(runtime),
        client_networks: client_networks::watched(&runtime.floating),
        client_network_faults: client_networks::faults(&runtime.floating, |slot| {
            runtime.events.name_of(slot)
        }),
        pause_wait: ringbeat_failover_node::pauses::report(&runtime.supervisor, |slot| name(runtime, slot)),
        ring: runtime.threads.ring.report(),
        warnings,
        pins: runtime.info.pins.as_ref().map(|pins| pins.folder().display().to_string()),
        adopted: runtime.info.adopted.then(|| "planned restart, incarnation kept".to_owned()),
    }
}

fn view_of(runtime: &Runtime, view: View) -> Option<ViewReport> {
    view.is_some().then(|| runtime.events.view_report(&view))
}

fn votes(runtime: &Runtime) -> Votes {
    let membership = runtime.supervisor.membership();
    let verdict = membership.quorum().verdict();
    Votes { present: verdict.votes, quorum: verdict.needed, total: verdict.expected }
}

fn lease(runtime: &Runtime) -> LeaseReport {
    let lease = runtime.kernel.plane.lease();
    let (lapses, lapse_max_us, lapse_ended_us) = lease.lapses();
    let (now_ns, until_ns) = (boot_ns(), lease.until_ns());
    let alone = lease.alone_from_ns().is_some_and(|from| now_ns >= from);
    let margin_us = (until_ns.cast_signed() - now_ns.cast_signed()) / 1000;
    LeaseReport {
        valid: alone || now_ns < until_ns,
        length_us: runtime.supervisor.membership().lease_us(),
        margin_us: (until_ns != 0 && !alone).then_some(margin_us),
        lapses,
        lapse_max_us,
        // An older build has counted and not said when.
        lapse_age_us: (lapse_ended_us != 0).then(|| (now_ns / 1000).saturating_sub(lapse_ended_us)),
        lapse_ended_ns: (lapse_ended_us != 0).then(|| lapse_ended_us * 1000),
    }
}

fn addresses(runtime: &Runtime) -> Vec<AddressReport> {
    let services = runtime.floating.configured().zip(runtime.supervisor.gates());
    let one = |(index, (address, gate)): (usize, (ConfiguredStatus, &Gate))| AddressReport {
        index: index as u8,
        address: address.address.to_string(),
        interface: address.interface,
        holder: runtime.supervisor.membership().owner_of(index).map(|owner| runtime.events.name_of(owner)),
        here: match (gate.owned, gate.open) {
            (true, true) => "open",
            (true, false) => "waiting",
            (false, _) => "closed",
        }
        .to_owned(),
        conflict: address.conflict.map(mac_text),
        error: address.error,
    };
    services.enumerate().map(one).collect()
}

fn gates(runtime: &Runtime) -> Vec<GateStats> {
    let one = |(index, gate): (usize, &Gate)| {
        let log = runtime.kernel.plane.gate_log(runtime.supervisor.kernel_gate(index).unwrap_or(index));
        GateStats {
            index: index as u8,
            passed: log.passed,
            dropped: log.dropped,
            first_pass_ns: log.first_pass_ns,
            last_pass_ns: log.last_pass_ns,
            opened_ns: gate.opened_ns,
            closed_ns: gate.closed_ns,
        }
    };
    runtime.supervisor.gates().iter().enumerate().map(one).collect()
}

/// The links that this node is on, each with its index in the configuration.
fn own_links(runtime: &Runtime) -> impl Iterator<Item = (usize, &ringbeat_config::Link)> {
    let config = &runtime.info.config;
    config.links().iter().enumerate().filter(|(index, _)| config.own().is_on(*index))
}

fn links(runtime: &Runtime, with_histograms: bool) -> Vec<LinkReport> {
    let own = runtime.info.config.own();
    let one = |(index, link): (usize, &ringbeat_config::Link)| {
        let binding = &runtime.links.all[index].binding;
        let (mode, why) = (binding.datapath.mode, binding.datapath.fallback.clone());
        let interface = binding.interface.as_ref();
        let (send_errors, last) = runtime.kernel.book.send_errors(link.id());
        let fault = runtime.links.all[index].fault.as_deref();
        let standard =
            link.interval_us() == link.profile().interval_us() && link.count() == link.profile().count();
        LinkReport {
            id: link.id(),
            interface: interface.map(|it| it.name.as_str()).or(link.interface()).unwrap_or("-").to_owned(),
            ifindex: interface.map_or(0, |it| it.ifindex),
            port: link.port(),
            profile: if standard { link.profile().name() } else { "custom" }.to_owned(),
            interval_us: u64::from(link.interval_us()),
            count: link.count(),
            deadline_us: link.deadline_ns() / 1000,
            address: binding
                .path
                .as_ref()
                .map_or_else(|| own.address_on(index).to_string(), |path| path.own.to_string()),
            mode: match mode {
                plane::Mode::Native => Mode::Native,
                plane::Mode::Generic | plane::Mode::Tc => Mode::Generic,
                plane::Mode::Socket => Mode::Socket,
            },
            forced: runtime.info.config.cluster().datapath() != Datapath::Auto,
            fallback: why,
            state: if fault.is_none() { LinkState::Up } else { LinkState::Down },
            reason: fault.map(str::to_owned).or_else(|| last.map(|error| format!("last refusal: {error}"))),
            send_errors,
            drops: drops(runtime, link.id()),
            probe_lateness_us: quantiles(&runtime.kernel.book.lateness(link.id())),
            beats_skipped: runtime.kernel.book.skipped(link.id()),
            peers: runtime
                .peer_slots()
                .into_iter()
                .filter(|slot| runtime.supervisor.detector().shares_link(link.id(), *slot))
                .map(|slot| edge(runtime, link.id(), slot, with_histograms))
                .collect(),
            datapath: runtime.links.all[index].datapath_report(),
            has_interim_timing: runtime.supervisor.has_interim_timing(),
        }
    };
    own_links(runtime).map(one).collect()
}

fn drops(runtime: &Runtime, link: u8) -> BTreeMap<String, u64> {
    let counts = runtime.kernel.plane.drops(link);
    Drop::ALL.into_iter().map(|reason| (reason.name().to_owned(), counts[reason as usize])).collect()
}

fn edge(runtime: &Runtime, link: u8, slot: u8, with_histograms: bool) -> EdgeReport {
    let plane = &runtime.kernel.plane;
    let read = || {
        // The newest one may still be on its way: then it is not answered yet.
        let on_its_way = u64::from(plane.watch(link, slot).unanswered_ns != 0);
        let counters = plane.counters(link, slot);
        (counters.probes_sent.saturating_sub(counters.answers).saturating_sub(on_its_way), counters)
    };
    let (mut lost, mut counters) = read();
    for _ in 1..LOSS_READINGS {
        if lost == 0 {
            break;
        }
        // A probe that leaves in the middle of a reading looks lost in that one.
        let (again, newer) = read();
        (lost, counters) = (lost.min(again), newer);
    }
    let (sent, answered) = (counters.probes_sent, counters.answers);
    let cell = with_histograms.then(|| plane.cell(link, slot));
    EdgeReport {
        id: slot + 1,
        name: name(runtime, slot),
        state: edge_state(&runtime.supervisor, link, slot),
        round_trip_us: cell.map(|cell| cell.round_trip).unwrap_or_default(),
        jitter_us: cell.map(|cell| cell.jitter).unwrap_or_default(),
        sent,
        answered,
        lost,
        loss_permille: if sent == 0 { 0.0 } else { lost as f64 * 1000.0 / sent as f64 },
        heard_ms: ago_ms(plane.heard_ns(link, slot)),
    }
}

fn peers(runtime: &Runtime) -> Vec<PeerReport> {
    let own = runtime.kernel.identity.slot;
    let nodes = runtime.info.config.nodes();
    nodes
        .iter()
        .map(|node| if node.slot() == own { myself(runtime) } else { peer(runtime, node.slot()) })
        .collect()
}

fn myself(runtime: &Runtime) -> PeerReport {
    let own = runtime.info.config.own();
    PeerReport {
        id: own.id(),
        name: own.name().to_owned(),
        state: PeerStanding::of(runtime.state().name()),
        incarnation: incarnation_text(runtime.info.incarnation),
        daemon_age_ms: Some(0.0),
        config_version: Some(version_of(runtime.kernel.identity.config_version)),
        view: view_text(runtime, runtime.supervisor.membership().installed().view),
        links: Vec::new(),
        hears: ids(runtime.supervisor.detector().heard()),
        row_age_ms: Some(0.0),
        own: true,
    }
}

fn peer(runtime: &Runtime, slot: u8) -> PeerReport {
    // The row comes with a proof of life. Frames that prove nothing, because this node's own do not arrive, leave it as old
    // as it is.
    let proofs = runtime.kernel.links.iter().map(|link| {
        let plane = &runtime.kernel.plane;
        (plane.heard_ns(link.id, slot), plane.slot(link.id, slot))
    });
    let newest = proofs.filter(|(_, there)| there.proof != 0).max_by_key(|(heard_ns, _)| *heard_ns);
    let row = newest.map(|(heard_ns, there)| (there.heard, heard_ns));
    let newest = newest.map(|(_, there)| there);
    let links = runtime.kernel.links.iter();
    PeerReport {
        id: slot + 1,
        name: name(runtime, slot),
        state: PeerStanding::of(runtime.supervisor.detector().peer_state(slot).name()),
        incarnation: runtime.supervisor.detector().incarnation(slot).and_then(incarnation_text),
        daemon_age_ms: newest.map(|there| f64::from(there.daemon_age_us) / 1000.0),
        config_version: newest.map(|there| version_of(there.config_version)),
        view: view_text(runtime, newest.map_or(View::NONE, view_of_slot)),
        links: links
            .filter(|link| runtime.supervisor.detector().shares_link(link.id, slot))
            .map(|link| PeerLink { id: link.id, state: edge_state(&runtime.supervisor, link.id, slot) })
            .collect(),
        hears: row.map_or_else(Vec::new, |(heard, _)| ids(heard)),
        row_age_ms: row.and_then(|(_, received)| ago_ms(received)),
        own: false,
    }
}

fn view_of_slot(there: Slot) -> View {
    View { epoch: there.view_epoch, members: there.view_members, rest: there.view_rest }
}

fn view_text(runtime: &Runtime, view: View) -> String {
    if view.is_some() { runtime.events.view_report(&view).to_string() } else { "none".to_owned() }
}

fn stats(runtime: &Runtime, with_histograms: bool) -> Stats {
    let tick = runtime.kernel.plane.tick();
    let us = |ns: u64| ns as f64 / 1000.0;
    let mut stats = Stats {
        ticks: tick.runs,
        tick_stalls: tick.stalls,
        tick_late_max_us: us(tick.late_max_ns),
        stalled_ms: us(tick.stalled_ns) / 1000.0,
        credit_ms: us(tick.credit.ns) / 1000.0,
        scan_us: us(tick.scan_ns),
        events_lost: runtime.events_lost + runtime.supervisor.events_lost(),
        events_told: runtime.events.journal.told(),
        rss_kib: resident::resident_kib(),
        loop_age_max_ms: us(runtime.round_max_ns) / 1000.0,
        ..Stats::default()
    };
    for link in &runtime.kernel.links {
        let mut one = LinkStats {
            id: link.id,
            dropped: runtime.kernel.plane.drops(link.id).iter().sum(),
            send_errors: runtime.kernel.book.send_errors(link.id).0,
            beats_skipped: runtime.kernel.book.skipped(link.id),
            ..LinkStats::default()
        };
        for slot in runtime.peer_slots() {
            let counters = runtime.kernel.plane.counters(link.id, slot);
            one.probes_sent += counters.probes_sent;
            one.answers += counters.answers;
            one.probes_answered += counters.probes_answered;
            one.unproven += counters.unproven;
        }
        stats.probes_sent += one.probes_sent;
        stats.answers += one.answers;
        stats.probes_answered += one.probes_answered;
        stats.unproven += one.unproven;
        stats.dropped += one.dropped;
        stats.links.push(one);
    }
    let (seen, met) = (runtime.supervisor.detector().counters(), runtime.supervisor.handshake().counters());
    let mut silences = [0; SILENCES_MS.len()];
    for link in runtime.kernel.links.iter().filter(|_| with_histograms) {
        for slot in runtime.peer_slots() {
            let cell = runtime.kernel.plane.cell(link.id, slot);
            silences.iter_mut().zip(cell.silences).for_each(|(sum, more)| *sum += more);
        }
    }
    stats.gates = gates(runtime);
    stats.extra = [
        ("messages_refused", runtime.links.refused),
        ("detector_flaps", seen.flaps),
        ("detector_recovered", seen.recovered),
        ("detector_stale_events", seen.stale_events),
        ("detector_overtaken_events", seen.overtaken_events),
        ("handshake_sent", met.sent),
        ("handshake_unproven", met.unproven),
        ("handshake_over_bound", met.over_bound),
        ("handshake_stray", met.stray),
        ("stall_told_us", u64::from(STALL_TOLD_US)),
    ]
    .into_iter()
    .map(|(name, count)| (name.to_owned(), count))
    .chain(SILENCES_MS.iter().zip(silences).map(|(ms, count)| (histograms::silences_name(*ms), count)))
    .collect();
    stats
}

fn name(runtime: &Runtime, slot: u8) -> String {
    let node = runtime.info.config.nodes().iter().find(|node| node.slot() == slot);
    node.map(|node| node.name().to_owned()).unwrap_or_default()
}

fn ids(slots: u64) -> Vec<u8> {
    (0..64).filter(|slot| slots & (1 << slot) != 0).map(|slot| slot + 1).collect()
}

fn ago_ms(then_ns: u64) -> Option<f64> {
    (then_ns != 0).then(|| (boot_ns().saturating_sub(then_ns) / 1000) as f64 / 1000.0)
}
