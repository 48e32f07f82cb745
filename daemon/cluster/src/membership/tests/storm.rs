//! How much is said in clusters whose rows do not fit into one message.

use super::*;
use crate::limits::GOSSIP_NS;

/// Peace costs no more than the gossip: a message of each node to each other.
fn peace(count: u8) {
    let mut cluster = Cluster::new(count, 1);
    cluster.up();
    cluster.run(3000);
    let everybody = !0 >> (64 - count);
    assert_eq!(cluster.views(), vec![everybody; usize::from(count)]);
    let before = cluster.sent;
    cluster.run(1000);
    let pairs = u64::from(count) * u64::from(count - 1);
    let most = 1000 * MS / GOSSIP_NS * pairs;
    let sent = cluster.sent - before;
    assert!(
        (most / 2..=most).contains(&sent),
        "{count} nodes: {sent} messages in a second, {most} are the gossip"
    );
}

/// All take in what waits for them before they look for what follows from it.
#[test]
fn what_comes_at_once_is_answered_at_once() {
    let mut cluster = Cluster::new(32, 1);
    cluster.up();
    cluster.run(300);
    cluster.machines.remove(&0);
    let (before, others) = (cluster.sent, u64::from(u32::MAX - 1));
    for slot in 1..32 {
        cluster.give(slot, Input::Row { heard: others });
    }
    let mut rounds = 0;
    while !cluster.waiting.is_empty() {
        rounds += 1;
        let waiting = std::mem::take(&mut cluster.waiting);
        for slot in 1..32 {
            let to_it = waiting.iter().filter(|(_, to, _)| *to == slot);
            let messages = to_it.map(|(from, _, bytes)| (*from, 1 << 32 | u64::from(*from), bytes.clone()));
            cluster.give(slot, Input::Messages(messages.collect()));
        }
    }
    assert_eq!(cluster.views(), vec![others; 31], "without any timer");
    // What each hears, that the others know it, and what each announces.
    assert!(rounds <= 3, "{rounds} rounds");
    let sent = cluster.sent - before;
    assert!(sent <= 3 * 31 * 31, "{sent} messages");
}

#[test]
fn peace_is_quiet() {
    for count in [2, 3, 11, 12, 29, 64] {
        peace(count);
    }
}
