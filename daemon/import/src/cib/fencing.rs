//! Resources of class `stonith` to `[[fence_device]]`, and `fencing-topology` to `[[fence_level]]`.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_policy::desired::{FenceDevice, FenceLevel, Node, Role, Value};

use super::values::{count, duration_ms, role};
use super::xml::Element;
use super::{Converter, Primitive, operations};
use crate::glue::{self, GluePlugin, PluginDevice};

impl<'a> Converter<'a> {
    pub(super) fn fence_device(&mut self, primitive: &Primitive<'a>) {
        let Primitive { element, parameters, meta, .. } = primitive;
        let agent = primitive.agent[2].unwrap_or_default();
        // Pacemaker runs the plugins of cluster-glue through this agent.
        let is_wrapped = agent == "fence_legacy";
        let agent = if is_wrapped { parameters.text("plugin").unwrap_or_default() } else { agent };
        if meta.get("target-role", role) == Some(Role::Stopped) {
            return element.skip("the fence device is disabled");
        }
        if agent == "fence_watchdog" {
            return element.skip("stonith_watchdog_timeout_ms applies to every node, and needs no device");
        }
        let is_for_agent = |name: &str| {
            let is_option =
                name.starts_with("pcmk_") || ["action", "provides", "stonith-timeout"].contains(&name);
            !(is_option || is_wrapped && name == "plugin")
        };
        let plugin = GluePlugin::named(agent);
        let converted = plugin.map(|plugin| {
            let given = self.parameters(primitive, is_for_agent);
            self.convert_plugin(*element, plugin, &given)
        });
        let agent = plugin.map_or(agent, |plugin| plugin.agent);
        let Some((nodes, plugs)) = self.targets(primitive, converted.as_ref()) else {
            if plugin.is_some() {
                let message = format!("{} is left out, because none of its hosts is a node", element.id());
                self.leave_open(
                    *element,
                    message,
                    "correct its hosts in a copy of the CIB, unless it is unused",
                );
            }
            return element.skip("it fences no node of this cluster");
        };
        if !agent.starts_with("fence_") {
            let message = format!("`{agent}` is a plugin of cluster-glue, which Ringbeat cannot run");
            self.leave_open(*element, message, glue::advice(agent));
        }
        let reason = "delays are not random: set delay_ms on the device of one node";
        // Only a pair can fence each other at once.
        let has_race: bool = self.desired.nodes.len() == 2 && self.desired.cluster.stonith_enabled;
        if has_race
            && let Some(pair) = parameters.pair("pcmk_delay_max")
            && pair.value().and_then(duration_ms) != Some(0)
        {
            pair.lost(reason);
            pair.finish();
        } else {
            parameters.skip("pcmk_delay_max", reason);
        }
        self.convert_fence_timeouts(primitive);
        let provides = meta.text("provides").or(parameters.text("provides"));
        let mut for_agent =
            converted.map_or_else(|| self.parameters(primitive, is_for_agent), |it| it.parameters);
        if agent == glue::SBD_AGENT {
            // Newer agents fall back to SBD_DEVICE, which Pacemaker's unit gives them.
            if plugin.is_none()
                && for_agent.get("devices").is_none_or(|it| it.text() == Some(""))
                && let Some(sbd) = GluePlugin::named("external/sbd")
            {
                for_agent.extend(self.convert_plugin(*element, sbd, &BTreeMap::new()).parameters);
            }
            glue::extend_sbd_timeout(&mut for_agent, self.desired.cluster.stonith_timeout_ms);
            if !self.scope.options.is_trial {
                self.open_fencing(*element, "sbd stops together with Corosync", glue::SBD_HELP);
            }
        }
        // `dynamic` asks for the target's name, which the agent gets anyway.
        for_agent.retain(|name, value| {
            !(["port", "plug"].contains(&name.as_str()) && value.text() == Some("dynamic"))
        });
        let mut device = FenceDevice {
            name: self.name(*element, "fence device"),
            agent: agent.to_owned(),
            parameters: for_agent,
            nodes,
            plugs,
            attempts: parameters.get("pcmk_off_retries|pcmk_reboot_retries", count),
            is_blind: agent == "fence_kdump",
            unfence: provides == Some("unfencing") || ["fence_scsi", "fence_mpath"].contains(&agent),
            monitor_interval_ms: monitor_interval_ms(primitive),
            ..FenceDevice::default()
        };
        if device.nodes.is_empty()
            && device.plugs.is_empty()
            && let Some(node) = device.fixed_plug().and_then(|plug| self.node_named(plug))
        {
            device.nodes = vec![node.name.clone()];
        }
        let mut outlets = BTreeSet::new();
        let mut targets = self.desired.nodes.iter().filter(|node| device.is_for(&node.name));
        let is_shared = targets.any(|node| !outlets.insert(device.outlet(&node.name)));
        if is_shared || plugin.is_some_and(|plugin| plugin.is_for_one_node) && device.nodes.len() != 1 {
            let message =
                format!("{} switches one machine, and would report any other as fenced", element.id());
            self.leave_open(*element, message, "set `nodes` to that machine");
            self.one_machine_devices.insert(device.name.clone());
        } else if device.nodes.is_empty()
            && agent != glue::SBD_AGENT
            && parameters.text("pcmk_host_check") != Some("none")
        {
            element.note(
                "it has no host list, and Ringbeat does not ask the agent for one: set `nodes` unless it can fence every node",
            );
        }
        self.check_fence_agent(*element, &device);
        self.read_fence_actions(primitive, &device);
        let devices = match parameters.text("pcmk_delay_base").filter(|delays| delays.contains(':')) {
            Some(delays) => self.split_by_node(*element, &device, delays),
            None => vec![FenceDevice {
                delay_ms: parameters.get("pcmk_delay_base", duration_ms).unwrap_or(0),
                ..device
            }],
        };
        let devices: Vec<FenceDevice> =
            devices.into_iter().flat_map(|device| self.add_scsi_keys(*element, device)).collect();
        self.devices.insert(element.id(), devices.clone());
        self.desired.fence_devices.extend(devices);
    }

