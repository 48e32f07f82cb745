//! Reads the directives of ha.cf. Several nodes' files add up, because they differ only in `ucast` lines.

use std::net::IpAddr;

use ringbeat_policy::desired::Reach;

use super::{Line, lines};
use crate::draft::{Draft, Names};
use crate::error::{ImportError, Location};
use crate::imported::InputFile;

/// What each ping node adds to a node's score. It outweighs the preferred node and the stickiness.
pub(super) const PING_SCORE: u32 = 1000;
/// Heartbeat's default `deadtime`, in ms.
const DEADTIME_MS: u64 = 30_000;
/// Directives without an effect on the cluster's behaviour.
const UNNEEDED: &str = "apiauth baud compression compression_threshold conn_logd_time coredumps crm_daemon_dir \
    crmd_spawns_pengine debug debugfile hbgenmethod hopfudge keepalive log_badpack max_rexmit_delay memreserve \
    msgfmt normalpoll rtprio syslogmsgfmt traditional_compression udpport use_logd uuidfrom warntime";

/// A heartbeat network.
pub(super) struct Medium {
    pub(super) at: Location,
    pub(super) keyword: String,
    pub(super) interface: String,
    /// The addresses of `ucast` lines.
    pub(super) peers: Vec<String>,
}

/// The directives that other modules convert.
pub(super) struct Settings<'a> {
    pub(super) nodes: Vec<(&'a str, Location)>,
    pub(super) media: Vec<Medium>,
    pub(super) fails_back: bool,
    /// The attributes that ipfail compares, and whether each is a `ping_group`.
    pub(super) pings: Vec<(String, bool)>,
    pub(super) stonith: Vec<Line<'a>>,
}

pub(super) fn read<'a>(files: &'a [InputFile], draft: &mut Draft) -> Result<Settings<'a>, ImportError> {
    let mut settings = Settings {
        nodes: Vec::new(),
        media: Vec::new(),
        fails_back: true,
        pings: Vec::new(),
        stonith: Vec::new(),
    };
    let (mut seen, mut pings, mut logging) = (std::collections::BTreeSet::new(), Vec::new(), Vec::new());
    let (mut has_ipfail, mut deadping_ms, mut watchdog) = (false, None, None);
    draft.timeout_ms = DEADTIME_MS;
    for file in files {
        for line in lines(file)? {
            let (at, keyword) = (&line.at, line.keyword.to_ascii_lowercase());
            if !seen.insert((keyword.clone(), line.arguments.clone())) {
                continue;
            }
            let findings = &mut draft.findings;
            match keyword.as_str() {
                "node" => settings.nodes.extend(line.arguments.iter().map(|name| (*name, at.clone()))),
                "bcast" | "udp" => line.arguments.iter().for_each(|it| _ = settings.medium(&line, it)),
                "mcast" | "mcast6" => _ = settings.medium(&line, argument(&line, 0)?),
                "ucast" | "ucast6" => {
                    let peer = argument(&line, 1)?.split('%').next().unwrap_or_default().to_owned();
                    settings.medium(&line, argument(&line, 0)?).peers.push(peer);
                }
                "deadtime" => draft.timeout_ms = milliseconds(&line)?,
                "deadping" => deadping_ms = Some(milliseconds(&line)?),
                "auto_failback" => settings.fails_back = argument(&line, 0)? == "legacy" || boolean(&line)?,
                "nice_failback" => settings.fails_back = !boolean(&line)?,
                "crm" | "pacemaker" if argument(&line, 0)? == "respawn" || boolean(&line)? => {
                    let message = format!(
                        "`{keyword}` is on, so Pacemaker runs the resources and haresources is unused"
                    );
                    let help = "import the output of `cibadmin --query`, and create the cluster with `ringbeat cluster setup`";
                    return Err(at.error("import.unsupported", message, help));
                }
                "crm" | "pacemaker" => {}
                "respawn" | "failfast" if argument(&line, 1)?.rsplit('/').next() == Some("ipfail") => {
                    has_ipfail = true
                }
                "respawn" | "failfast" => {
                    let text = format!(
                        "{} is not started; if it still works, run it from systemd",
                        argument(&line, 1)?
                    );
                    findings.lost(at, &keyword, text);
                }
                "ping" | "ping6" | "ping_group" => pings.push(line),
                "stonith" | "stonith_host" => settings.stonith.push(line),
                "logfile" => logging.push(("file", argument(&line, 0)?)),
                "logfacility" => logging.push(("syslog_facility", argument(&line, 0)?)),
                "watchdog" => {
                    watchdog = Some(argument(&line, 0)?);
                    findings.note(at, &keyword, "the device is armed only with stonith_watchdog_timeout_ms");
                }
                "realtime" if boolean(&line)? => {}
                "realtime" => {
                    findings.note(at, &keyword, "set realtime = false in [cluster] of ringbeat.toml")
                }
                "serial" => {
                    findings.lost(at, &keyword, "heartbeats need an IP network; add a second link instead")
                }
                "hbaping" => {
                    findings.lost(at, &keyword, "write a [[track]] with a command that tests the adapter")
                }
                "initdead" => {
                    findings.note(at, &keyword, "a new cluster waits for all nodes, without a timeout")
                }
                "autojoin" if argument(&line, 0)? == "none" => {}
                "autojoin" => findings.note(at, &keyword, "only the nodes listed in ringbeat.toml can join"),
                _ if UNNEEDED.split_whitespace().any(|it| it == keyword) => {
                    findings.unneeded(
                        at,
                        &keyword,
                        "it concerns only Heartbeat's own protocol and processes",
                    );
                }
                _ => findings.note(at, &keyword, "this directive is not known, and has no effect"),
            }
        }
    }
    if let Some(device) = watchdog {
        draft.cluster_keys.string("watchdog", device, None);
    }
    write_logging(&logging, draft);
    let attributes = convert_pings(&pings, deadping_ms.unwrap_or(draft.timeout_ms), draft);
    if has_ipfail {
        settings.pings = attributes;
    } else {
        let text = "without `respawn ... ipfail` it moves no resource, so it only sets a node attribute";
        pings.iter().for_each(|line| draft.findings.note(&line.at, line.keyword, text));
    }
    Ok(settings)
}

