//! A line of the control socket as a typed request.

use ringbeat_control::admin::AdminAction;
use ringbeat_control::{ErrorReply, Request, parse_request};
use ringbeat_core::failover::inspection::MemberRequest;
use ringbeat_failover_node::{legacy, members};

pub(crate) enum ClientRequest {
    /// For all members, which answer with findings.
    Members(MemberRequest),
    /// For all members, which answer with a value each.
    MemberValues(MemberRequest),
    /// About an administrative operation.
    Operation(AdminAction),
    /// Any other.
    Node(Request),
}

impl ClientRequest {
    pub(crate) fn parse(line: &[u8]) -> Result<Self, ErrorReply> {
        Ok(match parse_request(line) {
            Ok(Request::Inspect { wanted }) => Self::Members(legacy::decode(MemberRequest::Validate(wanted))),
            Ok(request) => Self::Node(request),
            Err(error) => {
                let action = AdminAction::parse(line).ok_or(error)??;
                match members::request(action.clone()) {
                    Some(request @ (MemberRequest::Measure(_) | MemberRequest::Takeover(_))) => {
                        Self::MemberValues(request)
                    }
                    Some(request) => Self::Members(request),
                    None => Self::Operation(action),
                }
            }
        })
    }
}
