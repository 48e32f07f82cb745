//! corosync.conf of each version, converted and then read as ringbeat.toml.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use proptest::prelude::*;
use ringbeat_config::{Config, LinkMode, LogLevel, LogSubsystem, Profile};
use ringbeat_import::corosync::{CorosyncConf, DiscoveredNode, KEYS, LocalHost, Support};
use ringbeat_import::{Format, ImportError, decode};

const V1_MULTICAST: &str = include_str!("samples/v1-multicast.conf");
const V1_MEMBERS: &str = include_str!("samples/v1-members.conf");
const V2: &str = include_str!("samples/v2-qdevice.conf");
const V3: &str = include_str!("samples/v3-knet.conf");

fn parse(text: &str) -> Result<CorosyncConf, ImportError> {
    CorosyncConf::parse(text, "corosync.conf", None)
}

fn host(name: &str) -> LocalHost {
    LocalHost { hostname: Some(name.to_owned()), ..LocalHost::default() }
}

fn load(text: &str, name: &str) -> Config {
    parse(text).and_then(|conf| conf.load(&host(name))).unwrap_or_else(|error| panic!("{error}")).config
}

fn noted(text: &str) -> Vec<String> {
    parse(text).expect("valid").notes().iter().map(|note| note.key.clone()).collect()
}

/// A file with these lines in `totem` and `quorum`, and the nodes n0, n1, ... with these nodeids.
fn file(totem: &str, nodeids: &[u32], quorum: &str) -> String {
    let node = |(at, id)| format!("node {{\nname: n{at}\nnodeid: {id}\nring0_addr: 192.0.2.{}\n}}\n", at + 1);
    let nodes: String = nodeids.iter().enumerate().map(node).collect();
    format!("totem {{\n{totem}\n}}\nnodelist {{\n{nodes}}}\nquorum {{\n{quorum}\n}}\n")
}

fn ids(config: &Config) -> Vec<(u8, u32)> {
    config.nodes().iter().map(|node| (node.id(), node.nodeid())).collect()
}

fn ports(config: &Config) -> Vec<(u16, u16)> {
    config.links().iter().map(|link| (link.port(), config.ring().port_on(link.id()))).collect()
}

#[test]
fn a_3x_file_takes_effect() {
    let config = load(V3, "birch.example.net");
    assert_eq!(
        (config.cluster().name(), config.cluster().version(), config.own().name()),
        ("db", 7, "birch")
    );
    assert_eq!(config.cluster().authkey(), Path::new("/etc/corosync/authkey"));
    assert_eq!(ids(&config), [(1, 1), (40, 1000), (63, u32::MAX)]);
    assert_eq!(
        (config.nodes()[2].votes(), config.nodes()[2].address_on(1).to_string()),
        (2, "2001:db8::3".into())
    );
    assert_eq!(ports(&config), [(5405, 5404), (5406, 5404)]);
    assert_eq!((config.links()[1].priority(), config.links()[1].deadline_ns() / 1_000_000), (9, 2650));
    assert_eq!((config.cluster().daemon_stall_ms(), config.ring().totem().window_size), (2650, 100));
    assert!(config.quorum().waits_for_all());
    let corosync = config.corosync().expect("on");
    assert_eq!(
        (&corosync.users[..], &corosync.groups[..]),
        (&["hacluster".into()][..], &["haclient".into()][..])
    );
    let log = config.logging();
    assert_eq!(
        (log.stderr, log.syslog, log.file.as_deref()),
        (false, true, Some(Path::new("/var/log/corosync/corosync.log")))
    );
    assert_eq!(log.threshold(LogSubsystem::Ring, log.syslog_priority), LogLevel::Debug);
    assert_eq!(log.threshold(LogSubsystem::Failover, log.syslog_priority), LogLevel::Warning);
    assert_eq!(noted(V3), ["totem.crypto_cipher", "totem.crypto_hash", "totem.interface.knet_ping_interval"]);
}

