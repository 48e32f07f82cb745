//! What runs where. `ringbeat_admin::overview` computes it; the tests here cover its rendering too.

pub(crate) use ringbeat_admin::overview::{Overview, Row, count_on, mark_failing, rows};

#[cfg(test)]
mod tests {
    use ringbeat_control::{FailoverPhase, FailoverReport};
    use ringbeat_policy::desired::{Action, Desired};
    use ringbeat_policy::scene::{beginning, settle};
    use ringbeat_policy::status::{Failed, NodeState, Status};

    use super::*;
    use crate::render::{self, assert_golden};
    use crate::stale::Stale;
    use crate::table::Screen;

    const WANTED: &str = r#"
[[resource]]
name = "db"
kind = "ocf"
agent = "heartbeat:pgsql"
[[resource]]
name = "web"
kind = "service"
parameters = { command = "/usr/bin/web" }
[[resource]]
name = "log"
kind = "service"
parameters = { command = "/usr/bin/log" }
[[resource]]
name = "old"
kind = "service"
parameters = { command = "/usr/bin/old" }
meta = { target_role = "stopped" }
[[clone]]
name = "logs"
of = "log"
[[colocation]]
name = "web-with-db"
resource = "web"
with = "db"
"#;

    fn page(desired: &Desired, status: &Status) -> String {
        let report = FailoverReport {
            standing: FailoverPhase::Working,
            coordinator: Some("n1".to_owned()),
            version: Some("7.1.2".to_owned()),
            ..FailoverReport::default()
        };
        let stale = (!status.quorate).then_some(Stale::NoQuorum);
        render::overview(&Overview::new(desired, report, Some(status), stale.as_ref()), Screen::PIPE)
    }

    /// `golden/resources.txt`
    #[test]
    fn golden() {
        let mut desired: Desired = toml::from_str(WANTED).expect("a desired state");
        let (_, status) = settle(&desired, beginning(["n1", "n2"]));
        let mut text = format!("all is well\n{}", page(&desired, &status));
        assert!(rows(&desired, &status).iter().all(|row| row.is_well), "{text}");

        let mut failing = status.clone();
        for instance in failing.instances.iter_mut().filter(|instance| instance.resource == "db") {
            instance.failed = Some(Failed { action: Action::Monitor, interval_ms: 0 });
            instance.fail_count = 2;
        }
        text.push_str(&format!("\nits monitor says that db has failed\n{}", page(&desired, &failing)));
        assert!(!rows(&desired, &failing).iter().all(|row| row.is_well));

        let mut lost = status.clone();
        lost.nodes[0].state = NodeState::Unclean;
        text.push_str(&format!("\nn1 is lost\n{}", page(&desired, &lost)));

        let mut stopping = status.clone();
        for instance in stopping.instances.iter_mut().filter(|instance| instance.resource == "web") {
            instance.in_flight = Some(Action::Stop);
        }
        text.push_str(&format!("\nweb is being stopped\n{}", page(&desired, &stopping)));

        desired.cluster.maintenance_mode = true;
        text.push_str(&format!("\nnobody looks after them\n{}", page(&desired, &status)));
        desired.cluster.maintenance_mode = false;

        let mut gated = status.clone();
        gated.nodes[0].silent = true;
        text.push_str(&format!("\nthe gate of n1 is closed\n{}", page(&desired, &gated)));

        let mut alone = status;
        alone.quorate = false;
        let (_, alone) = settle(&desired, alone);
        text.push_str(&format!("\nwithout quorum\n{}", page(&desired, &alone)));
        assert_golden("resources.txt", &text);
    }

    #[test]
    fn a_row_is_found_by_what_it_is_in() {
        let desired: Desired = toml::from_str(WANTED).expect("a desired state");
        let (_, status) = settle(&desired, beginning(["n1", "n2"]));
        let of = |name: &str| rows(&desired, &status).iter().filter(|row| row.is_of(name)).count();
        assert_eq!((of("logs"), of("log"), of("db"), of("nothing")), (2, 2, 1, 0));
    }
}
