//! What good files mean, and that no text at all makes the parser panic.

use std::net::IpAddr;
use std::path::Path;

use miette::{GraphicalReportHandler, GraphicalTheme, NarratableReportHandler};
use proptest::prelude::*;
use ringbeat_cluster::quorum::{Rule, TieBreaker};
use ringbeat_config::{Config, ConfigError, Datapath, Profile};

const SMALL: &str = r#"
[cluster]
name = "demo"
[[link]]
id = 3
interface = "hb3"
network = "fd77:0:0:3::/64"
[[link]]
id = 1
interface = "hb1"
network = "10.77.1.0/24"
port = 6000
profile = "wan"
interval_us = 250000
[[node]]
id = 64
name = "b"
addresses = ["10.77.1.2", "fd77:0:0:3::2"]
votes = 0
[[node]]
id = 2
name = "A.example"
addresses = ["10.77.1.1", "fd77:0:0:3::1"]
witness = true
"#;

fn parse(text: &str) -> Result<Config, ConfigError> {
    Config::parse(text, "test.toml", Some("a.EXAMPLE"))
}

#[test]
fn the_example_parses_on_its_nodes_and_shows_the_defaults() {
    for (me, host) in ["n1", "n2", "n3"].into_iter().enumerate() {
        let config = Config::parse(Config::example(), "example.toml", Some(host)).expect("a good example");
        assert_eq!(config.me(), me);
        assert_eq!(config.own().name(), host);
    }
    // What is commented out, put in: the same configuration, so the comments tell the truth about defaults.
    let active = |line: &str| match line.strip_prefix("# ") {
        Some(rest) if rest.split_once(" = ").is_some_and(|(key, _)| !key.contains(' ')) => rest.to_owned(),
        _ => line.to_owned(),
    };
    let spelled: String = Config::example().lines().map(|line| active(line) + "\n").collect();
    assert_ne!(spelled, Config::example());
    let spelled = Config::parse(&spelled, "example.toml", Some("n2")).expect("a good example, spelled out");
    // A profile that is written down differs from the default in that a virtual machine keeps it.
    let with_profile = Config::example().replace("# profile =", "profile =");
    assert_eq!(spelled, Config::parse(&with_profile, "example.toml", Some("n1")).expect("good"));
    let plain = Config::parse(Config::example(), "example.toml", Some("n1")).expect("good");
    assert!(plain.has_default_timing() && plain.links() == spelled.links());
}

#[test]
fn defaults_order_and_overrides() {
    let config = parse(SMALL).expect("a good file");
    let cluster = config.cluster();
    assert_eq!((cluster.name(), cluster.version(), cluster.daemon_stall_ms()), ("demo", 1, 1000));
    assert_eq!(cluster.authkey(), Path::new("/etc/ringbeat/authkey"));
    assert_eq!(cluster.state(), Path::new("/var/lib/ringbeat"));
    assert_eq!(cluster.control(), Path::new("/run/ringbeat/control.sock"));
    assert_eq!(cluster.datapath(), Datapath::Auto);
    assert!(cluster.realtime());
    assert_eq!((cluster.watchdog(), cluster.sysrq()), (None, None));

    let links = config.links();
    assert_eq!(links.iter().map(|link| (link.id(), link.port())).collect::<Vec<_>>(), [(1, 6000), (3, 5408)]);
    assert_eq!((links[0].interval_ns(), links[0].deadline_ns()), (250_000_000, 1_250_000_000));
    assert_eq!(links[1].profile(), Profile::Lan);
    assert_eq!((links[1].interval_ns(), links[1].deadline_ns()), (5_000_000, 20_000_000));

    let nodes = config.nodes();
    assert_eq!(nodes.iter().map(|node| (node.id(), node.slot())).collect::<Vec<_>>(), [(2, 1), (64, 63)]);
    assert_eq!((nodes[0].votes(), nodes[0].witness(), nodes[1].votes()), (1, true, 0));
    assert_eq!(config.own().name(), "A.example");
    assert_eq!(config.own().address_on(1).ip(), "fd77:0:0:3::1".parse::<IpAddr>().ok());
}

