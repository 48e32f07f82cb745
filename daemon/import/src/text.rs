//! Reads a file as editors save it: UTF-8 or UTF-16, with or without a byte order mark, with any line ending.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use crate::error::{ImportError, Location};

/// The largest file that is read, in bytes.
pub const FILE_BYTES_MAX: usize = ringbeat_config::CONFIG_BYTES_MAX;

/// The file's bytes: one more than [`FILE_BYTES_MAX`] at most, so that [`decode`] refuses a longer file.
pub fn read_bytes(path: &Path) -> Result<Vec<u8>, ImportError> {
    read_within(path, FILE_BYTES_MAX)
}

pub(crate) fn read_within(path: &Path, bytes_max: usize) -> Result<Vec<u8>, ImportError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(bytes_max as u64 + 1).read_to_end(&mut bytes));
    read.map(|_| bytes).map_err(|error| Location::of_file(&path.to_string_lossy()).unreadable(&error))
}

/// The text with `\n` as its line ending. Invalid bytes become U+FFFD, because comments may be in any encoding.
pub fn decode(bytes: &[u8], file: &str) -> Result<String, ImportError> {
    decode_within(bytes, file, FILE_BYTES_MAX)
}

pub(crate) fn check_size(bytes: &[u8], file: &str, bytes_max: usize) -> Result<(), ImportError> {
    if bytes.len() > bytes_max {
        return Err(Location::of_file(file).error(
            "import.too_large",
            format!("the file is larger than {bytes_max} bytes"),
            "check the path: a configuration file is only a few kilobytes",
        ));
    }
    Ok(())
}

pub(crate) fn decode_within(bytes: &[u8], file: &str, bytes_max: usize) -> Result<String, ImportError> {
    check_size(bytes, file, bytes_max)?;
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&bytes.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}
