//! Ends the lease of a node whose clock has missed a pause, as that of a virtual machine can.

use super::{Serving, Stamped, TRIES, UNTIL, Whole, Words, promise_us};
use crate::frame::Frame;

/// Expires the lease now if the frame's sender has held this node's stamp for longer than a promise, although that stamp
/// is younger than a lease here. Clocks within the rate bound never disagree so much.
#[inline(always)]
pub fn expire_after_pause<W: Words>(words: &W, serving: &Serving, frame: &Frame, now_ns: u64) {
    let (lease_us, now_us) = (serving.view.lease_us(), now_ns / 1000);
    if frame.stamp() / 1000 <= promise_us::<Whole>(frame.received(), lease_us)
        || now_us >= frame.returned() / 1000 + lease_us as u64
    {
        return;
    }
    for _ in 0..TRIES {
        let old = Stamped(words.load(UNTIL));
        if old.generation() != serving.generation
            || old.us() <= now_us
            || words.swap_if(UNTIL, old.0, Stamped::new(serving.generation, now_us).0)
        {
            return;
        }
    }
}
