//! What the import of a CIB takes from the files of a node.

use std::fs;

use ringbeat_agents::metadata::Metadata;
use ringbeat_import::HostFiles;
use ringbeat_import::cib::{Cib, CibOptions, LocalMachine};
use ringbeat_policy::desired::Desired;

use super::{NOW, notes};
use crate::glue::instance_attributes;

pub(super) const COROSYNC: (&str, &str) = (
    "etc/corosync/corosync.conf",
    "totem {\ncluster_name: shop\n}\nnodelist {\nnode {\nring0_addr: n2\nnodeid: 2\n}\nnode {\nname: n1\nnodeid: 1\nring0_addr: 192.0.2.1\n}\n}\n",
);

/// Imports the resources of n1 and n2 on a machine with this name and these files.
pub(super) fn import_on(host: &str, files: &[(&str, impl AsRef<[u8]>)], resources: &str) -> Cib {
    let root = tempfile::tempdir().expect("a directory");
    for (path, bytes) in files {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        fs::write(path, bytes).expect("a file");
    }
    let machine = Some(LocalMachine::new(host, HostFiles::new(root.path())));
    let text: String = format!(
        "<configuration><nodes><node id='1' uname='n1'/><node id='2' uname='n2'/></nodes><resources>{resources}</resources></configuration>"
    );
    Cib::parse(
        &text,
        "cib.xml",
        &CibOptions { machine, is_trial: true, describe_agent, ..CibOptions::at(NOW) },
    )
    .expect("a CIB")
}

fn describe_agent(agent: &str) -> Option<Metadata> {
    let text = "<resource-agent name='app'><parameters><parameter name='port'><content type='integer'/></parameter></parameters></resource-agent>";
    (agent == "site:app").then(|| Metadata::parse(text).expect("metadata"))
}

#[test]
fn a_node_marks_the_parameters_that_the_cluster_would_refuse() {
    for (host, name, value, expected) in [
        ("n1", "port", "80", None),
        ("n1", "clone-max", "2", Some("app: its agent has no parameter `clone-max`")),
        ("n1", "port", "http", Some("app: `http` is not a valid value")),
        ("laptop", "clone-max", "2", None),
    ] {
        let resource = format!(
            "<clone id='apps'><instance_attributes id='a'><nvpair id='b' name='{name}' value='{value}'/></instance_attributes>\
             <primitive id='app' class='ocf' provider='site' type='app'/></clone>"
        );
        let open = import_on(host, &[COROSYNC; 0], &resource).open;
        assert_eq!(open.len(), usize::from(expected.is_some()), "{open:?}");
        assert!(expected.is_none_or(|text| open[0].to_string().contains(text)), "{open:?}");
    }
}

fn variables(cib: &Cib) -> Vec<String> {
    let written: Desired = toml::from_str(&cib.imported().cluster.expect("a text")).expect("TOML");
    written.agent_environment.iter().map(|(name, value)| format!("{name}={value}")).collect()
}

