//! ha.cf and haresources: what they are converted to, and where the planner then puts the groups.

use std::path::Path;

use ringbeat_config::Config;
use ringbeat_import::{ClusterFacts, ImportError, Imported, InputFile, heartbeat};
use ringbeat_policy::desired::Desired;
use ringbeat_policy::scene;

const HA_CF: &str = include_str!("samples/heartbeat/ha.cf");
const RESOURCES: &str = include_str!("samples/heartbeat/haresources");

/// On birch.
fn facts() -> ClusterFacts {
    let interfaces = [("eth0", "192.0.2.2/25"), ("eth1", "10.9.0.2/30")];
    ClusterFacts {
        hostname: Some("birch.example.org".to_owned()),
        interfaces: interfaces.map(|(name, it)| (name.to_owned(), it.parse().expect("a network"))).to_vec(),
        availability_first: true,
        ..ClusterFacts::default()
    }
}

fn import(
    ha_cf: impl AsRef<[u8]>,
    resources: impl AsRef<[u8]>,
    facts: &ClusterFacts,
) -> Result<Imported, ImportError> {
    let files = [
        InputFile::new(resources.as_ref(), "haresources", None)?,
        InputFile::new(ha_cf.as_ref(), "ha.cf", None)?,
    ];
    heartbeat::import(&files, facts)
}

fn desired(imported: &Imported) -> Desired {
    toml::from_str(imported.cluster.as_deref().expect("a cluster configuration")).expect("valid TOML")
}

/// The node of the first group after each step: ash's `ping` and `uplinks`, or none if it is in standby.
fn holders(ha_cf: &str, steps: &[Option<(u32, u32)>]) -> String {
    let desired = desired(&import(ha_cf, RESOURCES, &facts()).expect("an import"));
    let mut status = scene::beginning(["ash", "birch"]);
    let holder = |step: &Option<(u32, u32)>| {
        status.nodes[0].standby = step.is_none();
        for (node, (ping, uplinks)) in status.nodes.iter_mut().zip([step.unwrap_or_default(), (1000, 2000)]) {
            let values = [("ping", ping), ("uplinks", uplinks)];
            node.attributes =
                values.map(|(name, it)| (name.to_owned(), it.to_string().as_str().into())).into();
        }
        status = scene::settle(&desired, status.clone()).1;
        let active = status.instances.iter().find(|it| it.resource == "ip-192.0.2.20" && it.role.is_active());
        active.expect("a holder").node.clone()
    };
    steps.iter().map(holder).collect::<Vec<_>>().join(" ")
}

#[test]
fn resources_become_addresses_agents_and_scripts() {
    let imported = import(HA_CF, RESOURCES, &facts()).expect("an import");
    assert!(matches!(&imported.open[..], [only] if only.to_string().starts_with("ha.cf:7: serial")));
    let listed: Vec<_> = imported.notes.iter().map(|note| format!("{} {}", note.at, note.key)).collect();
    assert_eq!(listed, ["ha.cf stonith", "haresources:2 drbddisk"]);
    let desired = desired(&imported);
    let resources = desired.resources.iter().map(|it| {
        let parameters: String =
            it.parameters.iter().map(|(name, value)| format!(" {name}={value}")).collect();
        format!("{}{parameters}", it.agent.as_deref().unwrap_or("address"))
    });
    assert_eq!(
        resources.collect::<Vec<_>>(),
        [
            "/etc/ha.d/resource.d/drbddisk arguments=r0 status_from_output=true",
            "heartbeat:Filesystem device=/dev/drbd0 directory=/srv fstype=ext4",
            "nfs-kernel-server",
            "address address=192.0.2.20/25",
            "address address=192.0.2.21/24 interface=eth0 label=eth0:mail",
        ]
    );
    assert_eq!(desired.groups[0].members, ["drbddisk", "Filesystem", "nfs-kernel-server", "ip-192.0.2.20"]);

    let text = imported.node.expect("a node configuration");
    let config = Config::parse(&text, "", Some("ash")).expect("valid");
    let addresses = config.nodes().iter().filter_map(|node| Some(node.addresses()[0].ip()?.to_string()));
    assert_eq!(addresses.collect::<Vec<_>>(), ["10.9.0.1", "10.9.0.2"]);
    assert!(text.contains("interval_us = 150000\ncount = 10") && text.contains("\"local3\""), "{text}");
}

