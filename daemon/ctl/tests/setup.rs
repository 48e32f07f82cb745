//! `ringbeat cluster setup`, run against stand-in nodes.

mod nodes;

use std::fs;
use std::os::unix::fs::MetadataExt;

use nodes::{CONFIG, DEFAULTS, KEY, NAMES, TestNodes, assert_has};
use ringbeat_config::Config;
use serde_json::Value;

const ALL: &str = "web n1 n2 n3";

fn parsed(nodes: &TestNodes) -> Config {
    Config::parse(&nodes.text("n1", CONFIG), CONFIG, Some("n1")).expect("a valid configuration")
}

#[test]
fn three_nodes_become_a_cluster() {
    let nodes = TestNodes::new();
    nodes.remove("n3", DEFAULTS);
    let text = nodes.setup("web localhost n2 admin@n3", 0);
    assert_has(
        &text,
        &[
            " 1  n1    (local)",
            "0  10.1.0.0/24   n2    eth1       10.1.0.2",
            "1  192.0.2.0/24  n3    eth0       192.0.2.3",
            "will start ringbeatd on n1, n2, n3",
            "config: ok: checked",
            "ringbeat resource add",
        ],
    );
    assert!(!text.contains("note:") && !text.contains("docker0"), "{text}");
    assert_eq!(parsed(&nodes).links().len(), 2);
    for node in NAMES {
        let mode = |file| fs::metadata(nodes.path(node, file)).unwrap().mode() & 0o777;
        assert_eq!((mode(KEY), mode(CONFIG), mode("etc/ringbeat")), (0o400, 0o644, 0o755));
        assert_eq!(nodes.bytes(node, KEY).len(), 256);
        assert_eq!(nodes.bytes(node, KEY), nodes.bytes("n1", KEY));
        assert_eq!(nodes.text(node, CONFIG), nodes.text("n1", CONFIG));
        assert_eq!(fs::read_dir(nodes.path(node, "etc/ringbeat")).unwrap().count(), 2);
        assert!(nodes.path(node, "enabled").exists() && nodes.path(node, "running").exists());
    }
    assert_eq!(nodes.text("n2", DEFAULTS), "# Set to yes.\nSTART=yes\nOPTIONS=''\n");
    assert_eq!(nodes.text("n3", DEFAULTS), "START=yes\n");
    let calls = nodes.calls();
    assert_has(&calls, &["BatchMode=yes -- n2 ", "ConnectTimeout=", "n3 sudo -n sh"]);
    assert_eq!((calls.matches(" ssh ").count(), calls.matches("\nn2 sudo").count()), (2, 0), "{calls}");
}

#[test]
fn a_second_run_changes_nothing_even_with_floating_ips() {
    let nodes = TestNodes::new();
    let line = "web n1 n2 n3 --link eth1 --link 192.0.2.0/24";
    nodes.setup(line, 0);
    let inodes = || {
        NAMES.map(|node| [CONFIG, KEY, DEFAULTS].map(|it| fs::metadata(nodes.path(node, it)).unwrap().ino()))
    };
    let before = inodes();
    // Listed first and without a flag, and in a subnet that all nodes now share.
    for (id, node) in (1..).zip(NAMES) {
        let floating = format!("eth1=10.9.0.{id}/24 eth0=192.0.2.10{id}/24 eth2=10.8.0.{id}/24");
        nodes.set_addresses(node, &format!("{floating} eth0=192.0.2.{id}/24 eth1=10.1.0.{id}/24"));
    }
    for line in [line, ALL] {
        assert_has(&nodes.setup(line, 0), &["Nothing to change.", "key: existing, from n1"]);
        assert_eq!(inodes(), before);
        assert!(!nodes.calls().contains("start ") && !nodes.calls().contains("enable "), "{}", nodes.calls());
    }
}

#[test]
fn a_failed_start_is_explained_and_completed_by_the_next_run() {
    let nodes = TestNodes::new();
    nodes.write("n2", "broken", "");
    let text = nodes.setup(ALL, 1);
    assert_has(
        &text,
        &["n2: cannot start ringbeatd", "Job for ringbeatd.service failed", "cannot bind port 5405"],
    );
    assert!(!text.contains('\x1b'));
    let key = nodes.bytes("n1", KEY);
    nodes.remove("n2", "broken");
    assert_has(&nodes.setup(ALL, 0), &["will start ringbeatd on n2\n"]);
    assert_eq!((nodes.calls().matches("systemctl start").count(), nodes.bytes("n2", KEY)), (1, key));
}