#[test]
fn a_link_needs_neither_interface_nor_network() {
    let text = "[cluster]\nname = \"demo\"\n[[link]]\nid = 0\n[[address]]\naddress = \"10.1.0.9/24\"\n\
                [[node]]\nid = 1\nname = \"a\"\naddresses = [\"10.1.0.1\"]\n";
    let alone = parse(text).expect("a cluster of one, on a host with a full name");
    assert_eq!((alone.links()[0].interface(), alone.links()[0].network()), (None, None));
    assert_eq!(alone.services()[0].interface(), None);
    let others = "[[node]]\nid = 2\nname = \"b\"\naddresses = [\"10.2.0.1\"]\n\
                  [[node]]\nid = 3\nname = \"c\"\naddresses = [\"C.example\"]\n";
    let routed = parse(&format!("{text}{others}")).expect("another subnet, and a host name");
    assert_eq!(routed.nodes()[2].address_on(0).to_string(), "c.example");
}

#[test]
fn the_largest_numbers_fit() {
    let text = SMALL
        .replace("name = \"demo\"", "name = \"demo\"\nversion = 4294967295\ndaemon_stall_ms = 60000")
        .replace("interval_us = 250000", "interval_us = 40_000\ncount = 100")
        .replace("votes = 0", "votes = 255");
    let config = parse(&text).expect("a good file");
    assert_eq!(config.cluster().version(), u64::from(u32::MAX));
    assert_eq!(config.links()[0].deadline_ns(), 4_000_000_000);
    assert_eq!(config.nodes()[1].votes(), 255);
}

#[test]
fn the_file_says_which_node_this_is_before_the_hostname_does() {
    let text = SMALL.replace("name = \"demo\"", "name = \"demo\"\nnode = \"b\"");
    assert_eq!(parse(&text).expect("a good file").own().id(), 64);
}

#[test]
fn nothing_resets_a_machine_that_the_file_does_not_name() {
    let with = |sysrq: &str| {
        let named = format!("name = \"demo\"\nwatchdog = \"/tmp/watchdog\"\nsysrq = {sysrq:?}");
        parse(&SMALL.replace("name = \"demo\"", &named))
    };
    let config = with("/tmp/sysrq").expect("a good file");
    assert_eq!(config.cluster().watchdog(), Some(Path::new("/tmp/watchdog")));
    assert_eq!(config.cluster().sysrq(), Some(Path::new("/tmp/sysrq")));
    let error = with("sysrq").expect_err("no whole path");
    assert!(error.code() == "config.bad_path" && error.to_string().contains("cluster.sysrq"), "{error}");
}

#[test]
fn point_to_point_networks_and_link_local_ones_are_good() {
    let text = SMALL.replace("10.77.1.0/24", "10.77.1.2/31").replace("10.77.1.1", "10.77.1.3");
    parse(&text).expect("both addresses of a /31");
    let text = SMALL.replace("10.77.1.0/24", "fe80::/64").replace("fd77:0:0:3::/64", "fe80::/10");
    let text = text.replace("fd77:0:0:3::", "fe80::").replace("10.77.1.", "fe80::");
    parse(&text).expect("link-local networks overlap without harm");
}

#[test]
fn a_full_house_is_good_and_one_more_is_not() {
    let house = |links: usize, nodes: usize| {
        let mut text = "[cluster]\nname = \"full\"\n".to_owned();
        for id in 0..links {
            text += &format!("[[link]]\nid = {id}\ninterface = \"hb{id}\"\nnetwork = \"10.77.{id}.0/24\"\n");
        }
        for id in 1..=nodes {
            let addresses: Vec<_> = (0..links).map(|link| format!("\"10.77.{link}.{id}\"")).collect();
            text +=
                &format!("[[node]]\nid = {id}\nname = \"n{id}\"\naddresses = [{}]\n", addresses.join(", "));
        }
        Config::parse(&text, "full.toml", Some("n2"))
    };
    let config = house(8, 64).expect("a full house");
    assert_eq!((config.links().len(), config.nodes().len(), config.me()), (8, 64, 1));
    assert_eq!(house(8, 65).map_err(|error| error.code()), Err("config.out_of_range"));
    assert_eq!(house(9, 64).map_err(|error| error.code()), Err("config.out_of_range"));
}

#[test]
fn a_place_tells_file_line_and_column() {
    let error = parse(&SMALL.replace("\"wan\"", "\"wam\"")).expect_err("no such profile");
    assert_eq!(error.place().map(ToString::to_string).as_deref(), Some("test.toml:13:11"));
}

