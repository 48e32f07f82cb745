//! The report of a benchmark: its options, and the files that it reads and writes.

mod cumulative;
mod document;
mod html;
mod series;
mod summary;
pub(super) mod svg;

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use ringbeat_config::text::{DecodedText, read_bounded};
use serde::Serialize;

pub(super) use self::document::{Document, Grid};
pub(super) use self::series::Series;
pub(super) use self::summary::{Conclusion, HostWatch, Summary};
use super::refusal;
use crate::failure::Failure;
use crate::output::Output;
use crate::table::one_line;

/// The largest result that can be compared.
const SAVED_BYTES_MAX: usize = 256 << 20;

#[derive(Debug, Args)]
pub(super) struct ReportOptions {
    /// Also write a report with plots to this file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Also write the report as Markdown
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
    /// Also write each run as CSV
    #[arg(long, value_name = "FILE")]
    csv: Option<PathBuf>,
    /// Also write the result as JSON, for a later --compare
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Show the JSON of an earlier `bench` or `probe` beside this one; may be repeated
    #[arg(long, value_name = "FILE")]
    compare: Vec<PathBuf>,
}

impl ReportOptions {
    /// Fails before the benchmark, not after it. Returns the series to compare with.
    pub(super) fn prepare(&self) -> Result<Vec<Series>, Failure> {
        let paths: Vec<&PathBuf> =
            [&self.html, &self.markdown, &self.csv, &self.json].into_iter().flatten().collect();
        for (position, path) in paths.iter().enumerate() {
            if paths[..position].contains(path) {
                return Err(refusal(
                    format!("{} is named for two formats", shown(path)),
                    "give each its own file",
                ));
            }
            check_writable(path).map_err(|error| unwritable(path, &error))?;
        }
        let earlier: Vec<Vec<Series>> =
            self.compare.iter().map(|path| read(path)).collect::<Result<_, _>>()?;
        Ok(earlier.concat())
    }

    /// Each file is written even if another one cannot be, or the reader of the standard output has gone.
    pub(super) fn publish(
        &self,
        output: Output,
        result: &impl Serialize,
        document: &Document,
    ) -> Result<(), Failure> {
        let printed: Result<(), Failure> = output.value(result, |_, screen| document.text(screen));
        let write = |path: &Option<PathBuf>, text: &dyn Fn() -> String| {
            path.as_ref()
                .map_or(Ok(()), |path| fs::write(path, text()).map_err(|error| unwritable(path, &error)))
        };
        let written = [
            write(&self.html, &|| document.html()),
            write(&self.markdown, &|| document.markdown()),
            write(&self.csv, &|| document.csv()),
            write(&self.json, &|| serde_json::to_string_pretty(result).unwrap_or_default() + "\n"),
        ];
        written.into_iter().chain([printed]).collect()
    }
}

fn shown(path: &Path) -> String {
    one_line(&path.to_string_lossy())
}

/// A file that exists keeps its content, and none is left behind.
fn check_writable(path: &Path) -> io::Result<()> {
    match OpenOptions::new().write(true).create_new(true).open(path) {
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            OpenOptions::new().append(true).open(path).map(drop)
        }
        Err(error) => Err(error),
    }
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    refusal(
        format!("cannot write {}: {error}", shown(path)),
        "name a file in a directory that exists and is writable",
    )
}

fn read(path: &Path) -> Result<Vec<Series>, Failure> {
    let read = File::open(path).and_then(|file| read_bounded(file, SAVED_BYTES_MAX));
    let label: String = one_line(&path.file_stem().unwrap_or_default().to_string_lossy());
    read.map_err(|error| error.to_string())
        .and_then(|bytes| Series::parse(&DecodedText::new(&bytes).text, &label))
        .map_err(|why| {
            refusal(
                format!("cannot compare with {}: {}", shown(path), one_line(&why)),
                "give --compare a file from `ringbeat bench --json FILE` or `ringbeat probe ADDRESS -o json`",
            )
        })
}

#[cfg(test)]
pub(super) mod tests {
    use ringbeat_admin::measure::{HostFacts, LinkFacts};

    use super::Document;
    use super::summary::HostReport;
    use crate::render::assert_golden;
    use crate::table::Screen;

    pub(in crate::bench) fn hosts() -> Vec<HostReport> {
        let host = |(node, stalls): (&str, u64)| {
            let [interface, driver, hook] = ["hb0", "ixgbe", "native"].map(str::to_owned);
            let links =
                vec![LinkFacts { link: 0, interface, driver, hook, interval_ms: 5.0, timeout_ms: 20.0 }];
            let [release, kernel] = ["0.5.0 (1234abcd)", "6.12.9-amd64"].map(str::to_owned);
            let facts = HostFacts {
                release,
                kernel,
                cpus: 8,
                load: 0.4,
                stall_max_ms: 1.25 * stalls as f64,
                stalls,
                links,
            };
            HostReport { node: node.to_owned(), facts }
        };
        [("n1", 0), ("n2", 2), ("n3", 1)].map(host).into()
    }

    pub(in crate::bench) fn assert_goldens(name: &str, document: &Document) {
        let text = document.text(Screen { columns: Some(80), ..Screen::PIPE });
        assert!(text.is_ascii() && text.lines().all(|line| line.len() <= 80), "{text}");
        assert_golden(&format!("{name}.txt"), &text);
        assert_golden(&format!("{name}.md.txt"), &document.markdown());
        assert_golden(&format!("{name}.csv"), &document.csv());
    }
}
