//! `ringbeat import`: prints another cluster engine's configuration as TOML.

use std::io::{self, Read};
use std::path::Path;

use ringbeat_import::corosync::CorosyncConf;
use ringbeat_import::{FILE_BYTES_MAX, Format, Location, decode, read_bytes};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::node_config;
use crate::output::Output;

pub(crate) fn run(output: Output, file: &Path) -> Result<Exit, Failure> {
    let (name, bytes, directory) = if file == Path::new("-") {
        let (name, mut bytes) = ("standard input", Vec::new());
        let read = io::stdin().take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes);
        read.map_err(|error| Location::of_file(name).unreadable(&error))?;
        (name.into(), bytes, None)
    } else {
        (file.to_string_lossy(), read_bytes(file)?, file.parent())
    };
    let text = decode(&bytes, &name)?;
    Format::require(&text, &name)?;
    let conversion = node_config::convert(&CorosyncConf::parse(&text, &name, directory)?)?;
    output.toml(&conversion, || conversion.text.clone())?;
    if output.is_text() && conversion.text.contains("\n# FILL IN") {
        output.warn("the result is not complete: see the comments that start with FILL IN");
    }
    Ok(Exit::Fine)
}