#[test]
fn the_resolved_view_has_all_values() {
    let view = serde_json::to_value(parse(SMALL).expect("a good file")).expect("JSON");
    let wanted = serde_json::json!({
        "cluster": {
            "name": "demo", "version": 1, "authkey": "/etc/ringbeat/authkey", "state": "/var/lib/ringbeat",
            "control": "/run/ringbeat/control.sock", "datapath": "auto", "daemon_stall_ms": 1000,
            "gate_slack_us": 50, "realtime": true,
        },
        "ring": {
            "cipher": "aes256gcm", "link_mode": "passive", "port": 5421, "token_ms": 12_500,
            "token_retransmits_before_loss_const": 20, "token_retransmit_us": 618_811, "hold_ms": 2500, "join_ms": 200,
            "send_join_ms": 0, "consensus_ms": 15_000, "merge_ms": 200, "downcheck_ms": 1000, "fail_recv_const": 2500,
            "seqno_unchanged_const": 3, "window_size": 256, "max_messages": 64, "miss_count_const": 2,
            "max_network_delay_us": 625_000, "netmtu": 65_535,
        },
        "quorum": {
            "expected_votes": 1, "two_node": false, "wait_for_all": false, "last_man_standing": false,
            "last_man_standing_window_ms": 10_000, "auto_tie_breaker": false, "auto_tie_breaker_node": null,
            "expected_votes_tracking": false, "allow_downscale": false, "device": null,
        },
        "own": "A.example",
        "links": [
            { "id": 1, "interface": "hb1", "network": "10.77.1.0/24", "port": 6000, "profile": "wan",
              "interval_us": 250_000, "count": 5, "deadline_us": 1_250_000, "priority": 0,
              "mcastaddr": null, "ttl": 1 },
            { "id": 3, "interface": "hb3", "network": "fd77:0:0:3::/64", "port": 5408, "profile": "lan",
              "interval_us": 5_000, "count": 4, "deadline_us": 20_000, "priority": 0,
              "mcastaddr": null, "ttl": 1 },
        ],
        "nodes": [
            { "id": 2, "name": "A.example", "addresses": ["10.77.1.1", "fd77:0:0:3::1"], "votes": 1, "witness": true },
            { "id": 64, "name": "b", "addresses": ["10.77.1.2", "fd77:0:0:3::2"], "votes": 0, "witness": false },
        ],
        "addresses": [],
    });
    assert_eq!(view, wanted);
}

/// Two nodes with a vote each, and this in the file.
fn with_quorum(lines: &str) -> Rule {
    let text = SMALL.replace("votes = 0\n", "").replacen("[[link]]", &format!("{lines}\n[[link]]"), 1);
    parse(&text).expect("a good file").quorum().clone()
}

#[test]
fn quorum_is_as_in_votequorum() {
    assert_eq!(with_quorum("[quorum]"), Rule::default());
    let rule = with_quorum("[quorum]\ntwo_node = true");
    assert!(rule.two_node && rule.waits_for_all());
    assert_eq!(rule, with_quorum("[quorum]\ntwo_node = true\nwait_for_all = true\nexpected_votes = 2"));
    assert!(!with_quorum("[quorum]\ntwo_node = true\nwait_for_all = false").waits_for_all());
    let rule = with_quorum("[quorum]\nauto_tie_breaker = true\nauto_tie_breaker_node = \"64  2\"");
    assert_eq!(rule.auto_tie_breaker, Some(TieBreaker::Nodes(vec![63, 1])));
    let rule = with_quorum("[quorum]\nlast_man_standing = true\nlast_man_standing_window_ms = 20000");
    assert_eq!((rule.last_man_standing, rule.last_man_standing_window_ms), (true, 20_000));
    let device = with_quorum("[quorum.device]\nmaster_wins = true").device.expect("a device");
    assert_eq!((device.votes, device.timeout_ms, device.sync_timeout_ms), (1, 10_000, 30_000));
    assert!(device.master_wins);
}

fn with_ring(lines: &str, interval_us: u32, count: u32) -> Result<Config, ConfigError> {
    let text = SMALL.replacen("[[link]]", &format!("[ring]\n{lines}[[link]]"), 1);
    let times = format!("interval_us = {interval_us}\ncount = {count}");
    parse(&text.replace("interval_us = 250000", &times).replace("::/64\"", &format!("::/64\"\n{times}")))
}

