//! Copies of the logs of a test's labs. They outlast the labs, so the runner finds a panic also in a test that passes.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::{env, fs};

use anyhow::{Context as _, Result};

use crate::boottime_ns;

/// Names the directory of the copies.
pub const VARIABLE: &str = "RINGBEAT_LAB_LOGS";
const PANIC: &str = "panicked at";
/// Lines of each log that are shown for a failed test.
const TAIL_LINES: usize = 30;

/// A directory with one subdirectory for each lab.
pub struct SavedLogs(pub PathBuf);

impl SavedLogs {
    /// Copies the logs of the lab in this directory.
    pub fn add(&self, lab: &Path) -> Result<()> {
        // A test may build several labs of one name.
        let copies =
            self.0.join(format!("{}-{}", boottime_ns(), lab.file_name().unwrap_or_default().display()));
        fs::create_dir_all(&copies)?;
        for log in entries(&lab.join("log")).iter().filter(|log| log.is_file()) {
            fs::copy(log, copies.join(log.file_name().unwrap_or_default()))
                .with_context(|| format!("cannot copy {}", log.display()))?;
        }
        Ok(())
    }

    /// The first panic, with its message.
    pub fn panic(&self) -> Option<String> {
        self.texts().find_map(|(name, text)| {
            let lines: Vec<&str> = text.lines().skip_while(|line| !line.contains(PANIC)).take(2).collect();
            (!lines.is_empty()).then(|| format!("{name}: {}", lines.join(" ")))
        })
    }

    /// The end of each log, indented.
    pub fn tails(&self) -> String {
        let mut shown = String::new();
        for (name, text) in self.texts().filter(|(_, text)| !text.is_empty()) {
            _ = writeln!(shown, "  {name}:");
            let tail = text.lines().skip(text.lines().count().saturating_sub(TAIL_LINES));
            tail.for_each(|line| _ = writeln!(shown, "    {line}"));
        }
        shown
    }

    fn texts(&self) -> impl Iterator<Item = (String, String)> {
        entries(&self.0).into_iter().flat_map(|lab| entries(&lab)).filter_map(|log| {
            let text = String::from_utf8_lossy(&fs::read(&log).ok()?).into_owned();
            Some((log.file_name()?.display().to_string(), text))
        })
    }
}

/// Copies a lab's logs, if this process belongs to a test.
pub(crate) fn save_for_runner(lab: &Path) -> Result<()> {
    env::var_os(VARIABLE).map_or(Ok(()), |directory| SavedLogs(directory.into()).add(lab))
}

/// Logs a command's panic, which a test that expects the command to fail would miss.
pub(super) fn record_panic(lab: &Path, output: &Output) -> Result<()> {
    for text in [&output.stdout, &output.stderr] {
        if String::from_utf8_lossy(text).contains(PANIC) {
            fs::write(lab.join("log/command.log"), text)?;
        }
    }
    Ok(())
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> =
        fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path()).collect();
    paths.sort();
    paths
}
