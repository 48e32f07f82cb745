//! Reads a file that a person has saved.

use std::io::{self, Read};

/// Reads at most one byte more than `bytes_max`, so that the caller sees a longer file and never waits for its end.
///
/// # Errors
/// Those of the source.
pub fn read_bounded(source: impl Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Text without its byte order mark.
#[derive(Debug, PartialEq, Eq)]
pub struct DecodedText {
    /// Invalid bytes have become U+FFFD.
    pub text: String,
    /// The offset of the first U+FFFD, if any bytes were invalid.
    pub invalid_at: Option<usize>,
}

impl DecodedText {
    /// The bytes are UTF-8, unless a byte order mark says UTF-16.
    pub fn new(bytes: &[u8]) -> Self {
        let (text, _, has_invalid) = encoding_rs::UTF_8.decode(bytes);
        let invalid_at = text.find(char::REPLACEMENT_CHARACTER).filter(|_| has_invalid);
        Self { text: text.into_owned(), invalid_at }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_followed_and_invalid_bytes_are_found() {
        let utf16: Vec<u8> = "\u{feff}ä = 1".encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [&utf16, "\u{feff}ä = 1".as_bytes(), "ä = 1".as_bytes()] {
            assert_eq!(DecodedText::new(bytes), DecodedText { text: "ä = 1".to_owned(), invalid_at: None });
        }
        assert_eq!(DecodedText::new(b"a\n\xe4").invalid_at, Some(2));
        assert_eq!(DecodedText::new("\u{fffd}".as_bytes()).invalid_at, None);
    }

    #[test]
    fn an_endless_source_is_not_read_to_its_end() {
        assert_eq!(read_bounded(io::repeat(b'#'), 10).unwrap().len(), 11);
    }
}
