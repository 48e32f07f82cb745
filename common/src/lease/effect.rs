//! The step from a frame that proves life to the lease. The kernel, the socket datapath and the simulations all take this one.

use super::{Counted, Serving, Whole, Words, count, ended, expire_after_pause};
use crate::frame::{Frame, flags};
use crate::view::View;

/// What such a frame means for the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameEffect {
    /// Its sender holds nothing any more: see [`ended`].
    Ended,
    /// It grants under this view: see [`count`].
    Grant(View),
    /// It grants nothing, and may prove a pause: see [`expire_after_pause`].
    NoGrant,
}

impl FrameEffect {
    /// The effect of a frame.
    #[inline(always)]
    pub fn of(frame: &Frame) -> Self {
        if frame.flags() & (flags::GONE | flags::RELEASED) != 0 {
            Self::Ended
        } else if frame.flags() & flags::GRANT != 0 {
            Self::Grant(View { epoch: frame.view_epoch(), members: frame.view_members(), rest: frame.0[9] })
        } else {
            Self::NoGrant
        }
    }
}

/// Applies a frame that proves life.
#[inline(always)]
pub fn take_frame<W: Words>(words: &W, serving: &Serving, frame: &Frame, now_ns: u64) -> Counted {
    match FrameEffect::of(frame) {
        FrameEffect::Grant(view) => {
            return count::<Whole, W>(words, serving, frame.sender(), &view, frame.returned(), now_ns);
        }
        FrameEffect::Ended => ended::<Whole, W>(words, serving, frame.sender(), now_ns),
        FrameEffect::NoGrant => expire_after_pause(words, serving, frame, now_ns),
    }
    Counted::Same
}