#[test]
fn a_failed_write_starts_no_daemon_and_the_next_run_reuses_the_key() {
    let nodes = TestNodes::new();
    nodes.write("n1", "etc/ringbeat", "not a folder");
    assert_has(&nodes.setup(ALL, 1), &["n1: cannot write /etc/ringbeat/authkey\n    mkdir: "]);
    assert!(!nodes.calls().contains("systemctl start"));
    let key = nodes.bytes("n2", KEY);
    nodes.remove("n1", "etc/ringbeat");
    nodes.setup(ALL, 0);
    assert_eq!(NAMES.map(|node| nodes.bytes(node, KEY)), [key.clone(), key.clone(), key]);
}

#[test]
fn every_byte_of_an_existing_key_is_copied() {
    let nodes = TestNodes::new();
    let key: Vec<u8> = (0..=255).collect();
    nodes.write("n2", KEY, &key);
    nodes.write("n3", CONFIG, Config::example());
    nodes.setup(ALL, 0);
    assert_eq!((nodes.bytes("n3", KEY), nodes.text("n3", CONFIG)), (key, nodes.text("n1", CONFIG)));
}

#[test]
fn all_unreachable_nodes_are_named_and_nothing_is_written() {
    let nodes = TestNodes::new();
    nodes.write("n3", "no-sudo", "");
    let text = nodes.setup("web n1 n9 admin@n3", 1);
    assert_has(
        &text,
        &[
            "n9: cannot log in",
            "No route to host",
            "admin@n3: logged in, but sudo failed",
            "password is required",
        ],
    );
    assert!(!text.contains(['\x1b', '\r']));
    nodes.remove("n2", "bin/ringbeatd");
    assert_has(&nodes.setup(ALL, 1), &["n2: ringbeatd is not installed"]);
    nodes.assert_untouched(&NAMES);
}

#[test]
fn another_cluster_is_never_overwritten() {
    for (file, contents, reason) in [
        (
            CONFIG,
            "[cluster]\nname = \"db\"\n",
            "n3: /etc/ringbeat/ringbeat.toml belongs to another cluster, \"db\"",
        ),
        (CONFIG, "[cluster", "n3: /etc/ringbeat/ringbeat.toml exists and is not valid TOML"),
        (KEY, "short", "n3: /etc/ringbeat/authkey has 5 bytes"),
        ("var/lib/ringbeat/state.redb", "", "n3: /var/lib/ringbeat holds the state of another cluster"),
        ("running", "", "n3: ringbeatd is running with another"),
    ] {
        let nodes = TestNodes::new();
        nodes.write("n3", file, contents);
        assert_has(&nodes.setup(ALL, 1), &[reason, "ringbeat cluster destroy"]);
        assert_eq!(nodes.text("n3", file), contents);
        nodes.assert_untouched(&["n1", "n2"]);
    }
}

#[test]
fn other_settings_or_another_key_are_refused() {
    let nodes = TestNodes::new();
    nodes.setup(ALL, 0);
    for (line, table) in [("web n1 n2", "[node]"), ("web n1 n2 n3 --link eth1", "[link]")] {
        assert_has(
            &nodes.setup(line, 1),
            &[&format!("n1: /etc/ringbeat/ringbeat.toml exists with other {table}")],
        );
    }
    nodes.remove("n3", KEY);
    nodes.write("n3", KEY, [b'k'; 64]);
    let text = nodes.setup(ALL, 1);
    assert_has(&text, &["n3: /etc/ringbeat/authkey differs from the key on n1"]);
    assert!(!text.contains("kkkk") && !text.contains("6b 6b"));
}

#[test]
fn an_unheard_node_is_named_with_the_ports() {
    let nodes = TestNodes::new();
    nodes.write("n3", "firewall", "");
    let text = nodes.setup("web n1 n2 n3 --wait 0", 5);
    assert_has(&text, &["n1 does not hear n3", "open UDP ports 5405, 5406, 5421, 5422"]);
}

#[test]
fn a_daemon_that_exits_ends_the_wait() {
    let nodes = TestNodes::new();
    nodes.write("n2", "crashes", "");
    assert_has(
        &nodes.setup(ALL, 1),
        &["n2: cannot join the cluster: ringbeatd has exited", "cannot bind port"],
    );
}

#[test]
fn a_bad_doctor_check_fails_the_setup() {
    let nodes = TestNodes::new();
    nodes.write("n2", "unhealthy", "");
    assert_has(&nodes.setup(ALL, 1), &["config (n1, n3): ok", "config (n2): bad"]);
}

