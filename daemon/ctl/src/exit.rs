//! The exit codes, in one place; the help is made of this.

use std::fmt::Write;
use std::process::ExitCode;

/// How the command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Exit {
    /// What was asked for is done.
    Fine = 0,
    /// It is not, and the message says why.
    Error = 1,
    /// Quorum was asked for, and there is none.
    NotQuorate = 2,
    /// No daemon answered.
    Unreachable = 3,
    /// The configuration is refused.
    BadConfig = 4,
    /// Not everything runs as it is wanted, or not in time.
    NotAsWanted = 5,
    /// The command line is not understood (EX_USAGE of sysexits.h).
    Usage = 64,
}

impl Exit {
    const ALL: [Self; 7] = [
        Self::Fine,
        Self::Error,
        Self::NotQuorate,
        Self::Unreachable,
        Self::BadConfig,
        Self::NotAsWanted,
        Self::Usage,
    ];

    const fn meaning(self) -> &'static str {
        match self {
            Self::Fine => "success",
            Self::Error => "error; see the message",
            Self::NotQuorate => "no quorum; the output may be out of date",
            Self::Unreachable => "cannot reach the daemon",
            Self::BadConfig => "invalid configuration",
            Self::NotAsWanted => "the cluster is not in the configured state, or its state is unknown",
            Self::Usage => "invalid command line",
        }
    }

    /// The chapter of the help.
    pub(crate) fn chapter() -> String {
        let mut chapter = "Exit codes:".to_owned();
        for exit in Self::ALL {
            // Writing to a string does not fail.
            let _ = write!(chapter, "\n  {:>2}  {}", exit as u8, exit.meaning());
        }
        chapter
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}
