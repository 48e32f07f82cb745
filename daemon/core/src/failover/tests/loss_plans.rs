//! When the plan for a node's loss is adopted. At these sizes, each adopted plan is also compared with a new one.

use super::prepared::{idle, rest};
use super::{Cluster, DUMMY, Ended, Input, Key, Moment, S, Task, WEB};
use crate::work::Work;

/// Node 3 runs the service, which would go to node 2 next.
fn serving(more: &str) -> Cluster {
    let mut text = format!("{WEB}{more}\n");
    for (node, score) in [(3, 100), (2, 50)] {
        text += &format!(
            "[[location]]\nname = 'on{node}'\nresource = 'web'\nnode = 'n{node}'\nscore = {score}\n"
        );
    }
    idle(4, &text)
}

/// Loses node 3. Returns whether a prepared plan was adopted.
fn lose_holder(cluster: &mut Cluster) -> bool {
    cluster.install(0b0111);
    let plans: u64 = Work::Adoption.total();
    cluster.turn();
    Work::Adoption.total() > plans
}

#[test]
fn an_unchanged_cluster_adopts_its_plan_however_long_it_was_idle() {
    for idle_s in [0, 800, 1000] {
        let mut cluster = serving("");
        cluster.now_ns += idle_s * S;
        rest(&mut cluster);
        assert!(lose_holder(&mut cluster), "after {idle_s} s");
        assert_eq!(cluster.tasks(), [(2, Task::Start)]);
    }
}

#[test]
fn a_change_that_only_a_report_brings_discards_the_plan() {
    let mut cluster = serving("");
    cluster.feed(2, Input::Leaving);
    assert!(!lose_holder(&mut cluster));
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);

    let mut cluster =
        serving(&format!("{DUMMY}[[location]]\nname = 'db1'\nresource = 'db'\nnode = 'n1'\nscore = 9"));
    cluster.feed(1, Input::Changed { key: Key::of("db"), ended: Ended::Failed, reason: String::new() });
    assert!(!lose_holder(&mut cluster));
    assert!(cluster.tasks().contains(&(1, Task::Stop)));
}

#[test]
fn a_second_loss_in_the_same_view_has_no_plan() {
    let mut cluster = idle(5, WEB);
    let adopted: u64 = Work::Adoption.total();
    cluster.view(0b01110);
    assert_eq!((cluster.tasks(), Work::Adoption.total()), (vec![(1, Task::Start)], adopted));
}

#[test]
fn a_rule_that_has_turned_discards_the_plan() {
    let ban = "[[location]]\nname = 'later'\nresource = 'web'\n\
               rule = { score = '-INFINITY', all = [{ period = { from = '2026-12-17T09:30:30Z' } }, \
               { attribute = { name = '#uname', is = 'eq', value = 'n2' } }] }";
    for (passed_s, is_adopted, node) in [(20, true, 2), (40, false, 0)] {
        let mut cluster = serving(ban);
        assert_eq!(cluster.coordinator().context.moment(S), Moment(1_797_499_800));
        cluster.now_ns += passed_s * S;
        assert_eq!((lose_holder(&mut cluster), cluster.tasks()), (is_adopted, vec![(node, Task::Start)]));
    }
}

#[test]
fn a_takeover_delay_counts_from_the_loss() {
    for (reports_ms, is_adopted) in [(30, true), (100, false)] {
        let mut cluster = serving("meta = { takeover_delay_ms = 100 }");
        let (lost_ns, adopted) = (cluster.now_ns, Work::Adoption.total());
        cluster.install(0b0111);
        cluster.now_ns += reports_ms * S / 1000;
        cluster.turn();
        assert_eq!(Work::Adoption.total() > adopted, is_adopted);
        assert_eq!(cluster.begun.is_empty(), is_adopted);

        cluster.now_ns = lost_ns + S / 10;
        cluster.feed(0, Input::Timeout);
        cluster.turn();
        assert_eq!(cluster.tasks(), [(2, Task::Start)]);
    }
}
