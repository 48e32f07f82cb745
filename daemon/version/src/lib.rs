//! The release and the commit of this build.
//!
//! Only the two executables' crates depend on this one, because every commit compiles its dependents again.
#![forbid(unsafe_code)]

/// The release, such as `0.3.0`.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");
/// The first digits of the commit, or `unknown`. Uncommitted changes are not shown.
pub const COMMIT: &str = env!("RINGBEAT_BUILT_COMMIT");
/// Both, as `--version` prints them.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("RINGBEAT_BUILT_COMMIT"), ")");
