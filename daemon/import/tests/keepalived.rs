//! keepalived.conf: what it is converted to, and where the planner then puts the addresses.

mod keywords;
mod scripts;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use ringbeat_config::Config;
use ringbeat_import::{ClusterFacts, Format, ImportError, Imported, InputFile, keepalived};
use ringbeat_policy::desired::{Desired, NotifyScript, NotifyState};
use ringbeat_policy::{Status, scene};

const PAIR: &str = include_str!("samples/keepalived/pair.conf");
const SCRIPT: &str = "vrrp_script chk {\n script /bin/check\n}\n";

fn facts() -> ClusterFacts {
    let nodes = ["lb1=192.0.2.1", "lb2=192.0.2.2"].map(|node| node.parse().expect("a node")).to_vec();
    ClusterFacts { nodes, witness: "w=192.0.2.3".parse().ok(), ..ClusterFacts::default() }
}

fn import_with(texts: &[impl AsRef<[u8]>], facts: &ClusterFacts) -> Result<Imported, ImportError> {
    let file = |(text, number): (_, u8)| InputFile::new(AsRef::as_ref(text), &format!("{number}.conf"), None);
    let files = texts.iter().zip(1..).map(file).collect::<Result<Vec<_>, _>>()?;
    assert!(files.iter().all(|file| file.format == Format::Keepalived));
    keepalived::import(&files, facts)
}

fn import(texts: &[impl AsRef<[u8]>]) -> Imported {
    let imported = import_with(texts, &facts()).expect("an import");
    assert_eq!(imported.open, []);
    imported
}

fn desired(imported: &Imported) -> Desired {
    toml::from_str(imported.cluster.as_deref().expect("a cluster configuration")).expect("valid TOML")
}

fn nodes(imported: &Imported, own: &str) -> Vec<String> {
    let config = Config::parse(imported.node.as_deref().expect("a text"), "", Some(own)).expect("valid");
    let address = |node: &ringbeat_config::Node| node.addresses()[0].ip().map(|ip| ip.to_string());
    config.nodes().iter().map(|it| format!("{}={}", it.name(), address(it).unwrap_or_default())).collect()
}

fn notes(imported: &Imported) -> Vec<String> {
    imported.notes.iter().map(|note| format!("{} {}", note.at, note.key)).collect()
}

fn listed(imported: &Imported) -> String {
    let open = imported.open.iter().flat_map(|open| [open.message.as_str(), &open.help]);
    imported.notes.iter().map(|note| note.text.as_str()).chain(open).collect::<Vec<_>>().join("\n")
}

fn instance(lines: &str) -> String {
    format!(
        "vrrp_instance web {{\n interface eth0\n {lines}\n virtual_ipaddress {{\n 192.0.2.10/24\n }}\n}}\n"
    )
}

/// The holder of all resources after each step; `-` if there is none. A step lists the checks that fail, as in
/// `lb1:chk`, and those without a result, as in `lb1?chk`.
fn holders(imported: &Imported, steps: &[&str]) -> String {
    let (desired, mut status): (_, Status) = (desired(imported), scene::beginning(["lb1", "lb2"]));
    let holder = |step: &&str| {
        for node in &mut status.nodes {
            node.attributes.clear();
            for track in desired.tracks.iter().filter(|track| track.runs_on(&node.name)) {
                let has = |mark| step.split(' ').any(|it| it == format!("{}{mark}{}", node.name, track.name));
                if !has('?') {
                    node.attributes.insert(track.name.clone(), if has(':') { "0" } else { "1" }.into());
                }
            }
        }
        status = scene::settle(&desired, status.clone()).1;
        let active: Vec<_> = status.instances.iter().filter(|it| it.role.is_active()).collect();
        assert!(active.is_empty() || active.len() == desired.resources.len(), "{step}: {active:?}");
        assert!(active.iter().all(|it| it.node == active[0].node), "{step}: {active:?}");
        active.first().map_or("-".to_owned(), |it| it.node.clone())
    };
    steps.iter().map(holder).collect::<Vec<_>>().join(" ")
}

fn pair(first: &str, second: &str, both: &str) -> Imported {
    import(&[first, second].map(|own| format!("{SCRIPT}{}", instance(&format!("{own}\n{both}")))))
}

