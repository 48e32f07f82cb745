//! The actions and timeouts that Pacemaker sets for each fence device, and Ringbeat for the whole cluster.

use ringbeat_policy::desired::{FenceAction, FenceDevice};

use super::values::duration_ms;
use super::xml::Element;
use super::{Converter, Primitive};

/// What a fencing by one device does under Pacemaker.
pub(super) struct DeviceEffect<'a> {
    element: Element<'a>,
    stays_off: bool,
    /// Storage fencing and kdump never turn a node on again.
    switches_power: bool,
}

impl<'a> Converter<'a> {
    /// A fencing that needs its device's longer timeout would otherwise always fail.
    pub(super) fn convert_fence_timeouts(&mut self, primitive: &Primitive<'a>) {
        let parameters = &primitive.parameters;
        for name in parameters.names().filter(|name| name.starts_with("pcmk_") && name.ends_with("_timeout"))
        {
            let Some(pair) = parameters.pair(name) else { continue };
            let own_ms: u64 = pair.value().and_then(duration_ms).unwrap_or(0);
            let is_switching: bool =
                ["pcmk_reboot_timeout", "pcmk_off_timeout", "pcmk_on_timeout"].contains(&name);
            if is_switching && own_ms >= self.desired.cluster.stonith_timeout_ms {
                self.desired.cluster.stonith_timeout_ms = own_ms;
                pair.note(
                    "the longest such timeout becomes stonith_timeout_ms, which applies to all devices",
                );
            } else {
                pair.skip("stonith_timeout_ms in [cluster] applies to all devices");
            }
        }
    }

    pub(super) fn read_fence_actions(&mut self, primitive: &Primitive<'a>, device: &FenceDevice) {
        let Primitive { element, parameters, .. } = primitive;
        let given = |name: &str| parameters.text(name).filter(|value| !value.is_empty());
        // Pacemaker still takes the deprecated `action` as the default of both.
        let action: Option<&str> = given("action").filter(|action| *action != "reboot");
        let off: &str = given("pcmk_off_action").or(action).unwrap_or("off");
        let reboot: &str = given("pcmk_reboot_action").or(action).unwrap_or("reboot");
        let on: &str = given("pcmk_on_action").unwrap_or("on");
        let target: &str = given("pcmk_host_argument").unwrap_or("plug");
        let reboots: bool = self.desired.cluster.stonith_action == FenceAction::Reboot;
        for (name, value, is_supported) in [
            ("pcmk_off_action", off, off == "off"),
            ("pcmk_reboot_action", reboot, !reboots || ["reboot", "off"].contains(&reboot)),
            ("pcmk_on_action", on, on == "on"),
            ("pcmk_host_argument", target, ["plug", "port", "nodename", "none"].contains(&target)),
        ] {
            if !is_supported {
                let help: &str =
                    "make sure that the agent takes `off`, `on` and `plug`, or wrap it in a script that does";
                self.open_fencing(*element, &format!("{name}={value} has no equivalent"), help);
            }
        }
        if target == "none" {
            element.note("pcmk_host_argument=none has no equivalent: the agent gets the node as `plug`");
        }
        if reboots {
            let switches_power: bool =
                !device.unfence && !device.is_blind && !device.agent.starts_with("fence_heuristics");
            self.device_effects.push(DeviceEffect {
                element: *element,
                stays_off: reboot == "off",
                switches_power,
            });
        }
    }

    /// After all devices have been read.
    pub(super) fn choose_fence_action(&mut self) {
        let effects: Vec<DeviceEffect<'a>> = std::mem::take(&mut self.device_effects);
        let any_reboots: bool = effects.iter().any(|effect| effect.switches_power && !effect.stays_off);
        for effect in effects.iter().filter(|effect| effect.stays_off) {
            if !any_reboots {
                self.desired.cluster.stonith_action = FenceAction::Off;
            } else if effect.switches_power {
                let help: &str = "choose one stonith_action in [cluster]; without \"off\", every fenced node is turned on again";
                self.open_fencing(
                    effect.element,
                    "its pcmk_reboot_action leaves a node off, but other devices reboot it",
                    help,
                );
            }
        }
    }
}
