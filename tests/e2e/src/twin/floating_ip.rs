//! The resource `vip`: IPaddr2 under Pacemaker, and an `address` under Ringbeat.
//!
//! It runs where an interface has the address. Its restarts show in those of the group members behind it.

use anyhow::Result;
use ringbeat_lab::{Node, web::ADDRESS};

pub(super) const NAME: &str = "vip";

pub(super) fn primitive() -> String {
    format!(
        r#"<primitive id="{NAME}" class="ocf" provider="heartbeat" type="IPaddr2"><instance_attributes id="{NAME}-parameters">
<nvpair id="{NAME}-ip" name="ip" value="{ADDRESS}"/><nvpair id="{NAME}-mask" name="cidr_netmask" value="24"/>
<nvpair id="{NAME}-nic" name="nic" value="svc0"/><nvpair id="{NAME}-arp" name="arp_count" value="1"/></instance_attributes>
<operations><op id="{NAME}-monitor" name="monitor" interval="10s"/></operations></primitive>"#
    )
}

/// Replaces IPaddr2 in an imported configuration.
pub(super) fn make_built_in(text: String) -> Result<String> {
    let mut configuration: toml::Table = text.parse()?;
    let mut resources =
        configuration.get_mut("resource").and_then(toml::Value::as_array_mut).into_iter().flatten();
    let Some(resource) = resources.find(|resource| resource["name"].as_str() == Some(NAME)) else {
        return Ok(text);
    };
    *resource = toml::from_str(&format!(
        "name = '{NAME}'\nkind = 'address'\nparameters = {{ address = '{ADDRESS}/24', interface = 'svc0' }}"
    ))?;
    Ok(toml::to_string(&configuration)?)
}

pub(super) fn is_on(node: &Node<'_>) -> Result<bool> {
    node.in_network(|| std::net::UdpSocket::bind((ADDRESS, 0)).is_ok())
}
