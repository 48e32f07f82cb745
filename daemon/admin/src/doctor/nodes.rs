//! Joins the checks that all members have made of themselves.

use std::collections::BTreeMap;

use ringbeat_control::{FindingReport, InspectionReport};

use super::node::{NodeCheck, SETTINGS};
use super::{Finding, Health};

/// The findings of all nodes. One that several nodes have is listed once. `others` is none if they could not be asked.
///
/// A check that has a finding among `known` is not called good here.
pub fn node_findings(own: &NodeCheck, others: Option<InspectionReport>, known: &[Finding]) -> Vec<Finding> {
    let name = &own.status.node_name;
    let members = own.status.view.iter().flat_map(|view| view.members.clone());
    let others = others
        .unwrap_or_else(|| InspectionReport { silent: members.collect(), ..InspectionReport::default() });
    // The command has printed this node's kernel features already.
    let hooks = super::datapath::choices(&own.links).map(|it| (name.clone(), it));
    let own =
        own.findings().into_iter().filter(|it| it.check != "kernel").map(|finding| (name.clone(), finding));
    join(own.chain(hooks).collect(), name, others, known)
}

fn join(
    mut all: Vec<(String, Finding)>,
    own: &str,
    others: InspectionReport,
    known: &[Finding],
) -> Vec<Finding> {
    let unchecked =
        |found: &str| Finding::new("nodes", Health::Warning, found, "run `ringbeat doctor` on that node");
    // Beside a member of release 0.5.0, the answers repeat the faults that the snapshot has.
    let is_new =
        |report: &FindingReport| report.node != own && known.iter().all(|it| it.found != report.what);
    for report in others.findings.into_iter().filter(is_new) {
        let health = if report.is_error { Health::Bad } else { Health::Warning };
        let finding = match report.of.as_str() {
            crate::snapshot::witness::PROBLEMS => continue,
            check @ (SETTINGS | "links") if report.hint.is_empty() => Finding::good(check, report.what),
            check => Finding::new(check, health, report.what, report.hint),
        };
        all.push((report.node, finding));
    }
    let silent = others.silent.into_iter().filter(|node| node != own);
    all.extend(silent.map(|node| (node, unchecked("no answer to the request for its checks"))));

    let mut grouped: Vec<(Finding, Vec<String>)> = Vec::new();
    for (node, finding) in all {
        match grouped.iter_mut().find(|(known, _)| *known == finding) {
            Some((_, nodes)) => nodes.push(node),
            None => grouped.push((finding, vec![node])),
        }
    }
    let checked =
        grouped.iter().filter(|(it, _)| it.check == SETTINGS).map(|(_, nodes)| nodes.len()).sum::<usize>();
    let differ: bool = settings_differ(
        grouped
            .iter()
            .filter(|(finding, _)| finding.check == SETTINGS)
            .map(|(finding, _)| finding.found.as_str()),
    );
    let on_nodes = |(finding, mut nodes): (Finding, Vec<String>)| {
        nodes.sort();
        Finding { found: format!("on {}: {}", nodes.join(", "), finding.found), ..finding }
    };
    let (settings, mut findings): (Vec<_>, Vec<_>) =
        grouped.into_iter().map(on_nodes).partition(|it| it.check == SETTINGS);
    if differ {
        let found: Vec<String> = settings.into_iter().map(|it| it.found).collect();
        let advice = "finish the upgrade, or copy the same ringbeat.toml to all nodes and run `ringbeat reload` on each";
        findings.push(Finding::new(
            SETTINGS,
            Health::Warning,
            format!("the nodes differ: {}", found.join("; ")),
            advice,
        ));
    }
    for (check, found) in [
        ("links", "redundant and without loss"),
        ("datapath", "as configured"),
        ("stalls", "none longer than half a heartbeat timeout"),
        (SETTINGS, "equal"),
    ] {
        if findings.iter().chain(known).all(|finding| finding.check != check) {
            findings.push(Finding::good(check, format!("{found} ({checked} checked)")));
        }
    }
    findings.sort_by(|one, other| one.check.cmp(&other.check));
    findings
}

/// Each text has the node's general settings, and then those of the links that it is on.
fn settings_differ<'t>(texts: impl Iterator<Item = &'t str>) -> bool {
    let mut seen: BTreeMap<&str, &str> = BTreeMap::new();
    for part in texts.flat_map(|text| text.split(", link ")) {
        let (link, value) = part.split_once(": ").unwrap_or(("", part));
        if *seen.entry(link).or_insert(value) != value {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_on_fewer_links_does_not_differ() {
        let differs = |other| settings_differ(["R 1, link_mode rr, link 0: 4, link 1: 5", other].into_iter());
        assert_eq!(
            ["R 1, link_mode rr, link 1: 5", "R 1, link_mode rr, link 1: 4", "R 2, link_mode rr"]
                .map(differs),
            [false, true, true]
        );
    }

    #[test]
    fn equal_findings_are_joined_and_different_settings_are_reported() {
        let report = |node: &str, of: &str, what: &str| FindingReport {
            node: node.to_owned(),
            of: of.to_owned(),
            what: what.to_owned(),
            is_error: of.is_empty(),
            ..FindingReport::default()
        };
        let own = [
            Finding::good(SETTINGS, "fast"),
            Finding::new("links", Health::Warning, "lossy", "check the cable"),
        ];
        let others = InspectionReport {
            findings: vec![
                report("n1", SETTINGS, "lan"),
                FindingReport { hint: "check the cable".to_owned(), ..report("n1", "links", "lossy") },
            ],
            silent: vec!["n4".to_owned()],
            away: Vec::new(),
        };
        let findings = join(own.map(|finding| ("n2".to_owned(), finding)).to_vec(), "n2", others, &[]);
        let warnings: Vec<&str> =
            findings.iter().filter(|it| it.health != Health::Good).map(|it| it.found.as_str()).collect();
        assert_eq!(
            warnings,
            [
                "on n1, n2: lossy",
                "on n4: no answer to the request for its checks",
                "the nodes differ: on n2: fast; on n1: lan",
            ]
        );
        assert!(findings.iter().all(|finding| finding.health != Health::Bad));
    }
}
