//! `track_file`: a check that fails while the file holds a number other than 0.

use ringbeat_policy::desired::Track;

use super::Reader;
use crate::error::ImportError;
use crate::keepalived::model::Tracked;
use crate::keepalived::syntax::Statement;

/// As strtol(3) reads it. A missing file, or one without a number, counts as 0.
const IS_ZERO: &str = r#"! grep -qszE '^[[:space:]]*[-+]?(0[xX]0*[1-9a-fA-F]|0+[1-7]|[1-9])' -- "$0""#;
/// keepalived follows inotify.
const INTERVAL_MS: u64 = 500;
const TIMEOUT_MS: u64 = 10_000;

impl Reader<'_> {
    pub(super) fn file(&mut self, section: &Statement) -> Result<(), ImportError> {
        let (name, interval_ms, timeout_ms) =
            (section.argument()?.to_owned(), Some(INTERVAL_MS), Some(TIMEOUT_MS));
        let mut file = Tracked {
            weight: 1,
            ..Tracked::new(&section.at, Track { name, interval_ms, timeout_ms, ..Track::default() })
        };
        for line in &section.block {
            match line.keyword() {
                "file" if file.track.command.is_empty() => {
                    file.track.command =
                        ["/bin/sh", "-c", IS_ZERO, line.argument()?].map(str::to_owned).into();
                }
                "file" => self.ignore(&line.at, "file", "only the first one counts"),
                "weight" => _ = self.weight(&mut file, &line.words, &line.at),
                "init_file" if line.words[1..].iter().all(|it| it == "0") => {}
                "init_file" => {
                    self.lost(&line.at, "init_file", "the file is not written at a start; use tmpfiles.d(5)")
                }
                _ => self.list(line)?,
            }
        }
        self.define("track_file", section, file);
        Ok(())
    }

    /// keepalived multiplies the weight by the number. A track has only two results.
    pub(super) fn weigh_file(&mut self, file: Tracked) -> Tracked {
        if file.weight == 0 {
            return file;
        }
        let text = format!(
            "any number other than 0 in {} now changes the priority by {}",
            file.track.name,
            file.delta()
        );
        self.lost(&file.at, "track_file", text);
        Tracked { weight: -file.weight.abs(), is_reversed: file.delta() > 0, ..file }
    }
}