#[test]
fn differing_interface_names_are_left_out() {
    let nodes = TestNodes::new();
    nodes.set_addresses("n2", "eth0=192.0.2.2/24 ens4=10.1.0.2/24");
    assert_has(&nodes.setup(ALL, 0), &["n2    ens4"]);
    let links =
        ["id = 0\nnetwork = \"10.1.0.0/24\"", "id = 1\ninterface = \"eth0\"\nnetwork = \"192.0.2.0/24\""];
    assert_has(&nodes.text("n2", CONFIG), &links);
}

#[test]
fn different_subnets_give_one_routed_link() {
    let nodes = TestNodes::new();
    nodes.set_addresses("n2", "eth1=10.2.0.2/24 eth0=198.51.100.2/24");
    assert_has(
        &nodes.setup("web n1 n2", 0),
        &["(routed)", "note: only one link", "note: two nodes need a witness"],
    );
    assert_has(
        &nodes.text("n1", CONFIG),
        &["interface = \"eth0\"\nprofile", "addresses = [\"198.51.100.2\"]"],
    );
}

#[test]
fn one_node_is_a_cluster() {
    let nodes = TestNodes::new();
    assert_has(&nodes.setup("web n1", 0), &["note: a cluster of one node"]);
    assert_has(&nodes.text("n1", CONFIG), &["addresses = [\"10.1.0.1\", \"192.0.2.1\"]"]);
}

#[test]
fn a_timeout_sets_the_heartbeat_the_stall_limit_and_the_token() {
    for (timeout, timing, stall_ms, token_ms) in
        [("2s", (100_000, 20), 20_000, 5000), ("1ms", (200, 5), 1000, 500)]
    {
        let nodes = TestNodes::new();
        nodes.setup(&format!("{ALL} --timeout {timeout}"), 0);
        let config = parsed(&nodes);
        assert!(config.links().iter().all(|link| (link.interval_us(), link.count()) == timing));
        assert_eq!(config.cluster().daemon_stall_ms(), stall_ms);
        assert!(config.ring().totem().token_ms >= token_ms);
    }
}

#[test]
fn one_virtual_machine_lengthens_the_timeout_unless_one_is_named() {
    for (more, timeout_ms) in [("", 500), (" --profile lan", 20), (" --timeout 50ms", 50)] {
        let nodes = TestNodes::new();
        nodes.write("n2", "guest", "");
        let text = nodes.setup(&format!("{ALL}{more}"), 0);
        assert_eq!(
            text.contains("n2 is a virtual machine, so the profile is guest"),
            more.is_empty(),
            "{text}"
        );
        assert_eq!(parsed(&nodes).timeout_ns(), timeout_ms * 1_000_000, "{more}");
        assert_eq!(parsed(&nodes).is_guest(), more.is_empty());
        nodes.setup(&format!("{ALL}{more}"), 0);
    }
}

#[test]
fn a_repeated_setup_keeps_the_timing_of_an_earlier_release() {
    for (first, again) in [(" --profile lan", ""), (" --timeout 2s", " --timeout 2s")] {
        let nodes = TestNodes::new();
        nodes.write("n2", "guest", "");
        nodes.setup(&format!("{ALL}{first}"), 0);
        let earlier = nodes.text("n1", CONFIG).replace("100000\ncount = 20", "400000\ncount = 5");
        for node in NAMES {
            nodes.write(node, CONFIG, &earlier);
        }
        assert!(!nodes.setup(&format!("{ALL}{again}"), 0).contains("virtual machine"));
        assert_eq!(nodes.text("n3", CONFIG), earlier);
    }
}

#[test]
fn a_repeated_setup_keeps_the_two_seconds_of_earlier_guests() {
    let nodes = TestNodes::new();
    nodes.write("n2", "guest", "");
    nodes.setup(&format!("{ALL} --timeout 2s"), 0);
    nodes.setup(ALL, 0);
    assert_eq!(parsed(&nodes).timeout_ns(), 2_000_000_000);
}

#[test]
fn the_timeout_covers_a_bond_below_the_only_link() {
    let devices = r#"[
        {"ifname": "eth0", "linkinfo": {"info_kind": "bridge"}},
        {"ifname": "bond0.7", "link": "bond0", "master": "eth0", "linkinfo": {"info_kind": "vlan"}},
        {"ifname": "bond0", "linkinfo": {"info_kind": "bond", "info_data": {"mode": "active-backup", "miimon": 100, "downdelay": 200}}}]"#;
    for (more, timeout_ms, note) in [
        (" --link eth0", 600, "covers that"),
        (" --link eth0 --profile lan", 20, "pulled cable"),
        ("", 20, ""),
    ] {
        let nodes = TestNodes::new();
        nodes.write("n2", "links.json", devices);
        assert_has(&nodes.setup(&format!("{ALL}{more}"), 0), &[note]);
        assert_eq!(parsed(&nodes).links()[0].deadline_ns(), timeout_ms * 1_000_000, "{more}");
    }
}

