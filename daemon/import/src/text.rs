//! Reads a file as editors save it: UTF-8 or UTF-16, with or without a byte order mark, with any line ending.

use std::fs::File;
use std::path::Path;

use encoding_rs::Encoding;
use ringbeat_config::text::{DecodedText, read_bounded};

use crate::error::{ImportError, Location};

/// The largest file that is read, in bytes.
pub const FILE_BYTES_MAX: usize = ringbeat_config::CONFIG_BYTES_MAX;

/// The file's bytes: one more than [`FILE_BYTES_MAX`] at most, so that [`decode`] refuses a longer file.
pub fn read_bytes(path: &Path) -> Result<Vec<u8>, ImportError> {
    read_within(path, FILE_BYTES_MAX)
}

pub(crate) fn read_within(path: &Path, bytes_max: usize) -> Result<Vec<u8>, ImportError> {
    File::open(path)
        .and_then(|file| read_bounded(file, bytes_max))
        .map_err(|error| Location::of_file(&path.to_string_lossy()).unreadable(&error))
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
    let text = match declared_encoding(bytes) {
        Some(encoding) => encoding.decode(bytes).0.into_owned(),
        None => DecodedText::new(bytes).text,
    };
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// The encoding that an XML declaration names. One that can be read as ASCII is not UTF-16, whatever it says.
fn declared_encoding(bytes: &[u8]) -> Option<&'static Encoding> {
    let declaration = bytes.strip_prefix(b"<?xml")?.split(|byte| *byte == b'>').next()?;
    let (_, rest) = std::str::from_utf8(declaration).ok()?.split_once("encoding")?;
    Encoding::for_label(rest.split(['"', '\'']).nth(1)?.as_bytes()).map(Encoding::output_encoding)
}

/// An error for each line of a result that has a value in which [`decode`] has replaced bytes.
pub(crate) fn replaced_values<'a>(
    result: &'a str,
    at: &'a Location,
) -> impl Iterator<Item = ImportError> + 'a {
    let lines = result.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    lines.filter(|line| line.contains(char::REPLACEMENT_CHARACTER)).map(|line| {
        // The value may be a password.
        let key = line.split_once(" = ").map_or("a list", |(key, _)| key);
        let help = "correct the character U+FFFD in the result, or convert the file with iconv";
        at.error("import.incomplete", format!("a value of {key} is not UTF-8"), help)
    })
}
