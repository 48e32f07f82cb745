//! The Debian release and the architecture of a guest.

/// The name for `--kernel` that gives n1 an arm64 kernel, and the other guests 6.1 on x86-64.
pub(crate) const MIXED: &str = "mixed";

/// The part of Debian's archive that a guest's kernel and root file system come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GuestPlatform {
    /// Debian 12 on x86-64, like the host.
    Debian12,
    /// Debian 11 on x86-64.
    Debian11,
    /// Debian 12 on arm64.
    Arm64,
    /// Debian 13 on x86-64. It has no guests: nodes of the lab boot its root file system.
    Debian13,
}

impl GuestPlatform {
    pub(crate) fn of_kernel(name: &str) -> Self {
        match name {
            "5.10" => Self::Debian11,
            "arm64" => Self::Arm64,
            _ => Self::Debian12,
        }
    }

    pub(crate) fn suite(self) -> &'static str {
        match self {
            Self::Debian11 => "bullseye",
            Self::Debian12 | Self::Arm64 => "bookworm",
            Self::Debian13 => "trixie",
        }
    }

    pub(crate) fn architecture(self) -> &'static str {
        if self == Self::Arm64 { "arm64" } else { "amd64" }
    }

    /// The name of this platform's version of a cache entry.
    pub(crate) fn entry_name(self, name: &str) -> String {
        match self {
            Self::Debian12 => name.to_owned(),
            _ => format!("{name}-{}-{}", self.suite(), self.architecture()),
        }
    }
}
