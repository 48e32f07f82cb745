//! The listings of Pacemaker's shells are refused with the command that saves the CIB.

use ringbeat_import::{Format, InputFile};

#[test]
fn a_listing_is_named_and_refused() {
    for (command, text) in [
        ("crm configure show", "node 1: ash\r\nnode 2: birch\r\n"),
        ("crm configure show", "node $id=\"7\" ash\n"),
        ("crm configure show", "node ash\nprimitive vip IPaddr2 \\\n\tparams ip=192.0.2.7\n"),
        ("crm configure show", "node ash\nproperty cib-bootstrap-options: \\\n"),
        ("crm configure show", "colocation near inf: web vip\n"),
        ("pcs config", "[root@ash ~]# pcs config\nCluster Name: shop\n"),
        ("pcs config", "Cluster Name:\nCorosync Nodes:\n 192.0.2.1 192.0.2.2\n"),
        ("pcs config", " Resource: vip (class=ocf provider=heartbeat type=IPaddr2)\n"),
        ("pcs config", "pcs resource create vip ocf::heartbeat:IPaddr2\n"),
        ("crm_mon", "Cluster name: shop\nCurrent DC: ash\n vip (ocf::heartbeat:IPaddr2): Started ash\n"),
    ] {
        let error = InputFile::new(text.as_bytes(), "saved.txt", None).expect_err(text);
        assert!(error.message.contains(command) && error.help.contains("cibadmin -Q"), "{text}: {error:?}");
    }
}

#[test]
fn heartbeats_files_are_no_listings() {
    assert_eq!(Format::of("node ash birch\nnode cedar # rack: 2\ncrm off\n"), Some(Format::HaCf));
    for host in ["crm", "pcs", "order", "property"] {
        assert_eq!(
            Format::of(&format!("{host} IPaddr::192.0.2.7 apache # was: nginx\n")),
            Some(Format::Haresources)
        );
    }
}