#[test]
fn the_highest_priority_holds_and_preempts() {
    let imported = pair("priority 100", "priority 101", "track_script { chk }");
    let steps = ["", "lb2:chk", "lb2?chk", "", "lb2:link-eth0", "lb1:chk lb2:chk"];
    assert_eq!(holders(&imported, &steps), "lb2 lb1 lb1 lb2 lb1 -");
    assert_eq!(notes(&imported), [""; 0]);
}

#[test]
fn an_equal_priority_does_not_preempt() {
    let imported = pair("", "", "");
    assert_eq!(holders(&imported, &["lb1:link-eth0", "", "lb2:link-eth0", ""]), "lb2 lb2 lb1 lb1");
}

#[test]
fn nopreempt_yields_only_to_a_fault() {
    let imported = pair("priority 150\nnopreempt", "priority 100", "");
    assert_eq!(holders(&imported, &["lb1?link-eth0", "lb1:link-eth0", ""]), "- lb2 lb2");
    let checked = pair("priority 150", "priority 100", "nopreempt\ntrack_script { chk }");
    assert_eq!(holders(&checked, &["lb1?chk lb2?chk", "lb1:chk", ""]), "- lb2 lb2");
    let weighted = pair("priority 150", "priority 100", "nopreempt\ntrack_script {\nchk weight -90\n}");
    assert_eq!(holders(&weighted, &["lb1?chk", "", "lb1:chk"]), "- lb1 lb1");
    let ignored = pair("priority 150\nstate MASTER\nnopreempt", "priority 100", "");
    assert_eq!(holders(&ignored, &["lb1:link-eth0", ""]), "lb2 lb1");
    assert_eq!(notes(&ignored), ["1.conf:8 vrrp_instance web: nopreempt"]);
}

#[test]
fn weights_change_the_priority() {
    let steps = ["", "lb1:chk", "lb1:chk lb2:chk", "lb2:chk"];
    for (weight, expected) in [
        ("-20", "lb1 lb2 lb1 lb1"),
        ("20", "lb1 lb2 lb1 lb1"),
        ("-10", "lb1 lb1 lb1 lb1"),
        ("-200", "lb1 lb2 lb1 lb1"),
        ("20 reverse", "lb1 lb1 lb1 lb2"),
        ("-20 reverse", "lb1 lb1 lb1 lb2"),
        ("0 reverse", "- lb1 lb1 lb2"),
    ] {
        let imported =
            pair("priority 110", "priority 100", &format!("track_script {{\nchk weight {weight}\n}}"));
        assert_eq!(holders(&imported, &steps), expected, "weight {weight}");
    }
}

#[test]
fn a_check_counts_only_on_the_nodes_that_track_it() {
    let imported = pair("priority 110\ntrack_script { chk }", "priority 100", "dont_track_primary");
    assert_eq!(holders(&imported, &["", "lb1:chk lb2:chk"]), "lb1 lb2");
    let tracks = desired(&imported).tracks;
    assert!(tracks.len() == 1 && tracks[0].nodes == ["lb1"], "{tracks:?}");
}

#[test]
fn one_file_with_conditions_describes_both_nodes() {
    let imported = import(&[PAIR]);
    assert_eq!(nodes(&imported, "lb2"), ["lb1=192.0.2.1", "lb2=192.0.2.2", "w=192.0.2.3"]);
    assert_eq!(holders(&imported, &["", "lb1:proxy", "", "lb1:link-eth1"]), "lb1 lb2 lb1 lb2");
    assert_eq!(notes(&imported), ["1.conf:4 global_defs: smtp_server"]);
    let (node, cluster) = (imported.node.clone().expect("a text"), imported.cluster.clone().expect("a text"));
    assert!(node.contains("1.conf:31: vrrp_instance outside: virtual_router_id: not needed"), "{node}");
    assert!(!node.contains("secret") && !cluster.contains("secret"));

    let desired = desired(&imported);
    let value = |index: usize, name: &str| desired.resources[index].parameters[name].list().join("|");
    assert_eq!(desired.groups[0].members.len(), 4);
    assert_eq!(
        [value(0, "label"), value(1, "address"), value(3, "interface")],
        ["eth0:web", "192.0.2.11/32", "eth1"]
    );
    assert_eq!(value(2, "routes"), "0.0.0.0/0 via 192.0.2.254 table 100|blackhole 203.0.113.0/24");
    let proxy = desired.tracks.iter().find(|track| track.name == "proxy").expect("the script");
    assert_eq!(proxy.command, ["/usr/bin/env", "killall", "-0", "haproxy"]);
    assert_eq!((proxy.interval_ms(), proxy.timeout_ms(), proxy.rise, proxy.fall), (2000, 2000, 2, 3));
    assert_eq!((proxy.user.as_deref(), proxy.group.as_deref()), (Some("nobody"), Some("nogroup")));
    let [promote, log] = &desired.notify_scripts[..] else { panic!("{:?}", desired.notify_scripts) };
    assert_eq!((&promote.on[..], promote.user.as_deref()), (&[NotifyState::Master][..], Some("nobody")));
    assert_eq!(log.command, ["/usr/local/bin/log", "two words", "GROUP", "edge", "{state}", "0"]);
    assert_eq!((log.resource.as_str(), log.user.as_deref()), ("edge", Some("root")));
}