#[test]
fn a_2x_file_keeps_the_names_that_pacemaker_saw_and_the_keys_of_qdevice() {
    let config = load(V2, "ash");
    let names: Vec<_> = config.nodes().iter().map(|node| (node.name(), node.corosync_name())).collect();
    let (ash, birch) = ("Ash.example.net", "birch.example.net");
    assert_eq!(names, [(ash, Some(ash)), (birch, Some(birch)), ("cedar-3", Some("cedar_3"))]);
    let corosync = config.corosync().expect("on");
    assert_eq!((config.cluster().name(), corosync.cluster_name.as_str()), ("web-shop", "Web Shop"));
    assert_eq!(config.quorum().device.map(|device| (device.votes, device.timeout_ms)), Some((2, 5000)));
    for (key, value) in [
        ("quorum.device.model", "net"),
        ("quorum.device.net.host", "arbiter"),
        ("quorum.device.heuristics.exec_gateway", "/bin/ping -c 1 192.0.2.254"),
        ("logging.logger_subsys.QDEVICE.debug", "on"),
    ] {
        assert_eq!(corosync.cmap[key], value);
    }
    assert_eq!((config.logging().syslog_facility, noted(V2).len()), (20, 0));
    let command = "/bin/sh -c 'awk {print} # \"a\\b\"'";
    let config = load(&V2.replace("/bin/ping -c 1 192.0.2.254", command), "ash");
    assert_eq!(config.corosync().expect("on").cmap["quorum.device.heuristics.exec_gateway"], command);
}

#[test]
fn the_members_of_a_1x_file_are_nameless_nodes_with_generated_nodeids() {
    let config = load(V1_MEMBERS, "192.0.2.12");
    assert_eq!(ids(&config), [(11, 0xc000_020b), (12, 0xc000_020c)]);
    assert_eq!(
        (config.own().corosync_name(), config.own().address_on(1).to_string()),
        (None, "198.51.100.12".into())
    );
    assert_eq!(ports(&config), [(5405, 5404), (5407, 5406)]);
    assert!(!config.corosync().expect("on").start_pacemaker);
    let cleared = V1_MEMBERS.replace("version: 2", "clear_node_high_bit: yes");
    assert_eq!(ids(&load(&cleared, "192.0.2.12")), [(11, 0x4000_020b), (12, 0x4000_020c)]);
}

#[test]
fn an_address_identifies_the_local_node_where_no_name_does() {
    let conf = parse(&V1_MEMBERS.replace("192.0.2.12", "127.0.0.1")).expect("valid");
    assert_eq!(conf.load(&host("ash")).expect_err("no address is known").code, "config.own_node_not_found");
    let loaded = conf.load(&LocalHost { is_this_machine: true, ..host("ash") }).expect("found");
    assert_eq!(Config::parse(&loaded.text, "", None).expect("it names the node").own().name(), "127.0.0.1");
}

#[test]
fn a_file_without_nodes_needs_discovery() {
    let conf = parse(V1_MULTICAST).expect("valid");
    let request = conf.discovery().expect("no nodes");
    let rings: Vec<_> =
        request.rings.iter().map(|it| (it.mcastaddr.map(|it| it.to_string()), it.port)).collect();
    assert_eq!(rings, [(Some("239.7.7.1".to_owned()), 4000), (None, 5407)]);
    let conversion = conf.convert(&LocalHost::default()).expect("converted");
    assert!(conversion.text.contains("\n# FILL IN: a [[node]]") && conversion.open.len() == 1);
    assert_eq!(conf.load(&host("ash")).expect_err("no nodes").code, "import.needs_discovery");

    let node = |name: &str, last: u8| DiscoveredNode {
        name: name.to_owned(),
        addresses: vec![[192, 0, 2, last].into(), [198, 51, 100, last].into()],
        id: Some(last - 100),
        nodeid: None,
        votes: 1,
    };
    let found =
        LocalHost { discovered: vec![node("ash", 101), node("b_2", 102)], version: Some(3), ..host("ash") };
    let config = conf.load(&found).expect("complete").config;
    assert_eq!((ids(&config), config.cluster().version()), (vec![(1, 0x4000_0265), (2, 0x4000_0266)], 3));
    assert_eq!(
        (config.ring().link_mode(), config.links()[0].deadline_ns()),
        (LinkMode::Active, 5_000_000_000)
    );
    assert_eq!((config.ring().totem().max_messages, config.ring().totem().join_ms), (25, 200));
    assert!(
        config
            .corosync()
            .is_some_and(|it| it.start_pacemaker && it.users.is_empty() && it.groups == ["haclient"])
    );
    assert!(noted(V1_MULTICAST).contains(&"totem.join".to_owned()), "1000 ms is out of range");
    let again = LocalHost { previous: Some(config.clone()), ..host("ash") }.with_previous_nodes();
    assert_eq!(conf.load(&again).expect("complete").config, config);
}

