//! The same clusters planned by Pacemaker's own scheduler: `crm_simulate` of Debian's package pacemaker-cli-utils.
//!
//! What is compared is what matters to a user: where each resource runs after one transition, and which copies are
//! promoted. A difference is either mended, or explained in `differences.txt` beside this file, by its number.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::process::Command;

use ringbeat_policy::desired::{Desired, Role};
use ringbeat_policy::status::Status;
use ringbeat_policy::{Plan, explain, plan};

use super::cib::cib;
use super::generate::{Menu, cluster};

/// Clusters of each menu.
const CLUSTERS: u64 = 60;
const PROGRAM: &str = "crm_simulate";

/// Node and whether it is promoted there, by resource.
type Places = BTreeMap<String, Vec<(String, bool)>>;

fn menus() -> Vec<(&'static str, Menu)> {
    let plain = Menu {
        nodes: 5,
        resources: 8,
        groups: false,
        clones: false,
        promotable: false,
        constraints: 6,
        orders: false,
        failures: false,
        utilization: false,
        lost: false,
        rare: false,
    };
    let clones = Menu { clones: true, ..plain };
    let promotable = Menu { promotable: true, resources: 5, constraints: 4, ..clones };
    vec![
        ("plain", plain),
        ("groups", Menu { groups: true, ..plain }),
        ("orders", Menu { orders: true, groups: true, ..plain }),
        ("failures", Menu { failures: true, groups: true, ..plain }),
        ("capacity", Menu { utilization: true, constraints: 3, ..plain }),
        ("clones", clones),
        ("promotable", promotable),
        ("rare", Menu { rare: true, groups: true, ..clones }),
        ("everything", Menu { groups: true, orders: true, failures: true, lost: true, ..promotable }),
    ]
}

#[test]
#[ignore = "needs the packages of `cargo xtask test --all`"]
fn places_are_those_of_pacemaker() {
    if Command::new(PROGRAM).arg("--version").output().is_err() {
        return ringbeat_test_support::skipped("crm_simulate is missing: install pacemaker-cli-utils");
    }
    let only = std::env::var("SEED").ok();
    let known = include_str!("differences.txt");
    let known = known.lines().filter(|line| line.starts_with('['));
    let known =
        known.flat_map(|line| line.split(['[', ']'])).map(str::trim).filter(|title| !title.is_empty());
    let known: BTreeSet<&str> = known.collect();
    let (mut wrong, mut count, mut found) = (String::new(), 0, BTreeSet::new());
    for (name, menu) in menus() {
        for seed in 0..CLUSTERS {
            let title = format!("{name} {seed}");
            if only.as_ref().is_some_and(|only| !only.split(',').any(|only| only == title)) {
                continue;
            }
            let (desired, status) = cluster(seed, menu);
            assert_eq!(desired.check(&[]), [], "{title}");
            let mut imported = desired.clone();
            imported.set_pacemaker_defaults();
            let ours = plan(&imported, &status);
            let theirs = simulate(&title, &desired, &status);
            let own = places(&ours);
            count += 1;
            if own != theirs {
                found.insert(title.clone());
                if only.is_some() || !known.contains(title.as_str()) {
                    writeln!(wrong, "== {title}").unwrap();
                    tell(
                        &mut wrong,
                        &desired,
                        &status,
                        &own,
                        &theirs,
                        only.is_some() || std::env::var_os("DETAIL").is_some(),
                    );
                }
            }
        }
    }
    println!("{count} clusters compared, {} differ", found.len());
    assert!(wrong.is_empty(), "{} of {count} differ:\n{wrong}", found.len());
    let gone: Vec<&&str> = known.iter().filter(|title| !found.contains(**title)).collect();
    assert!(gone.is_empty() || only.is_some(), "explained, but there is no difference any more: {gone:?}");
}

fn tell(out: &mut String, desired: &Desired, status: &Status, own: &Places, theirs: &Places, whole: bool) {
    let names: BTreeSet<&String> = own.keys().chain(theirs.keys()).collect();
    for name in names {
        if own.get(name) != theirs.get(name) {
            writeln!(out, "{name}: {:?}, Pacemaker: {:?}", own.get(name), theirs.get(name)).unwrap();
            if whole {
                explain(desired, status, name).iter().for_each(|line| writeln!(out, "  {line}").unwrap());
            }
        }
    }
    if whole {
        let mut desired = desired.clone();
        desired.cluster = ringbeat_policy::desired::Properties::default();
        writeln!(out, "{}", toml::to_string(&desired).unwrap().replace("\n\n", "\n")).unwrap();
        writeln!(out, "{}", plan(&desired, status)).unwrap();
    }
}

fn places(plan: &Plan) -> Places {
    let mut places = Places::new();
    for placement in &plan.placements {
        let nodes = places.entry(placement.resource.clone()).or_default();
        nodes.extend(placement.node.clone().map(|node| (node, placement.role == Role::Promoted)));
    }
    places.values_mut().for_each(|nodes| nodes.sort());
    places
}

/// Lets Pacemaker plan and carry out one transition, and reads where things are then.
fn simulate(title: &str, desired: &Desired, status: &Status) -> Places {
    let folder = tempfile(title);
    let file = folder.join("cib.xml");
    std::fs::write(&file, cib(desired, status)).unwrap();
    let mut command = Command::new(PROGRAM);
    command.arg("--simulate").arg("--output-as=xml").arg("--xml-file").arg(&file);
    let output = command.env("CIB_shadow_dir", &folder).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    let after = text.split_once("<revised_cluster_status>").map(|(_, after)| after);
    let after = after
        .unwrap_or_else(|| panic!("{title}: {errors}\n{text}\n{}", std::fs::read_to_string(&file).unwrap()));
    if std::env::var_os("SEED").is_none() && std::env::var_os("DETAIL").is_none() {
        std::fs::remove_dir_all(&folder).unwrap();
    } else {
        println!("{}", file.display());
    }
    let value = |line: &str, name: &str| {
        let start = line.split_once(&format!(" {name}=\""))?.1;
        start.split('"').next().map(str::to_string)
    };
    let (mut places, mut current) = (Places::new(), None);
    for line in after.lines().map(str::trim) {
        if line.starts_with("<resource ") {
            let name = value(line, "id").unwrap();
            let name = name.split(':').next().unwrap_or_default().to_string();
            places.entry(name.clone()).or_default();
            current = Some((name, value(line, "role").as_deref() == Some("Promoted")));
        } else if line.starts_with("<node ")
            && let Some((name, promoted)) = &current
        {
            places.entry(name.clone()).or_default().push((value(line, "name").unwrap(), *promoted));
        }
    }
    places.values_mut().for_each(|nodes| nodes.sort());
    places
}

fn tempfile(title: &str) -> std::path::PathBuf {
    let name = format!("ringbeat-policy-{}-{}", std::process::id(), title.replace(' ', "-"));
    let folder = std::env::temp_dir().join(name);
    std::fs::create_dir_all(&folder).unwrap();
    folder
}
