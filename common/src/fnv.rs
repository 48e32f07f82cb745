//! FNV-1a, for digests that are stored or compared between releases. It protects nothing.

/// The 64-bit digest of no bytes.
pub const EMPTY_64: u64 = 0xcbf2_9ce4_8422_2325;

/// Continues a 64-bit digest.
pub fn extend_64(digest: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(digest, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

/// The 32-bit digest.
pub fn digest_32(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |sum, byte| (sum ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_published_vectors_hold() {
        assert_eq!(digest_32(b"foobar"), 0xbf9c_f968);
        assert_eq!(extend_64(extend_64(EMPTY_64, b"foo"), b"bar"), 0x8594_4171_f739_67e8);
    }
}
