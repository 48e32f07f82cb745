//! What release 0.5.0 puts into the text of a validation: its command on the control socket, and its daemon on the ring.

use ringbeat_core::failover::inspection::MemberRequest;
use serde_json::json;

/// The command's first lines, in their order. They made still earlier releases refuse a configuration.
const MARKERS: [&str; 3] =
    ["needs_leased_agents = true\n", "needs_release_0_3 = true\n", "address_without_interface = true\n"];

/// Each is followed by the JSON of its request.
const MEASURE: &str = "measure ";
const TAKEOVER: &str = "# ringbeat takeover query ";
const START_TEST: &str = "# ringbeat start test ";

/// The request that a validation may stand for.
pub fn decode(request: MemberRequest) -> MemberRequest {
    let MemberRequest::Validate(text) = &request else { return request };
    let measure = || text.strip_prefix(MEASURE).filter(|rest| rest.starts_with('{')).map(str::to_owned);
    let takeover = || serde_json::from_str(text.strip_prefix(TAKEOVER)?).ok();
    let start_test = || serde_json::from_str(text.strip_prefix(START_TEST)?).ok();
    measure()
        .map(MemberRequest::Measure)
        .or_else(|| takeover().map(MemberRequest::Takeover))
        .or_else(|| start_test().map(MemberRequest::StartTest))
        .unwrap_or(request)
}

/// The form that a daemon of 0.5.0 answers.
pub(crate) fn encode(request: MemberRequest) -> MemberRequest {
    MemberRequest::Validate(match request {
        MemberRequest::Measure(question) => format!("{MEASURE}{question}"),
        MemberRequest::Takeover(query) => format!("{TAKEOVER}{}\n", json!(query)),
        MemberRequest::StartTest(test) => format!("{START_TEST}{}\n", json!(test)),
        request => return request,
    })
}

/// The configuration to validate.
pub fn without_markers(text: &str) -> &str {
    MARKERS.iter().fold(text, |text, marker| text.strip_prefix(marker).unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_of_release_0_5_0_are_read_and_written() {
        for text in [
            "measure {\"ask\":\"host\"}",
            "# ringbeat takeover query {\"id\":7,\"tester\":\"n1\"}\n",
            "# ringbeat start test {\"id\":7,\"resources\":{\"n2\":[\"db\"]}}\n",
        ] {
            let validation = MemberRequest::Validate(text.to_owned());
            let request = decode(validation.clone());
            assert_ne!(request, validation);
            assert_eq!(decode(encode(request.clone())), request);
            assert!(matches!(encode(request), MemberRequest::Validate(again) if again.len() == text.len()));
        }
        let configuration = MemberRequest::Validate("measure = 1\n".to_owned());
        assert_eq!(decode(configuration.clone()), configuration);
    }
}
