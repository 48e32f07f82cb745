//! Mistakes that keepalived tolerates, and keywords whose meaning depends on others.

use super::{SCRIPT, desired, facts, holders, import, import_with, instance, listed, pair};

/// The cluster configuration of two nodes with this file, without comments.
fn converted(text: &str) -> String {
    let cluster = import(&[text, text]).cluster.expect("a text");
    cluster.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>().join("\n")
}

#[test]
fn a_mistake_has_the_effect_that_it_has_in_keepalived_and_is_listed() {
    let with = |lines: &str| format!("{SCRIPT}{}", instance(lines));
    let (plain, tracked) = (with(""), with("track_script { chk }"));
    let script = |line: &str| tracked.replace("check\n", &format!("check\n{line}\n"));
    for (written, meant, cause) in [
        (with("priority 256"), &plain, "100 applies"),
        (with("priority 150;"), &plain, "100 applies"),
        (with("state master"), &plain, "neither MASTER"),
        (with("advert_int NaN"), &plain, "not a number"),
        (with("advert_int 0.2"), &plain, "rounded to 1 s"),
        (with("lvs_sync_daemon_interface eth0"), &plain, "no virtual_server"),
        (with("virtual_ipaddress { 192.0.2./24 }"), &plain, "not an IP address"),
        (with("virtual_ipaddress { 192.0.2.9 label eth0:far-too-long }"), &plain, "label"),
        (plain.replace("/24", "/24\n2001:db8::1"), &plain, "mix IPv4 and IPv6"),
        (plain.replace("/24", "/255.255.255.0"), &plain.replace("/24", ""), "0 to 32"),
        (with("track_interface { eth1 weight }"), &plain, "weight NUMBER"),
        (with("dont_track_primary\ntrack_interface { eth0 }"), &with("dont_track_primary"), "own interface"),
        (with("notify \"/bin/log"), &plain, "quote"),
        (with("track_script chk"), &plain, "between braces"),
        (with("track_script{\nchk\n}"), &plain, "brace"),
        (with("track_script { chk other }"), &plain, "weight NUMBER"),
        (with("track_script {\nchk weight -5\nchk\n}"), &with("track_script { chk weight -5 }"), "already"),
        (tracked.replace("chk {", "chk{"), &plain, "brace"),
        (tracked.replace("script /bin/check", ""), &plain, "nothing to check"),
        (instance("track_script { chk }") + SCRIPT, &plain, "not defined above"),
        (format!("{SCRIPT}{}", script("weight 9")), &tracked, "earlier block"),
        (script("interval 2s\nweight -20;\nfall 0"), &script("interval 2\nweight -20"), "read as -20"),
        (with("") + &instance("priority 7"), &plain, "earlier block"),
        (with("") + "}", &plain, "closes no block"),
        (plain.trim_end_matches(['}', '\n']).to_owned(), &plain, "not closed"),
        (plain.replace("web {", "web"), &plain, "is missing"),
        (with("priority ${_RANDOM 100 120}"), &plain, "lowest value"),
    ] {
        assert_eq!(converted(&written), converted(meant), "{written}");
        let listed = listed(&import(&[&written, &written]));
        assert!(listed.contains(cause), "{written}{listed}");
    }
    let empty = import_with(&[plain.replace("192.0.2.10", "VIP")], &facts()).expect("an import");
    assert!(empty.open[0].message.contains("no valid address"));
}

#[test]
fn nopreempt_binds_only_the_node_that_has_it() {
    let steps = ["", "lb1:chk", "", "lb2:chk", "lb2:link-eth0", "lb1:chk lb2:chk"];
    for more in ["", "virtual_ipaddress { 192.0.2.11 }"] {
        let both = format!("track_script {{ chk weight -60 }}\n{more}");
        let first = pair("priority 150\nnopreempt", "priority 100", &both);
        assert_eq!(holders(&first, &steps), "lb1 lb2 lb2 lb2 lb1 lb1");
        let second = pair("priority 150", "priority 100\nnopreempt", &both);
        assert_eq!(holders(&second, &["", "lb1:chk", "lb1:link-eth0", "lb1:chk", ""]), "lb1 lb1 lb2 lb2 lb1");
    }
    let mut three = facts();
    three.nodes.extend(three.witness.take());
    let files = ["priority 150\nnopreempt", "priority 120", "priority 100"].map(instance);
    let listed = listed(&import_with(&files, &three).expect("an import"));
    assert!(
        listed.contains("lb1 now preempts w, because lb2 does") && listed.contains("majority"),
        "{listed}"
    );
}

#[test]
fn the_initial_state_decides_on_nopreempt_and_its_delay() {
    for option in ["strict_mode", "authentication {\nauth_type AH\n}"] {
        let imported = pair("priority 150\nstate MASTER\nnopreempt", "", option);
        assert_eq!(holders(&imported, &["lb1:link-eth0", ""]), "lb2 lb2", "{option}");
    }
    for (option, expected) in
        [("", Some(2500)), ("state MASTER", None), ("strict_mode", None), ("nopreempt", None)]
    {
        let imported = pair(&format!("priority 150\npreempt_delay 2.5\n{option}"), "preempt_delay 9", "");
        assert_eq!(desired(&imported).resources[0].meta.failback_delay_ms, expected, "{option}");
    }
}

