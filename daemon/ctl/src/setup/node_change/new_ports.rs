//! Finds a new node's ports for the links whose addresses the daemons configure.

use std::net::IpAddr;

use ringbeat_admin::ports::{HostPorts, PortFacts};
use ringbeat_config::{Config, Port};

use super::super::shell::NodeShell;
use super::super::survey::NodeFacts;
use super::super::wiring::{self, Cabling, Consent};
use super::member::Member;
use crate::failure::Failure;
use crate::output::Output;

/// The unused ports of a machine that reach this node's ports. A mesh has no port to spare, so it is not probed.
pub(super) fn find(
    output: Output,
    own: &mut Member,
    shell: &mut NodeShell,
    machine: &NodeFacts,
    consent: Consent,
) -> Result<Vec<Port>, Failure> {
    let known: Vec<&Port> = own.config.own().ports().iter().filter(|port| port.peer.is_none()).collect();
    if known.is_empty() {
        return Ok(Vec::new());
    }
    let host: HostPorts = wiring::list_ports(&mut own.shell)?.unwrap_or_default();
    let here: Vec<&PortFacts> =
        known.iter().filter_map(|port| host.port(&port.interface)).filter(|port| port.is_up).collect();
    let there: Vec<&PortFacts> = machine.ports.ports.iter().filter(|port| port.is_unused).collect();
    let cabling: Cabling = wiring::survey_ports(
        output,
        &mut [&mut own.shell, shell],
        &[&own.name, &machine.name],
        vec![here, there],
        consent,
    )?;
    let port = |link: &wiring::WiredLink| {
        let [(here, _), (there, _)] = [link.ports[0].first()?, link.ports[1].first()?];
        let link: u8 = known.iter().find(|port| port.interface == *here)?.link;
        Some(Port { link, interface: there.clone(), peer: None })
    };
    Ok(cabling.links.iter().filter_map(port).collect())
}

/// The address with the node's id in the network of the link at `index`, unless another node has that.
pub(super) fn address_for(config: &Config, index: usize, id: u8) -> Option<IpAddr> {
    let address: IpAddr = config.links()[index].network()?.hosts().nth(usize::from(id) - 1)?;
    config.nodes().iter().all(|node| node.address_on(index).ip() != Some(address)).then_some(address)
}
