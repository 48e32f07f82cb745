//! The wording of forecasts. The simulator tests whether they come true.

use ringbeat_policy::desired::Desired;
use ringbeat_policy::scene::beginning;

use super::*;

/// The effects of losing n1, which runs `db`, among three nodes.
fn effects(settings: &str, kind: &str, facts: &StandbyFacts) -> String {
    let text =
        format!("resource = [{{ name = 'db', kind = '{kind}', utilization = {{ cpu = 2 }} }}]\n{settings}");
    let desired: Desired = toml::from_str(&text).expect("a configuration");
    let mut status = beginning(["n1", "n2", "n3"]);
    for (node, value) in status.nodes.iter_mut().zip(["1", "0", "0"]) {
        node.attributes.insert("proxy".to_owned(), value.into());
    }
    let loss = QuorumAfterLoss {
        node: "n1".to_owned(),
        quorate: true,
        majority: true,
        partner: None,
        breaks_tie: false,
    };
    let membership = MembershipFacts { losses: vec![loss], detection_ms: 25, ..MembershipFacts::default() };
    let forecasts = ReadinessCache::default().update(&desired, &status, facts, &membership);
    forecasts[0].effects.iter().map(ToString::to_string).collect()
}

#[test]
fn each_outcome_names_its_cause() {
    let rule = |name: &str, value: &str| {
        format!(
            "track = [{{ name = 'proxy' }}]\nlocation = [{{ name = 'l', resource = 'db', rule = {{ score = '-INFINITY', \
             all = [{{ attribute = {{ name = '{name}', is = 'ne', value = '{value}' }} }}] }} }}]"
        )
    };
    let small = "cluster = { placement_strategy = 'utilization' }\n\
                 node = [{ name = 'n1', utilization = { cpu = 2 } }, { name = 'n3', standby = true }]";
    for (settings, kind, wanted) in [
        ("", "service", "start on n2 after 25 ms"),
        ("", "ocf", "be down: n1 has no fence device"),
        (
            "fence_device = [{ name = 'pdu', agent = 'a', delay_ms = 1000, parameters = { delay = 1 } }]",
            "ocf",
            "start on n2 after 5.0 s and fencing",
        ),
        (&rule("proxy", "1"), "service", "be down: on n2, n3: location l: track proxy fails"),
        (
            &rule("proxy", "0").replace("'-INFINITY'", "10"),
            "service",
            "be down: it would start on n2, where the track proxy fails",
        ),
        (&rule("#uname", "n1"), "service", "stop, as no other node is allowed"),
        (small, "service", "be down: on n2: not enough capacity; on n3: the node is in standby"),
    ] {
        assert_eq!(effects(settings, kind, &StandbyFacts::default()), format!("db would {wanted}"));
    }
}

#[test]
fn a_device_counts_while_a_remaining_node_reaches_it() {
    let with = |results: [(&str, bool); 2]| {
        let device_tests =
            results.map(|(node, has_passed)| (("pdu".to_owned(), node.to_owned()), has_passed)).into();
        effects(
            "fence_device = [{ name = 'pdu', agent = 'a' }]",
            "ocf",
            &StandbyFacts { device_tests, ..StandbyFacts::default() },
        )
    };
    assert_eq!(with([("n1", true), ("n2", false)]), "db would be down: the fence device pdu fails its test");
    assert_eq!(with([("n3", true), ("n2", false)]), "db would start on n2 after 3.0 s and fencing");
}