/// As in the file of a cluster that ran Corosync: what is set stays, and the rest follows in the usual way.
#[test]
fn usual_values_have_their_usual_consequences() {
    let lines = "token_ms = 3000\ntoken_retransmits_before_loss_const = 4\njoin_ms = 60\nmax_messages = 20\n";
    let config = with_ring(lines, 5000, 4).expect("a good file");
    let totem = config.ring().totem();
    assert_eq!((totem.token_ms, totem.token_retransmit_us, totem.consensus_ms), (3000, 714_285, 3600));
    assert_eq!((totem.join_ms, totem.max_messages, totem.window_size), (60, 20, 256));
    let config = with_ring("token_retransmit_us = 100000\nwindow_size = 1\n", 5000, 4).expect("a good file");
    let totem = config.ring().totem();
    assert_eq!((totem.token_retransmits_before_loss_const, totem.max_messages), (4, 1));
}

#[test]
fn every_timeout_that_corosync_takes_is_valid_and_the_ring_stays_quick() {
    for token_ms in [4_100, 10_000, 30_000, 3_600_000, u32::MAX] {
        let config = with_ring("", 100_000, token_ms.div_ceil(100)).expect("a good file");
        assert!(config.blip_timeout_ns() >= u64::from(token_ms) * 1_000_000);
        assert_eq!((config.links()[0].kernel_deadline_ns(), config.lease_us()), (4_000_000_000, 2_000_000));
        let totem = config.ring().totem();
        assert!(totem.token_ms >= token_ms.saturating_mul(2), "{totem:?}");
        assert!(totem.token_retransmit_us <= 50_000 && totem.hold_ms == 200, "{totem:?}");
    }
    assert_eq!(with_ring("", 100_000, 30).expect("a good file").blip_timeout_ns(), 0);
    let config = with_ring("[corosync]\n", 100_000, 30).expect("a good file");
    assert_eq!((config.blip_timeout_ns(), config.ring().totem().token_ms), (3_000_000_000, 6000));
}

const RING_KEYS: &[&str] = &[
    "token_ms",
    "token_retransmits_before_loss_const",
    "token_retransmit_us",
    "hold_ms",
    "join_ms",
    "send_join_ms",
    "consensus_ms",
    "merge_ms",
    "downcheck_ms",
    "fail_recv_const",
    "seqno_unchanged_const",
    "window_size",
    "max_messages",
    "miss_count_const",
    "max_network_delay_us",
    "netmtu",
];

/// Some of the parameters, with values from far below to far above their bounds.
fn ring_lines() -> impl Strategy<Value = Vec<(&'static str, u64)>> {
    let value = (0..27u32, any::<u32>()).prop_map(|(bits, value)| u64::from(value) % (1 << bits));
    prop::collection::btree_map(prop::sample::select(RING_KEYS), value, 0..5)
        .prop_map(|lines| lines.into_iter().collect())
}

/// Parses, and where the text is refused, looks at all that an error can be asked.
fn try_text(text: &str, host: Option<&str>) {
    if let Err(error) = Config::parse(text, "any.toml", host) {
        assert!(!error.help().is_empty());
        if let Some(place) = error.place() {
            let span = place.span();
            assert!(span.offset() + span.len() <= text.len(), "{span:?} in {} bytes", text.len());
        }
        let mut out = String::new();
        GraphicalReportHandler::new_themed(GraphicalTheme::unicode_nocolor())
            .render_report(&mut out, &error)
            .expect("a report that renders");
        NarratableReportHandler::new().render_report(&mut out, &error).expect("a report that renders");
        assert!(!out.contains("Failed to read contents"), "{out}");
    }
}

/// The example with some stretch of it put elsewhere, doubled, cut, or overwritten with other text.
fn spoiled() -> impl Strategy<Value = String> {
    let edit = (any::<prop::sample::Index>(), 0..40_usize, "\\PC{0,6}|[\\[\\]{}=\"'#\\n,.0-9-]{0,4}");
    prop::collection::vec(edit, 1..6).prop_map(|edits| {
        let mut chars: Vec<char> = SMALL.chars().collect();
        for (at, length, text) in edits {
            let start = at.index(chars.len() + 1);
            let end = (start + length).min(chars.len());
            chars.splice(start..end, text.chars());
        }
        chars.into_iter().collect()
    })
}

