//! Checks the programs, interfaces and kernel features that a cluster configuration needs on this node. A disk may hang meanwhile.

use std::fs;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;

use ipnet::IpNet;
use ringbeat_admin::inspection::{MISSING_FILE, MISSING_INTERFACE};
use ringbeat_core::failover::inspection::Finding;
use ringbeat_core::node::controller::place_of;
use ringbeat_failover_node::looks::error;
use ringbeat_failover_node::orders::agent_of;
use ringbeat_policy::desired::{Desired, Fence, Kind, Resource};

use crate::failover::Host;
use crate::netstack::carrier::{check_family, check_prefix};
use crate::plane::features::Feature;
use crate::sys::socket::interface_index;

/// Where scripts are that resources of the kind `lsb` name.
const SCRIPTS: &str = "/etc/init.d";

/// What the kernel, files and interfaces say. This may take any time.
pub(super) fn files(wanted: &Desired, host: &Host) -> Vec<Finding> {
    wanted
        .resources
        .iter()
        .filter_map(|it| {
            ungated(wanted, it, host)
                .or_else(|| taken(wanted, it, host))
                .or_else(|| file(it, host))
                .or_else(|| unfit_network(wanted, it, host))
        })
        .collect()
}

/// An address that is this node's own, unless another engine is expected to have it.
pub(super) fn taken(wanted: &Desired, resource: &Resource, host: &Host) -> Option<Finding> {
    let (address, named) = place_of(resource)
        .ok()
        .filter(|_| resource.kind == Some(Kind::Address) && wanted.migration.is_none())?;
    let why = host.interfaces.check_free_on(address.addr(), &named).err()?;
    Some(error(
        &resource.name,
        why,
        "choose another address, or remove it from the node's network configuration",
    ))
}

/// An address that its interface cannot have, or whose prefix would put hosts behind the router on the link.
fn unfit_network(wanted: &Desired, resource: &Resource, host: &Host) -> Option<Finding> {
    if resource.kind != Some(Kind::Address) {
        return None;
    }
    let (address, named): (IpNet, String) = place_of(resource).ok()?;
    let interface: String = host.interfaces.choose(Some(&named), address.addr()).ok()?;
    if let Err(why) = check_family(address.addr(), &interface) {
        return Some(error(&resource.name, why, "switch IPv6 on, or ban the resource from this node"));
    }
    let (what, prefix_len): (String, u8) = host.interfaces.snapshot().hidden_network(address, &interface)?;
    // Another engine has run with it so far.
    Some(Finding {
        is_error: wanted.migration.is_none(),
        ..error(&resource.name, what, &format!("use the prefix /{prefix_len}"))
    })
}

/// A resource that needs a gate which this node does not have.
pub(super) fn ungated(wanted: &Desired, resource: &Resource, host: &Host) -> Option<Finding> {
    let is_leased = wanted.fence_of(resource, resource.meta.fence, false) == Fence::Lease;
    let (feature, what) = match resource.kind? {
        Kind::Address => (Feature::AddressGate, "hold a floating IP"),
        Kind::Service | Kind::Ocf | Kind::Systemd if is_leased => {
            (Feature::ServiceGate, "run a lease-protected service")
        }
        _ => return None,
    };
    let Err(why) = host.support.has(feature) else {
        let unit: &str = resource.agent.as_deref().filter(|_| resource.kind == Some(Kind::Systemd))?;
        let hint: &str = "change the unit or the resource, or ban the resource from this node";
        return ringbeat_agents::lease_objection(unit).map(|why| error(&resource.name, why, hint));
    };
    let hint = "run `ringbeat doctor` there, or ban the resource from this node";
    Some(error(&resource.name, format!("this node cannot {what}: {why}"), hint))
}

pub(super) fn file(resource: &Resource, host: &Host) -> Option<Finding> {
    let parameter = |name: &str| resource.parameters.get(name);
    match resource.kind? {
        Kind::Address => {
            let (address, named) = place_of(resource).ok()?;
            if let Err(why) = check_prefix(address, &named) {
                return Some(error(&resource.name, why, "correct its prefix"));
            }
            let missing = |name: &str| {
                program_at(&resource.name, parameter(name)?.list().first()?, &format!("its {name} command"))
            };
            if let Some(finding) = ["claim", "claim_check"].into_iter().find_map(missing) {
                return Some(finding);
            }
            let Some(interface) = parameter("interface").and_then(|it| it.text()).filter(|it| !it.is_empty())
            else {
                let why = host.interfaces.choose(None, resource.address()?).err()?;
                let hint = "correct the address, set its `interface`, or ban the resource from this node";
                return Some(error(&resource.name, why, hint));
            };
            let is_there = interface_index(interface).is_ok();

            (!is_there).then(|| {
                error(&resource.name, format!("there is no interface {interface}"), MISSING_INTERFACE)
            })
        }
        Kind::Service => {
            if let Err(why) = agent_of(resource) {
                return Some(error(&resource.name, why, "correct its parameters"));
            }
            let program = parameter("command")?.list().first()?;
            program_at(&resource.name, program, "its command").or_else(|| {
                let check = parameter("check")?.list().first().filter(|check| check.starts_with('/'))?;
                program_at(&resource.name, check, "its check")
            })
        }
        Kind::Lsb => {
            let script = resource.agent.as_deref()?;
            let path =
                if script.starts_with('/') { script.to_owned() } else { format!("{SCRIPTS}/{script}") };
            program_at(&resource.name, &path, "its script")
        }
        Kind::Ocf | Kind::Systemd | Kind::Postgres => None,
    }
}

