//! The STONITH plugins of cluster-glue, converted to fence agents. A CIB and ha.cf both use them.
//!
//! `plugins` has the table. Matching a plugin's hosts to the cluster's nodes is left to each importer.

mod plugins;

use std::collections::BTreeMap;

use ringbeat_policy::desired::Value;

pub(crate) use self::plugins::{GluePlugin, advice};

pub(crate) const SBD_AGENT: &str = "fence_sbd";
/// The agent reports success whether or not the target's sbd is running.
pub(crate) const SBD_HELP: &str = "run `systemctl enable --now ringbeat-sbd` on every node once the old cluster has stopped: \
                                   a poison pill that no daemon reads fences nothing";

/// A plugin's parameters by name.
pub(crate) type Parameters = BTreeMap<String, String>;

/// A plugin's settings in the terms of its agent.
#[derive(Default)]
pub(crate) struct PluginDevice {
    pub(crate) parameters: BTreeMap<String, Value>,
    /// Each host with the device's name for it. Empty if the plugin asks the device.
    pub(crate) hosts: Vec<(String, String)>,
    pub(crate) notes: Vec<String>,
    /// What is missing, and how to supply it.
    pub(crate) open: Vec<(String, &'static str)>,
}

impl GluePlugin {
    pub(crate) fn named(name: &str) -> Option<&'static Self> {
        plugins::PLUGINS.iter().find(|plugin| plugin.name == name)
    }

    pub(crate) fn convert(&self, mut given: Parameters) -> PluginDevice {
        let mut device = PluginDevice::default();
        given.retain(|name, value| !value.is_empty() && !self.unneeded.contains(&name.as_str()));
        if let Some(list) = self.host_list.and_then(|name| given.remove(name)) {
            device.add_hosts(&list, &[' ', '\t', '\n', ','], ':');
        }
        for (old, new) in self.renamed {
            device.set(new, &given.remove(*old).unwrap_or_default());
        }
        (self.adapt)(&mut given, &mut device);
        for names in self.required {
            if !names.split('|').any(|name| device.parameters.contains_key(name)) {
                let message = format!("{} needs `{}`", self.agent, names.replace('|', "` or `"));
                device.leave_open(message, "add it to the device's parameters");
            }
        }
        let left_out = |name| format!("`{name}` is left out, because {} has no equivalent", self.agent);
        device.notes.extend(given.keys().map(left_out));
        device
    }
}

impl PluginDevice {
    /// The device's name for a host.
    pub(crate) fn plug_of(&self, host: &str) -> Option<&str> {
        self.hosts.iter().find(|(name, _)| name.eq_ignore_ascii_case(host)).map(|(_, plug)| plug.as_str())
    }

    /// An empty value sets nothing.
    fn set(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.parameters.insert(name.to_owned(), value.into());
        }
    }

    fn add_hosts(&mut self, list: &str, separators: &[char], before_plug: char) {
        for entry in list.split(separators).map(str::trim).filter(|entry| !entry.is_empty()) {
            let (host, plug) = entry.split_once(before_plug).unwrap_or((entry, entry));
            self.hosts.push((host.to_owned(), plug.to_owned()));
        }
    }

    fn leave_open(&mut self, message: impl Into<String>, help: &'static str) {
        self.open.push((message.into(), help));
    }

    /// The value is not quoted, because a misplaced one in ha.cf may be a password.
    fn unsupported(&mut self, name: &str) {
        let help = "check that the agent reaches the device without it, or use another agent";
        self.leave_open(format!("the value of `{name}` has no equivalent"), help);
    }
}

/// By default `fence_sbd` gives up after 30 s, which may be less than the disk's `msgwait`. The plugin has no such limit, and
/// the agent lifts it under Pacemaker.
pub(crate) fn extend_sbd_timeout(parameters: &mut BTreeMap<String, Value>, stonith_timeout_ms: u64) {
    let seconds = stonith_timeout_ms.div_ceil(1000).to_string();
    parameters.entry("power_timeout".to_owned()).or_insert(Value::Text(seconds));
}

/// `SBD_DEVICE` of sbd's settings, which are a shell script. None if it takes a shell to tell.
pub(crate) fn sbd_disks(settings: &str) -> Option<&str> {
    let mut lines = settings.lines().rev().map(|line| line.trim().trim_start_matches("export "));
    let value = lines.find_map(|line| line.strip_prefix("SBD_DEVICE="))?;
    let value = match value.strip_prefix(['"', '\'']) {
        Some(quoted) => quoted.split_once(['"', '\''])?.0,
        None => value.split([' ', '\t']).next()?,
    };
    (!value.is_empty() && !value.contains(['$', '`', '\\'])).then_some(value)
}