#[test]
fn auto_failback_and_ping_nodes_decide_the_placement() {
    let (well, failback) = (Some((1000, 2000)), HA_CF.replace("auto_failback off", "auto_failback on"));
    assert_eq!(holders(HA_CF, &[well, None, well]), "ash birch birch");
    assert_eq!(holders(&failback, &[well, None, well]), "ash birch ash");
    let pings = [well, Some((1000, 1000)), Some((1000, 0)), well, Some((0, 2000))];
    assert_eq!(holders(HA_CF, &pings), "ash ash birch birch birch");
    assert_eq!(holders(&failback, &pings), "ash ash birch ash birch");
    assert_eq!(holders(&failback.replace("respawn", "#"), &pings), "ash ash ash ash ash");
}

#[test]
fn a_missing_prefix_comes_from_a_flag_or_stays_open() {
    let elsewhere = ClusterFacts { availability_first: true, ..ClusterFacts::default() };
    let open = import(HA_CF, RESOURCES, &elsewhere).expect("an import").open;
    assert!(
        open.len() == 2 && open[1].to_string().starts_with("haresources:2: the prefix length"),
        "{open:?}"
    );
    let told = ClusterFacts { networks: vec!["192.0.0.0/22".parse().expect("a network")], ..facts() };
    assert!(
        import(HA_CF, RESOURCES, &told)
            .expect("an import")
            .cluster
            .expect("a text")
            .contains("192.0.2.20/22")
    );
}

#[test]
fn stonith_stays_enabled() {
    let devices = "stonith_host * external/ipmi ash 198.51.100.7 admin pw lanplus\nstonith_host * rps10 /dev/ttyS1 birch 0\n";
    let facts = ClusterFacts { availability_first: false, ..facts() };
    let imported = import(format!("{HA_CF}{devices}"), RESOURCES, &facts).expect("an import");
    let desired = desired(&imported);
    assert!(desired.cluster.stonith_enabled && imported.node.expect("a text").contains("two_node = true"));
    assert_eq!(
        (desired.fence_devices.len(), &desired.fence_devices[0].nodes[..]),
        (1, &["ash".to_owned()][..])
    );
    assert!(imported.open.len() == 2 && imported.open[1].message.contains("rps10"), "{:?}", imported.open);
}

#[test]
fn the_other_file_is_found_in_the_same_directory() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/samples/heartbeat");
    let expected = desired(&import(HA_CF, RESOURCES, &facts()).expect("an import"));
    for name in ["ha.cf", "haresources"] {
        let file = InputFile::read(&directory.join(name)).expect("a file");
        assert_eq!(desired(&heartbeat::import(&[file], &facts()).expect("an import")), expected);
    }
}

#[test]
fn the_encoding_changes_nothing() {
    let saved = |text: &str| [b"\xef\xbb\xbf# \xe9t\xe9\r\n", text.replace('\n', "\r\n").as_bytes()].concat();
    let [plain, windows] =
        [import(HA_CF, RESOURCES, &facts()), import(saved(HA_CF), saved(RESOURCES), &facts())];
    assert_eq!(desired(&windows.expect("an import")), desired(&plain.expect("an import")));
}

#[test]
fn broken_files_are_refused_with_a_line() {
    let many = "ash 192.0.2.20\n".repeat(5000);
    for (directive, resources, expected) in [
        ("crm respawn", RESOURCES, "ha.cf:13: `crm` is on"),
        ("deadtime soon", RESOURCES, "ha.cf:13: the value of `deadtime`"),
        ("auto_failback perhaps", RESOURCES, "ha.cf:13: the value of `auto_failback`"),
        ("ucast eth0", RESOURCES, "ha.cf:13: `ucast` lacks a value"),
        ("", "cedar 192.0.2.20", "haresources:1: \"cedar\" is not a node"),
        ("", "ash 192.0.2.20/33", "haresources:1: \"192.0.2.20/33\" is not a valid address"),
        ("", "ash 192.0.2.20 192.0.2.300", "haresources:1: \"192.0.2.300\" is neither"),
        ("", "ash 192.0.2.20\nbirch", "haresources:2: the line has no resource"),
        ("", &many, "haresources:4097: the file has more than"),
    ] {
        let error = import(format!("{HA_CF}{directive}"), resources, &facts()).expect_err(expected);
        assert!(error.to_string().starts_with(expected), "{error}");
    }
}

#[test]
fn a_host_name_may_have_an_underscore() {
    for nodes in [&[][..], &["web_1=192.0.2.1", "web_2=192.0.2.2"]] {
        let facts =
            ClusterFacts { nodes: nodes.iter().map(|it| it.parse().expect("a node")).collect(), ..facts() };
        let imported =
            import("node web_1 web_2\nbcast eth0", "web_1 192.0.2.77/24", &facts).expect("an import");
        assert_eq!(imported.open, []);
        assert_eq!(desired(&imported).locations[0].node.as_deref(), Some("web_1"));
    }
}
