//! What the rule of quorum has to outlive this daemon, in the state folder: the most votes that were ever expected here
//! (`expected_votes_tracking`), and how this node stood under the view that it installed last, for a planned hand-over.
//!
//! ```text
//! most 7
//! view 17 expected 5 quorate complete
//! ```
//! It is written as it changes, by the thread that writes, and only under a rule that has a memory: a plain majority
//! has none.

use std::io;
use std::path::{Path, PathBuf};

use ringbeat_cluster::quorum::{Rule, Said, Standing};
use thiserror::Error;

use crate::disk::persist::StateFile;
use crate::disk::reserve::Reserve;

const HEAD: &str = "# The most votes ever expected here, and how this node stood under its last view.\n";

/// Why the rule cannot go by what former daemons knew.
#[derive(Debug, Error)]
pub enum StandingError {
    /// The file is not usable.
    #[error("{path}: {source}")]
    Disk {
        /// Which.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The file holds something else.
    #[error(
        "{path} is damaged: expected votes and a quorum state, found {found:?}; copy it from another node, \
         or remove it, which may lower the expected votes"
    )]
    Spoiled {
        /// Which.
        path: PathBuf,
        /// What it holds, its beginning.
        found: String,
    },
}

/// What is kept, and its file.
#[derive(Debug)]
pub struct KeptStanding {
    path: PathBuf,
    is_wanted: bool,
    kept: Kept,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Kept {
    most: u32,
    epoch: u64,
    standing: Standing,
}

impl KeptStanding {
    /// Reads what former daemons knew, if one of the rules goes by it: while they change there are two.
    pub fn open<'a>(state: &Path, rules: impl IntoIterator<Item = &'a Rule>) -> Result<Self, StandingError> {
        let path = state.join("quorum");
        let is_wanted = rules.into_iter().any(|rule| *rule != Rule::default());
        let kept = match StateFile::durable(&path).read() {
            Ok(Some(text)) if is_wanted => parse(&text).ok_or_else(|| StandingError::Spoiled {
                path: path.clone(),
                found: text.chars().take(40).collect(),
            })?,
            Err(source) => return Err(StandingError::Disk { path, source }),
            _ => Kept::default(),
        };
        Ok(Self { path, is_wanted, kept })
    }

    /// A reload has brought another rule.
    pub fn add_rule(&mut self, rule: &Rule) {
        self.is_wanted |= *rule != Rule::default();
    }

    /// The most votes that were ever expected here; 0 if that is not known.
    pub const fn most(&self) -> u32 {
        self.kept.most
    }

    /// How this node stood under the view of this epoch, if that is the one that is known.
    pub fn under(&self, epoch: u64) -> Option<Standing> {
        (epoch != 0 && self.kept.epoch == epoch).then_some(self.kept.standing)
    }

    /// More votes are expected than ever.
    pub fn track(&mut self, most: u32, reserve: &Reserve) {
        self.keep(Kept { most, ..self.kept }, reserve);
    }

    /// This node stands so now.
    pub fn stand(&mut self, said: &Said, reserve: &Reserve) {
        self.keep(Kept { epoch: said.epoch, standing: said.standing, ..self.kept }, reserve);
    }

    fn keep(&mut self, kept: Kept, reserve: &Reserve) {
        if self.is_wanted && self.kept != kept {
            self.kept = kept;
            reserve.write(self.path.clone(), text(&kept));
        }
    }
}

fn text(kept: &Kept) -> String {
    let Kept { most, epoch, standing: Standing { expected, quorate, complete } } = kept;
    let (quorate, complete) =
        (if *quorate { " quorate" } else { "" }, if *complete { " complete" } else { "" });
    format!("{HEAD}most {most}\nview {epoch} expected {expected}{quorate}{complete}\n")
}

fn parse(text: &str) -> Option<Kept> {
    let mut lines = text.strip_suffix('\n')?.lines().filter(|line| !line.starts_with('#'));
    let most = lines.next()?.strip_prefix("most ")?.parse().ok()?;
    let (epoch, rest) = lines.next()?.strip_prefix("view ")?.split_once(" expected ")?;
    let mut words = rest.split(' ');
    let expected = words.next()?.parse().ok()?;
    let flags: Vec<&str> = words.collect();
    let (quorate, complete) = (flags.contains(&"quorate"), flags.contains(&"complete"));
    let kept = Kept { most, epoch: epoch.parse().ok()?, standing: Standing { expected, quorate, complete } };
    // Nothing but what is written: a word that is not known may have meant something.
    (lines.next().is_none() && self::text(&kept).ends_with(&format!("expected {rest}\n"))).then_some(kept)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn what_is_written_is_read(
            (most, epoch, expected) in any::<(u32, u64, u32)>(),
            (quorate, complete) in any::<(bool, bool)>(),
        ) {
            let kept = Kept { most, epoch, standing: Standing { expected, quorate, complete } };
            prop_assert_eq!(parse(&text(&kept)), Some(kept));
        }

        #[test]
        fn no_text_makes_it_panic(noise in "\\PC{0,60}", lines in "(most [0-9]{0,11}\n)?view [0-9]{0,3} expected [0-9 a-z]{0,20}\n") {
            let _ = (parse(&noise), parse(&lines));
        }
    }

    #[test]
    fn a_spoiled_file_is_refused_under_a_rule_that_needs_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let rule = Rule { expected_votes_tracking: true, ..Rule::default() };
        let open = |rule: &Rule| KeptStanding::open(folder.path(), [rule]);
        assert_eq!(open(&rule).expect("new").most(), 0);
        for spoiled in ["", "most 7\n", "most 7\nview 3 expected 5 quorat\n", "most 7\nview 3 expected 5"] {
            fs::write(folder.path().join("quorum"), spoiled).expect("written");
            assert!(matches!(open(&rule), Err(StandingError::Spoiled { .. })), "{spoiled:?}");
            assert!(open(&Rule::default()).is_ok());
        }
        fs::write(folder.path().join("quorum"), "most 7\nview 3 expected 5 complete\n").expect("written");
        let kept = open(&rule).expect("good");
        assert_eq!((kept.most(), kept.under(4)), (7, None));
        assert_eq!(kept.under(3), Some(Standing { expected: 5, quorate: false, complete: true }));
    }
}
