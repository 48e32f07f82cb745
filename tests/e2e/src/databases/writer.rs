//! A client that keeps writing numbers through the floating IP, and remembers which ones were acknowledged.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::{Result, ensure};
use ringbeat_lab::Lab;

use crate::{
    Broken,
    support::{expect::wait_for, resources::SERVER},
};

/// Numbers written over one connection.
const BATCH: u64 = 50;
/// Between two connections.
const PAUSE: Duration = Duration::from_millis(20);

/// How to talk to one kind of database.
#[derive(Clone, Copy)]
pub(super) struct Dialect {
    /// A shell command that runs the statements on its standard input, and ends at the first error.
    pub(super) client: &'static str,
    /// Statements that write a number, and then print it if the write was acknowledged.
    pub(super) write: fn(u64) -> String,
    /// The acknowledged numbers in the client's output.
    pub(super) acknowledged: fn(&str) -> Vec<u64>,
    /// A statement that prints all numbers.
    pub(super) read: &'static str,
}

impl Dialect {
    fn run(&self, lab: &Lab, timeout_s: u32, statements: &str) -> Result<std::process::Output> {
        let script = format!("timeout {timeout_s} {} <<'EOF'\n{statements}\nEOF", self.client);
        lab.client().output("sh", &["-c", &script])
    }
}

/// The lines that are a number.
pub(super) fn numbers(output: &str) -> Vec<u64> {
    output.lines().filter_map(|line| line.parse().ok()).collect()
}

#[derive(Default)]
struct Shared {
    acknowledged: Mutex<Vec<u64>>,
    is_over: AtomicBool,
}

impl Shared {
    fn acknowledged(&self) -> MutexGuard<'_, Vec<u64>> {
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct Writer {
    dialect: Dialect,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    /// Returns once writes are acknowledged.
    pub(super) fn start(lab: &Lab, dialect: Dialect) -> Result<Self> {
        let shared = Arc::<Shared>::default();
        let (own, its) = (Lab::open(&lab.spec().name)?, Arc::clone(&shared));
        let thread = thread::spawn(move || {
            for batch in (0..).take_while(|_| !its.is_over.load(Ordering::Relaxed)) {
                let statements: String = (batch * BATCH..(batch + 1) * BATCH).map(dialect.write).collect();
                if let Ok(output) = dialect.run(&own, 2, &statements) {
                    its.acknowledged()
                        .extend((dialect.acknowledged)(&String::from_utf8_lossy(&output.stdout)));
                }
                thread::sleep(PAUSE);
            }
        });
        let writer = Self { dialect, shared, thread: Some(thread) };
        writer.resumes()?;
        Ok(writer)
    }

    /// Waits for writes over a connection that was opened after this call.
    pub(super) fn resumes(&self) -> Result<()> {
        let wanted = self.shared.acknowledged().len() + BATCH as usize;
        wait_for(SERVER, "writes are acknowledged", || Ok(self.shared.acknowledged().len() > wanted))
    }

    /// Checks that the database has every acknowledged write, and returns their number.
    pub(super) fn verify(&self, lab: &Lab) -> Result<usize> {
        self.resumes()?;
        let acknowledged = self.shared.acknowledged().clone();
        let output = self.dialect.run(lab, 30, self.dialect.read)?;
        ensure!(
            output.status.success(),
            "{}: {}",
            self.dialect.read,
            String::from_utf8_lossy(&output.stderr)
        );
        let stored: BTreeSet<u64> = numbers(&String::from_utf8_lossy(&output.stdout)).into_iter().collect();
        let lost: Vec<&u64> = acknowledged.iter().filter(|number| !stored.contains(number)).collect();
        ensure!(
            lost.is_empty(),
            Broken(format!("acknowledged, and lost: {lost:?} of {}", acknowledged.len()))
        );
        Ok(acknowledged.len())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
