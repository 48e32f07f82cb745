//! A CIB becomes a valid cluster configuration and a status, or is refused with its line.

mod fencing;
mod node_files;
mod plans;

use std::fs;

use ringbeat_import::cib::{Cib, CibOptions, DEPTH_MAX};
use ringbeat_import::{Format, ImportError, InputFile};
use ringbeat_policy::desired::{Action, Condition, Desired, Moment, Period, Role};
use ringbeat_policy::status::{HardError, Instance, Migration, NodeState};
use ringbeat_policy::{Score, plan};

const SAMPLE: &str = include_str!("samples/cib.xml");
const NOW: Moment = Moment(1_767_225_600);
const DUMMY: &str = r#"class="ocf" provider="heartbeat" type="Dummy""#;
const ONLINE: &str = r#"in_ccm="true" crmd="online" join="member" expected="member""#;

fn parse(text: &str) -> Result<Cib, ImportError> {
    Cib::parse(text, "cib.xml", &CibOptions::at(NOW))
}

/// Of the nodes n1 and n2.
fn cib(configuration: &str, status: &str) -> Result<Cib, ImportError> {
    let nodes = r#"<nodes><node id="1" uname="n1"/><node id="2" uname="n2"/></nodes>"#;
    parse(&format!(
        "<cib have-quorum=\"1\"><configuration>{nodes}\n{configuration}</configuration><status>{status}</status></cib>"
    ))
}

fn notes(cib: &Cib) -> Vec<String> {
    cib.notes.iter().map(|note| format!("{}: {}: {}", note.at, note.key, note.text)).collect()
}

/// A node's history of the resource `r`: operation, interval, exit code and expected code.
fn history(node: u8, operations: &[(&str, u64, i32, i32)], attributes: &str) -> String {
    let operations = operations.iter().enumerate().map(|(call, (name, interval, code, expected))| {
        let (status, time) = (if *code == 193 { -1 } else { 0 }, NOW.0 - 100);
        format!(
            r#"<lrm_rsc_op operation="{name}" interval="{interval}" call-id="{call}" rc-code="{code}" op-status="{status}"
               transition-key="1:1:{expected}:x" last-rc-change="{time}" migrate_source="n1" migrate_target="n2"/>"#
        )
    });
    format!(
        r#"<node_state id="{node}" {ONLINE}><transient_attributes><instance_attributes>{attributes}</instance_attributes>
           </transient_attributes><lrm><lrm_resources><lrm_resource id="r">{}</lrm_resource></lrm_resources></lrm></node_state>"#,
        operations.rev().collect::<String>()
    )
}

