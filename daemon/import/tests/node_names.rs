//! An import names the nodes that corosync.conf lists by address only.

use std::net::IpAddr;

use ringbeat_config::Config;
use ringbeat_import::NameResolver;
use ringbeat_import::cib::{Cib, CibOptions};
use ringbeat_import::corosync::{CorosyncConf, LocalHost};
use ringbeat_policy::desired::Moment;

const NAMELESS: &str = "nodelist {\nnode {\nnodeid: 1\nring0_addr: 192.0.2.1\n}\nnode {\nnodeid: 2\nring0_addr: 192.0.2.2\n}\n}\n";

/// The names of 192.0.2.1 and the addresses after it.
#[derive(Default)]
struct FixedHosts {
    forward: &'static [&'static str],
    reverse: &'static [&'static str],
}

fn records(names: &'static [&'static str]) -> impl Iterator<Item = (&'static str, IpAddr)> {
    names.iter().copied().zip((1..).map(|last| IpAddr::from([192, 0, 2, last])))
}

impl NameResolver for FixedHosts {
    fn names_of(&self, address: IpAddr) -> Vec<String> {
        records(self.reverse)
            .filter(|it| it.1 == address)
            .flat_map(|it| it.0.split(' '))
            .map(str::to_owned)
            .collect()
    }

    fn addresses_of(&self, name: &str) -> Vec<IpAddr> {
        records(self.forward).filter(|it| it.0 == name).map(|it| it.1).collect()
    }
}

fn conf(text: &str) -> CorosyncConf {
    CorosyncConf::parse(&format!("totem {{\nversion: 2\n}}\n{text}"), "corosync.conf", None).expect("valid")
}

/// The result, and how many of the CIB's nodes it lacks. `nodes` is `ID=UNAME ...`.
fn import(text: &str, nodes: &str, hosts: &FixedHosts) -> (Config, usize) {
    let nodes = nodes.split(' ').filter_map(|node| node.split_once('='));
    let nodes: Vec<_> = nodes.map(|(id, name)| format!(r#"<node id="{id}" uname="{name}"/>"#)).collect();
    let cib = format!("<configuration><nodes>{}</nodes></configuration>", nodes.concat());
    let cib = Cib::parse(&cib, "cib.xml", &CibOptions::at(Moment(0))).expect("a CIB");
    let (conversion, unlisted) =
        conf(text).import(LocalHost::default(), &cib.nodes, hosts).expect("an import");
    let last = conversion.text.lines().rev().find_map(|line| line.strip_prefix("name = "));
    (
        Config::parse(&conversion.text, "", last.map(|name| name.trim_matches('"'))).expect("valid"),
        unlisted.len(),
    )
}

fn names(config: &Config) -> String {
    config.nodes().iter().map(ringbeat_config::Node::name).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_cib_names_a_node_by_its_nodeid() {
    let generated = NAMELESS.replace("nodeid: 1\n", "").replace("nodeid: 2\n", "");
    let named = NAMELESS.replace("nodeid: 1", "nodeid: 1\nname: ash");
    for (text, nodes, expected, unlisted) in [
        (NAMELESS, "2=birch 1=ash", "ash birch", 0),
        (&generated, "3221225985=ash 3221225986=birch", "ash birch", 0),
        (&NAMELESS.replace("192.0.2.", "ring"), "1=ash 2=birch", "ash birch", 0),
        (&named, "1=Ash.example.org 2=birch", "Ash.example.org birch", 0),
        (&named, "1=cedar 2=birch", "ash birch", 1),
        (NAMELESS, "1=ash 2=birch 3=retired", "ash birch", 1),
        (NAMELESS, "1=ash 2=birch 2=cedar", "ash 192.0.2.2", 2),
    ] {
        let (config, count) = import(text, nodes, &FixedHosts { reverse: &["other"], forward: &[] });
        assert_eq!((names(&config).as_str(), count), (expected, unlisted), "{nodes}");
    }
}

#[test]
fn the_resolver_names_the_others_unless_it_is_ambiguous() {
    let forward = |forward| FixedHosts { forward, reverse: &[] };
    let reverse = |reverse| FixedHosts { reverse, forward: &[] };
    for (hosts, nodes, expected) in [
        (reverse(&["ash.example.org", "birch"]), "", "ash birch"),
        (reverse(&["ash", "_gateway"]), "", "ash 192.0.2.2"),
        (reverse(&["db.east", "db.west"]), "", "192.0.2.1 192.0.2.2"),
        (reverse(&["ash", "ash"]), "1=ash", "ash 192.0.2.2"),
        (reverse(&["ring1 birch", "ash.example.org"]), "ash=ash birch=birch", "birch ash"),
        (forward(&["birch", "ash"]), "ash=ash birch=birch", "birch ash"),
        (forward(&["ash", "ash"]), "ash=ash birch=birch", "192.0.2.1 192.0.2.2"),
    ] {
        assert_eq!(names(&import(NAMELESS, nodes, &hosts).0), expected);
    }
}

#[test]
fn clients_and_a_daemon_that_runs_from_the_file_keep_their_names() {
    let text = format!("{NAMELESS}ringbeat {{\nnode: 192.0.2.1\n}}\n");
    let (config, _) = import(&text, "1=ash 2=birch", &FixedHosts::default());
    assert_eq!((config.own().name(), config.own().corosync_name()), ("ash", None));

    let running = conf(&text).load(&LocalHost::default()).expect("valid").config;
    assert_eq!(names(&running), "192.0.2.1 192.0.2.2");
    let host = LocalHost { previous: Some(running), ..LocalHost::default() };
    let plain = conf(&text).convert(&host).expect("valid");
    let hosts = FixedHosts { reverse: &["ash", "birch"], forward: &[] };
    assert_eq!(conf(&text).import(host, &[], &hosts).expect("an import").0, plain);
}
