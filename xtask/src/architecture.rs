//! The CPU architectures that packages are made for, and each tool's name for them.

use std::env::consts::ARCH;

use anyhow::{Context as _, Result};
use clap::ValueEnum;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Architecture {
    #[value(name = "x86-64", aliases = ["x86_64", "amd64"])]
    Amd64,
    #[value(alias = "aarch64")]
    Arm64,
}

impl Architecture {
    pub(crate) fn host() -> Result<Self> {
        Self::from_str(ARCH, false).ok().with_context(|| format!("cannot make packages on {ARCH}"))
    }

    pub(crate) fn is_host(self) -> bool {
        self.machine() == ARCH
    }

    /// As `uname -m` and rpm print it.
    pub(crate) fn machine(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64",
            Self::Arm64 => "aarch64",
        }
    }

    pub(crate) fn debian_name(self) -> &'static str {
        match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }

    pub(crate) fn rust_target(self) -> String {
        format!("{}-unknown-linux-gnu", self.machine())
    }

    /// It refuses a binary of another architecture.
    pub(crate) fn strip_program(self) -> &'static str {
        match self {
            _ if self.is_host() => "strip",
            Self::Amd64 => "x86_64-linux-gnu-strip",
            Self::Arm64 => "aarch64-linux-gnu-strip",
        }
    }
}