fn instances(inside: &str, status: &str) -> Vec<Instance> {
    let resources = format!(r#"<resources><primitive id="r" {DUMMY}>{inside}</primitive></resources>"#);
    cib(&resources, status).expect("a CIB").status.instances
}

#[test]
fn the_sample_becomes_its_golden_file() {
    let cib = parse(SAMPLE).expect("a CIB");
    let (imported, path) = (cib.imported(), concat!(env!("CARGO_MANIFEST_DIR"), "/tests/samples/cib.toml"));
    let text = imported.cluster.expect("a cluster configuration");
    if std::env::var_os("BLESS").is_some() {
        fs::write(path, &text).expect("writable");
    }
    assert_eq!(text, fs::read_to_string(path).expect("the golden file"));
    assert_eq!(toml::from_str::<Desired>(&text).expect("TOML"), cib.desired);
    assert!(matches!(&imported.open[..], [only] if only.message.contains("start-delay")));
}

#[test]
fn a_settled_cluster_needs_no_action() {
    let cib = parse(SAMPLE).expect("a CIB");
    let plan = plan(&cib.desired, &cib.status);
    assert!(plan.is_idle(), "{plan}");
    let promoted = plan.of("db").find(|it| it.role == Role::Promoted).and_then(|it| it.node.as_deref());
    assert_eq!(promoted, Some("birch"));
}

#[test]
fn line_endings_and_encodings_change_nothing() {
    let utf16 =
        |order: fn(u16) -> [u8; 2]| format!("\u{feff}{SAMPLE}").encode_utf16().flat_map(order).collect();
    let (head, tail) = SAMPLE.split_once("<nodes>").expect("nodes");
    let variants: [Vec<u8>; 5] = [
        SAMPLE.replace('\n', "\r\n").into(),
        format!("\u{feff}{SAMPLE}").into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
        [head.as_bytes(), b"<!-- Gr\xfc\xdfe --><nodes>", tail.as_bytes()].concat(),
    ];
    let wanted = parse(SAMPLE).expect("a CIB").imported();
    for bytes in variants {
        let file = InputFile::new(&bytes, "cib.xml", None).expect("recognised");
        assert_eq!(
            (file.format, parse(&file.text).expect("a CIB").imported()),
            (Format::Cib, wanted.clone())
        );
    }
}

#[test]
fn a_parameter_in_another_encoding_is_not_passed_on_silently() {
    let (head, tail) = SAMPLE.split_once("bond0").expect("a parameter");
    let file = InputFile::new(&[head.as_bytes(), b"b\xf6nd", tail.as_bytes()].concat(), "cib.xml", None)
        .expect("recognised");
    let open = parse(&file.text).expect("a CIB").imported().open;
    assert!(open.len() == 2 && open[1].message.contains("is not UTF-8"), "{open:?}");
}

#[test]
fn the_declared_encoding_is_followed() {
    let bytes = b"<?xml version='1.0' encoding='ISO-8859-1'?><cib description='b\xf6nd'/>";
    assert!(InputFile::new(bytes, "cib.xml", None).unwrap().text.contains("bönd"));
}

#[test]
fn broken_files_are_refused_with_their_line() {
    let deep = format!("<cib>\n{}{}</cib>", "<a>".repeat(DEPTH_MAX), "</a>".repeat(DEPTH_MAX));
    let bottomless = format!("<cib>{}", "<a>".repeat(200_000));
    for (text, line, message) in [
        (SAMPLE.replace("</nodes>", "</node>"), Some(18), "invalid XML"),
        (SAMPLE.lines().take(20).collect::<Vec<_>>().join("\n"), Some(20), "ends inside"),
        ("<!DOCTYPE cib [<!ENTITY a \"b\">]><cib/>".to_owned(), None, "document type"),
        ("\n<cib/>".to_owned(), Some(2), "no <configuration>"),
        (deep, Some(2), "nested more than"),
        (bottomless, None, "nests them too deeply"),
    ] {
        let error = parse(&text).expect_err(message);
        assert!(error.at.line == line && error.message.contains(message), "{error}");
    }
    let huge = [b"<cib>", &vec![b' '; Format::BYTES_MAX][..]].concat();
    assert_eq!(InputFile::new(&huge, "", None).expect_err("too large").code, "import.too_large");
}

#[test]
fn references_cannot_multiply_without_limit() {
    let location = |rule: &str| {
        cib(
            &format!(
                r#"<resources><primitive id="r" {DUMMY}/></resources><constraints>
                        <rsc_location id="l" rsc="r"><rule id="a" score="1">{rule}</rule></rsc_location></constraints>"#
            ),
            "",
        )
    };
    let circular = location(r#"<rule id-ref="a"/>"#).expect("a CIB");
    assert!(circular.desired.locations.is_empty() && circular.open[0].message.contains("nested more than"));
    let tags: String = (1..60)
        .map(|n| format!(r#"<tag id="t{n}">{0}{0}</tag>"#, format_args!(r#"<obj_ref id="t{}"/>"#, n - 1)))
        .collect();
    let doubling = format!(r#"<resources><primitive id="t0" {DUMMY}/></resources><tags>{tags}</tags>"#);
    assert_eq!(cib(&doubling, "").expect_err("too large").code, "import.too_large");
    let large = format!(r#"<nvpair name="x" value="{}"/>"#, "x".repeat(60_000));
    let users: String = (0..3000)
        .map(|n| format!(r#"<primitive id="r{n}" {DUMMY}><instance_attributes id-ref="s"/></primitive>"#))
        .collect();
    let resources = format!(
        r#"<resources>{users}<template id="t"><instance_attributes id="s">{large}</instance_attributes></template></resources>"#
    );
    assert_eq!(cib(&resources, "").expect_err("too large").code, "import.too_large");
}

#[test]
fn bundles_remote_nodes_and_tickets_are_refused_by_name() {
    let guest = r#"<meta_attributes><nvpair name="remote-node" value="x"/></meta_attributes>"#;
    for (xml, feature) in [
        (r#"<resources><bundle id="x"/></resources>"#.to_owned(), "bundles"),
        (
            r#"<resources><primitive id="x" class="ocf" provider="pacemaker" type="remote"/></resources>"#
                .to_owned(),
            "remote nodes",
        ),
        (format!(r#"<resources><primitive id="vm" {DUMMY}>{guest}</primitive></resources>"#), "remote nodes"),
        (r#"<constraints><rsc_ticket id="t" rsc="r" ticket="x"/></constraints>"#.to_owned(), "tickets"),
    ] {
        let error = cib(&xml, "").expect_err(feature);
        assert_eq!(error.to_string(), format!("cib.xml:2: {feature} are not supported"));
        assert!(error.help.ends_with("x (line 2)"), "{}", error.help);
    }
}

#[test]
fn every_unknown_element_attribute_and_pair_is_noted() {
    let lines: Vec<&str> = SAMPLE.lines().collect();
    let end = lines.iter().position(|line| line.contains("</configuration>")).expect("an end");
    // These are left out as a whole, or are overridden.
    let exempt = ["power-not-on-ash", "id=\"p2\"", "<nvpair", "id=\"rd2", "id=\"od2"];
    for (index, line) in lines[..end].iter().enumerate().skip(2) {
        let additions = [
            (" id=\"", " odd=\"1\" id=\""),
            ("</", "<odd/></"),
            ("<nvpair ", "<nvpair name=\"odd\" value=\"1\"/><nvpair "),
        ];
        for (old, new) in additions.into_iter().filter(|(old, _)| line.contains(old)) {
            let mut changed: Vec<String> = lines.iter().map(|line| (*line).to_owned()).collect();
            changed[index] = line.replacen(old, new, 1);
            let cib = parse(&changed.join("\n")).expect("a CIB");
            let is_seen = cib.imported().cluster.expect("a text").contains("odd");
            let is_exempt = !new.contains("nvpair") && exempt.iter().any(|part| line.contains(part));
            assert!(is_seen || is_exempt, "{}", changed[index]);
        }
    }
}

#[test]
fn values_that_depend_on_a_node_are_left_to_fill_in() {
    let set = r#"<instance_attributes><rule id="x"><expression attribute="a" operation="defined"/></rule>
                 <nvpair name="p" value="1"/></instance_attributes>"#;
    let cib = cib(&format!(r#"<resources><primitive id="r" {DUMMY}>{set}</primitive></resources>"#), "")
        .expect("a CIB");
    assert!(cib.desired.resources[0].parameters.is_empty());
    assert!(
        cib.open.len() == 1 && cib.open[0].to_string().starts_with("cib.xml:2: primitive r, rule x: "),
        "{:?}",
        cib.open
    );
}

#[test]
fn long_names_stay_valid_and_distinct() {
    let long = "c".repeat(70);
    let locations =
        [1, 2].map(|n| format!(r#"<rsc_location id="{long}{n}" rsc="a:b" node="N{n}" score="1"/>"#)).concat();
    let xml = format!(
        r#"<resources><primitive id="a:b" {DUMMY}/></resources><constraints>{locations}</constraints>"#
    );
    let cib = cib(&xml, "").expect("a CIB");
    assert_eq!((cib.desired.locations.len(), &cib.faults), (2, &vec![]));
    assert!(notes(&cib).len() == 1 && notes(&cib)[0].contains("renamed to `a_b`"), "{:?}", cib.notes);
}

#[test]
fn dates_have_the_forms_of_iso_8601() {
    let moment = |text: &str| Moment::parse(text);
    for (attributes, inner, from, until) in [
        (r#"operation="gt" start="2026-060""#, "", "2026-03-01T00:00:01Z", ""),
        (r#"operation="lt" end="2026-W01-1T08:30:00-0130""#, "", "", "2025-12-29T10:00:00Z"),
        (
            r#"operation="in_range" start="20260131T120000Z""#,
            r#"<duration months="1"/>"#,
            "2026-01-31T12:00:00Z",
            "2026-02-28T12:00:01Z",
        ),
    ] {
        let rule =
            format!(r#"<rule score="1"><date_expression {attributes}>{inner}</date_expression></rule>"#);
        let xml = format!(
            r#"<resources><primitive id="r" {DUMMY}/></resources><constraints><rsc_location id="l" rsc="r">{rule}</rsc_location></constraints>"#
        );
        let cib = cib(&xml, "").expect("a CIB");
        let rule = cib.desired.locations.first().and_then(|it| it.rule.clone()).unwrap_or_default();
        assert_eq!(
            rule.all,
            [Condition::Period(Period { from: moment(from), until: moment(until) })],
            "{:?}",
            cib.notes
        );
    }
}

#[test]
fn node_states_follow_membership_and_expectation() {
    for (attributes, state) in [
        (ONLINE, NodeState::Online),
        (r#"in_ccm="false" crmd="offline" join="down" expected="member""#, NodeState::Unclean),
        (r#"in_ccm="true" crmd="offline" join="member" expected="member""#, NodeState::Unclean),
        (r#"in_ccm="0" crmd="0" join="down" expected="down""#, NodeState::Offline),
        (r#"in_ccm="true" crmd="online" join="pending" expected="member""#, NodeState::Pending),
    ] {
        let status = cib("", &format!(r#"<node_state id="1" {attributes}/>"#)).expect("a CIB").status;
        assert_eq!(
            [status.nodes[0].state, status.nodes[1].state],
            [state, NodeState::Unseen],
            "{attributes}"
        );
    }
}

#[test]
fn the_history_gives_role_and_failure() {
    let (start, stop) = (("start", 0, 0, 0), ("stop", 0, 0, 0));
    let lost = ("monitor", 1000, 7, 0);
    for (operations, role, failed, hard_error) in [
        (vec![("monitor", 0, 0, 7)], Role::Started, None, None),
        (vec![start, lost], Role::Started, Some(Action::Monitor), None),
        (vec![start, lost, stop], Role::Stopped, None, None),
        (vec![lost, start], Role::Started, None, None),
        (vec![("monitor", 0, 5, 7)], Role::Stopped, None, Some(HardError::Node)),
        (vec![("start", 0, 6, 0), stop], Role::Stopped, None, Some(HardError::Cluster)),
        (vec![start, ("stop", 0, 1, 0)], Role::Started, Some(Action::Stop), Some(HardError::Node)),
    ] {
        let found = &instances("", &history(1, &operations, ""))[0];
        assert_eq!(
            (found.role, found.failed.map(|it| it.action), found.hard_error),
            (role, failed, hard_error),
            "{operations:?}"
        );
    }
    assert_eq!(
        instances("", &history(1, &[stop, ("start", 0, 193, 0)], ""))[0].in_flight,
        Some(Action::Start)
    );
    for (timeout, has_failed) in [("99s", false), ("101s", true)] {
        let meta = format!(
            r#"<meta_attributes><nvpair name="failure-timeout" value="{timeout}"/></meta_attributes>"#
        );
        assert_eq!(instances(&meta, &history(1, &[start, lost], ""))[0].failed.is_some(), has_failed);
    }
}

#[test]
fn fail_counts_add_up_and_infinity_bans() {
    let count = |operation: &str, value: &str| {
        format!(r#"<nvpair name="fail-count-r#{operation}" value="{value}"/>"#)
    };
    let found =
        &instances("", &history(1, &[], &(count("monitor_1000", "2") + &count("monitor_5000", "1"))))[0];
    assert_eq!((found.fail_count, found.start_failed, found.unsought), (3, false, true));
    let found = &instances("", &history(1, &[], &count("start_0", "INFINITY")))[0];
    assert!(found.start_failed && Score::new(found.fail_count.into()).is_always());
}

#[test]
fn both_ends_of_a_live_migration_are_joined() {
    let (sent, probed, received) = (("migrate_to", 0, 0, 0), ("monitor", 0, 7, 7), ("migrate_from", 0, 0, 0));
    for (source, target, stages) in [
        (vec![sent], vec![probed], [Some(Migration::Sent), Some(Migration::Awaited)]),
        (vec![sent], vec![received], [Some(Migration::Sent), Some(Migration::Arrived)]),
        (vec![sent, ("stop", 0, 0, 0)], vec![received], [None, None]),
    ] {
        let found = instances("", &(history(1, &source, "") + &history(2, &target, "")));
        assert_eq!(([found[0].migration, found[1].migration], found[1].role), (stages, Role::Started));
    }
}

fn device(id: &str, agent: &str, inside: &str) -> String {
    format!(r#"<primitive id="{id}" class="stonith" type="{agent}">{inside}</primitive>"#)
}

#[test]
fn a_level_with_a_disabled_device_is_not_weakened() {
    let disabled = r#"<meta_attributes><nvpair name="target-role" value="Stopped"/></meta_attributes>"#;
    let devices = device("left", "fence_apc", "") + &device("right", "fence_apc", disabled);
    let level = r#"<fencing-level id="l" target="n1" index="1" devices="left,right"/>"#;
    let text = format!("<resources>{devices}</resources><fencing-topology>{level}</fencing-topology>");
    let cib = cib(&text, "").expect("a CIB");
    assert_eq!(cib.desired.fence_levels[0].devices, ["left", "right"]);
    assert!(cib.faults[0].message.contains("no fence device `right`"), "{:?}", cib.faults);
}

#[test]
fn a_host_map_has_escapes() {
    let parameters = r#"<instance_attributes><nvpair name="pcmk_host_map" value="n1:db\ 1;n2=a:b"/>
                        <nvpair name="port" value="dynamic"/></instance_attributes>"#;
    let cib = cib(&format!("<resources>{}</resources>", device("vms", "fence_vmware_rest", parameters)), "");
    let device = &cib.expect("a CIB").desired.fence_devices[0];
    assert_eq!((device.plug("n1"), device.plug("n2"), device.parameters.len()), ("db 1", "a:b", 0));
}

#[test]
fn settings_that_are_unsafe_without_pacemaker_are_left_to_fill_in() {
    let property = |name: &str, value: &str| {
        format!(
            r#"<crm_config><cluster_property_set><nvpair name="{name}" value="{value}"/></cluster_property_set></crm_config>"#
        )
    };
    let delay: &str = "<meta_attributes><nvpair name='start-delay' value='5'/></meta_attributes>";
    let by_node = r##"<instance_attributes><rule id="x"><expression attribute="#uname" operation="eq" value="n1"/></rule>
                      <nvpair name="device" value="/dev/sdb"/></instance_attributes>"##;
    for (configuration, open) in [
        (format!("<resources>{}</resources>", device("disk", "fence_sbd", "")), 2),
        (property("stonith-watchdog-timeout", "-1"), 1),
        (property("stonith-watchdog-timeout", "10s"), 1),
        (property("stonith-watchdog-timeout", "0"), 0),
        (r#"<constraints><rsc_location id="drbd-fence-by-handler-r0"/></constraints>"#.to_owned(), 1),
        (property("stonith-watchdog-timeout", "10s") + &property("stonith-enabled", "false"), 0),
        (format!("<resources><primitive id='r' {DUMMY}/></resources><op_defaults>{delay}</op_defaults>"), 1),
        (property("db_REPL_INFO", "n1"), 1),
        (format!(r#"<resources><primitive id="r" {DUMMY}>{by_node}</primitive></resources>"#), 1),
    ] {
        assert_eq!(cib(&configuration, "").expect("a CIB").open.len(), open, "{configuration}");
    }
}

#[test]
fn a_device_of_one_machine_gets_its_node_or_is_left_to_fill_in() {
    for (agent, name, value, nodes, open) in [
        ("fence_xvm", "port", "n2", &["n2"][..], 0),
        ("fence_xvm", "port", "dynamic", &[], 0),
        ("fence_apc", "plug", "3", &[], 1),
        ("fence_ipmilan", "ipaddr", "bmc", &[], 1),
    ] {
        let resources = format!(
            r#"<resources><primitive id="f" class="stonith" type="{agent}"><instance_attributes>
               <nvpair name="{name}" value="{value}"/></instance_attributes></primitive></resources>"#
        );
        let cib = cib(&resources, "").expect("a CIB");
        assert_eq!(cib.desired.fence_devices[0].nodes, nodes, "{resources}");
        assert_eq!(cib.open.len(), open, "{resources}");
    }
}

#[test]
fn a_resource_that_needs_pacemaker_is_left_to_fill_in() {
    for (agent, parameters, open) in [
        ("ocf:pacemaker:controld", "", 1),
        ("ocf:ocfs2:o2cb", "", 1),
        ("ocf:heartbeat:azure-events-az", "", 1),
        ("ocf:suse:SAPHana", "", 1),
        ("ocf:heartbeat:storage-mon", "", 1),
        ("ocf:heartbeat:lvmlockd", "", 1),
        ("ocf:pacemaker:ClusterMon", "", 1),
        ("systemd::dlm.service", "", 1),
        ("systemd::booth@sites", "", 1),
        ("lsb::clvmd", "", 1),
        ("lsb::o2cb", "", 0),
        ("ocf:heartbeat:LVM-activate", "vg_access_mode=lvmlockd", 1),
        ("ocf:heartbeat:LVM-activate", "vg_access_mode=system_id", 0),
        ("ocf:heartbeat:Filesystem", "fstype=gfs2", 1),
        ("ocf:heartbeat:Filesystem", "fstype=ocfs2", 1),
        ("ocf:heartbeat:Filesystem", "fstype=gfs2|options=lockproto=lock_nolock", 0),
        ("ocf:heartbeat:Filesystem", "fstype=xfs", 0),
    ] {
        let [class, provider, kind] = agent.split(':').collect::<Vec<_>>()[..] else { panic!("{agent}") };
        let inside = crate::glue::instance_attributes(parameters);
        let text = format!(
            r#"<resources><primitive id="r" class="{class}" provider="{provider}" type="{kind}">{inside}</primitive></resources>"#
        );
        assert_eq!(cib(&text, "").expect("a CIB").imported().open.len(), open, "{agent} {parameters}");
    }
}

#[test]
fn a_pair_that_ignores_quorum_still_serves_alone_or_is_listed() {
    for (policy, fencing, expected) in
        [("ignore", false, (Some(true), 1)), ("ignore", true, (None, 1)), ("stop", false, (None, 0))]
    {
        let properties = format!(
            r#"<crm_config><cluster_property_set><nvpair name="no-quorum-policy" value="{policy}"/>
               <nvpair name="stonith-enabled" value="{fencing}"/></cluster_property_set></crm_config>"#
        );
        let mut cib = cib(&properties, "").expect("a CIB");
        cib.keep_lone_node_serving();
        assert_eq!((cib.desired.cluster.availability_first, cib.notes.len()), expected, "{policy} {fencing}");
    }
}

#[test]
fn a_result_beyond_a_total_limit_is_marked() {
    let long: String = crate::glue::instance_attributes(&format!("x={}", "x".repeat(60_000)));
    for (instances, inside, cause) in [(1024, "", "clone instances in all"), (1, &long, "1048576 bytes")] {
        let meta: String =
            format!("<meta_attributes><nvpair name='clone-max' value='{instances}'/></meta_attributes>");
        let clones: String = (0..18)
            .map(|id| {
                format!("<clone id='c{id}'>{meta}<primitive id='r{id}' {DUMMY}>{inside}</primitive></clone>")
            })
            .collect();
        let open = cib(&format!("<resources>{clones}</resources>"), "").expect("a CIB").imported().open;
        assert!(matches!(&open[..], [only] if only.message.contains(cause)), "{open:?}");
    }
}