#[test]
fn the_token_is_the_timeout_of_the_links() {
    let link = |totem: &str, nodes: usize| {
        let config = load(&file(totem, &[1, 2, 3, 4, 5][..nodes], ""), "n0");
        (config.links()[0].interval_us(), config.links()[0].count())
    };
    for (token, profile) in [(1, Profile::Metal), (5, Profile::Fast), (20, Profile::Lan)] {
        assert_eq!(link(&format!("token: {token}"), 5), (profile.interval_us(), profile.count()));
    }
    assert_eq!(link("", 2), (100_000, 30));
    assert_eq!(link("token: 100", 2), (10_000, 10));
    assert_eq!(link("token: 100", 4), (100_000, 14));
    assert_eq!(link("token: 20\ntoken_coefficient: 40", 4), (10_000, 10));
    assert_eq!(link("token: 1000\ntoken_coefficient: 0", 5), (100_000, 10));
}

#[test]
fn quorum_options_that_corosync_turns_off_are_off() {
    let rule = |nodeids: &[u32], quorum| {
        let text = file("", nodeids, quorum);
        (load(&text, "n0").quorum().clone(), noted(&text))
    };
    assert!(rule(&[1, 2], "two_node: 1\nexpected_votes: 2").0.two_node);
    for (quorum, key) in
        [("auto_tie_breaker: 1", "auto_tie_breaker"), ("expected_votes: 2", "expected_votes")]
    {
        assert_eq!(rule(&[1, 2, 3], quorum), (rule(&[1, 2, 3], "").0, vec![format!("quorum.{key}")]));
    }
    // Corosync keeps the wait_for_all that two_node implies.
    let implied = rule(&[1, 2, 3], "wait_for_all: 1").0;
    assert_eq!(rule(&[1, 2, 3], "two_node: 1"), (implied, vec!["quorum.two_node".to_owned()]));
    let (both, _) = rule(&[1, 2], "two_node: 1\nauto_tie_breaker: 1");
    assert!(!both.two_node && both.auto_tie_breaker.is_some() && both.waits_for_all());
}

#[test]
fn the_tie_breaker_is_chosen_by_nodeid() {
    for (value, wanted) in [("lowest", "7 2"), ("highest", "2 7"), ("66", "2"), ("66 5 7", "2 7")] {
        let text = file("", &[66, 7], &format!("auto_tie_breaker: 1\nauto_tie_breaker_node: {value}"));
        let text = parse(&text).and_then(|conf| conf.load(&host("n0"))).expect("valid").text;
        assert!(text.contains(&format!("auto_tie_breaker_node = \"{wanted}\"\n")), "{value}: {text}");
    }
}

#[test]
fn removing_a_node_never_renumbers_another_silently() {
    let before = load(&file("", &[2, 66, 3], ""), "n0");
    assert_eq!(ids(&before), [(2, 2), (3, 3), (64, 66)]);
    let host = LocalHost { previous: Some(before), ..host("n0") };
    let after = file("", &[66, 3], "");
    let error = parse(&after).and_then(|conf| conf.load(&host)).expect_err("renumbered");
    assert!(error.at.line == Some(5) && error.help.contains("ringbeat_id: 64"), "{error:?}");
    let pinned =
        parse(&after.replace("nodeid: 66", "nodeid: 66\nringbeat_id: 64")).and_then(|conf| conf.load(&host));
    assert_eq!(ids(&pinned.expect("pinned").config), [(3, 3), (64, 66)]);
}

#[test]
fn a_file_reads_the_same_however_it_was_saved() {
    let convert = |bytes: &[u8]| {
        let text = decode(bytes, "corosync.conf").expect("short");
        assert_eq!(Format::of(&text), Some(Format::Corosync));
        parse(&text).and_then(|conf| conf.convert(&LocalHost::default())).expect("valid")
    };
    for clean in [V1_MULTICAST, V1_MEMBERS, V3] {
        let utf16 =
            |unit: fn(u16) -> [u8; 2]| format!("\u{feff}{clean}").encode_utf16().flat_map(unit).collect();
        let with_comment =
            |comment: &[u8]| clean.lines().flat_map(|line| [line.as_bytes(), comment].concat()).collect();
        let variants: [Vec<u8>; 10] = [
            clean.replace('\n', "\r\n").into(),
            clean.replace('\n', "\r").into(),
            format!("\u{feff}{}", clean.trim_end()).into(),
            clean.replace('\t', "\u{a0} ").replace(": ", "\t:\t").replace('\n', " \t\n").into(),
            clean.replace(": ", ":").replace(" {", "{").into(),
            clean.replace(" {", ": {").into(),
            with_comment(b" # Gr\xfc\xdfe: { \x82\xa0\n"),
            with_comment(b"\t# }\r\n"),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ];
        for (index, variant) in variants.iter().enumerate() {
            assert_eq!(convert(variant), convert(clean.as_bytes()), "variant {index}");
        }
    }
}

