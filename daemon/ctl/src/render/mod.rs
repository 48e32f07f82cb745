//! Values into text, purely: one module for each answer, checked against `tests/golden`.

mod config;
mod differences;
mod events;
mod findings;
mod handover;
mod keys;
mod links;
mod outcomes;
mod peers;
mod quorum;
mod resources;
#[cfg(test)]
pub(crate) mod samples;
mod stats;
mod status;

pub(crate) use config::config;
pub(crate) use differences::differences;
pub(crate) use events::event;
pub(crate) use findings::findings;
pub(crate) use handover::handover;
pub(crate) use keys::keys;
pub(crate) use links::links;
pub(crate) use outcomes::outcomes;
pub(crate) use peers::peers;
pub(crate) use quorum::{change_progress, quorum};
pub(crate) use resources::{overview, rows};
pub(crate) use stats::stats;
pub(crate) use status::status;

/// Compares with a file of `tests/golden`; with `BLESS` set, writes it instead.
#[cfg(test)]
pub(crate) fn assert_golden(name: &str, text: &str) {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name);
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(&path, text).expect("a golden file is written");
    }
    let golden = std::fs::read_to_string(&path).expect("a golden file");
    assert!(text == golden, "{name} differs; it should be\n{golden}\nand is\n{text}");
}
