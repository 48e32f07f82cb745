//! Services that die while they are watched by whoever runs them: no monitor has to find that.

use ringbeat_policy::plan::Task;

use super::single::commit;
use super::{Cluster, WEB};
use crate::failover::{Ended, Input, Key};

/// Two nodes, of which the first one has run a service with this `on_fail`.
fn dead(on_fail: &str) -> Cluster {
    let wanted = format!("interval_ms = 1000, on_fail = \"{on_fail}\"");
    let mut cluster = Cluster::new(2, &WEB.replace("interval_ms = 1000", &wanted));
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
    dies(&mut cluster);
    cluster
}

fn dies(cluster: &mut Cluster) {
    let key = Key { resource: "web".to_string(), copy: None };
    cluster.feed(0, Input::Changed { key, ended: Ended::Stopped, reason: "signal 9".to_string() });
    cluster.turn();
}

#[test]
fn a_death_is_followed_by_what_its_monitor_says() {
    for (on_fail, expected) in [
        ("restart", vec![(0, Task::Stop), (0, Task::Start)]),
        ("standby", vec![(0, Task::Stop), (1, Task::Start)]),
        ("stop", vec![(0, Task::Stop)]),
        ("block", vec![]),
        ("ignore", vec![]),
    ] {
        assert_eq!(dead(on_fail).tasks(), expected, "{on_fail}");
    }
    assert_eq!(dead("fence").fences, [(1, 0)]);
}

#[test]
fn what_dies_unmanaged_is_mended_once_it_is_managed() {
    let mut cluster = Cluster::new(2, WEB);
    cluster.run();
    commit(&mut cluster, &[0, 1], 2, &format!("{WEB}meta = {{ is_managed = false }}\n"));
    dies(&mut cluster);
    assert!(cluster.tasks().is_empty());
    let status = cluster.coordinator().status(cluster.now_ns).expect("there is one");
    assert!(status.instances.iter().any(|instance| instance.failed.is_some()), "it is told");
    commit(&mut cluster, &[0, 1], 3, WEB);
    assert_eq!(cluster.tasks(), [(0, Task::Stop), (0, Task::Start)]);
}

#[test]
fn a_node_knows_that_somebody_works_on_it() {
    let mut cluster = Cluster::new(2, WEB);
    let maintained = |cluster: &Cluster| -> Vec<bool> {
        cluster.machines.iter().flatten().map(|it| it.member().is_maintained()).collect()
    };
    assert_eq!(maintained(&cluster), [false, false]);
    commit(&mut cluster, &[0, 1], 2, &format!("{WEB}[[node]]\nname = \"n1\"\nmaintenance = true\n"));
    assert_eq!(maintained(&cluster), [false, true]);
}
