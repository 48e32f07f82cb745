//! Sets of nodes, with a bit for each slot.

/// The slots of a set, the lowest first.
pub fn bits(mut set: u64) -> impl Iterator<Item = u8> {
    std::iter::from_fn(move || {
        let slot = (set != 0).then(|| set.trailing_zeros() as u8);
        set &= set.wrapping_sub(1);
        slot
    })
}