#[test]
fn a_broken_file_gets_its_line_and_cause() {
    for (good, bad, cause) in [
        ("token: 2000", "token 2000", "neither a section nor a key"),
        ("token: 2000", "token: 2s", "`totem.token` cannot be \"2s\""),
        ("token: 2000", "token: 4294967296", "`totem.token` cannot be"),
        ("token: 2000", "token: 20\u{fffd}0", "not UTF-8"),
        ("version: 2", "version: 3", "`totem.version` cannot be"),
        ("transport: knet", "transport: tcp", "`totem.transport` cannot be"),
        ("token: 2000", "keyfile: authkey", "`totem.keyfile` cannot be"),
        ("token: 2000", "key: short", "has 5 bytes"),
        ("linknumber: 1", "linknumber: 8", "linknumber` cannot be"),
        ("uidgid {", "uidgid { uid: a }", "beside a brace"),
        ("uidgid {", "{", "missing or invalid"),
        ("# Three nodes on two links.", "}", "closes no section"),
        ("logging {", "unclosed {\nlogging {", "`unclosed` is not closed"),
        ("nodeid: 1000", "nodeid: 1", "ash and birch both have nodeid 1"),
        ("nodeid: 1000", "nodeid: 0", "nodeid` cannot be"),
        ("ring1_addr: 2001:db8::2", "ring8_addr: 2001:db8::2", "names no link"),
        ("ring0_addr: 192.0.2.2", "ring0_addr: 192.0.2.256", "not a valid IP address"),
        ("ring1_addr: 2001:db8::2", "ring1_addr: 2001:db8::1", "given twice"),
        ("wait_for_all: 1", "last_man_standing: 1", "one vote per node"),
        ("syslog_priority: warning", "syslog_priority: loud", "cannot be \"loud\""),
        ("logfile: /var", "logfile: var", "not a valid path"),
    ] {
        let line = V3.lines().position(|line| line.contains(good)).expect("in the sample") + 1;
        let error = parse(&V3.replace(good, bad)).and_then(|conf| conf.convert(&host("ash"))).expect_err(bad);
        assert!(
            error.at.line == Some(line) && error.message.contains(cause) && !error.help.is_empty(),
            "{bad}: {error}"
        );
    }
}

#[test]
fn size_and_nesting_are_limited() {
    let message = |text: String| parse(&text).map(drop).expect_err("refused").message;
    assert!(message("a {\n".repeat(100_000)).contains("nested"));
    assert!(message("a: b\n".repeat(100_000)).contains("more than 10000"));
    assert!(message(format!("a: {}", "b".repeat(100_000))).contains("longer than"));
    assert!(message(file("", &Vec::from_iter(1..=65), "")).contains("more than 64 nodes"));
    assert_eq!(decode(&vec![b'#'; 2 << 20], "f").expect_err("too large").code, "import.too_large");
}

#[test]
fn missing_addresses_are_left_to_fill_in() {
    let conf = parse(&V3.replace("ring1_addr: 2001:db8::2", "")).expect("valid");
    let conversion = conf.convert(&LocalHost::default()).expect("converted");
    assert!(conversion.text.contains("# FILL IN: addresses = [\"192.0.2.2\", \"ADDRESS ON LINK 1\"]"));
    assert_eq!(
        conf.load(&host("ash")).expect_err("incomplete").message,
        "node birch has no address on link 1"
    );
}

#[test]
fn other_formats_are_not_taken_for_corosync() {
    assert_eq!(Format::of("vrrp_instance VI_1 {\n state MASTER\n}\n"), Some(Format::Keepalived));
    assert_eq!(Format::of("<cib/>"), Some(Format::Cib));
    for text in ["", Config::example(), "<html/>", "keepalive 2\n"] {
        assert_eq!(Format::require(text, "f").expect_err("unknown").code, "import.unknown_format");
    }
}

#[test]
fn the_directories_beside_the_file_and_the_key_are_read() {
    let directory = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().expect("a parent"))
            .and_then(|()| fs::write(&path, text))
            .expect("written");
        path
    };
    let key = directory.path().join("authkey");
    let path = write("corosync.conf", &file(&format!("secauth: off\nkeyfile: {}", key.display()), &[1], ""));
    write("uidgid.d/one", "uidgid {\r\n uid: 189\r\n}\r\nuidgid {\n uid: nobody\n}\n");
    write("service.d/pcmk", "service {\n name: pacemaker\n ver: 0\n}\n");
    let conf = CorosyncConf::read(&path).expect("valid");
    let config = conf.load(&host("n0")).expect("complete").config;
    assert!(config.corosync().is_some_and(|it| it.start_pacemaker && it.users == ["189", "nobody"]));
    assert!(conf.keys().map(drop).expect_err("no key").help.contains("corosync-keygen"));
    for bytes in [128, 256] {
        let _ = fs::remove_file(&key);
        fs::set_permissions(write("authkey", &"k".repeat(bytes)), fs::Permissions::from_mode(0o400))
            .expect("closed");
        assert!(conf.keys().is_ok());
    }
    let broken = write("uidgid.d/two", "\ntotem {\n}\n");
    let error = CorosyncConf::read(&path).map(drop).expect_err("not a uidgid section");
    assert_eq!(error.at.to_string(), format!("{}:2", broken.display()));
}

