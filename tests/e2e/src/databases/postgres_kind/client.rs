//! A client that writes through the floating IP without a pause, and knows for how long it could not.

use std::{
    collections::HashSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use postgres::{Client, Config, NoTls};
use ringbeat_lab::Lab;

use crate::{
    Broken,
    databases::writer::FLOATING_IP,
    support::{expect::wait_for, resources::SERVER},
};

/// A lost SYN must not cost TCP's second.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(20);
const PAUSE: Duration = Duration::from_millis(2);

#[derive(Default)]
struct WriteLog {
    /// Each number, and when it was acknowledged.
    writes: Vec<(i64, Instant)>,
    is_over: bool,
}

pub(super) struct TimedClient(Arc<Mutex<WriteLog>>);

fn lock(log: &Mutex<WriteLog>) -> MutexGuard<'_, WriteLog> {
    log.lock().unwrap_or_else(PoisonError::into_inner)
}

/// In the client's network namespace.
fn connect() -> Result<Client> {
    let mut config = Config::new();
    config.host(FLOATING_IP).user("postgres").password("secret").connect_timeout(CONNECT_TIMEOUT);
    Ok(config
        .keepalives_idle(Duration::from_secs(1))
        .keepalives_interval(Duration::from_secs(1))
        .connect(NoTls)?)
}

fn write_until_error(log: &Mutex<WriteLog>, number: &mut i64) -> Result<()> {
    let mut client: Client = connect()?;
    while !lock(log).is_over {
        *number += 1;
        client.batch_execute(&format!("INSERT INTO written VALUES ({number})"))?;
        lock(log).writes.push((*number, Instant::now()));
        thread::sleep(PAUSE);
    }
    Ok(())
}

impl TimedClient {
    /// Returns once writes are acknowledged.
    pub(super) fn start(lab: &Lab) -> Result<Self> {
        let (log, own) = (Arc::<Mutex<WriteLog>>::default(), Lab::open(&lab.spec().name)?);
        let client = Self(Arc::clone(&log));
        thread::spawn(move || {
            own.client().in_network(|| {
                let mut number: i64 = 0;
                while write_until_error(&log, &mut number).is_err() && !lock(&log).is_over {
                    thread::sleep(PAUSE);
                }
            })
        });
        client.resumes()?;
        Ok(client)
    }

    /// Waits for writes that are sent after this call.
    pub(super) fn resumes(&self) -> Result<()> {
        let wanted: usize = lock(&self.0).writes.len() + 10;
        wait_for(SERVER, "writes are acknowledged", || Ok(lock(&self.0).writes.len() > wanted))
    }

    /// The longest time between two acknowledgements since then.
    pub(super) fn longest_gap(&self, since: Instant) -> Duration {
        let log = lock(&self.0);
        log.writes
            .windows(2)
            .filter(|pair| pair[1].1 > since)
            .map(|pair| pair[1].1 - pair[0].1)
            .max()
            .unwrap_or_default()
    }

    /// Checks that the primary has every acknowledged write, and returns their number.
    pub(super) fn verify(&self, lab: &Lab) -> Result<usize> {
        self.resumes()?;
        let written: Vec<i64> = lock(&self.0).writes.iter().map(|(number, _)| *number).collect();
        let read = || -> Result<HashSet<i64>> {
            Ok(connect()?.query("SELECT number FROM written", &[])?.iter().map(|row| row.get(0)).collect())
        };
        // A busy machine can miss the short timeout of a connection.
        let stored: HashSet<i64> =
            lab.client().in_network(|| (0..20).find_map(|_| read().ok()).map_or_else(read, Ok))??;
        let lost: Vec<&i64> = written.iter().filter(|number| !stored.contains(number)).collect();
        ensure!(lost.is_empty(), Broken(format!("acknowledged, and lost: {lost:?} of {}", written.len())));
        Ok(written.len())
    }
}

impl Drop for TimedClient {
    /// A thread that waits for a reply ends with the lab.
    fn drop(&mut self) {
        lock(&self.0).is_over = true;
    }
}
