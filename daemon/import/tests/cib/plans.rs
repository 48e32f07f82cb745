//! Plans for imported CIBs. The expected actions are those of `crm_simulate` of Pacemaker 2.1.5.

use std::collections::BTreeSet;

use ringbeat_policy::desired::{Action, Desired, Role};
use ringbeat_policy::scene::{beginning, settle};
use ringbeat_policy::status::Failed;
use ringbeat_policy::{Score, Status, Task, plan};

use super::{DUMMY, cib};

fn running(resources: &str, constraints: &str) -> (Desired, Status) {
    let mut cib =
        cib(&format!("<resources>{resources}</resources><constraints>{constraints}</constraints>"), "")
            .expect("a CIB");
    assert_eq!(cib.imported().open, []);
    cib.desired.defaults.resource_stickiness = Some(Score::new(1));
    let mut status: Status = settle(&cib.desired, beginning(["n1", "n2"])).1;
    status.instances[0].promotion_score = Some(Score::new(10));
    let status: Status = settle(&cib.desired, status).1;
    (cib.desired, status)
}

fn primitives(ids: &str) -> String {
    ids.split(' ').map(|id| format!("<primitive id='{id}' {DUMMY}/>")).collect()
}

fn clone_of(inside: &str, name: &str, value: &str) -> String {
    format!(
        "<clone id='all'><meta_attributes><nvpair name='{name}' value='{value}'/></meta_attributes>{inside}</clone>"
    )
}

fn any_then_c(members: &str, sequential: bool) -> String {
    let members: String = members.split(' ').map(|id| format!("<resource_ref id='{id}'/>")).collect();
    format!(
        "<rsc_order id='o'><resource_set require-all='false' sequential='{sequential}'>{members}</resource_set>
         <resource_set><resource_ref id='c'/></resource_set></rsc_order>"
    )
}

fn stopped(desired: &Desired, status: &Status) -> String {
    let stops = plan(desired, status).steps.into_iter().filter(|step| step.task == Task::Stop);
    stops.filter_map(|step| step.resource).collect::<BTreeSet<String>>().into_iter().collect()
}

#[test]
fn no_restart_passes_an_order_that_needs_only_some_resources() {
    let cloned = |minimum: &str| clone_of(&primitives("a"), "clone-min", minimum) + &primitives("b c");
    let after =
        |then: &str, more: &str| format!("<rsc_order id='{then}-after' first='all' then='{then}' {more}/>");
    for (resources, constraints, expected) in [
        (primitives("a b c"), any_then_c("a b", false), "a"),
        (primitives("a b c"), any_then_c("a", false), "a"),
        (primitives("a b c"), any_then_c("a b", true), "ab"),
        (cloned("0"), any_then_c("all", false), "a"),
        (cloned("2"), after("c", ""), "a"),
        (cloned("0"), after("b", "") + &after("c", "require-all='false'"), "ab"),
    ] {
        let (desired, mut status) = running(&resources, &constraints);
        for instance in status
            .instances
            .iter_mut()
            .filter(|instance| instance.resource == "a" && instance.role.is_active())
        {
            instance.failed = Some(Failed { action: Action::Monitor, interval_ms: 0 });
        }
        assert_eq!(stopped(&desired, &status), expected, "{constraints}");
    }
}

#[test]
fn the_next_set_stops_only_with_the_last_member() {
    for sequential in [false, true] {
        let (mut desired, status) = running(&primitives("a b c"), &any_then_c("a b", sequential));
        for (disabled, expected) in [(1, "b"), (0, "abc")] {
            desired.resources[disabled].meta.target_role = Some(Role::Stopped);
            assert_eq!(stopped(&desired, &status), expected);
        }
    }
}

#[test]
fn a_monitor_without_a_role_leaves_the_promoted_instance_alone() {
    let database: String = format!(
        "<primitive id='a' {DUMMY}><operations><op name='monitor' interval='7s'/><op name='monitor' interval='5s' role='Started'/>
         <op name='monitor' interval='3s' role='Promoted'/></operations></primitive>"
    );
    for (resources, expected) in [
        (clone_of(&database, "promotable", "true"), [vec![3000], vec![7000]]),
        (format!("<master id='all'><group id='g'>{database}</group></master>"), [vec![3000], vec![7000]]),
        (clone_of(&database, "promotable", "false"), [vec![7000, 5000], vec![7000, 5000]]),
    ] {
        let monitors: Vec<Vec<u64>> =
            running(&resources, "").1.instances.into_iter().map(|instance| instance.monitors).collect();
        assert_eq!(monitors, expected, "{resources}");
    }
}
