//! Room for frames and messages that go on as slices: no allocation for each of them.
//!
//! Slices of one allocation are handed out until it is full. It is used again once nobody has any of them; if somebody keeps
//! one for long, another takes its place.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

/// Bytes of one allocation.
const SLAB_BYTES: usize = 128 << 10;
/// Full ones that are kept to be used again: about what a ring has on its way when it is busy.
const KEPT: usize = 12;

/// Where slices come from.
#[derive(Clone, Debug, Default)]
pub struct Slab {
    open: BytesMut,
    full: VecDeque<BytesMut>,
}

impl Slab {
    /// An empty buffer with room for so many bytes. What is written to it is taken by [`Slab::cut`].
    pub fn room(&mut self, most: usize) -> &mut BytesMut {
        self.open.clear();
        if self.open.capacity() < most {
            let mut open = std::mem::take(&mut self.open);
            self.refill(&mut open, most);
            self.open = open;
        }
        &mut self.open
    }

    /// What has been written since [`Slab::room`].
    pub fn cut(&mut self) -> Bytes {
        self.cut_mut().freeze()
    }

    /// The same, still to be changed.
    pub fn cut_mut(&mut self) -> BytesMut {
        self.open.split()
    }

    /// Puts another allocation in the place of one that is full, with what is written in it and room for so many bytes more.
    pub fn refill(&mut self, buffer: &mut BytesMut, more: usize) {
        let bytes = (buffer.len() + more).max(SLAB_BYTES);
        // Any that is free, so a quiet ring gets by with few.
        let free = self.full.iter_mut().position(|full| full.try_reclaim(bytes));
        let mut next =
            free.and_then(|at| self.full.remove(at)).unwrap_or_else(|| BytesMut::with_capacity(bytes));
        if self.full.len() > KEPT {
            self.full.pop_front();
        }
        next.extend_from_slice(buffer);
        let mut full = std::mem::replace(buffer, next);
        full.clear();
        self.full.push_back(full);
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;

    use super::*;

    fn write(slab: &mut Slab, byte: u8, length: usize) -> Bytes {
        slab.room(length).put_bytes(byte, length);
        slab.cut()
    }

    #[test]
    fn slices_stay_what_they_are_while_somebody_has_them() {
        let mut slab = Slab::default();
        let mut kept = Vec::new();
        for round in 0..20_000u32 {
            let slice = write(&mut slab, round as u8, 1400);
            if round % 997 == 0 {
                kept.push((round as u8, slice));
            }
        }
        assert!(kept.iter().all(|(byte, slice)| slice.len() == 1400 && slice.iter().all(|b| b == byte)));
    }

    #[test]
    fn its_room_is_used_again() {
        let mut slab = Slab::default();
        let mut places = std::collections::BTreeSet::new();
        for _ in 0..20_000 {
            places.insert(write(&mut slab, 7, 1400).as_ptr() as usize / SLAB_BYTES);
        }
        assert!(places.len() <= 4, "{} places", places.len());
    }

    #[test]
    fn what_is_longer_has_its_own_room() {
        let mut slab = Slab::default();
        assert_eq!(write(&mut slab, 1, 3 * SLAB_BYTES).len(), 3 * SLAB_BYTES);
        assert_eq!(write(&mut slab, 2, 10), Bytes::from(vec![2; 10]));
    }
}