impl Settings<'_> {
    fn medium(&mut self, line: &Line<'_>, interface: &str) -> &mut Medium {
        let index = self.media.iter().position(|it| it.interface == interface).unwrap_or(self.media.len());
        if index == self.media.len() {
            let (at, keyword) = (line.at.clone(), line.keyword.to_owned());
            self.media.push(Medium { at, keyword, interface: interface.to_owned(), peers: Vec::new() });
        }
        &mut self.media[index]
    }
}

fn write_logging(keys: &[(&str, &str)], draft: &mut Draft) {
    let last = |key: &str| keys.iter().rfind(|(name, _)| *name == key).map(|(_, value)| *value);
    let (file, facility) = (last("file"), last("syslog_facility").filter(|it| *it != "none"));
    if file.or(facility).is_some() {
        draft.tables.table("[logging]", None);
    }
    file.into_iter().for_each(|file| draft.tables.string("file", file, None));
    if let Some(facility) = facility {
        draft.tables.value("syslog", true, None);
        draft.tables.string("syslog_facility", facility, None);
    }
}

/// One `[[reach]]` for all ping nodes, and one for each group.
fn convert_pings(lines: &[Line<'_>], deadping_ms: u64, draft: &mut Draft) -> Vec<(String, bool)> {
    let usual = Reach::default();
    let dampen_ms = deadping_ms.clamp(usual.interval_ms + usual.timeout_ms + 1000, 3_600_000);
    let mut names = Names::default();
    let mut reach =
        |name: &str| Reach { name: names.unique(name), multiplier: PING_SCORE, dampen_ms, ..usual.clone() };
    let mut reaches = vec![(reach("ping"), false)];
    for line in lines {
        let (hosts, index) = match line.arguments.split_first() {
            Some((name, hosts)) if line.keyword.eq_ignore_ascii_case("ping_group") => {
                reaches.push((reach(name), true));
                (hosts, reaches.len() - 1)
            }
            _ => (&line.arguments[..], 0),
        };
        for host in hosts {
            let addresses = &mut reaches[index].0.addresses;
            match host.parse::<IpAddr>() {
                Ok(address) => addresses.extend((!addresses.contains(&address)).then_some(address)),
                Err(_) => {
                    let text = format!("{host} is left out, because ping checks need IP addresses");
                    draft.findings.lost(&line.at, line.keyword, text);
                }
            }
        }
    }
    reaches.retain(|(reach, _)| !reach.addresses.is_empty());
    let attributes = reaches.iter().map(|(reach, is_group)| (reach.name.clone(), *is_group)).collect();
    draft.desired.reaches = reaches.into_iter().map(|(reach, _)| reach).collect();
    attributes
}

fn argument<'a>(line: &Line<'a>, index: usize) -> Result<&'a str, ImportError> {
    let missing = || line.at.invalid(format!("`{}` lacks a value", line.keyword), "see ha.cf(5)");
    line.arguments.get(index).copied().ok_or_else(missing)
}

fn boolean(line: &Line<'_>) -> Result<bool, ImportError> {
    match argument(line, 0)?.to_ascii_lowercase().as_str() {
        "on" | "yes" | "y" | "true" | "1" => Ok(true),
        "off" | "no" | "n" | "false" | "0" => Ok(false),
        _ => Err(line.at.invalid(format!("the value of `{}` is invalid", line.keyword), "use on or off")),
    }
}

/// Seconds, or a number with a unit.
fn milliseconds(line: &Line<'_>) -> Result<u64, ImportError> {
    let text = line.arguments.concat().to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor = match unit {
        "" | "s" | "sec" => Some(1000.0),
        "ms" | "msec" => Some(1.0),
        "us" | "usec" => Some(0.001),
        "m" | "min" => Some(60_000.0),
        _ => None,
    };
    let ms = number.parse::<f64>().ok().zip(factor).map(|(number, factor)| number * factor);
    let invalid = || {
        line.at.invalid(format!("the value of `{}` is invalid", line.keyword), "write it as in 10 or 1500ms")
    };
    ms.filter(|ms| (1.0..=86_400_000.0).contains(ms)).map(|ms| ms as u64).ok_or_else(invalid)
}
