//! Checks the programs outside the daemon that protect shared data on this node: sbd, and DRBD's fence handler.
//!
//! Neither shows its absence until a node is lost. Both are the former engine's business during a trial or a takeover.

use std::fs;
use std::path::Path;

use ringbeat_core::failover::inspection::Finding;
use ringbeat_failover_node::looks::error;
use ringbeat_health::{Fault, FaultKind};
use ringbeat_import::HostFiles;
use ringbeat_import::cib::drbd_pacemaker_handler;
use ringbeat_policy::desired::{Desired, FenceDevice, Kind, Resource, Value};

/// The units of sbd and of Ringbeat both write it.
const SBD_PID_FILE: &str = "/run/sbd.pid";

/// What is wrong under the configuration in force.
pub(super) fn faults(desired: &Desired, own: &str) -> Vec<Fault> {
    let mut faults: Vec<Fault> = Vec::new();
    if let Some(device) = device_without_sbd(desired, own) {
        faults.push(Fault::new(FaultKind::SbdNotRunning).about(&device.name));
    }
    if desired.migration.is_none() {
        faults.extend(
            desired.resources.iter().filter_map(|resource| foreign_handler(&desired.whole(resource))),
        );
    }
    faults
}

/// Refuses a device that would report this node as reset while it keeps running.
pub(super) fn check_devices(wanted: &Desired, own: &str) -> Option<Finding> {
    let what: &str = "sbd does not run, so this node would not read its poison pill";
    Some(error(
        &device_without_sbd(wanted, own)?.name,
        what,
        "run `systemctl enable --now ringbeat-sbd` there",
    ))
}

fn device_without_sbd<'d>(desired: &'d Desired, own: &str) -> Option<&'d FenceDevice> {
    let is_sbd =
        |device: &&FenceDevice| Path::new(&device.agent).ends_with("fence_sbd") && device.is_for(own);
    let device: &FenceDevice = desired.fence_devices.iter().find(is_sbd)?;
    (desired.migration.is_none() && !is_sbd_running()).then_some(device)
}

fn is_sbd_running() -> bool {
    let pid: String = fs::read_to_string(SBD_PID_FILE).unwrap_or_default();
    fs::read_to_string(format!("/proc/{}/comm", pid.trim())).is_ok_and(|name| name == "sbd\n")
}

fn foreign_handler(resource: &Resource) -> Option<Fault> {
    if resource.kind != Some(Kind::Ocf) || resource.agent.as_deref()?.rsplit(':').next() != Some("drbd") {
        return None;
    }
    let parameter = |name: &str| resource.parameters.get(name).and_then(Value::text).unwrap_or_default();
    let place =
        drbd_pacemaker_handler(&HostFiles::new("/"), parameter("drbdconf"), parameter("drbd_resource"))?;
    Some(Fault::new(FaultKind::DrbdHandlerForeign).about(&resource.name).with(place))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handler_of_pacemaker_is_a_fault_until_it_is_replaced() {
        let conf = tempfile::NamedTempFile::new().unwrap();
        let desired: Desired = toml::from_str(&format!(
            "resource = [{{ name = 'disk', kind = 'ocf', agent = 'linbit:drbd', parameters = {{ drbd_resource = 'r0', drbdconf = {:?} }} }}]",
            conf.path()
        ))
        .unwrap();
        let with = |handler: &str| {
            fs::write(&conf, format!("resource r0 {{\n handlers {{ fence-peer \"{handler}\"; }}\n}}\n"))
                .unwrap();
            faults(&desired, "n1").iter().map(|fault| fault.text("n1")).collect::<Vec<_>>()
        };
        let found = with("/usr/lib/drbd/crm-fence-peer.9.sh");
        assert!(found.len() == 1 && found[0].contains(&format!("{}:2", conf.path().display())), "{found:?}");
        assert!(with("/usr/bin/ringbeat-drbd fence-peer mirror").is_empty());
    }
}
