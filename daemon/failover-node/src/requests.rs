//! The requests of the control socket that the controller carries out.

use ringbeat_control::{ErrorReply, Request, code};
use ringbeat_core::failover::Input;
use ringbeat_core::node::controller::{Controller, NodeRequest, PendingCleanup};
use ringbeat_policy::signal::SignalKind;

use crate::report::EXCUSE;

/// The longest name or value of an attribute that somebody sets, in bytes.
const ATTRIBUTE_BYTES_MAX: usize = 128;

/// Carries out a request. Gives a clean-up back: failures are forgotten at once, but that they stay so takes the disks.
pub fn execute(
    request: Request,
    controller: &mut Controller,
    now_ns: u64,
) -> Result<Option<PendingCleanup>, ErrorReply> {
    let refused = |text: String| ErrorReply::new(code::WRONG_STATE, text);
    let request = match request {
        // It could not tell when that is written down.
        Request::Cleanup { .. } if controller.is_witness() => return Err(refused(EXCUSE.to_owned())),
        Request::Cleanup { resource, node } => {
            let slot = node.as_ref().map(|node| slot_of(node, controller)).transpose()?;
            NodeRequest::Cleanup { resource, slot }
        }
        Request::Fence { confirmed: false, .. } | Request::TurnOn { .. } if controller.is_witness() => {
            let text =
                "this node is a witness and does not use fence devices; run the command on another node";
            return Err(refused(text.to_owned()));
        }
        Request::Fence { node, reason, confirmed, stays_off } => NodeRequest::Fence {
            slot: slot_of(&node, controller)?,
            reason,
            is_confirmed: confirmed,
            stays_off,
        },
        Request::TurnOn { node, reason } => {
            NodeRequest::PowerOn { slot: slot_of(&node, controller)?, reason }
        }
        Request::SetAttribute { name, value } => {
            let is_long = name.len().max(value.as_ref().map_or(0, String::len)) > ATTRIBUTE_BYTES_MAX;
            if name.is_empty() || is_long {
                let text =
                    format!("attribute names and values must be 1 to {ATTRIBUTE_BYTES_MAX} bytes long");
                return Err(ErrorReply::new(code::OUT_OF_RANGE, text));
            }
            if SignalKind::of(&name).is_some() {
                let text = format!("the attribute {name:?} is reserved for ringbeatd; choose another name");
                return Err(ErrorReply::new(code::OUT_OF_RANGE, text));
            }
            controller.handle(Input::Attribute { name, value }, now_ns);
            return Ok(None);
        }
        _ => return Ok(None),
    };
    controller.request(request).map_err(|error| refused(error.to_string()))
}

pub(crate) fn slot_of(name: &str, controller: &Controller) -> Result<u8, ErrorReply> {
    controller.nodes().slot_of(name).ok_or_else(|| {
        let all: Vec<&str> = controller.nodes().names.values().map(String::as_str).collect();
        ErrorReply::new(code::OUT_OF_RANGE, format!("no node {name:?}; the nodes are {}", all.join(", ")))
    })
}
