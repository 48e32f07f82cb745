//! `stonith` and `stonith_host`: a plugin with positional parameters becomes a fence device for each of its nodes.

use ringbeat_policy::desired::FenceDevice;

use super::Line;
use crate::draft::{Draft, Names};
use crate::facts::is_same_host;
use crate::glue::{self, GluePlugin};

/// Keeps two nodes from powering each other off.
const FIRST_NODE_DELAY_MS: u64 = 5000;
/// A line's parameters are copied for each node.
const LINE_BYTES_MAX: usize = 4096;

pub(super) fn convert(lines: &[Line<'_>], draft: &mut Draft) {
    draft.desired.cluster.stonith_enabled = !lines.is_empty();
    let mut names = Names::default();
    for line in lines {
        let is_inline = line.keyword.eq_ignore_ascii_case("stonith_host");
        let name = line.arguments.get(usize::from(is_inline)).copied().unwrap_or_default();
        let result = match GluePlugin::named(name) {
            Some(plugin) if is_inline => add_devices(line, plugin, &mut names, draft),
            // The file differs between the nodes, because each describes its peer's device.
            Some(_) => Err(format!("write the file of each node as `stonith_host NODE {name} PARAMETERS`")),
            None => Err(glue::advice(name).to_owned()),
        };
        if let Err(help) = result {
            draft.findings.open(
                &line.at,
                format!("the STONITH plugin `{name}` is not converted"),
                format!("{help}; without a [[fence_device]] a lost node blocks failover"),
            );
        }
    }
}

/// Of `stonith_host FROM PLUGIN VALUE...`. The error says how to correct the line.
fn add_devices(
    line: &Line<'_>,
    plugin: &GluePlugin,
    names: &mut Names,
    draft: &mut Draft,
) -> Result<(), String> {
    let (from, values) = (line.arguments[0], &line.arguments[2..]);
    if values.len() > plugin.positions.len()
        || values.iter().map(|it| it.len()).sum::<usize>() > LINE_BYTES_MAX
    {
        return Err(format!("give its parameters as `{}`", plugin.positions.join(" ")));
    }
    let given = plugin.positions.iter().zip(values).map(|(name, it)| ((*name).to_owned(), (*it).to_owned()));
    let mut device = plugin.convert(given.collect());
    let plug_of = |node: &str| {
        if device.hosts.is_empty() && !plugin.is_for_one_node {
            return (!is_same_host(node, from)).then(|| node.to_owned());
        }
        device.hosts.iter().find(|(host, _)| is_same_host(node, host)).map(|(_, plug)| plug.clone())
    };
    let targets: Vec<_> =
        draft.nodes.iter().filter_map(|node| Some((&node.name, plug_of(&node.name)?))).collect();
    if targets.is_empty() || plugin.is_for_one_node && targets.len() > 1 {
        return Err("name the node that it fences, as the `node` directive does".to_owned());
    }
    if plugin.agent == glue::SBD_AGENT {
        glue::extend_sbd_timeout(&mut device.parameters, draft.desired.cluster.stonith_timeout_ms);
        draft.findings.open(&line.at, "sbd must run on every node", glue::SBD_HELP);
    }
    for (node, plug) in targets {
        let is_first = draft.nodes.len() == 2 && *node == draft.nodes[0].name;
        let has_plug = !plugin.is_for_one_node && plug != *node;
        draft.desired.fence_devices.push(FenceDevice {
            name: names.unique(&format!("{}-{node}", plugin.name.trim_start_matches("external/"))),
            agent: plugin.agent.to_owned(),
            parameters: device.parameters.clone(),
            nodes: vec![node.clone()],
            plugs: has_plug.then(|| (node.clone(), plug)).into_iter().collect(),
            delay_ms: if is_first { FIRST_NODE_DELAY_MS } else { 0 },
            ..FenceDevice::default()
        });
    }
    for text in device.notes {
        draft.findings.note(&line.at, plugin.name, text);
    }
    for (message, help) in device.open {
        draft.findings.open(&line.at, format!("{}: {message}", plugin.name), help);
    }
    Ok(())
}
