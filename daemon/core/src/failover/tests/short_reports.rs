//! Short reports give the same status as full ones, also where members have different pages.

use super::{Cluster, DUMMY, Desired, Ended, Input, Key, Task, WEB};

/// Five nodes that speak this version. The resources run on nodes 0 and 1.
fn running(protocol: u8) -> (Cluster, Desired) {
    let text = format!("{WEB}{DUMMY}");
    let mut cluster = Cluster::new(5, &text);
    cluster.run();
    (0..5).for_each(|slot| cluster.feed(slot, Input::Speak { protocol }));
    (cluster, toml::from_str(&text).expect("TOML"))
}

/// Lets node 1 be lost after `before`, with short reports and with full ones. Returns how many passes the short ones took.
fn passes_until_whole(before: impl Fn(&mut Cluster, &Desired), meanwhile: impl Fn(&mut Cluster)) -> usize {
    let [(short, passes), (full, _)] = [9, 8].map(|protocol| {
        let (mut cluster, desired) = running(protocol);
        before(&mut cluster, &desired);
        (0..5).for_each(|slot| cluster.feed(slot, Input::Speak { protocol }));
        cluster.install(0b11101);
        meanwhile(&mut cluster);
        let mut passes: usize = 0;
        while !cluster.coordinator().member().has_all_reports() {
            assert!(!cluster.ring.is_empty(), "a report is missing");
            cluster.pass();
            passes += 1;
        }
        cluster.turn();
        let books = cluster.machines.iter().flatten().map(|machine| machine.source().book);
        (books.map(|book| (book.nodes.clone(), book.terms.clone())).collect::<Vec<_>>(), passes)
    });
    assert_eq!(short, full);
    assert!(short.iter().all(|book| *book == short[0]), "all members have the same status");
    passes
}

#[test]
fn members_of_one_view_need_one_pass() {
    assert_eq!(passes_until_whole(|_, _| {}, |_| {}), 1);
}

#[test]
fn an_update_that_the_last_view_has_lost_is_in_the_report() {
    let fail = |cluster: &mut Cluster, _: &Desired| {
        cluster.feed(0, Input::Changed { key: Key::of("web"), ended: Ended::Failed, reason: String::new() });
    };
    assert_eq!(passes_until_whole(fail, |_| {}), 1);
}

#[test]
fn a_new_daemon_is_sent_the_pages() {
    assert_eq!(passes_until_whole(|cluster, desired| cluster.boot(3, desired), |_| {}), 2);
}

#[test]
fn a_member_that_has_missed_an_update_is_sent_the_page() {
    let miss = |cluster: &mut Cluster, _: &Desired| {
        cluster.feed(1, Input::Changed { key: Key::of("db"), ended: Ended::Failed, reason: String::new() });
        let (from, bytes) = cluster.ring.pop_front().expect("an update");
        cluster.feed(2, Input::Deliver { from, bytes });
    };
    assert_eq!(passes_until_whole(miss, |_| {}), 2);
}

#[test]
fn an_update_between_a_report_and_its_pages_is_kept() {
    let fail = |cluster: &mut Cluster| {
        cluster.feed(0, Input::Changed { key: Key::of("web"), ended: Ended::Failed, reason: String::new() });
        cluster.ring.make_contiguous().sort_by_key(|(from, _)| *from);
    };
    assert_eq!(passes_until_whole(|cluster, desired| cluster.boot(3, desired), fail), 2);
}

#[test]
fn a_witness_needs_no_pages_that_it_would_forget() {
    let desired: Desired = toml::from_str(WEB).expect("TOML");
    let mut cluster = Cluster::new(3, WEB);
    (cluster.witness, cluster.acts) = (Some((2, 0)), Vec::new());
    (0..3).for_each(|slot| cluster.boot(slot, &desired));
    cluster.view(0b111);
    cluster.run();
    cluster.install(0b110);
    cluster.pass();
    assert!(cluster.coordinator().member().has_all_reports());
    assert!(cluster.machines[2].as_ref().is_some_and(|witness| witness.status(0).is_none()));
    cluster.turn();
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
}