/// The example with one value put in another's place: it gets past the form, into the meaning.
fn misplaced() -> impl Strategy<Value = String> {
    let value = prop_oneof![
        any::<i64>().prop_map(|number| number.to_string()),
        (-1..70_i64).prop_map(|number| number.to_string()),
        "\\PC{0,8}".prop_map(|text| format!("{text:?}")),
        any::<IpAddr>().prop_map(|address| format!("[\"{address}\", \"{address}\"]")),
        (any::<IpAddr>(), 0..129).prop_map(|(address, prefix)| format!("\"{address}/{prefix}\"")),
        prop::sample::select(SMALL.lines().filter_map(|line| line.split_once(" = ")).collect::<Vec<_>>())
            .prop_map(|(_, value)| value.to_owned()),
    ];
    prop::collection::vec((any::<prop::sample::Index>(), value), 1..3).prop_map(|edits| {
        let mut lines: Vec<String> = SMALL.lines().map(str::to_owned).collect();
        for (at, value) in edits {
            let line = at.get_mut(&mut lines);
            if let Some((key, _)) = line.split_once(" = ") {
                *line = format!("{key} = {value}");
            }
        }
        lines.join("\n")
    })
}

#[test]
fn hostile_files_are_refused_in_peace() {
    let nested =
        |open: &str, close: &str, depth| format!("link = {}{}", open.repeat(depth), close.repeat(depth));
    for text in [
        nested("[", "]", 500_000),
        nested("[", "", 1_000_000),
        nested("{a=", "}", 250_000),
        format!("{}a = 1", "a.".repeat(500_000)),
        format!("[{}a]", "a.".repeat(500_000)),
        format!("[cluster]\nname = \"{}\"", "x".repeat(1_000_000)),
        "[[node]]\n".repeat(100_000),
        "\u{feff}[cluster]\nnam = 1".to_owned(),
        "[cluster]\r\nname = 1\r\n".to_owned(),
        "[cluster]\nname = \"\\u001b[2J\"".to_owned(),
        "#".repeat(2_000_000),
    ] {
        assert!(parse(&text).is_err(), "{:.40}", text);
        try_text(&text, None);
    }
}

#[test]
fn control_characters_of_the_file_do_not_reach_the_terminal() {
    let error = parse("[cluster]\nname = \"\\u001b[2J\"\n[[link]]\n").expect_err("refused");
    let error = format!("{error} {}", error.help());
    assert!(!error.contains('\u{1b}'), "{error:?}");
    let error = parse(&SMALL.replace("demo", "\\u001b[2J")).expect_err("refused");
    assert!(!error.to_string().contains('\u{1b}') && error.code() == "config.bad_name", "{error:?}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_text_makes_it_panic(text in any::<String>(), host in any::<Option<String>>()) {
        try_text(&text, host.as_deref());
    }

    /// Whatever is set, what follows from it goes with it: a refusal is about what somebody has written.
    #[test]
    fn what_is_not_set_is_never_at_odds(lines in ring_lines(), interval_us in 100u32..40_000, count in prop_oneof![2u32..100, 100u32..1_000_000]) {
        let text: String = lines.iter().map(|(key, value)| format!("{key} = {value}\n")).collect();
        match with_ring(&text, interval_us, count) {
            Ok(config) => {
                let totem = config.ring().totem();
                let (token_ms, retransmit_us) = (u64::from(totem.token_ms), u64::from(totem.token_retransmit_us));
                prop_assert!(u64::from(totem.hold_ms) * 1000 + retransmit_us < token_ms * 1000, "{totem:?}");
                prop_assert!(u64::from(totem.consensus_ms) * 10 >= token_ms * 12 && totem.join_ms < totem.consensus_ms);
                prop_assert!((1..=totem.window_size).contains(&totem.max_messages), "{totem:?}");
                let repeated = retransmit_us * u64::from(totem.token_retransmits_before_loss_const);
                prop_assert!(repeated <= token_ms * 1000, "{totem:?}");
                // And whoever writes down what is in force changes nothing.
                let view = serde_json::to_value(totem).expect("JSON");
                let values = view.as_object().expect("an object").iter();
                let text: String = values.map(|(key, value)| format!("{key} = {value}\n")).collect();
                let again = with_ring(&text, interval_us, count).map_err(|error| TestCaseError::fail(error.to_string()))?;
                prop_assert_eq!(again.ring().totem(), totem);
            }
            Err(error) => {
                let said = error.to_string();
                prop_assert!(lines.iter().any(|(key, _)| said.contains(&format!("`ring.{key}`"))), "{said}");
            }
        }
    }

    #[test]
    fn no_spoiled_file_makes_it_panic(text in spoiled()) {
        try_text(&text, Some("b"));
    }

    #[test]
    fn no_misplaced_value_makes_it_panic(text in misplaced()) {
        try_text(&text, Some("b"));
    }
}
