//! The STONITH plugins that have an equivalent in fence-agents, and advice for the others.

use super::{Parameters, PluginDevice};

/// A plugin and the agent that replaces it.
pub(crate) struct GluePlugin {
    pub(crate) name: &'static str,
    pub(crate) agent: &'static str,
    /// The order of the parameters in ha.cf, as `stonith -t NAME -n` prints it.
    pub(crate) positions: &'static [&'static str],
    /// The device switches one machine, whichever node it is asked to fence.
    pub(crate) is_for_one_node: bool,
    /// The parameter that lists the nodes.
    pub(super) host_list: Option<&'static str>,
    /// The plugin's name and the agent's.
    pub(super) renamed: &'static [(&'static str, &'static str)],
    /// Parameters that need no equivalent. Most choose a kind of reset, and Ringbeat powers off and on instead.
    pub(super) unneeded: &'static [&'static str],
    /// What the agent cannot work without. `|` separates alternatives.
    pub(super) required: &'static [&'static str],
    /// Converts what takes more than a new name, and removes it from the plugin's parameters.
    pub(super) adapt: fn(&mut Parameters, &mut PluginDevice),
}

const PLAIN: GluePlugin = GluePlugin {
    name: "",
    agent: "",
    positions: &[],
    is_for_one_node: false,
    host_list: None,
    renamed: &[],
    unneeded: &[],
    required: &["ip", "username", "password|password_script"],
    adapt: |_, _| {},
};
const SSH_LOGIN: &[&str] = &["ip", "username", "identity_file|password"];

pub(super) static PLUGINS: [GluePlugin; 12] = [
    GluePlugin {
        name: "external/sbd",
        agent: super::SBD_AGENT,
        positions: &["sbd_device", "crashdump", "timeout_bypass"],
        unneeded: &["timeout_bypass"],
        required: &[],
        adapt: sbd,
        ..PLAIN
    },
    GluePlugin {
        name: "external/ipmi",
        agent: "fence_ipmilan",
        positions: &["hostname", "ipaddr", "userid", "passwd", "interface"],
        is_for_one_node: true,
        host_list: Some("hostname"),
        renamed: &[
            ("ipaddr", "ip"),
            ("userid", "username"),
            ("passwd", "password"),
            ("ipmitool", "ipmitool_path"),
        ],
        adapt: ipmi,
        ..PLAIN
    },
    GluePlugin {
        name: "ipmilan",
        agent: "fence_ipmilan",
        positions: &["hostname", "ipaddr", "port", "auth", "priv", "login", "password", "reset_method"],
        is_for_one_node: true,
        host_list: Some("hostname"),
        renamed: &[("ipaddr", "ip"), ("port", "ipport"), ("login", "username"), ("password", "password")],
        unneeded: &["reset_method"],
        required: &["ip"],
        adapt: ipmi,
    },
    GluePlugin {
        name: "external/riloe",
        agent: "fence_ilo",
        positions: &[
            "hostlist",
            "ilo_hostname",
            "ilo_user",
            "ilo_password",
            "ilo_can_reset",
            "ilo_protocol",
            "ilo_powerdown_method",
            "ilo_proxyhost",
            "ilo_proxyport",
        ],
        is_for_one_node: true,
        host_list: Some("hostlist"),
        renamed: &[("ilo_hostname", "ip"), ("ilo_user", "username"), ("ilo_password", "password")],
        unneeded: &["ilo_can_reset", "ilo_protocol", "ilo_powerdown_method", "ilo_proxyport"],
        adapt: ilo,
        ..PLAIN
    },
    GluePlugin {
        name: "external/drac5",
        agent: "fence_drac5",
        positions: &["hostname", "ipaddr", "userid"],
        is_for_one_node: true,
        host_list: Some("hostname"),
        renamed: &[("ipaddr", "ip"), ("userid", "username")],
        required: SSH_LOGIN,
        adapt: |_, device| device.set("ssh", "1"),
        ..PLAIN
    },
    GluePlugin {
        name: "external/ibmrsa-telnet",
        agent: "fence_rsa",
        positions: &["nodename", "ip_address", "username", "password"],
        is_for_one_node: true,
        host_list: Some("nodename"),
        renamed: &[("ip_address", "ip"), ("username", "username"), ("password", "password")],
        ..PLAIN
    },
    GluePlugin {
        name: "external/libvirt",
        agent: "fence_virsh",
        positions: &["hostlist", "hypervisor_uri", "reboot_method"],
        host_list: Some("hostlist"),
        unneeded: &["reset_method", "reboot_method"],
        required: SSH_LOGIN,
        adapt: libvirt,
        ..PLAIN
    },
    GluePlugin {
        name: "external/vcenter",
        agent: "fence_vmware_soap",
        positions: &[
            "VI_SERVER",
            "VI_PORTNUMBER",
            "VI_PROTOCOL",
            "VI_SERVICEPATH",
            "VI_CREDSTORE",
            "HOSTLIST",
            "RESETPOWERON",
        ],
        renamed: &[("VI_SERVER", "ip"), ("VI_PORTNUMBER", "ipport")],
        unneeded: &["RESETPOWERON"],
        adapt: vcenter,
        ..PLAIN
    },
    GluePlugin {
        name: "external/rackpdu",
        agent: "fence_apc_snmp",
        positions: &["hostlist", "pduip", "community"],
        host_list: Some("hostlist"),
        renamed: &[("pduip", "ip"), ("community", "community")],
        required: &["ip", "community"],
        adapt: rack_pdu,
        ..PLAIN
    },
    GluePlugin {
        name: "apcmastersnmp",
        agent: "fence_apc_snmp",
        positions: &["ipaddr", "port", "community"],
        renamed: &[("ipaddr", "ip"), ("port", "ipport"), ("community", "community")],
        required: &["ip", "community"],
        adapt: named_outlets,
        ..PLAIN
    },
    GluePlugin {
        name: "apcmaster",
        agent: "fence_apc",
        positions: &["ipaddr", "login", "password"],
        renamed: &[("ipaddr", "ip"), ("login", "username"), ("password", "password")],
        adapt: named_outlets,
        ..PLAIN
    },
    GluePlugin {
        name: "wti_nps",
        agent: "fence_wti",
        positions: &["ipaddr", "password"],
        renamed: &[("ipaddr", "ip"), ("password", "password")],
        required: &["ip", "password"],
        adapt: named_outlets,
        ..PLAIN
    },
];

