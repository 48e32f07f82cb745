//! Reads a structure's first member from the kernel's BTF (`linux/btf.h`). aya keeps members private.

/// The magic number, version 1 and no flags, on a little-endian machine.
const PREAMBLE: usize = 0x0001_eb9f;
const KIND_STRUCT: usize = 4;
/// Each type starts with three words: its name, its kind and item count, and its size.
const TYPE_BYTES: usize = 12;

/// The member's name, which is empty for an anonymous union. `None` for a missing structure or an unknown format.
pub(super) fn first_member<'a>(btf: &'a [u8], structure: &str) -> Option<&'a str> {
    if word(btf, 0)? != PREAMBLE {
        return None;
    }
    let body = btf.get(word(btf, 4)?..)?;
    let section = |at| body.get(word(btf, at)?..)?.get(..word(btf, at + 4)?);
    let (mut types, strings) = (section(8)?, section(16)?);
    let name = |at: usize| std::ffi::CStr::from_bytes_until_nul(strings.get(at..)?).ok()?.to_str().ok();
    loop {
        let info = word(types, 4)?;
        let (kind, items) = ((info >> 24) & 0x7f, info & 0xff_ffff);
        if kind == KIND_STRUCT && items > 0 && name(word(types, 0)?)? == structure {
            return name(word(types, TYPE_BYTES)?);
        }
        let extra_bytes = match kind {
            2 | 7..=12 | 16 | 18 => 0,     // PTR, FWD to FUNC, FLOAT, TYPE_TAG
            1 | 14 | 17 => 4,              // INT, VAR, DECL_TAG
            3 => 12,                       // ARRAY
            6 | 13 => 8 * items,           // ENUM, FUNC_PROTO
            4 | 5 | 15 | 19 => 12 * items, // STRUCT, UNION, DATASEC, ENUM64
            _ => return None,
        };
        types = types.get(TYPE_BYTES + extra_bytes..)?;
    }
}

fn word(bytes: &[u8], at: usize) -> Option<usize> {
    usize::try_from(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?)).ok()
}

#[cfg(test)]
mod tests {
    use super::first_member;

    /// A type of the given kind, then `struct sock` with one member.
    fn sample(kind: u32, member_name: u32) -> Vec<u8> {
        let header = [0x0001_eb9f, 24, 0, 40, 40, 13];
        let types = [0, kind << 24, 4, 32, 1, 0x0400_0001, 4, member_name, 1, 0];
        header.into_iter().chain(types).flat_map(u32::to_le_bytes).chain(*b"\0sock\0cgroup\0").collect()
    }

    #[test]
    fn a_named_member_differs_from_an_anonymous_one() {
        assert_eq!(first_member(&sample(1, 6), "sock"), Some("cgroup"));
        assert_eq!(first_member(&sample(1, 0), "sock"), Some(""));
    }

    #[test]
    fn missing_unknown_or_truncated_types_give_no_answer() {
        let btf = sample(1, 6);
        assert_eq!(first_member(&btf, "socket"), None);
        assert_eq!(first_member(&sample(31, 6), "sock"), None);
        assert!((0..btf.len()).all(|length| first_member(&btf[..length], "sock").is_none()));
    }
}
