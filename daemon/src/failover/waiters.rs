//! The clients that wait for a change, or for the cluster to go quiet. The thread answers through channels, and never waits for them.

use ringbeat_control::{ErrorReply, WaitCondition, code};
use ringbeat_failover_node::node::FailoverNode;

use crate::messages::Reply;

struct Waiter {
    condition: WaitCondition,
    since_ns: u64,
    reply: Reply<u64>,
}

/// Their number is bounded by the connections of the control socket.
pub(super) struct Waiters {
    waiting: Vec<Waiter>,
    /// Added to the node's revision, so that a revision of the previous daemon is not taken for the present one.
    first_revision: u64,
}

impl Waiters {
    pub(super) const fn new(now_ns: u64) -> Self {
        Self { waiting: Vec::new(), first_revision: now_ns / 1000 }
    }

    pub(super) fn add(&mut self, condition: WaitCondition, reply: Reply<u64>, now_ns: u64) {
        self.waiting.push(Waiter { condition, since_ns: now_ns, reply });
    }

    /// Answers those whose condition is met, and forgets those that have gone.
    pub(super) fn answer(&mut self, node: &FailoverNode) {
        let revision: u64 = self.first_revision + node.revision();
        for waiter in std::mem::take(&mut self.waiting) {
            let answer: Option<Result<u64, ErrorReply>> = match waiter.condition {
                WaitCondition::Change { after } => (after != Some(revision)).then_some(Ok(revision)),
                WaitCondition::Quiet if !node.can_check_quiet() => {
                    let text: &str = "this node is a witness, or a member runs release 0.5.0";
                    Some(Err(ErrorReply::new(code::WRONG_STATE, text)))
                }
                WaitCondition::Quiet => node.was_quiet_since(waiter.since_ns).then_some(Ok(revision)),
            };
            match answer {
                Some(answer) => drop(waiter.reply.send(answer)),
                None if waiter.reply.is_closed() => {}
                None => self.waiting.push(waiter),
            }
        }
    }

    pub(super) fn is_quiet_awaited(&self) -> bool {
        self.waiting.iter().any(|waiter| waiter.condition == WaitCondition::Quiet)
    }
}