    /// Marks a device FILL IN. While fencing is disabled no failover depends on it, so a note is enough.
    pub(super) fn open_fencing(&mut self, element: Element<'a>, cause: &str, help: &str) {
        if self.desired.cluster.stonith_enabled {
            self.leave_open(element, format!("{}: {cause}", element.id()), help);
        } else {
            element.note(format!("{cause}; before you enable fencing, {help}"));
        }
    }

    fn convert_plugin(
        &mut self,
        element: Element<'a>,
        plugin: &GluePlugin,
        given: &BTreeMap<String, Value>,
    ) -> PluginDevice {
        let mut given: glue::Parameters =
            given.iter().map(|(name, value)| (name.clone(), value.to_string())).collect();
        if plugin.agent == glue::SBD_AGENT
            && given.get("sbd_device").is_none_or(String::is_empty)
            && let Some(disks) = self.scope.options.sbd_settings.as_deref().and_then(glue::sbd_disks)
        {
            element.note("its disks are taken from SBD_DEVICE on the machine that ran the import");
            given.insert("sbd_device".to_owned(), disks.to_owned());
        }
        let device = plugin.convert(given);
        for text in &device.notes {
            element.note(text);
        }
        for (message, help) in &device.open {
            self.leave_open(element, format!("{}: {message}", element.id()), help);
        }
        device
    }

    /// A device's `nodes` and `plugs`. None if it lists hosts, and none of them is a node.
    fn targets(
        &self,
        primitive: &Primitive<'a>,
        plugin: Option<&PluginDevice>,
    ) -> Option<(Vec<String>, BTreeMap<String, String>)> {
        let Primitive { element, parameters, .. } = primitive;
        let mut plugs = BTreeMap::new();
        let mut listed: Vec<&str> = Vec::new();
        let map = entries(parameters.text("pcmk_host_map").unwrap_or_default());
        for (name, plug) in &map {
            listed.push(name);
            plugs.extend(self.node_named(name).map(|node| (node.name.clone(), plug.clone())));
        }
        let list = parameters.text("pcmk_host_list").unwrap_or_default();
        listed.extend(list.split([' ', '\t', ',', ';']).filter(|name| !name.is_empty()));
        let check = parameters.text("pcmk_host_check");
        if let Some(plugin) =
            plugin.filter(|plugin| !plugin.hosts.is_empty() && element.may_copy(plugin.hosts.len()))
        {
            let mut known = Vec::new();
            for node in &self.desired.nodes {
                // Pacemaker's map applies first, and then the plugin's own.
                let Some(plug) = plugin.plug_of(plugs.get(&node.name).unwrap_or(&node.name)) else {
                    continue;
                };
                plugs.insert(node.name.clone(), plug.to_owned());
                known.push(node.name.as_str());
            }
            plugs.retain(|node, plug| node != plug);
            if listed.is_empty() {
                listed.extend(plugin.hosts.iter().map(|(host, _)| host.as_str()));
            } else if check == Some("dynamic-list") {
                listed = Some(known).filter(|known| !known.is_empty())?;
            }
        }
        let mut nodes: Vec<String> = Vec::new();
        for name in &listed {
            match self.node_named(name) {
                Some(node) if nodes.contains(&node.name) => {}
                Some(node) => nodes.push(node.name.clone()),
                None => {
                    element.note(format!("`{name}` is left out of its hosts, because there is no such node"));
                }
            }
        }
        if check == Some("none") {
            return Some((Vec::new(), plugs));
        }
        plugs.retain(|node, _| nodes.contains(node));
        (listed.is_empty() || !nodes.is_empty()).then_some((nodes, plugs))
    }

