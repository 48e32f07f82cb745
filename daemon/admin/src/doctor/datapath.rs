//! The checks of the links' hooks, and of a bond below them.

use ringbeat_control::{BondReport, DatapathHook, LinkReport, LinkState};

use super::{Finding, Health};

const CHECK: &str = "datapath";

/// The hook of each link that has no problem with it, and the reason.
pub(super) fn choices(links: &[LinkReport]) -> impl Iterator<Item = Finding> {
    usable(links).filter(|link| advice(link).is_none()).map(|link| Finding::good(CHECK, describe(link)))
}

pub(super) fn problems(links: &[LinkReport]) -> impl Iterator<Item = Finding> {
    let warning = |link| Some(Finding::new(CHECK, Health::Warning, describe(link), advice(link)?));
    usable(links).filter_map(warning).chain(slow_bond(links))
}

fn usable(links: &[LinkReport]) -> impl Iterator<Item = &LinkReport> {
    links.iter().filter(|link| link.state == LinkState::Up)
}

fn describe(link: &LinkReport) -> String {
    let verb = if link.fallback.is_some() { "" } else { "uses " };
    format!("link {} ({}) {verb}{}", link.id, link.interface, link.choice())
}

fn advice(link: &LinkReport) -> Option<String> {
    let hook: DatapathHook = link.datapath.hook;
    if link.datapath.is_postponed {
        return Some(
            "at a convenient time, stop ringbeatd and start it again; that moves the node's resources, and may reset the NIC"
                .to_owned(),
        );
    }
    // tc is the best hook for such a NIC.
    let is_best: bool = link.datapath.lacks_xdp && hook == DatapathHook::Tc;
    if link.fallback.is_none() || is_best {
        return None;
    }
    let accept: String = format!("accept this with datapath = \"{hook}\" in ringbeat.toml");
    match &link.datapath.remedy {
        Some(command) => Some(format!("stop ringbeatd, run `{command}`, and start it; or {accept}")),
        None if link.forced && hook != DatapathHook::Tc => None,
        None if link.forced => Some("stop ringbeatd and start it again; that may reset the NIC".to_owned()),
        None if hook == DatapathHook::Socket => {
            Some(format!("use an Ethernet interface and a kernel that runs the BPF programs, or {accept}"))
        }
        None => Some(format!(
            "stop and start ringbeatd to try native XDP again, which may reset the NIC; or {accept}"
        )),
    }
}

/// A bond's failover is harmless if another link is independent of that bond, or if one link's timeout covers it.
fn slow_bond(links: &[LinkReport]) -> Option<Finding> {
    let bond: &BondReport = usable(links).next()?.datapath.bond.as_ref()?;
    if bond.failover_ms() == 0 {
        let found = format!("bond {} has no link monitor, so it keeps using a dead member", bond.name);
        return Some(Finding::new("bond", Health::Warning, found, "set the bond's option miimon"));
    }
    let is_lost = |link: &LinkReport| {
        link.datapath.bond.as_ref() == Some(bond)
            && link.deadline_us.saturating_sub(link.interval_us) / 1000 <= bond.failover_ms()
    };
    let timeout_ms = usable(links).map(|link| link.deadline_us).max()? as f64 / 1e3;
    usable(links).all(is_lost).then(|| {
        let found = format!(
            "{bond}, but the heartbeat timeout is {timeout_ms} ms: a pulled cable can move resources"
        );
        let is_carrier_late: bool = bond.arp_interval == 0 && f64::from(bond.carrier_delay) >= timeout_ms;
        let change: &str = if is_carrier_late {
            "replace the bond's miimon with a short arp_interval"
        } else {
            "shorten the bond's monitor interval"
        };
        let mut advice: String = format!("{change}, or add a link outside the bond");
        if bond.timeout_ms() <= ringbeat_common::limits::LEASE_MAX_NS / 1_000_000 {
            advice += &format!(", or run `ringbeat cluster timeout {}ms`", bond.timeout_ms());
        }
        Finding::new("bond", Health::Warning, found, advice)
    })
}