#[test]
fn virtual_macs_follow_the_router_id_and_the_family() {
    let others = "virtual_router_id 51\nvirtual_ipaddress_excluded {\n2001:db8::1\n198.51.100.1 dev eth1\n}";
    for (lines, expected) in [
        ("use_vmac", "- - 00:00:5e:00:01:33"),
        ("use_vmac\nuse_vmac_addr", "00:00:5e:00:02:33 00:00:5e:00:01:33 00:00:5e:00:01:33"),
        ("use_vmac gw0 2:0:0:0:A:", "- - 02:00:00:00:0a:33"),
        ("use_vmac 01:00:00:00:00:01", "- - 00:00:5e:00:01:33"),
        ("virtual_ipaddress { 192.0.2.9 use_vmac }", "00:00:5e:00:01:33 - - -"),
    ] {
        let resources = desired(&pair(lines, lines, others)).resources;
        let macs =
            resources.iter().map(|it| it.parameters.get("mac").map_or("-".to_owned(), ToString::to_string));
        assert_eq!(macs.collect::<Vec<_>>().join(" "), expected, "{lines}");
    }
    let text = instance(
        "use_vmac\nvirtual_router_id 51\ntrack_interface { vrrp.51 }\nvirtual_ipaddress { 192.0.2.9 dev vrrp.51 }\n\
         virtual_routes {\n10.0.0.0/8 dev vrrp.51\n}\nvirtual_rules { iif vrrp.51 table 7 }",
    );
    let cluster = converted(&text);
    assert!(!cluster.contains("vrrp.51"), "{cluster}");
    assert!(cluster.contains("10.0.0.0/8 dev eth0") && cluster.contains("iif eth0 table 7"), "{cluster}");
}

#[test]
fn rules_get_the_priorities_and_the_family_that_keepalived_gives_them() {
    let rules = "virtual_rules {\nfrom 192.0.2.0/24 table 7\nfwmark 1 lookup main\nto 2001:db8::/32 blackhole order 9\n}";
    assert_eq!(
        desired(&pair("", "", rules)).resources[0].parameters["rules"].list(),
        [
            "from 192.0.2.0/24 table 7 priority 16384",
            "fwmark 1 lookup 254 from 0.0.0.0/0 priority 16383",
            "to 2001:db8::/32 blackhole priority 9"
        ]
    );
}

#[test]
fn a_link_local_address_is_matched_by_its_interface() {
    let [a, b] = ["eth1", "eth2"]
        .map(|it| format!("vrrp_instance {it} {{\ninterface {it}\nvirtual_ipaddress {{ fe80::1/64 }}\n}}\n"));
    let resources = desired(&import(&[format!("{a}{b}"), format!("{b}{a}")])).resources;
    assert_eq!(
        resources.iter().map(|it| it.parameters["interface"].to_string()).collect::<Vec<_>>(),
        ["eth1", "eth2"]
    );
}

#[test]
fn a_limit_refuses_the_whole_import_with_the_real_count() {
    let vlans = |count| {
        (0..count).map(|it| format!("vrrp_instance v{it} {{\ninterface eth0.{it}\n}}\n")).collect::<String>()
    };
    assert_eq!(desired(&import(&[vlans(128)])).resources.len(), 128);
    let error = import_with(&[vlans(200)], &facts()).expect_err("too many");
    assert_eq!(error.message, "there are 200 tracked interfaces and scripts; the limit is 128");
}

#[test]
fn the_address_follows_the_checker_of_its_virtual_servers() {
    use ringbeat_policy::desired::Location;
    use ringbeat_policy::{Score, scene};

    let server = "global_defs {\nlvs_sync_daemon eth0 web\n}\nvirtual_server 192.0.2.10 80 {\nreal_server 192.0.2.21 80 {\n}\n}";
    let imported = super::import_with(
        &["priority 150\nnopreempt", "nopreempt"].map(|it| instance(it) + server),
        &super::facts(),
    )
    .expect("an import");
    assert!(listed(&imported).contains("without an instance"));
    let (mut desired, mut status) = (desired(&imported), scene::beginning(["lb1", "lb2"]));
    status.nodes.iter_mut().for_each(|node| _ = node.attributes.insert("link-eth0".into(), "1".into()));
    for (expected, node) in [
        ("lvs-checker@lb1 lvs-checker@lb2 web@lb1", "lb1"),
        ("lvs-checker@lb2 web@lb2", "lb2"),
        ("web@lb2", ""),
    ] {
        status = scene::settle(&desired, status).1;
        let active = status.instances.iter().filter(|it| it.role.is_active());
        let mut active: Vec<_> = active.map(|it| format!("{}@{}", it.resource, it.node)).collect();
        active.sort();
        assert_eq!(active.join(" "), expected);
        let (name, node, score) = (node.to_owned(), Some(node.to_owned()), Some(Score::MINUS_INFINITY));
        desired.locations.push(Location {
            name,
            resource: "lvs".to_owned(),
            node,
            score,
            ..Location::default()
        });
    }
}

#[test]
fn what_a_failover_would_lack_is_left_to_fill_in() {
    let file = "track_file drain {\n file /run/drain\n weight -60\n}\n";
    let with = |line: &str| {
        let texts = [150, 100].map(|it| file.to_owned() + &instance(&format!("priority {it}\n{line}")));
        super::import_with(&texts, &super::facts()).expect("an import")
    };
    for (line, cause) in [
        ("use_ipvlan", "parent interface"),
        ("track_src_ip", "not converted"),
        ("track_file { drain }", "by -60"),
    ] {
        assert!(with(line).open[0].message.contains(cause), "{line}");
    }
    assert_eq!(super::holders(&with("track_file { drain }"), &["", "lb1:drain", ""]), "lb1 lb2 lb1");
    assert_eq!(super::holders(&with("track_file { drain weight 60 }"), &["", "lb2:drain"]), "lb1 lb2");
}