#[test]
fn a_sync_group_ignores_the_weights_of_its_members() {
    let text = |priority, option| {
        let tracks = "track_script { chk weight -50 }\ntrack_interface { eth1 weight 5 }";
        let group = format!("vrrp_sync_group all {{\ngroup {{ web }}\n{option}\n}}\n");
        format!("{SCRIPT}{group}{}", instance(&format!("priority {priority}\n{tracks}")))
    };
    let steps = ["lb1:chk", "lb1:link-eth1"];
    assert_eq!(holders(&import(&[text(110, ""), text(100, "")]), &steps), "lb1 lb2");
    let allowed = "sync_group_tracking_weight";
    assert_eq!(holders(&import(&[text(110, allowed), text(100, allowed)]), &steps), "lb2 lb1");
}

#[test]
fn instances_are_matched_by_their_addresses() {
    let other = instance("priority 120\nnotify /bin/log").replace("web", "www").replace("eth0", "ens3");
    let imported = import(&[instance("notify /bin/log"), other]);
    assert_eq!(holders(&imported, &["", "lb2:link-ens3"]), "lb2 lb1");
    let desired = desired(&imported);
    assert!(!desired.resources[0].parameters.contains_key("interface"));
    let scripts =
        desired.notify_scripts.iter().map(|it| format!("{} {}", it.nodes.join(","), it.command.join(" ")));
    assert_eq!(
        scripts.collect::<Vec<_>>(),
        ["lb1 /bin/log INSTANCE web {state} 100", "lb2 /bin/log INSTANCE www {state} 120"]
    );
}

#[test]
fn an_instance_without_addresses_still_elects_a_master() {
    let text = |priority| format!("vrrp_instance eip {{\npriority {priority}\nnotify_master /bin/attach\n}}");
    assert_eq!(holders(&import(&[text(1), text(2)]), &[""]), "lb2");
}

#[test]
fn nodes_come_from_flags_the_files_or_this_host() {
    let file = |peer, priority| instance(&format!("priority {priority}\nunicast_peer {{ 192.0.2.{peer} }}"));
    let (first, second) = (file(2, 150), file(1, 100));
    let swapped = import(&[&second, &first]);
    assert_eq!(holders(&swapped, &[""]), "lb1");

    let named = ClusterFacts { nodes: ["a", "b"].map(|it| it.parse().expect("a name")).to_vec(), ..facts() };
    let imported = import_with(&[&first, &second], &named).expect("an import");
    assert_eq!(nodes(&imported, "a")[..2], ["a=192.0.2.1", "b=192.0.2.2"]);

    let interfaces =
        ["192.0.2.10/24", "192.0.2.1/24"].map(|it| ("eth0".to_owned(), it.parse().expect("a network")));
    let host = ClusterFacts {
        hostname: Some("ash".to_owned()),
        interfaces: interfaces.to_vec(),
        ..Default::default()
    };
    let imported = import_with(&[&first], &host).expect("an import");
    assert_eq!(nodes(&imported, "ash"), ["ash=192.0.2.1", "node2=192.0.2.2"]);
    assert!(imported.open[0].message.ends_with("guessed: node2"), "{:?}", imported.open);
}