/// What to do about a plugin that is not converted.
pub(crate) fn advice(plugin: &str) -> &'static str {
    match plugin.trim_start_matches("external/") {
        "null" | "ssh" => "it is meant for tests, and cannot stop a failed node: use a real device",
        "meatware" => "do without it: power a lost node off, and run `ringbeat fence NODE --confirm`",
        "suicide" => "use `watchdog` in each ringbeat.toml, with stonith_watchdog_timeout_ms",
        "kdumpcheck" => "use fence_kdump with is_blind = true, and run fence_kdump_send in the crash kernel",
        "ibmhmc" | "hmchttp" => "replace it with fence_lpar",
        "ibmrsa" => "replace it with fence_rsa",
        "bladehpi" => "replace it with fence_bladecenter",
        "rcd_serial" => "replace it with fence_rcd_serial",
        "ec2" => "replace it with fence_aws",
        _ => "replace it with an agent of the fence-agents package",
    }
}

fn sbd(given: &mut Parameters, device: &mut PluginDevice) {
    let list = given.remove("sbd_device").unwrap_or_default();
    let disks: Vec<&str> = list.split(';').map(str::trim).filter(|disk| !disk.is_empty()).collect();
    if disks.is_empty() {
        device.leave_open(
            "the disks are not known",
            "set the parameter `devices` to SBD_DEVICE of /etc/default/sbd or /etc/sysconfig/sbd, with commas between disks",
        );
    } else {
        device.set("devices", &disks.join(","));
    }
    given.retain(|name, value| name != "crashdump" || !["0", "no", "false", "off"].contains(&value.as_str()));
}

