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

/// The address in each dialect's command.
pub(super) const FLOATING_IP: &str = "10.78.0.50";

/// Where and how a writer connects.
#[derive(Clone)]
pub(super) struct Route {
    pub(super) address: String,
    /// A connection is given up after so many seconds.
    pub(super) timeout_s: u32,
    /// Writers that share a table begin far apart.
    pub(super) first_number: u64,
}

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
    fn run(
        &self,
        lab: &Lab,
        address: &str,
        timeout_s: u32,
        statements: &str,
    ) -> Result<std::process::Output> {
        let client: String = self.client.replace(FLOATING_IP, address);
        let script = format!("timeout {timeout_s} {client} <<'EOF'\n{statements}\nEOF");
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
        Self::start_on(lab, dialect, Route { address: FLOATING_IP.to_owned(), timeout_s: 2, first_number: 0 })
    }

    pub(super) fn start_on(lab: &Lab, dialect: Dialect, route: Route) -> Result<Self> {
        let shared = Arc::<Shared>::default();
        let (own, its) = (Lab::open(&lab.spec().name)?, Arc::clone(&shared));
        let thread = thread::spawn(move || {
            for batch in (0..).take_while(|_| !its.is_over.load(Ordering::Relaxed)) {
                let first: u64 = route.first_number + batch * BATCH;
                let statements: String = (first..first + BATCH).map(dialect.write).collect();
                if let Ok(output) = dialect.run(&own, &route.address, route.timeout_s, &statements) {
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
        self.compare(lab)
    }

    /// The same after its last connection has ended, for a writer that no longer reaches the primary.
    pub(super) fn end_and_verify(mut self, lab: &Lab) -> Result<usize> {
        self.end();
        self.compare(lab)
    }

    fn end(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }

    fn compare(&self, lab: &Lab) -> Result<usize> {
        let acknowledged = self.shared.acknowledged().clone();
        let output = self.dialect.run(lab, FLOATING_IP, 30, self.dialect.read)?;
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
        self.end();
    }
}
