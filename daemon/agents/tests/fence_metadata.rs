//! Every fence agent of Debian's package is accepted, by its current parameter names and by its deprecated ones.
//!
//! The agents are only asked for their metadata.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use ringbeat_agents::metadata::{Metadata, Parameter};
use ringbeat_agents::parameters::flaws;

/// What the daemon passes to every fence agent.
const GIVEN: [&str; 4] = ["action", "plug", "port", "nodename"];
/// Programs of that name that are no agents: Pacemaker's adapter for Linux-HA plugins, and a tool for operators.
const OTHERS: [&str; 2] = ["fence_legacy", "fence_ack_manual"];

fn described(name: &str) -> Metadata {
    let output =
        Command::new(Path::new("/usr/sbin").join(name)).args(["-o", "metadata"]).output().expect(name);
    Metadata::parse(&String::from_utf8_lossy(&output.stdout))
        .unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// A value for each required parameter without a default that is chosen.
fn required(agent: &Metadata, is_chosen: impl Fn(&Parameter) -> bool) -> BTreeMap<String, String> {
    let needs_value = |it: &&Parameter| {
        it.is_required && it.default.as_deref().is_none_or(str::is_empty) && !GIVEN.contains(&&*it.name)
    };
    let value = |it: &Parameter| it.options.first().cloned().unwrap_or_else(|| "1".to_owned());
    let chosen = agent.parameters.iter().filter(needs_value).filter(|it| is_chosen(it));
    chosen.map(|it| (it.name.clone(), value(it))).collect()
}

#[test]
#[ignore = "needs the packages of `cargo xtask test --all`"]
fn all_of_debians_agents_are_accepted() {
    if !Path::new("/usr/sbin/fence_apc").exists() {
        return ringbeat_test_support::skipped("fence-agents is not installed");
    }
    let files = std::fs::read_dir("/usr/sbin").expect("/usr/sbin").flatten();
    let names = files.filter_map(|file| file.file_name().into_string().ok());
    let names: Vec<String> =
        names.filter(|it| it.starts_with("fence_") && !OTHERS.contains(&&**it)).collect();
    assert!(names.len() >= 70, "only {} agents are installed", names.len());
    let mut only_reboot = Vec::new();
    for name in &names {
        let agent = described(name);
        let current = required(&agent, |it| !it.is_deprecated);
        let deprecated = required(&agent, |it| it.obsoletes.is_none());
        for parameters in [&current, &deprecated] {
            assert_eq!(flaws(&agent, parameters, &GIVEN), [], "{name} with {parameters:?}");
        }
        let missing = flaws(&agent, &BTreeMap::new(), &GIVEN);
        assert_eq!(
            missing.len(),
            current.len(),
            "{name}: each is missed once, by its current name: {missing:?}"
        );
        only_reboot.extend(agent.only_reboots().then_some(name));
    }
    assert_eq!(only_reboot, ["fence_rcd_serial"]);

    let twice = [("ip", "192.0.2.1"), ("ipaddr", "192.0.2.2"), ("login", "fence")];
    let found =
        flaws(&described("fence_apc"), &twice.map(|(key, it)| (key.into(), it.into())).into(), &GIVEN);
    assert!(matches!(&found[..], [flaw] if flaw.what.contains("`ip` and `ipaddr`")), "{found:?}");
}