#[test]
fn a_key_in_the_file_is_never_printed() {
    let secret = format!("s3cret #{}", "x".repeat(128));
    for totem in [
        format!("key: {secret}"),
        format!("key: {secret}\nkeyfile: /k"),
        format!("key: {secret}\nkey: {secret}"),
    ] {
        let conf = parse(&file(&totem, &[1], "")).expect("valid");
        assert!(!format!("{:?}", conf.convert(&LocalHost::default())).contains("s3cret"));
        assert_eq!(
            conf.inline_key().map(|(key, _)| key),
            (!totem.contains("keyfile")).then_some(secret.as_bytes())
        );
    }
}

#[test]
fn a_key_without_effect_is_named_once() {
    let replaced = KEYS.iter().filter(|group| group.support == Support::Replaced);
    for (group, path) in
        replaced.flat_map(|group| group.paths().map(move |path| (group, path.replace('*', "x"))))
    {
        let conf = parse(&format!("{}{path}: 1\n{path}: 1\n", file("", &[1], ""))).expect("valid");
        let notes: Vec<_> = conf.notes().iter().map(|note| (note.key.as_str(), note.text.as_str())).collect();
        assert_eq!(notes, [(path.as_str(), group.text)]);
    }
    let conf =
        parse(&(file("tokne: 1\ntoken: 5\ntoken: 9", &[1], "") + "site {\nrack: 4\n}\n")).expect("valid");
    let notes: Vec<_> = conf.notes().iter().map(|note| note.text.as_str()).collect();
    assert!(notes[0].ends_with("did you mean `totem.token`?") && notes[1].contains("line 4"), "{notes:?}");
    assert_eq!(
        conf.load(&host("n0")).expect("complete").config.corosync().expect("on").cmap["site.rack"],
        "4"
    );
}

#[test]
fn the_reference_page_lists_every_supported_key() {
    const MARK: &str =
        "<!-- Generated from the source. To update: BLESS=1 cargo test -p ringbeat-import reference -->\n";
    let mut generated = "\n| section | keys | effect |\n|---|---|---|\n".to_owned();
    for group in KEYS.iter().filter(|group| group.support != Support::Replaced) {
        let keys: Vec<_> = group.keys.split(' ').map(|key| format!("`{key}`")).collect();
        generated += &format!("| {} | {} | {} |\n", group.section, keys.join(", "), group.text);
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/corosync-conf.md");
    let page = fs::read_to_string(&path).expect("the page");
    let (head, old) = page.split_once(MARK).expect("the mark");
    if std::env::var_os("BLESS").is_some() {
        fs::write(&path, format!("{head}{MARK}{generated}")).expect("written");
    } else {
        assert!(
            old == generated,
            "docs/reference/corosync-conf.md is out of date; run this test with BLESS=1"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_token_is_ridden_out(token in prop_oneof![1_u32..200, 1_u32..100_000, 1_u32.., Just(u32::MAX)]) {
        let config = load(&file(&format!("token: {token}\njoin: 60"), &[1, 2], ""), "n0");
        let (timeout_ns, token_ns) = (config.links()[0].deadline_ns(), u64::from(token) * 1_000_000);
        prop_assert!((token_ns..=token_ns + token_ns / 1000).contains(&timeout_ns));
        prop_assert!(config.cluster().daemon_stall_ms() >= token);
    }

    #[test]
    fn ids_do_not_depend_on_the_order_of_nodes(nodeids in prop::collection::btree_set(prop_oneof![1_u32..200, 1_u32..], 1..=64)) {
        let mut nodeids = Vec::from_iter(nodeids);
        let found = ids(&load(&file("", &nodeids, ""), "n0"));
        prop_assert!(found.iter().all(|(id, nodeid)| *nodeid > 64 || u32::from(*id) == *nodeid));
        nodeids.reverse();
        prop_assert_eq!(found, ids(&load(&file("", &nodeids, ""), "n0")));
    }
}