    /// A device for each node. Its entry in `delays` replaces the device's delay.
    pub(super) fn split_by_node(
        &mut self,
        element: Element<'a>,
        device: &FenceDevice,
        delays: &str,
    ) -> Vec<FenceDevice> {
        let nodes = self.desired.nodes.iter().map(|node| node.name.clone());
        let size = 1 + device.parameters.values().map(|value| 1 + value.size() / 256).sum::<usize>();
        let nodes: Vec<String> = nodes.filter(|name| device.is_for(name) && element.may_copy(size)).collect();
        let delays = entries(delays);
        let for_node = |node: String| {
            let delay = delays.iter().find(|(name, _)| name.eq_ignore_ascii_case(&node));
            FenceDevice {
                name: self.unique_name(element, "fence device", &format!("{}-{node}", device.name)),
                plugs: device
                    .plugs
                    .get_key_value(&node)
                    .into_iter()
                    .map(|(a, b)| (a.clone(), b.clone()))
                    .collect(),
                delay_ms: delay.and_then(|(_, delay)| duration_ms(delay)).unwrap_or(device.delay_ms),
                nodes: vec![node],
                ..device.clone()
            }
        };
        nodes.into_iter().map(for_node).collect()
    }

    /// As in Pacemaker, a node's levels are those of its name, else of a pattern, else of an attribute.
    pub(super) fn convert_levels(&mut self, configuration: Element<'a>) {
        let mut elements = configuration.within("fencing-topology", "fencing-level");
        elements.retain(|level| level.parsed("index", count).is_some());
        elements.sort_by_key(|level| level.get("index").and_then(count));
        let mut is_used = vec![false; elements.len()];
        for node in &self.desired.nodes {
            let matches: Vec<Option<u8>> = elements.iter().map(|level| precedence(*level, node)).collect();
            let best = matches.iter().flatten().min().copied();
            for (index, level) in elements.iter().enumerate().filter(|(index, _)| matches[*index].is_some()) {
                is_used[index] = true;
                let ids =
                    level.get("devices").unwrap_or_default().split([',', ' ']).filter(|id| !id.is_empty());
                let device = |id: &str| {
                    let devices = self.devices.get(id)?;
                    devices
                        .iter()
                        .find(|it| it.is_for(&node.name))
                        .or(devices.first())
                        .map(|it| it.name.clone())
                };
                // The name of a missing device stays, and makes the level invalid. Without the level, each remaining device would
                // count as enough, such as one of two power supplies.
                let devices: Vec<String> =
                    ids.clone().map(|id| device(id).unwrap_or_else(|| id.to_owned())).collect();
                if matches[index] == best
                    && !(self.scope.options.models_pacemaker && ids.clone().any(|id| device(id).is_none()))
                {
                    self.desired.fence_levels.push(FenceLevel { node: node.name.clone(), devices });
                }
            }
        }
        for (level, _) in elements.iter().zip(is_used).filter(|(_, is_used)| !is_used) {
            level.skip("it applies to no node");
        }
    }
}

/// How directly a level names a node; lower is more direct.
fn precedence(level: Element<'_>, node: &Node) -> Option<u8> {
    if let Some(target) = level.get("target") {
        return target.eq_ignore_ascii_case(&node.name).then_some(0);
    }
    if let Some(pattern) = level.get("target-pattern") {
        // The pattern is compiled for each node.
        level.may_copy(4).then_some(())?;
        return regex_lite::Regex::new(pattern).ok()?.is_match(&node.name).then_some(1);
    }
    let (name, value) = (level.get("target-attribute")?, level.get("target-value")?);
    (node.attributes.get(name).and_then(Value::text) == Some(value)).then_some(2)
}

/// Of `n1:1;n2:2`, or with `=` or spaces. A backslash takes the next character literally.
fn entries(map: &str) -> Vec<(String, String)> {
    let (mut entries, mut name, mut word) = (Vec::new(), None, String::new());
    let mut chars = map.chars().chain([' ']);
    while let Some(char) = chars.next() {
        match char {
            '\\' => word.extend(chars.next()),
            ':' | '=' if name.is_none() => name = Some(std::mem::take(&mut word)),
            ';' | ' ' | '\t' => entries.extend(name.take().zip(Some(std::mem::take(&mut word)))),
            _ => word.push(char),
        }
    }
    entries
}

/// The device's start, stop and their timeouts have no meaning, because a device is never started.
fn monitor_interval_ms(primitive: &Primitive<'_>) -> Option<u64> {
    let elements = operations::elements(primitive);
    elements.iter().for_each(|op| op.finish());
    let monitors = elements.into_iter().filter(|op| op.get("name") == Some("monitor"));
    monitors.filter_map(|op| op.parsed("interval", duration_ms)).filter(|interval_ms| *interval_ms > 0).min()
}
