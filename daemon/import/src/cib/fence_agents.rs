//! Fence agents that rely on Corosync or Pacemaker. Their `monitor` action passes without those, so only a fencing would show it.

use md5::{Digest as _, Md5};
use ringbeat_policy::desired::{FenceDevice, Value};

use super::Converter;
use super::xml::Element;
use crate::corosync::CorosyncNames;
use crate::glue;

/// With fewer disks, the loss of one leaves sbd without a majority of them.
const SBD_DISKS_MIN: usize = 3;

fn parameter<'d>(device: &'d FenceDevice, name: &str) -> Option<&'d str> {
    device.parameters.get(name)?.text().filter(|text| !text.is_empty())
}

impl<'a> Converter<'a> {
    pub(super) fn check_fence_agent(&mut self, element: Element<'a>, device: &FenceDevice) {
        let other_agent: &str = "use another fence agent, or keep Pacemaker and replace only Corosync";
        match device.agent.as_str() {
            "fence_scsi" if parameter(device, "devices").is_none() => {
                self.open_fencing(
                    element,
                    "without `devices`, fence_scsi uses the disks of clustered LVM, which needs DLM",
                    "list the disks in `devices`",
                );
            }
            "fence_scsi" => {}
            "fence_compute" | "fence_evacuate" | "fence_pcmk" => {
                self.open_fencing(element, &format!("{} calls Pacemaker's tools", device.agent), other_agent);
            }
            "fence_kdump" => element.note(
                "kdump may take the nodes that it notifies from Pacemaker: list them in \
                 its own settings, as fence_kdump_nodes",
            ),
            "fence_azure_arm" | "fence_aws" | "fence_gce" | "fence_aliyun" if self.local_node.is_none() => {
                element.note("only an import on a node reads Pacemaker's environment: copy any proxy to [agent_environment]");
            }
            glue::SBD_AGENT => {
                let disks = parameter(device, "devices").unwrap_or_default().split([',', ';']);
                let count: usize = disks.filter(|disk| !disk.trim().is_empty()).count();
                if self.scope.options.is_trial && (1..SBD_DISKS_MIN).contains(&count) {
                    element.note(
                        "SBD has fewer than three disks: without Pacemaker, the loss of one disk \
                         resets all nodes at once; add disks before the takeover",
                    );
                }
            }
            agent => {
                if let Some(call) = self.missing_tool(&format!("/usr/sbin/{agent}"), false) {
                    self.open_fencing(
                        element,
                        &format!("its agent needs Pacemaker or Corosync, because {call}"),
                        other_agent,
                    );
                }
            }
        }
    }

    /// Without `key`, fence_scsi asks Corosync. Such a device becomes one for each node, with the key that the node has registered.
    pub(super) fn add_scsi_keys(&mut self, element: Element<'a>, device: FenceDevice) -> Vec<FenceDevice> {
        if device.agent != "fence_scsi" || parameter(&device, "key").is_some() {
            return vec![device];
        }
        let names: Option<&CorosyncNames> =
            self.scope.options.corosync.as_ref().or(self.local_node.and_then(|node| node.corosync.as_ref()));
        let targets = self.desired.nodes.iter().filter(|node| device.is_for(&node.name));
        let keys: Option<Vec<String>> = targets.map(|node| scsi_key(names?, &device, &node.name)).collect();
        let Some(keys) = keys.filter(|keys| !keys.is_empty()) else {
            let help: &str = "import the CIB together with a corosync.conf that has cluster_name and \
                 names each node, or write a device for each node with the `key` in its \
                 /run/cluster/fence_scsi.key";
            self.open_fencing(element, "without `key`, fence_scsi needs Corosync", help);
            return vec![device];
        };
        let mut devices: Vec<FenceDevice> =
            if device.nodes.len() == 1 { vec![device] } else { self.split_by_node(element, &device, "") };
        for (device, key) in devices.iter_mut().zip(keys) {
            device.parameters.insert("key".to_owned(), Value::Text(key));
        }
        devices
    }
}

/// Four digits for the cluster, and four for the node: its position in the nodelist, or a hash of its name.
fn scsi_key(names: &CorosyncNames, device: &FenceDevice, node: &str) -> Option<String> {
    let hash = |text: &str| {
        let digest = Md5::digest(text);
        format!("{:02x}{:02x}", digest[0], digest[1])
    };
    let plug: &str = parameter(device, "nodename").unwrap_or_else(|| device.outlet(node));
    let own: String = if parameter(device, "key_value") == Some("hash") {
        hash(plug)
    } else {
        format!("{:04}", names.position(plug)?)
    };
    Some(hash(names.cluster.as_deref()?) + &own)
}
