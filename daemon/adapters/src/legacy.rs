//! What the command of release 0.5.0 puts into the text of a validation.

use ringbeat_admin::measure::MEASURE_PREFIX;
use ringbeat_core::failover::inspection::MemberRequest;

/// Its first lines, in their order. They made still earlier releases refuse a configuration.
const MARKERS: [&str; 3] =
    ["needs_leased_agents = true\n", "needs_release_0_3 = true\n", "address_without_interface = true\n"];

/// The request that a validation may stand for.
pub fn decode(request: MemberRequest) -> MemberRequest {
    match request {
        MemberRequest::Validate(text) if text.starts_with(MEASURE_PREFIX) => MemberRequest::Measure(text),
        request => request,
    }
}

/// The configuration to validate.
pub fn without_markers(text: &str) -> &str {
    MARKERS.iter().fold(text, |text, marker| text.strip_prefix(marker).unwrap_or(text))
}
