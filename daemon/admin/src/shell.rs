//! Words of shell commands.

/// A text as one shell word.
pub fn quoted(text: &str) -> String {
    // Only a NUL could be refused.
    shlex::Quoter::new().allow_nul(true).quote(text).unwrap_or_default().into_owned()
}