#[test]
fn variables_are_read_as_people_write_them() {
    for (text, expected, note_count) in [
        ("a=http://me:p#w@proxy:3128/?x=1", "a=http://me:p#w@proxy:3128/?x=1", 0),
        ("# it's off\n; a=0\n\n \ta = b, c \t\n", "a=b, c", 0),
        ("a=0\na='$b \"c\"'", "a=$b \"c\"", 0),
        (r#"a="\$b \"c\" \d # e""#, r#"a=$b "c" \d # e"#, 0),
        ("a=b,\\\nc", "a=b,c", 0),
        ("a=\"b\nc\"", "a=b\nc", 0),
        ("a=\nPCMK_debug=yes\nVALGRIND_OPTS=\"$VALGRIND_OPTS -v\"", "a=", 0),
        ("export\ta=\"b\"", "a=b", 1),
        ("a=b  # the proxy's name", "a=b", 1),
        (". /etc/proxy\nOCF_ROOT=/opt\na=b", "a=b", 2),
    ] {
        let windows: String = format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in
            [text.as_bytes(), windows.as_bytes(), &utf16, &[b"# Gr\xfc\xdfe\n", text.as_bytes()].concat()]
        {
            let cib: Cib = import_on("n1", &[("etc/sysconfig/pacemaker", bytes)], "");
            assert_eq!(variables(&cib), [expected]);
            assert_eq!((cib.notes.len(), cib.open.len()), (note_count, 0), "{text}: {:?}", notes(&cib));
        }
    }
}

#[test]
fn an_uncertain_value_is_left_to_fill_in() {
    for line in [
        "PATH=$PATH:/s3cr",
        "a=\"${b}s3cr\"",
        "a=`s3cr`",
        "PCMK_x='\na=s3cr",
        "a=s3cr; export a",
        "export a=s3cr b=c",
    ] {
        let cib: Cib = import_on("n1", &[("etc/default/pacemaker", format!("\n{line}"))], "");
        let text: String = cib.imported().cluster.expect("a text");
        assert!(text.contains("FILL IN /etc/default/pacemaker:2") && !text.contains("s3cr"), "{text}");
    }
}

#[test]
fn the_variables_of_the_unit_count_only_on_a_node() {
    let files = [
        ("etc/default/pacemaker", "a=1\nb=1"),
        (
            "etc/systemd/system/pacemaker.service.d/proxy.conf",
            "[Service]\nEnvironment=a=2 \\\n \"c=2 %%\"\nEnvironmentFile=-/etc/proxy",
        ),
        ("etc/proxy", "b=3"),
        COROSYNC,
    ];
    assert_eq!(variables(&import_on("N2.example.org", &files[..3], "")), ["a=1", "b=3", "c=2 %"]);
    assert_eq!(variables(&import_on("other", &files, "")).len(), 3);
    assert!(variables(&import_on("other", &files[..3], "")).is_empty());
}

fn ocf(provider: &str, agent: &str, parameters: &str) -> String {
    format!(
        "<primitive id='r' class='ocf' provider='{provider}' type='{agent}'>{}</primitive>",
        instance_attributes(parameters)
    )
}

#[test]
fn drbd_is_marked_only_if_its_handler_needs_pacemaker() {
    let handler: &str = "fence-peer \"/usr/lib/drbd/crm-fence-peer.9.sh\";";
    let resource: String = ocf("linbit", "drbd", "drbd_resource=r0");
    for (common, own, place) in [
        (&*format!("# {handler}"), "", None),
        (handler, "", Some("/etc/drbd.d/common.conf:2")),
        ("", handler, Some("/etc/drbd.d/all.res:1")),
        (handler, "fence-peer \"ringbeat-drbd fence-peer disks\";", None),
        ("", "fence-peer /opt/wrapper;", Some("/etc/drbd.d/all.res:1")),
    ] {
        let files = [
            (
                "etc/drbd.conf",
                "include \"drbd.d/common.conf\";\ninclude \"/etc/drbd.d/*.res\"; include drbd.conf;"
                    .to_owned(),
            ),
            (
                "etc/drbd.d/common.conf",
                format!("common {{ handlers{{\r\n{common}\r\n}} }} skip {{ handlers {{ {handler} }} }}"),
            ),
            (
                "etc/drbd.d/all.res",
                format!(
                    "resource \"r0\" {{ protocol C; handlers {{ {own} }} }}\nresource r1 {{ handlers {{ {handler} }} }}"
                ),
            ),
            ("etc/drbd.d/all.res.old", format!("resource r0 {{ handlers {{ {handler} }} }}")),
            ("opt/wrapper", "#!/bin/sh\nexec /usr/lib/drbd/crm-fence-peer.sh".to_owned()),
        ];
        let cib: Cib = import_on("n1", &files, &resource);
        assert_eq!((cib.open.len(), cib.notes.len()), (usize::from(place.is_some()), 0), "{common} {own}");
        assert!(place.is_none_or(|place| cib.open[0].message.contains(place)), "{:?}", cib.open);
        for unchecked in [import_on("laptop", &files, &resource), import_on("n1", &files[1..], &resource)] {
            assert!(unchecked.open.is_empty() && notes(&unchecked)[0].contains("crm-fence-peer"));
        }
    }
}

#[test]
fn an_agent_that_calls_a_missing_tool_is_marked() {
    for (line, open) in [
        ("x=$(crm_simulate -L)", 1),
        ("/usr/sbin/crm_attribute -G", 1),
        ("${HA_SBIN_DIR}/crm_attribute -G", 0),
        (" # crm_simulate", 0),
    ] {
        let files = [("usr/lib/ocf/resource.d/site/own", format!("#!/bin/sh\n{line}"))];
        assert_eq!(import_on("n1", &files, &ocf("site", "own", "")).open.len(), open, "{line}");
    }
}
