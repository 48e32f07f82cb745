//! Node signals keep the names and values of release 0.4.0.

use ringbeat_policy::desired::OperationPhase;
use ringbeat_policy::signal::{ATTRIBUTE_BYTES_MAX, DrillScripts, NodeSignal, SignalKind};

#[test]
fn each_signal_is_the_attribute_of_release_0_4_0() {
    let resource = || "web-ip".to_owned();
    let operation = |phase| NodeSignal::Operation { id: 17, phase, unstopped: 6 };
    for (signal, name, value) in [
        (NodeSignal::Gateways { is_reached: true }, "#gateways", "1"),
        (NodeSignal::Gateways { is_reached: false }, "#gateways", "0"),
        (NodeSignal::Claimed { resource: resource() }, "#claimed-web-ip", "1"),
        (NodeSignal::Claiming { resource: resource() }, "#claiming-web-ip", "1"),
        (
            NodeSignal::ClaimError { resource: resource(), error: "exit status 2".into() },
            "#claim-error-web-ip",
            "exit status 2",
        ),
        (
            NodeSignal::RoutingError { resource: resource(), error: "no route".into() },
            "#routing-error-web-ip",
            "no route",
        ),
        (NodeSignal::LateMaster { resource: resource() }, "#late-master-web-ip", "1"),
        (NodeSignal::ClusterStopped, "#cluster-stopped", "1"),
        (NodeSignal::Serving { is_serving: false }, "#serving", "0"),
        (NodeSignal::Serving { is_serving: true }, "#serving", "1"),
        (NodeSignal::RestartingPeers { slots: 5 }, "#restarting-peers", "5"),
        (NodeSignal::DrillScripts(DrillScripts::Running), "#drill-scripts", "running"),
        (NodeSignal::DrillScripts(DrillScripts::Failed), "#drill-scripts", "failed"),
        (operation(OperationPhase::Stopping), "#operation-17-0-6", "1"),
        (operation(OperationPhase::Blocked), "#operation-17-1-6", "1"),
        (operation(OperationPhase::Stopped), "#operation-17-2-6", "1"),
        (operation(OperationPhase::Starting), "#operation-17-3-6", "1"),
        (operation(OperationPhase::Done), "#operation-17-4-6", "1"),
        (operation(OperationPhase::NotStopped), "#operation-17-5-6", "1"),
        (operation(OperationPhase::NotStarted), "#operation-17-6-6", "1"),
        (operation(OperationPhase::Cancelled), "#operation-17-7-6", "1"),
    ] {
        let encoded = signal.encode();
        assert_eq!((encoded.0.attribute(), encoded.1.as_str()), (name, value));
        assert_eq!(NodeSignal::decode(name, value), Some(signal));
    }
}

#[test]
fn other_names_are_not_reserved() {
    for name in ["#health", "#health-disk", "#gateways2", "#claimed", "claimed-ip", "ban-db", ""] {
        assert_eq!(SignalKind::of(name), None, "{name}");
    }
}

#[test]
fn a_long_error_is_cut_between_characters() {
    let (name, value) =
        NodeSignal::RoutingError { resource: "ip".into(), error: "\u{e9}".repeat(200) }.encode();
    assert_eq!(name.attribute().len() + value.len(), ATTRIBUTE_BYTES_MAX - 1);
}
