//! Edits of fence devices.

use std::str::FromStr;

use ringbeat_policy::desired::Desired;
use toml_edit::{Array, InlineTable};

use crate::draft::{Draft, set, unset};
use crate::error::EditError;
use crate::settings::{Attribute, refuse_repeats};
use crate::span::Span;

const LIST: &str = "fence_device";

/// A node that a device fences: `NODE` or `NODE=PLUG`.
#[derive(Clone, Debug)]
pub struct Target {
    /// The node's name.
    pub node: String,
    /// The agent's name for it.
    pub plug: Option<String>,
}

impl FromStr for Target {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (node, plug) = text.split_once('=').map_or((text, None), |(node, plug)| (node, Some(plug)));
        if node.is_empty() || plug == Some("") {
            return Err("write NODE or NODE=PLUG");
        }
        Ok(Self { node: node.to_owned(), plug: plug.map(str::to_owned) })
    }
}

/// Changes of a device. What is not given keeps its value.
#[derive(Clone, Copy, Debug)]
pub struct DeviceSettings<'a> {
    /// The agent's parameters.
    pub parameters: &'a [Attribute],
    /// All nodes that it fences. A node given without a plug keeps the one that it has.
    pub targets: &'a [Target],
    /// The delay before fencing.
    pub delay: Option<Span>,
    /// Whether nodes must be unfenced.
    pub unfence: Option<bool>,
}

/// Adds a device.
pub fn add(
    draft: &mut Draft,
    name: &str,
    agent: &str,
    settings: DeviceSettings<'_>,
) -> Result<(), EditError> {
    if draft.entry(LIST, name).is_some() {
        return Err(EditError::Refused {
            what: format!("the fence device {name} exists already"),
            help: format!("change it with `ringbeat stonith set {name}`"),
        });
    }
    let agent = agent.strip_prefix("stonith:").unwrap_or(agent);
    draft.add(LIST, [("name", name.into()), ("agent", agent.into())]);
    configure(draft, name, settings)?;
    // The file's default is all nodes. One node's BMC would then report every other node as fenced.
    if settings.targets.is_empty() {
        return Err(EditError::Refused {
            what: format!("{name} has no node to fence"),
            help: "add --node NODE or --node NODE=PLUG for each node that it controls".to_owned(),
        });
    }
    Ok(())
}

/// Changes a device.
pub fn configure(draft: &mut Draft, name: &str, settings: DeviceSettings<'_>) -> Result<(), EditError> {
    let entry = draft.entry(LIST, name).ok_or_else(|| unknown(name))?;
    if !settings.targets.is_empty() {
        let mut plugs = InlineTable::new();
        for Target { node, plug } in settings.targets {
            if let Some(plug) = plug.as_deref().or_else(|| entry.get("plugs")?.get(node)?.as_str()) {
                plugs.insert(node, plug.into());
            }
        }
        set(entry, &["nodes"], settings.targets.iter().map(|it| &it.node).collect::<Array>().into());
        unset(entry, &["plugs"]);
        if !plugs.is_empty() {
            set(entry, &["plugs"], plugs.into());
        }
    }
    refuse_repeats(settings.parameters.iter().map(|it| it.name.as_str()))?;
    for Attribute { name, value } in settings.parameters {
        match value {
            Some(_) if name.starts_with("pcmk_") => return Err(pacemaker_option(name)),
            Some(value) => set(entry, &["parameters", name], value.into()),
            None => unset(entry, &["parameters", name]),
        }
    }
    if let Some(delay) = settings.delay {
        set(entry, &["delay_ms"], delay.ms().into());
    }
    if let Some(unfence) = settings.unfence {
        set(entry, &["unfence"], unfence.into());
    }
    Ok(())
}

/// Removes a device, unless a level uses it: the rest of the level might leave the node with power.
pub fn remove(draft: &mut Draft, desired: &Desired, name: &str) -> Result<(), EditError> {
    if let Some(level) = desired.fence_levels.iter().find(|level| level.devices.iter().any(|it| it == name)) {
        return Err(EditError::Refused {
            what: format!("a fence level of {} uses {name}", level.node),
            help: "change the [[fence_level]] with `ringbeat config edit` first".to_owned(),
        });
    }
    if draft.remove(LIST, name) { Ok(()) } else { Err(unknown(name)) }
}

fn unknown(name: &str) -> EditError {
    EditError::Refused {
        what: format!("there is no fence device {name}"),
        help: "`ringbeat stonith` lists the devices".to_owned(),
    }
}

fn pacemaker_option(name: &str) -> EditError {
    let help = match name {
        "pcmk_host_list" | "pcmk_host_check" => "write --node NODE for each node",
        "pcmk_host_map" => "write --node NODE=PLUG for each node",
        "pcmk_delay_base" | "pcmk_delay_max" => {
            "leave it out, and the node that serves survives; or write --delay TIME on the device of the node that should survive"
        }
        "pcmk_reboot_action" => "use `ringbeat property set stonith_action=off`",
        _ if name.ends_with("_timeout") => "use `ringbeat property set stonith_timeout=TIME`",
        _ => "leave it out",
    };
    EditError::Refused {
        what: format!("{name} is an option of Pacemaker, not of the agent"),
        help: help.to_owned(),
    }
}