fn ipmi(given: &mut Parameters, device: &mut PluginDevice) {
    for name in ["interface", "priv", "auth", "passwd_method"] {
        let Some(value) = given.remove(name).map(|value| value.to_ascii_lowercase()) else { continue };
        match (name, value.as_str()) {
            ("interface", "lan") | ("passwd_method", "param" | "env") => {}
            ("interface", "lanplus") => device.set("lanplus", "1"),
            ("priv", "admin") => device.set("privlvl", "administrator"),
            ("priv", "callback" | "user" | "operator" | "administrator") => device.set("privlvl", &value),
            ("auth", "straight") => device.set("auth", "password"),
            ("auth", "none" | "md5") => device.set("auth", &value),
            ("passwd_method", "file") => {
                // The agent passes this command to a shell.
                if let Some(path) = device.parameters.remove("password") {
                    let path = path.to_string();
                    let path = shlex::try_quote(&path).unwrap_or_default();
                    device.set("password_script", &format!("head -n 1 {path}"));
                }
            }
            _ => device.unsupported(name),
        }
    }
}

fn ilo(given: &mut Parameters, device: &mut PluginDevice) {
    device.parameters.entry("username".to_owned()).or_insert_with(|| "Administrator".into());
    if given.remove("ilo_proxyhost").is_some() {
        device.unsupported("ilo_proxyhost");
    }
    device.notes.push("fence_ilo verifies the iLO's certificate, unless ssl_insecure is set".to_owned());
}

/// The URI is `DRIVER[+TRANSPORT]://[USER@]HOST[:PORT]/PATH[?OPTIONS]`. The agent always logs in by SSH.
fn libvirt(given: &mut Parameters, device: &mut PluginDevice) {
    let uri = given.remove("hypervisor_uri").unwrap_or_default();
    let (uri, options) = uri.split_once('?').unwrap_or((&uri, ""));
    let (scheme, rest) = uri.split_once("://").unwrap_or_default();
    let authority = rest.split('/').next().unwrap_or_default();
    let (user, address) = authority.rsplit_once('@').unwrap_or(("root", authority));
    let (host, port) = address.rsplit_once(':').filter(|_| !address.ends_with(']')).unwrap_or((address, ""));
    device.set("ip", host.trim_matches(['[', ']']));
    device.set("username", user);
    if scheme.contains("ssh") {
        device.set("ipport", port);
        device.set(
            "identity_file",
            options.split('&').find_map(|it| it.strip_prefix("keyfile=")).unwrap_or_default(),
        );
    } else {
        device.notes.push("fence_virsh logs in to the hypervisor by SSH".to_owned());
    }
    if user != "root" && !rest.ends_with("/session") {
        device.leave_open(
            "fence_virsh runs virsh without a URI",
            "set the parameter use_sudo, or uri_default in the account's libvirt.conf on the hypervisor",
        );
    }
}

fn vcenter(given: &mut Parameters, device: &mut PluginDevice) {
    // The name of a virtual machine may contain spaces.
    device.add_hosts(&given.remove("HOSTLIST").unwrap_or_default(), &[';'], '=');
    let is_verified = given.remove("PERL_LWP_SSL_VERIFY_HOSTNAME").is_none_or(|flag| flag != "0");
    if given.remove("VI_PROTOCOL").is_none_or(|protocol| protocol != "http") {
        device.set(if is_verified { "ssl" } else { "ssl_insecure" }, "1");
    }
    if given.remove("VI_SERVICEPATH").is_some_and(|path| !path.starts_with("/sdk")) {
        device.unsupported("VI_SERVICEPATH");
    }
}

/// Plugin and agent both switch one outlet that is named after the node.
fn rack_pdu(given: &mut Parameters, device: &mut PluginDevice) {
    device.hosts.retain(|(host, _)| host != "AUTO");
    if let Some(path) = given.remove("outlet_config").filter(|path| path != "none") {
        device.leave_open(format!("the outlets are listed in {path}"), "copy their numbers to `plugs`");
    }
    for name in ["oid", "names_oid"] {
        // The agent finds APC's own tables by itself.
        if given.remove(name).is_some_and(|oid| !oid.trim_start_matches('.').starts_with("1.3.6.1.4.1.318."))
        {
            device.unsupported(name);
        }
    }
}

/// An agent switches one outlet, which does not stop a node with two power supplies.
fn named_outlets(_: &mut Parameters, device: &mut PluginDevice) {
    device.leave_open(
        "only the power switch knows the outlets of each node",
        "put their numbers in `plugs`; a node with two outlets needs two devices in one [[fence_level]]",
    );
}
