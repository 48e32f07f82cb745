//! Fence devices work after the import as they did under Pacemaker, or are marked.

use ringbeat_import::cib::Cib;
use ringbeat_policy::desired::FenceAction::{Off, Reboot};

use super::node_files::{COROSYNC, import_on};
use super::{cib, device, notes};
use crate::glue::instance_attributes;

/// Each is an agent and its parameters.
fn devices(list: &[(&str, &str)]) -> String {
    list.iter()
        .enumerate()
        .map(|(number, (agent, parameters))| {
            device(&format!("f{number}"), agent, &instance_attributes(parameters))
        })
        .collect()
}

fn with_property(name: &str, value: &str, list: &[(&str, &str)]) -> Cib {
    let set: String =
        format!("<cluster_property_set><nvpair name='{name}' value='{value}'/></cluster_property_set>");
    cib(&format!("<crm_config>{set}</crm_config><resources>{}</resources>", devices(list)), "")
        .expect("a CIB")
}

#[test]
fn fence_scsi_gets_the_key_of_each_node() {
    for (parameters, expected) in [
        ("pcmk_delay_base=1", &["n1 fb540001 1000", "n2 fb540000 1000"][..]),
        ("pcmk_host_list=n2 n1|pcmk_delay_base=n2:1", &["n1 fb540001 0", "n2 fb540000 1000"]),
        ("key_value=hash", &["n1 fb54c825 0", "n2 fb54a6bb 0"]),
        ("pcmk_host_list=n1|key=a1", &["n1 a1 0"]),
    ] {
        let cib: Cib = import_on(
            "n1",
            &[COROSYNC],
            &devices(&[("fence_scsi", &format!("devices=/dev/sdb|{parameters}"))]),
        );
        let found = cib.desired.fence_devices.iter().filter(|device| device.unfence);
        let found: Vec<String> = found
            .map(|device| {
                format!("{} {} {}", device.nodes.concat(), device.parameters["key"], device.delay_ms)
            })
            .collect();
        assert_eq!(found, expected);
        assert_eq!(cib.imported().open, []);
    }
}

#[test]
fn an_agent_that_needs_the_former_cluster_is_marked_if_fencing_is_enabled() {
    for agent in
        [("fence_scsi", "devices=/dev/sdb"), ("fence_scsi", "key=1|pcmk_host_list=n1"), ("fence_compute", "")]
    {
        let open = |is_enabled: &str| with_property("stonith-enabled", is_enabled, &[agent]).open.len();
        assert_eq!(["true", "false"].map(open), [1, 0], "{agent:?}");
    }
    let own: Cib =
        import_on("n1", &[("usr/sbin/fence_own", "#!/bin/sh\ncrm_node -l")], &devices(&[("fence_own", "")]));
    assert!(own.open[0].message.contains("/usr/sbin/fence_own:2 uses crm_node"), "{:?}", own.open);
}

#[test]
fn a_trial_warns_of_fewer_than_three_sbd_disks() {
    for (agent, disks, warns) in [
        ("fence_sbd", "devices=/a", true),
        ("external/sbd", "sbd_device=/a;/b;", true),
        ("fence_sbd", "devices=/a,/b,/c", false),
    ] {
        let cib: Cib = import_on("n1", &[COROSYNC], &devices(&[(agent, disks)]));
        assert_eq!(notes(&cib).concat().contains("fewer than three disks"), warns, "{disks}");
    }
}

#[test]
fn a_node_that_stayed_off_still_does() {
    let (off, plain) = (("fence_apc", "pcmk_reboot_action=off"), ("fence_wti", ""));
    for (property, list, expected) in [
        ("reboot", &[off][..], (Off, 0)),
        ("reboot", &[("fence_apc", "action=off"), ("fence_kdump", "")], (Off, 0)),
        ("reboot", &[("fence_apc", "action=off|pcmk_reboot_action=reboot")], (Reboot, 0)),
        ("reboot", &[("fence_mpath", "pcmk_reboot_action=off"), plain], (Reboot, 0)),
        ("reboot", &[off, plain], (Reboot, 1)),
        ("off", &[off, plain], (Off, 0)),
        ("off", &[("fence_apc", "pcmk_off_action=reboot")], (Off, 1)),
        ("reboot", &[("fence_apc", "pcmk_reboot_action=diag")], (Reboot, 1)),
        ("reboot", &[("fence_apc", "pcmk_host_argument=uuid")], (Reboot, 1)),
    ] {
        let cib: Cib = with_property("stonith-action", property, list);
        assert_eq!((cib.desired.cluster.stonith_action, cib.open.len()), expected, "{property} {list:?}");
    }
}

#[test]
fn a_slow_device_keeps_its_timeout() {
    let list = [
        ("fence_apc", "pcmk_reboot_timeout=900|pcmk_monitor_timeout=1h"),
        ("fence_wti", "pcmk_off_timeout=200"),
    ];
    assert_eq!(with_property("stonith-timeout", "90", &list).desired.cluster.stonith_timeout_ms, 900_000);
}

#[test]
fn a_random_delay_is_marked_only_if_it_has_an_effect() {
    for (is_enabled, delay, open) in
        [("true", "pcmk_delay_max=5", 1), ("true", "pcmk_delay_max=0s", 0), ("false", "pcmk_delay_max=5", 0)]
    {
        assert_eq!(with_property("stonith-enabled", is_enabled, &[("fence_apc", delay)]).open.len(), open);
    }
}

#[test]
fn two_devices_with_one_address_are_marked() {
    for (second, open) in [("ip=a|pcmk_host_list=n2", 1), ("ip=b|pcmk_host_list=n2", 0)] {
        let cib: Cib = with_property(
            "stonith-enabled",
            "true",
            &[("fence_ipmilan", "ip=a|pcmk_host_list=n1"), ("fence_ipmilan", second)],
        );
        assert_eq!((cib.open.len(), cib.faults.len()), (open, 0));
    }
}
