//! The error for which no test is run again.

/// The error of a test that has seen a promise broken that nothing excuses: two holders, a message or a change lost, a
/// start before its fencing. Any other failure is repeated if the machine stalled during the test.
#[derive(Debug)]
pub struct Broken(pub String);

impl std::fmt::Display for Broken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a promise is broken: {}", self.0)
    }
}

impl std::error::Error for Broken {}

/// A later error, such as a cluster that does not settle, must not hide the violations that were counted before it.
pub(crate) fn after_violations(count: usize, error: anyhow::Error) -> anyhow::Error {
    if count == 0 { error } else { Broken(format!("{count} violations, and then: {error:#}")).into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_after_a_violation_is_never_retried() {
        let after = |count| after_violations(count, anyhow::anyhow!("a timeout")).context("run 2");
        assert!(after(1).is::<Broken>() && !after(0).is::<Broken>());
    }
}
