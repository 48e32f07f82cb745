//! The `ok` and `FAIL` lines, and the closing line that counts them.

use std::time::Instant;

use anyhow::Result;

/// The results of a run.
#[derive(Debug)]
pub(crate) struct TestReport {
    passed: usize,
    failed: Vec<String>,
    /// When the last result was printed.
    since: Instant,
}

impl TestReport {
    pub(crate) fn new() -> Self {
        Self { passed: 0, failed: Vec::new(), since: Instant::now() }
    }

    /// Prints one result with the seconds since the last one. Returns whether it passed.
    pub(crate) fn record(&mut self, name: &str, result: Result<()>) -> bool {
        let seconds = self.since.elapsed().as_secs();
        self.since = Instant::now();
        match &result {
            Ok(()) => {
                println!("ok    {name} ({seconds} s)");
                self.passed += 1;
            }
            Err(error) => {
                println!("FAIL  {name} ({seconds} s)");
                format!("{error:#}").lines().for_each(|line| println!("        {line}"));
                self.failed.push(name.to_owned());
            }
        }
        result.is_ok()
    }

    /// Prints the closing line. Returns whether all passed.
    pub(crate) fn finish(self) -> bool {
        self.failed.iter().for_each(|name| println!("failed: {name}"));
        println!("{} passed, {} failed", self.passed, self.failed.len());
        self.failed.is_empty()
    }
}
