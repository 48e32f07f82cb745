//! The plugins of cluster-glue become fence agents, from a CIB and from ha.cf. Agents are only asked for their metadata.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use ringbeat_agents::metadata::Metadata;
use ringbeat_agents::parameters::flaws;
use ringbeat_import::cib::{Cib, CibOptions};
use ringbeat_import::{ClusterFacts, ImportError, InputFile, heartbeat};
use ringbeat_policy::desired::{Desired, FenceDevice, Moment};

const IPMI: &str = "ipaddr=bmc|userid=u|passwd=p";

/// The plugin, its parameters in the order of ha.cf, the device, and a part of each FILL IN.
type PluginCase = (&'static str, &'static str, &'static str, &'static [&'static str]);

const POSITIONAL: [PluginCase; 12] = [
    (
        "external/sbd",
        "sbd_device=/dev/a;/dev/b;",
        "fence_sbd devices=/dev/a,/dev/b power_timeout=60",
        &["sbd"],
    ),
    (
        "external/ipmi",
        "hostname=n1|ipaddr=bmc|userid=u|passwd=p|interface=lanplus",
        "fence_ipmilan ip=bmc lanplus=1 password=p username=u n1:n1",
        &[],
    ),
    (
        "ipmilan",
        "hostname=n2|ipaddr=bmc|port=624|auth=straight|priv=admin|login=u|password=p",
        "fence_ipmilan auth=password ip=bmc ipport=624 password=p privlvl=administrator username=u n2:n2",
        &[],
    ),
    (
        "external/riloe",
        "hostlist=n1|ilo_hostname=bmc|ilo_user=u|ilo_password=p|ilo_can_reset=1",
        "fence_ilo ip=bmc password=p username=u n1:n1",
        &[],
    ),
    (
        "external/drac5",
        "hostname=n1|ipaddr=bmc|userid=u",
        "fence_drac5 ip=bmc ssh=1 username=u n1:n1",
        &["identity_file"],
    ),
    (
        "external/ibmrsa-telnet",
        "nodename=n1|ip_address=bmc|username=u|password=p",
        "fence_rsa ip=bmc password=p username=u n1:n1",
        &[],
    ),
    (
        "external/libvirt",
        "hostlist=n1:vm1,n2|hypervisor_uri=qemu+ssh://[2001:db8::1]:2222/system?keyfile=/k",
        "fence_virsh identity_file=/k ip=2001:db8::1 ipport=2222 username=root n1:vm1 n2:n2",
        &[],
    ),
    (
        "external/vcenter",
        "VI_SERVER=vc|VI_PORTNUMBER=8443|VI_PROTOCOL=https|VI_SERVICEPATH=/sdk|VI_CREDSTORE=/c|HOSTLIST=n1=vm1;n2",
        "fence_vmware_soap ip=vc ipport=8443 ssl=1 n1:vm1 n2:n2",
        &["username", "password"],
    ),
    ("external/rackpdu", "hostlist=AUTO|pduip=pdu|community=c", "fence_apc_snmp community=c ip=pdu", &[]),
    (
        "apcmastersnmp",
        "ipaddr=pdu|port=161|community=c",
        "fence_apc_snmp community=c ip=pdu ipport=161",
        &["outlets"],
    ),
    ("apcmaster", "ipaddr=pdu|login=u|password=p", "fence_apc ip=pdu password=p username=u", &["outlets"]),
    ("wti_nps", "ipaddr=pdu|password=p", "fence_wti ip=pdu password=p", &["outlets"]),
];

const BY_NAME: [PluginCase; 9] = [
    (
        "external/ipmi",
        "hostname=n1|ipaddr=bmc|userid=u|passwd=/it's|passwd_method=file|priv=OPERATOR|ipmitool=/t",
        r#"fence_ipmilan ip=bmc ipmitool_path=/t password_script=head -n 1 "/it's" privlvl=operator username=u n1:n1"#,
        &[],
    ),
    (
        "external/ipmi",
        "hostname=n1|ipaddr=bmc|userid=u|passwd=lrm://|interface=open",
        "fence_ipmilan ip=bmc password=lrm:// username=u n1:n1",
        &["outside the CIB", "interface"],
    ),
    (
        "external/riloe",
        "hostlist=n1|ilo_hostname=bmc|ilo_password=p|ilo_proxyhost=x",
        "fence_ilo ip=bmc password=p username=Administrator n1:n1",
        &["ilo_proxyhost"],
    ),
    (
        "external/libvirt",
        "hostlist=a:vm1 n2:vm2|hypervisor_uri=qemu+tcp://u@kvm:16509/system|pcmk_host_map=n1:a",
        "fence_virsh ip=kvm username=u n1:vm1",
        &["without a URI", "identity_file"],
    ),
    (
        "external/vcenter",
        "VI_SERVER=vc|HOSTLIST=N1=db one|PERL_LWP_SSL_VERIFY_HOSTNAME=0",
        "fence_vmware_soap ip=vc ssl_insecure=1 n1:db one",
        &["username", "password"],
    ),
    (
        "external/rackpdu",
        "hostlist=n2|pduip=pdu|community=c|outlet_config=/o|oid=.1.2",
        "fence_apc_snmp community=c ip=pdu n2:n2",
        &["/o", "oid"],
    ),
    ("external/sbd", "", "fence_sbd power_timeout=60", &["disks", "sbd stops"]),
    (
        "fence_legacy",
        "plugin=external/sbd|sbd_device=/dev/a",
        "fence_sbd devices=/dev/a power_timeout=60",
        &["sbd stops"],
    ),
    (
        "fence_sbd",
        "devices=/dev/a|power_timeout=90",
        "fence_sbd devices=/dev/a power_timeout=90",
        &["sbd stops"],
    ),
];

/// Of `NAME=VALUE|...`.
pub(crate) fn instance_attributes(parameters: &str) -> String {
    let pairs = parameters.split('|').filter_map(|pair| pair.split_once('='));
    let pairs: Vec<_> =
        pairs.map(|(name, value)| format!(r#"<nvpair name="{name}" value="{value}"/>"#)).collect();
    format!("<instance_attributes>{}</instance_attributes>", pairs.concat())
}

fn from_cib(plugin: &str, parameters: &str, sbd_settings: Option<&str>) -> Cib {
    let text = format!(
        r#"<configuration><nodes><node id="1" uname="n1"/><node id="2" uname="n2"/></nodes><resources>
           <primitive id="power" class="stonith" type="{plugin}">{}</primitive></resources></configuration>"#,
        instance_attributes(parameters)
    );
    let options = CibOptions { sbd_settings: sbd_settings.map(str::to_owned), ..CibOptions::at(Moment(0)) };
    Cib::parse(&text, "cib.xml", &options).expect("a CIB")
}

fn from_ha_cf(line: &str) -> (Vec<FenceDevice>, Vec<ImportError>) {
    let nodes = ["n1=192.0.2.1", "n2=192.0.2.2"].map(|node| node.parse().expect("a node")).to_vec();
    let files = [format!("node n1 n2\nbcast eth0\n{line}\n"), "n1 192.0.2.7/24\n".to_owned()];
    let files = files.map(|text| InputFile::new(text.as_bytes(), "file", None).expect("recognised"));
    let imported =
        heartbeat::import(&files, &ClusterFacts { nodes, ..ClusterFacts::default() }).expect("an import");
    let desired: Desired = toml::from_str(&imported.cluster.expect("a text")).expect("TOML");
    (desired.fence_devices, imported.open)
}

fn assert_open(open: &[ImportError], parts: &[&str]) {
    let are_found =
        open.iter().zip(parts).all(|(open, part)| format!("{open}; {}", open.help).contains(part));
    assert!(open.len() == parts.len() && are_found, "{parts:?}: {open:?}");
}

#[test]
fn a_plugin_in_a_cib_becomes_its_agent() {
    for (plugin, parameters, expected, open) in POSITIONAL.into_iter().chain(BY_NAME) {
        let cib = from_cib(plugin, parameters, None);
        let device = &cib.desired.fence_devices[0];
        let mut words = vec![device.agent.clone()];
        words.extend(device.parameters.iter().map(|(name, value)| format!("{name}={value}")));
        words.extend(device.nodes.iter().map(|node| format!("{node}:{}", device.plug(node))));
        assert_eq!(words.join(" "), expected);
        assert_open(&cib.imported().open, open);
    }
}

#[test]
fn ha_cf_gives_the_same_device_for_each_node() {
    for (plugin, parameters, _, parts) in POSITIONAL {
        let values: Vec<_> = parameters.split('|').filter_map(|pair| Some(pair.split_once('=')?.1)).collect();
        let (devices, open) = from_ha_cf(&format!("stonith_host * {plugin} {}", values.join(" ")));
        assert_open(&open, parts);
        let same = from_cib(plugin, parameters, None).desired.fence_devices;
        for (node, delay_ms) in [("n1", 5000), ("n2", 0)] {
            let settings = |devices: &[FenceDevice]| -> Vec<_> {
                let devices = devices.iter().filter(|it| it.is_for(node));
                devices
                    .map(|it| (it.agent.clone(), it.parameters.clone(), it.plug(node).to_owned()))
                    .collect()
            };
            assert_eq!(settings(&devices), settings(&same));
            assert!(devices.iter().all(|it| !it.is_for(node) || it.delay_ms == delay_ms));
        }
    }
    let (devices, _) = from_ha_cf("stonith_host n1 wti_nps pdu p");
    assert!(devices.len() == 1 && devices[0].nodes == ["n2"], "{devices:?}");
}

#[test]
#[ignore = "needs the packages of `cargo xtask test --all`"]
fn the_agents_accept_the_parameters() {
    if !Path::new("/usr/sbin/fence_apc").exists() {
        return ringbeat_test_support::skipped("fence-agents is not installed");
    }
    let mut agents = BTreeMap::new();
    for (plugin, parameters, ..) in POSITIONAL.into_iter().chain(BY_NAME) {
        let cib = from_cib(plugin, parameters, None);
        let device = &cib.desired.fence_devices[0];
        let agent = &*agents.entry(device.agent.clone()).or_insert_with(|| {
            let output =
                Command::new(Path::new("/usr/sbin").join(&device.agent)).args(["-o", "metadata"]).output();
            Metadata::parse(&String::from_utf8_lossy(&output.expect(plugin).stdout)).expect(plugin)
        });
        for name in device.parameters.keys() {
            assert!(
                agent.parameters.iter().any(|it| it.name == *name && !it.is_deprecated),
                "{plugin}: {name}"
            );
        }
        // A required parameter may be missing only if a FILL IN names it.
        let asked = cib.open.iter().flat_map(|open| [&open.message, &open.help]);
        let asked = asked.flat_map(|text| text.split('`').skip(1).step_by(2));
        let given: Vec<&str> = asked.chain(["action", "plug", "port", "nodename"]).collect();
        let values = device.parameters.iter().map(|(name, value)| (name.clone(), value.to_string()));
        assert_eq!(flaws(agent, &values.collect(), &given), [], "{plugin}");
    }
}

#[test]
fn a_management_board_fences_exactly_one_node() {
    for hosts in ["", "hostname=n1 n2", "hostname=n1|pcmk_host_check=none"] {
        assert_open(&from_cib("external/ipmi", &format!("{IPMI}|{hosts}"), None).open, &["one machine"]);
    }
    for hosts in
        ["hostname=other|pcmk_host_list=n2", "hostname=n2|pcmk_host_list=n1|pcmk_host_check=dynamic-list"]
    {
        let cib = from_cib("external/ipmi", &format!("{IPMI}|{hosts}"), None);
        assert!(cib.open.is_empty() && cib.desired.fence_devices[0].nodes == ["n2"], "{hosts}");
    }
    let cib = from_cib("external/ipmi", &format!("{IPMI}|hostname=other"), None);
    assert_eq!((cib.desired.fence_devices.len(), cib.open.len()), (0, 1));
}

#[test]
fn nothing_is_dropped_silently() {
    for (line, help) in [
        ("stonith_host n1 external/ipmi", "name the node"),
        ("stonith_host * external/ipmi n1,n2 bmc u p", "name the node"),
        ("stonith_host * wti_nps pdu two words", "`ipaddr password`"),
        ("stonith external/ipmi /etc/ha.d/ipmi.cfg", "stonith_host NODE"),
        ("stonith_host * meatware n1", "--confirm"),
    ] {
        let (devices, open) = from_ha_cf(line);
        assert_eq!(devices, []);
        assert_open(&open, &[help]);
    }
    assert_open(&from_cib("fence_legacy", "plugin=external/ssh", None).open, &["for tests"]);
    let notes = from_cib("external/sbd", "sbd_device=/dev/a|crashdump=yes", None).notes;
    assert!(notes.len() == 1 && notes[0].text.contains("crashdump"), "{notes:?}");
}

#[test]
fn sbd_takes_its_disks_from_its_settings_by_default() {
    for (parameters, settings, disks) in [
        ("", "SBD_DEVICE=/old\nSBD_DEVICE=\"/dev/a; /dev/b\" # two\n#SBD_DEVICE=/x\n", Some("/dev/a,/dev/b")),
        ("", "export SBD_DEVICE=/dev/a # one\n", Some("/dev/a")),
        ("", "SBD_DEVICE=\"$DISK\"\n", None),
        ("sbd_device=/dev/own", "SBD_DEVICE=/dev/a\n", Some("/dev/own")),
    ] {
        for (agent, key) in [("external/sbd", "sbd_device"), ("fence_sbd", "devices")] {
            let cib = from_cib(agent, &parameters.replace("sbd_device", key), Some(settings));
            assert_eq!(
                cib.desired.fence_devices[0].parameters.get("devices").and_then(|it| it.text()),
                disks
            );
        }
    }
}