pub(super) fn program_at(of: &str, path: &str, what: &str) -> Option<Finding> {
    match fs::metadata(path) {
        _ if !path.starts_with('/') => Some(error(
            of,
            format!("{what} {path} is not an absolute path"),
            "write the full path, starting with /",
        )),
        Ok(found) if found.is_file() && found.permissions().mode() & 0o111 != 0 => missing_interpreter(path)
            .map(|interpreter| {
                error(of, format!("{what} {path} needs {interpreter:?}, which was not found"), MISSING_FILE)
            }),
        Ok(_) => Some(error(of, format!("{what} {path} is not executable"), "correct its path or its mode")),
        Err(why) => Some(error(of, format!("{what} {path} was not found: {why}"), MISSING_FILE)),
    }
}

/// The program in a script's first line, if it does not exist.
fn missing_interpreter(script: &str) -> Option<String> {
    let mut head: [u8; 256] = [0; 256];
    let length: usize = fs::File::open(script).ok()?.read(&mut head).ok()?;
    let line: &[u8] = head[..length].strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let interpreter: &str = str::from_utf8(line).ok()?.split([' ', '\t']).find(|word| !word.is_empty())?;
    (interpreter.starts_with('/') && matches!(fs::exists(interpreter), Ok(false)))
        .then(|| interpreter.to_owned())
}

/// Warnings for the scripts that this node should run and does not have.
pub(super) fn missing_scripts(wanted: &Desired, own: &str) -> Vec<Finding> {
    let tracks = wanted.tracks.iter().filter(|it| it.runs_on(own));
    let tracks = tracks.map(|it| (&it.name, &it.command, "the tracked script"));
    let notify = wanted.notify_scripts.iter().filter(|it| it.runs_on(own));
    let notify = notify.map(|it| (&it.resource, &it.command, "the notify script"));
    let missing =
        tracks.chain(notify).filter_map(|(of, command, what)| program_at(of, command.first()?, what));
    let hint = "install it, or restrict the entry with `nodes`";
    missing.map(|finding| Finding { is_error: false, hint: hint.to_owned(), ..finding }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_interfaces_are_looked_for() {
        let wanted = toml::from_str(
            r#"resource = [
                { name = "ip", kind = "address", parameters = { address = "192.0.2.1/32", interface = "lo" } },
                { name = "far", kind = "address", parameters = { address = "10.0.0.2/24", interface = "moon0" } },
                { name = "web", kind = "service", parameters = { command = ["/bin/sh", "-c", "sleep 1"] } },
                { name = "shy", kind = "service", parameters = { command = "/no/such/program" } },
                { name = "flat", kind = "service", parameters = { command = "/etc/passwd" } },
                { name = "bare", kind = "service", parameters = { command = "sh" } },
                { name = "odd", kind = "service", parameters = { command = "/bin/sh", check = "udp:1" } },
                { name = "ill", kind = "service", parameters = { command = "/bin/sh", check = ["/no/such/check", "-v"] } },
                { name = "old", kind = "lsb", agent = "no-such-script" },
            ]"#,
        ).unwrap();
        let found: Vec<String> = files(&wanted, &Host::default())
            .iter()
            .map(|found| format!("{}: {}", found.of, found.what))
            .collect();
        let begins = [
            "far: there is no interface moon0",
            "shy: its command /no/such/program was not found",
            "flat: its command /etc/passwd is not executable",
            "bare: its command sh is not an absolute path",
            "odd: check: \"udp:1\"",
            "ill: its check /no/such/check was not found",
            "old: its script /etc/init.d/no-such-script was not found",
        ];
        assert_eq!(found.len(), begins.len(), "{found:#?}");
        assert!(found.iter().zip(begins).all(|(found, begin)| found.starts_with(begin)), "{found:#?}");
    }
}
