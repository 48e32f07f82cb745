//! Carries out a [benchmark's silence](crate::node::admin::plan_silence) on this node. The kernel ends it by itself.

use std::collections::VecDeque;

use ringbeat_common::view::View;

use super::{Kernel, Output};
use crate::failover::has_lease;
use crate::node::messages::{SilenceOrder, ToController};

/// The members' last signals have ended the prepared takeover, and the coordinator needs this time for the next one, in ns.
const PREPARATION_NS: u64 = 200_000_000;

#[derive(Debug, Default)]
pub(super) enum Silence {
    #[default]
    Off,
    Due {
        order: SilenceOrder,
        at_ns: u64,
    },
    /// It has begun, and the node has had no lease since its end.
    Begun {
        order: SilenceOrder,
        until_ns: u64,
    },
}

impl Silence {
    /// A real failure comes at any point of the heartbeat interval, so the order's id chooses one.
    pub(super) const fn schedule(order: SilenceOrder, interval_ns: u64, now_ns: u64) -> Self {
        let fraction: u64 = order.id.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 48;
        Self::Due { order, at_ns: now_ns + PREPARATION_NS + ((interval_ns * fraction) >> 16) }
    }

    /// `view` is the installed one, unless this node is about to leave it.
    pub(super) fn tick(&mut self, view: Option<View>, kernel: &mut impl Kernel, out: &mut VecDeque<Output>) {
        let now_ns: u64 = kernel.now_ns();
        let (id, has_run): (u64, bool) = match *self {
            Self::Due { order, at_ns } if at_ns <= now_ns => {
                let is_in_time: bool = now_ns < order.begin_by_ns;
                let is_member: bool = view == Some(order.view) && has_lease(kernel, now_ns);
                let until_ns: u64 = now_ns + order.length_ns;
                if is_in_time && is_member && kernel.fall_silent(until_ns) {
                    *self = Self::Begun { order, until_ns };
                    return out.push_back(Output::Silence { from_ns: now_ns, until_ns });
                }
                (order.id, false)
            }
            Self::Begun { order, until_ns } if now_ns >= until_ns && has_lease(kernel, now_ns) => {
                (order.id, true)
            }
            Self::Begun { order, .. } if now_ns >= order.return_by_ns => (order.id, false),
            _ => return,
        };
        *self = Self::Off;
        out.push_back(Output::Controller(ToController::SilenceEnded { id, has_run }));
    }

    /// Whether the node is silent, or on its way back. The other members do not count on its watchdog meanwhile.
    pub(super) const fn has_begun(&self) -> bool {
        matches!(self, Self::Begun { .. })
    }

    pub(super) const fn next_timeout(&self) -> Option<u64> {
        if let Self::Due { at_ns, .. } = self { Some(*at_ns) } else { None }
    }
}