#[test]
fn bad_arguments_reach_no_node() {
    let nodes = TestNodes::new();
    for node in
        ["-oProxyCommand=x", "a@-F", "n1;id", "$(id)", "`id`", "n1 n2", "n1\nid", "a'b", "a@b@c", "@n1", ""]
    {
        assert_eq!(nodes.run(&["cluster", "setup", "web", "--", "n1", node]).0, 64, "{node}");
        assert_eq!(nodes.calls(), "");
    }
    let nine_links = format!("web n1{}", " --link eth0".repeat(9));
    for line in [
        "We'b n1",
        "web n1 --timeout 3s",
        "web n1 --timeout 0",
        "web n1 --timeout 1s --profile wan",
        "web n1 --link 10.0.0.1",
        &nine_links,
    ] {
        nodes.setup(line, 64);
        assert_eq!(nodes.calls(), "");
    }
}

#[test]
fn bad_host_names_are_refused() {
    let nodes = TestNodes::new();
    assert_has(&nodes.setup("web n1 n2 root@n2", 1), &["n2 and root@n2 have the same host name"]);
    nodes.write("n2", "hostname", "a'\"$(id)\x1b[2J");
    assert!(!nodes.setup(ALL, 4).contains('\x1b'));
    nodes.assert_untouched(&NAMES);
}

#[test]
fn check_only_shows_the_plan_and_each_form_of_the_format_option_works() {
    let nodes = TestNodes::new();
    assert_has(
        &nodes.setup("web n1 n2 n3 --check --profile wan", 0),
        &["profile wan", "will write /etc/ringbeat"],
    );
    for line in [
        "-o json cluster setup",
        "--output json cluster setup",
        "cluster setup -o json",
        "cluster setup --output json",
    ] {
        let (code, text) = nodes.run(&format!("{line} {ALL} --check").split(' ').collect::<Vec<_>>());
        let report: Value = serde_json::from_str(&text).expect(&text);
        assert_eq!(
            (code, &report["outcome"], &report["nodes"][1]["name"]),
            (0, &"planned".into(), &"n2".into())
        );
    }
    let report: Value = serde_json::from_str(&nodes.setup("web n1 n9 -o json", 1)).unwrap();
    assert_eq!(report["error"]["code"], "setup.unreachable");
    nodes.assert_untouched(&NAMES);
}

#[test]
fn output_only_writes_the_files() {
    let nodes = TestNodes::new();
    nodes.remove("n2", "bin/ringbeatd");
    let out = |file: &str| nodes.folder().join("out").join(file);
    nodes.setup("web n1 n2 n3 --output out --check", 0);
    assert!(!out("").exists());
    let report: Value =
        serde_json::from_str(&nodes.setup("web n1 n2 admin@n3 --output out -o json", 0)).unwrap();
    assert_eq!(report["outcome"], "written");
    assert_eq!(report["config"], fs::read_to_string(out("ringbeat.toml")).unwrap());
    assert_eq!(fs::metadata(out("authkey")).unwrap().mode() & 0o777, 0o400);
    assert!(!nodes.calls().contains("systemctl") && !nodes.calls().contains("sudo"));
    let key = fs::read(out("authkey")).unwrap();
    assert_has(&nodes.setup("web n1 n2 n3 --output out", 0), &["Nothing to change."]);
    assert_has(
        &nodes.setup("db n1 n2 n3 --output out", 1),
        &["out/ringbeat.toml belongs to another cluster"],
    );
    assert_eq!(fs::read(out("authkey")).unwrap(), key);
    nodes.assert_untouched(&NAMES);
}

#[test]
fn a_fenced_pair_gets_two_node() {
    let nodes = TestNodes::new();
    assert_has(&nodes.setup("web n1 n2 n3 --two-node", 1), &["needs two nodes, not 3"]);
    assert_has(&nodes.setup("web n1 n2 --two-node", 0), &["ringbeat stonith add"]);
    assert_has(&nodes.text("n2", CONFIG), &["[quorum]\ntwo_node = true\n"]);
}