#[test]
fn two_nodes_risk_split_brain_only_on_request() {
    let (text, pair) = ([instance(""), instance("")], ClusterFacts { witness: None, ..facts() });
    let undecided = import_with(&text, &pair).expect("an import");
    assert_eq!(desired(&undecided).cluster.availability_first, None);
    assert!(undecided.open.len() == 1 && undecided.open[0].help.contains("--witness"));
    let chosen = import_with(&text, &ClusterFacts { availability_first: true, ..pair }).expect("an import");
    assert_eq!((desired(&chosen).cluster.availability_first, chosen.open.len()), (Some(true), 0));
}

#[test]
fn includes_are_relative_to_their_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).expect("a file");
    fs::create_dir(directory.path().join("conf.d")).expect("a directory");
    write("keepalived.conf", "\ninclude {conf.d/*,missing}.conf\n");
    write("conf.d/web.conf", &instance("include common"));
    write("conf.d/common", "\nsmtp_alert\n");
    let import =
        || keepalived::import(&[InputFile::read(&directory.path().join("keepalived.conf"))?], &facts());
    let listed = notes(&import().expect("an import")).join("\n");
    assert!(listed.contains("conf.d/common:2 vrrp_instance web: smtp_alert"), "{listed}");
    assert!(import().expect("an import").open[0].to_string().contains("keepalived.conf:2: include"));
    write("conf.d/common", "include common\n");
    assert_eq!(import().expect_err("a loop").code, "import.too_deep");
    fs::set_permissions(directory.path().join("conf.d/common"), fs::Permissions::from_mode(0o755))
        .expect("a mode");
    assert!(self::listed(&import().expect("an import")).contains("it is executable"));
}

#[test]
fn parameters_expand_to_several_instances() {
    let text = "$VI= \\\n vrrp_instance vi${N} { \\ # one\n  virtual_ipaddress { \\\n 192.0.${N}.${H}/24 \\\n } \\\n }\n\
                ~LST({N, H}, {2, 7}, {3, 8}) $VI\n"
        .replace("\\ # one", "# one \\");
    let desired = desired(&import(&[&text, &text]));
    let found = desired.resources.iter().map(|it| format!("{} {}", it.name, it.parameters["address"]));
    assert_eq!(found.collect::<Vec<_>>(), ["vi2 192.0.2.7/24", "vi3 192.0.3.8/24"]);
}

