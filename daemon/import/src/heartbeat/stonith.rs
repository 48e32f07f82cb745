//! `stonith` and `stonith_host`: Heartbeat's plugins take positional parameters, and only the IPMI one is converted.

use ringbeat_core::policy::desired::{FenceDevice, Value};

use super::Line;
use crate::draft::{Draft, Names};
use crate::facts::is_same_host;

pub(super) fn convert(lines: &[Line<'_>], draft: &mut Draft) {
    draft.desired.cluster.stonith_enabled = !lines.is_empty();
    let mut names = Names::default();
    for line in lines {
        let is_inline = line.keyword.eq_ignore_ascii_case("stonith_host");
        let arguments = line.arguments.get(usize::from(is_inline)..).unwrap_or_default();
        let target =
            arguments.get(1).and_then(|name| draft.nodes.iter().find(|it| is_same_host(&it.name, name)));
        match (arguments, target) {
            (["external/ipmi", _, ip, user, password, rest @ ..], Some(target)) if is_inline && rest.len() <= 1 => {
                let lanplus = (rest == ["lanplus"]).then_some(("lanplus", "1"));
                let values = [("ip", *ip), ("username", *user), ("password", *password)].into_iter().chain(lanplus);
                // The delay keeps two nodes from powering each other off.
                let is_first = draft.nodes.len() == 2 && target.name == draft.nodes[0].name;
                draft.desired.fence_devices.push(FenceDevice {
                    name: names.unique(&format!("ipmi-{}", target.name)),
                    agent: "fence_ipmilan".to_owned(),
                    parameters: values.map(|(name, value)| (name.to_owned(), Value::from(value))).collect(),
                    nodes: vec![target.name.clone()],
                    delay_ms: if is_first { 5000 } else { 0 },
                    ..FenceDevice::default()
                });
            }
            _ => draft.findings.open(
                &line.at,
                format!("the STONITH plugin `{}` is not converted", arguments.first().unwrap_or(&"")),
                "add a [[fence_device]] with the fence agent for this device; until then a lost node blocks failover",
            ),
        }
    }
}
