//! Long texts, packed for the ring and the disk. A desired state says the same words for each resource, and goes to everybody as a
//! whole with each change, also when the cluster only notes a failure.
//!
//! ```text
//! packed   bytes of the original (32 bits, little-endian), then one block of LZ4 ("LZ4 Block Format Description", Collet)
//! ```
//! Deliberately not here: how a message or a row says that it is packed; checksums, which the ring and the store have.

use bytes::Bytes;
use lz4_flex::block::{compress_prepend_size, decompress_into, uncompressed_size};

/// What is shorter is a few packets, and a page of the disk.
const PACKED_FROM: usize = 4096;
/// So many bytes are tried first: to pack what does not shrink takes eight times as long as what does, for nothing.
const SAMPLE: usize = 2048;

/// None if it would not save a third.
pub(super) fn pack(bytes: &[u8]) -> Option<Bytes> {
    let shrunk = |bytes: &[u8]| {
        Some(compress_prepend_size(bytes)).filter(|packed| packed.len() * 3 <= bytes.len() * 2)
    };
    if bytes.len() < PACKED_FROM {
        return None;
    }
    shrunk(&bytes[(bytes.len() - SAMPLE) / 2..][..SAMPLE])?;
    shrunk(bytes).map(Bytes::from)
}

/// None if it is not exactly something packed of so many bytes at the most.
pub(super) fn unpack(packed: &[u8], bytes_max: usize) -> Option<Bytes> {
    let (length, block) = uncompressed_size(packed).ok()?;
    let mut bytes = (length <= bytes_max).then(|| vec![0; length])?;
    (decompress_into(block, &mut bytes).ok()? == length).then(|| bytes.into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn text() -> String {
        (0..200).map(|number| format!("[[resource]]\nname = \"r{number}\"\n")).collect()
    }

    #[test]
    fn the_length_is_bounded_and_exact() {
        let text = text();
        let mut packed = pack(text.as_bytes()).expect("it shrinks").to_vec();
        assert_eq!(unpack(&packed, text.len()).as_deref(), Some(text.as_bytes()));
        assert_eq!(unpack(&packed, text.len() - 1), None);
        for length in [0, text.len() as u32 - 1, text.len() as u32 + 1, u32::MAX] {
            packed[..4].copy_from_slice(&length.to_le_bytes());
            assert_eq!(unpack(&packed, 1 << 20), None, "{length}");
        }
        assert_eq!(pack(&[0; PACKED_FROM - 1]), None);
    }

    proptest! {
        #[test]
        fn noise_is_left_as_it_is(mut bytes in proptest::collection::vec(any::<u8>(), 10_000)) {
            prop_assert_eq!(pack(&bytes), None);
            // Whatever the sample says.
            bytes[4000..6000].fill(0);
            prop_assert_eq!(pack(&bytes), None);
        }

        #[test]
        fn nothing_panics(at in any::<proptest::sample::Index>(), byte in any::<u8>()) {
            let mut packed = pack(text().as_bytes()).expect("it shrinks").to_vec();
            prop_assert_eq!(unpack(&packed[..at.index(packed.len())], 1 << 20), None);
            *at.get_mut(&mut packed) = byte;
            let _ = unpack(&packed, 1 << 20);
        }
    }
}