#[test]
fn the_encoding_changes_nothing() {
    let expected = desired(&import(&[PAIR]));
    let utf16 = format!("\u{feff}{PAIR}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let latin1_and_gbk = [b"# Gr\xfc\xdfe\n! \xd6\xf7\xbd\xda\xb5\xe3\n", PAIR.as_bytes()].concat();
    let windows = format!("\u{feff}{}", PAIR.replace('\n', "\r\n").replace("    ", "\t")).into_bytes();
    for bytes in [utf16, latin1_and_gbk, windows] {
        assert_eq!(desired(&import(&[bytes])), expected);
    }
}

#[test]
fn every_other_setting_is_listed_with_its_line() {
    let lines = "prority 3\nvirtual_rules {\n from 192.0.2.0/24 goto 2\n}\nvirtual_routes {\n\
                 10.0.0.0/8 via 192.0.2.8 or 192.0.2.9\n}\ntrack_script { none }\n\
                 virtual_ipaddress_excluded {\n192.0.2.11 scope link\n}";
    let imported = import_with(&[instance(lines), instance(lines)], &facts()).expect("an import");
    assert_eq!([0, 1].map(|at| imported.open[at].at.line), [Some(5), Some(8)]);
    let expected = [(3, "prority"), (10, "track_script"), (12, "virtual_ipaddress")];
    assert_eq!(
        notes(&imported)[..3],
        expected.map(|(line, key)| format!("1.conf:{line} vrrp_instance web: {key}"))
    );
}

#[test]
fn unsupported_and_broken_files_are_refused_with_a_line() {
    for (text, code, line, cause) in [
        (instance("vrf blue"), "unsupported", 3, "vrf"),
        (instance("use_vmac"), "invalid", 3, "virtual_router_id"),
        (instance("priority"), "invalid", 3, "no value"),
        (instance("track_script {"), "invalid", 4, "cannot contain a block"),
        (format!("global_defs {{\n{}", instance("")), "invalid", 1, "not closed"),
        (instance(&"a {".repeat(100)), "too_deep", 3, "nested"),
        (instance("$A=${A}\npriority $A"), "too_deep", 4, "itself"),
        (instance("~SEQ(A, 2000000000) ~SEQ(B, 2000000000) @none x"), "too_large", 3, "expands"),
    ] {
        let error = import_with(&[text], &facts()).expect_err(cause);
        assert_eq!((error.code, error.at.line), (format!("import.{code}").as_str(), Some(line)), "{error}");
        assert!(error.message.contains(cause), "{error}");
    }
}

#[test]
fn tracks_scripts_and_routes_are_validated() {
    let address =
        |more: &str| format!("[[resource]]\nname = 'a'\nkind = 'address'\nparameters = {{ {more} }}");
    let route = |route: &str| address(&format!("address = '10.0.0.7/24', routes = ['{route}']"));
    for (text, cause) in [
        ("[[track]]\nname = 'a'".to_owned(), "either command or interface"),
        ("[[track]]\nname = 'a'\ncommand = ['true']".to_owned(), "absolute path"),
        ("[[track]]\nname = 'a'\ninterface = 'eth0'\nrise = 0".to_owned(), "rise is 0"),
        ("[[track]]\nname = 'a'\ninterface = 'eth0'\nnodes = ['x']".to_owned(), "no node `x`"),
        ("[[notify]]\nresource = 'a'\ncommand = ['/bin/true']".to_owned(), "no resource or group"),
        (address("address = 'fd00::7/64', label = 'eth0:1'"), "cannot have a label"),
        (address("address = '10.0.0.7/24', label = 'eth0:far-too-long'"), "not a valid label"),
        (route("10.1.0.1/16 dev eth0"), "host bits"),
        (route("10.1.0.0/33 dev eth0"), "too long"),
        (route("10.1.0.0/16"), "needs `via` or `dev`"),
        (route("fd00::/8 via 10.0.0.1"), "mixes"),
        (route("default via"), "needs a value"),
    ] {
        let faults = toml::from_str::<Desired>(&text).expect("TOML").check(&["n1"]);
        assert!(faults.len() == 1 && faults[0].what.contains(cause), "{text}: {faults:?}");
    }
}

#[test]
fn an_instance_without_addresses_is_an_election() {
    for group in ["", "vrrp_sync_group both {\n group {\n web\n cron\n }\n}\n"] {
        for option in ["", "nopreempt"] {
            let text =
                format!("{group}{}vrrp_instance cron {{\n interface eth0\n {option}\n}}\n", instance(""));
            let desired = desired(&import(&[&text, &text]));
            let mut names: Vec<&str> =
                desired.resources.iter().map(|resource| resource.name.as_str()).collect();
            names.retain(|name| keepalived::is_election(&desired, name));
            assert_eq!(names, ["cron"], "{text}");
        }
    }
}

#[test]
fn an_idle_service_of_the_user_is_no_election() {
    let service =
        "[[resource]]\nname = 'idle'\nkind = 'service'\nparameters.command = ['/bin/sleep', 'infinity']\n";
    let sticky = "meta.resource_stickiness = 1\n";
    let location = "[[location]]\nname = 'idle-on-lb1'\nresource = 'idle'\nnode = 'lb1'\nscore = 1000\n";
    let parse = |parts: &[&str]| toml::from_str::<Desired>(&parts.concat()).expect("valid TOML");
    for extra in ["", sticky, location] {
        assert!(!keepalived::is_election(&parse(&[service, extra]), "idle"), "{extra}");
    }
    let stored_import = parse(&[service, sticky, location]);
    assert!(keepalived::is_election(&stored_import, "idle"));
    let mut edited_import = parse(&[service]);
    edited_import
        .notify_scripts
        .push(NotifyScript { resource: "idle".to_owned(), ..NotifyScript::default() });
    assert!(keepalived::is_election(&edited_import, "idle"));
}

#[test]
fn static_routes_are_marked_only_if_there_are_any() {
    for (line, open) in [("# none", 0), ("198.51.100.0/24 via 192.0.2.254", 1)] {
        let text: String = format!("static_routes {{\n{line}\n}}\n{}", instance(""));
        assert_eq!(import_with(&[text], &facts()).expect("an import").open.len(), open);
    }
}
