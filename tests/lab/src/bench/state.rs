//! How long a change of the desired state takes until it is on the disks, beyond what the disk itself takes.
//!
//! An answer comes once a majority has the change. With one node of three stopped that is everybody, and with one of four, too:
//! what is measured then is the time until both members have it, or all three. It is told with the time of an `fdatasync` of as
//! many bytes on the same disk: by one, and by two and three at once, as the stores of the members do it. Nodes that are machines
//! of their own do not share a disk; those of the lab do.
//!
//! The answer needs a turn of the ring and two wake-ups more than the disks. So for three members both are told: when the author had it,
//! and when the last store's commit had returned, by the stores' own stamps.

use std::fs::File;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::{Client, StoreState};
use serde::Serialize;

use super::machine::{Machine, MachineReport};
use super::ring::in_lab;
use super::{BenchArgs, Quantiles};
use crate::sys::clock::boottime_ns;
use crate::{Lab, LabSpec};

/// A desired state is so long, in bytes.
const STATE_BYTES: usize = 64 * 1024;
/// A change that takes so much longer than the disk is told with its run.
const BEYOND_TOLD_MS: f64 = 5.0;
/// Between two changes: nobody waits for the disks of the one before, as few people make one behind the other.
const PAUSE: Duration = Duration::from_millis(20);
/// A state that is not settled for longer never will be.
const PATIENCE: Duration = Duration::from_secs(20);

/// The result.
#[derive(Debug, Serialize)]
pub(super) struct Measured {
    bytes: usize,
    /// Until a majority of three had it on its disks.
    majority_ms: Quantiles,
    /// Until all members had, one of three being stopped.
    all_ms: Quantiles,
    /// Of those changes: until the last store had it. Two members are no more than two cores can run at once.
    durable_on_two_ms: Quantiles,
    /// As many bytes, written over a file of the same folder and brought to the disk.
    fdatasync_ms: Quantiles,
    /// The same by two at once, until both have.
    both_fdatasync_ms: Quantiles,
    /// The median for all, less that of the disk with two at once.
    beyond_ms: f64,
    /// Until all three members had, one of four being stopped.
    all_three_ms: Quantiles,
    /// As many bytes by three at once, until all have.
    three_fdatasync_ms: Quantiles,
    /// The median for all three, less that of the disk with three at once.
    beyond_of_three_ms: f64,
    /// As `all_three_ms`, with resources instead of comments: each daemon reads and plans them beside it, on the same cores.
    all_three_with_resources_ms: Quantiles,
    /// Of the changes of `all_three_ms`: until the last store had it, without the way back to the author.
    durable_on_three_ms: Quantiles,
    /// The same of those with resources.
    durable_on_three_with_resources_ms: Quantiles,
    /// Of both kinds, the changes that were durable later than 5 ms beyond the median of `three_fdatasync_ms`.
    outliers: Vec<Outlier>,
    /// Changes in each series, 20 ms apart.
    runs: usize,
    machine: MachineReport,
}

#[derive(Debug, Serialize)]
struct Outlier {
    text: &'static str,
    run: usize,
    durable_ms: f64,
    /// The longest stall of the machine in that time.
    stall_ms: Option<f64>,
}

/// From the requests for changes.
struct Took {
    told_ms: Quantiles,
    /// On the stores that were asked.
    durable_ms: Quantiles,
    /// From when until when, for each.
    durable_ns: Vec<(u64, u64)>,
}

impl Took {
    fn outliers(&self, text: &'static str, most_ms: f64, machine: &Machine) -> Vec<Outlier> {
        let each = self.durable_ns.iter().enumerate().map(|(run, &(begun_ns, ended_ns))| Outlier {
            text,
            run,
            durable_ms: (ended_ns - begun_ns) as f64 / 1e6,
            stall_ms: machine.stalled_ms(begun_ns, ended_ns),
        });
        each.filter(|change| change.durable_ms > most_ms).collect()
    }
}

/// Measures it.
pub(super) fn run(args: &BenchArgs, runs: usize) -> Result<Measured> {
    let spec = LabSpec { name: args.name.clone(), profile: args.profile.clone(), ..LabSpec::default() };
    let machine = Machine::start(!args.cold, args.load, args.hogs)?;
    let (majority_ms, two, fdatasync_ms, both_fdatasync_ms) = in_lab(spec.clone(), |lab| {
        let majority_ms = changes(lab, runs, text, &[])?.told_ms;
        lab.node("n3")?.stop(PATIENCE)?;
        Ok((majority_ms, changes(lab, runs, text, &["n1", "n2"])?, disk(lab, runs, 1)?, disk(lab, runs, 2)?))
    })?;
    let (comments, three_fdatasync_ms, with_resources) = in_lab(LabSpec { nodes: 4, ..spec }, |lab| {
        // At the first start a change needs all four.
        settled(&mut Client::connect(&lab.node("n1")?.socket()?)?)?;
        lab.node("n4")?.stop(PATIENCE)?;
        let three = ["n1", "n2", "n3"];
        Ok((changes(lab, runs, text, &three)?, disk(lab, runs, 3)?, changes(lab, runs, resources, &three)?))
    })?;
    let beyond_ms = two.told_ms.p50 - both_fdatasync_ms.p50;
    let beyond_of_three_ms = comments.told_ms.p50 - three_fdatasync_ms.p50;
    let most_ms = three_fdatasync_ms.p50 + BEYOND_TOLD_MS;
    let mut outliers = comments.outliers("comments", most_ms, &machine);
    outliers.extend(with_resources.outliers("resources", most_ms, &machine));
    Ok(Measured {
        outliers,
        bytes: STATE_BYTES,
        majority_ms,
        all_ms: two.told_ms,
        durable_on_two_ms: two.durable_ms,
        fdatasync_ms,
        both_fdatasync_ms,
        beyond_ms,
        all_three_ms: comments.told_ms,
        three_fdatasync_ms,
        beyond_of_three_ms,
        all_three_with_resources_ms: with_resources.told_ms,
        durable_on_three_ms: comments.durable_ms,
        durable_on_three_with_resources_ms: with_resources.durable_ms,
        runs,
        machine: machine.report()?,
    })
}

/// Waits until changes come about, and gives the last version.
fn settled(client: &mut Client) -> Result<Option<String>> {
    let end = Instant::now() + PATIENCE;
    loop {
        let state = client.state(None)?;
        if state.standing == StoreState::Settled {
            return Ok(state.version);
        }
        ensure!(Instant::now() < end, "the state is {} after {PATIENCE:?}", state.standing);
        thread::sleep(Duration::from_millis(5));
    }
}

/// So many changes of all of the state, one after the other. Each is on these `stores` by the time that it is told.
fn changes(lab: &Lab, runs: usize, text: fn(usize) -> String, stores: &[&str]) -> Result<Took> {
    let connect = |name: &str| -> Result<Client> { Ok(Client::connect(&lab.node(name)?.socket()?)?) };
    let mut client = connect("n1")?;
    let mut stores = stores.iter().map(|name| connect(name)).collect::<Result<Vec<_>>>()?;
    let mut version = settled(&mut client)?;
    let (mut told_ms, mut durable_ns) = (Vec::new(), Vec::new());
    let mut told_ns = boottime_ns();
    for run in 0..runs {
        let text = text(run);
        thread::sleep(PAUSE.saturating_sub(Duration::from_nanos(boottime_ns() - told_ns)));
        let begun_ns = boottime_ns();
        version = Some(client.propose(version.as_deref(), "bench", "another text", &text)?.version);
        told_ns = boottime_ns();
        let mut last_ns = begun_ns;
        for store in &mut stores {
            let written_ns = store.state(None)?.durable_ns.filter(|at_ns| *at_ns > begun_ns);
            last_ns = last_ns.max(written_ns.context("a change was told that a store does not have")?);
        }
        told_ms.push((told_ns - begun_ns) as f64 / 1e6);
        durable_ns.push((begun_ns, last_ns));
    }
    let durable_ms = durable_ns.iter().map(|(begun_ns, last_ns)| (last_ns - begun_ns) as f64 / 1e6).collect();
    Ok(Took { told_ms: Quantiles::of(told_ms), durable_ms: Quantiles::of(durable_ms), durable_ns })
}

/// Comments that have nothing in common with those of another run.
pub fn text(run: usize) -> String {
    let lines = (0..)
        .map(|line: u64| format!("# {:016x}\n", (line + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ run as u64));
    let mut text = lines.take(STATE_BYTES / 19).collect::<String>();
    text.extend(std::iter::repeat_n('\n', STATE_BYTES - text.len()));
    text
}

/// As many bytes of services that are not to run, each with another command than in the run before. Names and commands have noise in
/// them: with counters alone the text would be packed far better than anybody's.
pub fn resources(run: usize) -> String {
    let noise = |of: [usize; 3]| BuildHasherDefault::<DefaultHasher>::default().hash_one(of);
    let one = |number: usize| {
        let (name, word) = (noise([0, number, 0]) >> 16, noise([1, number, run]));
        format!(
            "[[resource]]\nname = \"r{name:012x}\"\nkind = \"service\"\nmeta = {{ target_role = \"stopped\" }}\n\
             parameters = {{ command = [\"/bin/echo\", \"{word:016x}\"] }}\n"
        )
    };
    (0..STATE_BYTES / one(0).len()).map(one).collect()
}

/// How long so many files take at once, again and again: from the first write to the last return, without the making of threads.
fn disk(lab: &Lab, runs: usize, files: usize) -> Result<Quantiles> {
    let bytes = text(0).into_bytes();
    let make = |number: usize| -> Result<File> {
        let path = lab.dir().join(format!("fdatasync{number}"));
        let mut file = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        Ok(file)
    };
    let files = (0..files).map(make).collect::<Result<Vec<_>>>()?;
    let write = |file: &File| -> Result<[u64; 2]> {
        let begun_ns = boottime_ns();
        file.write_all_at(&bytes, 0)?;
        file.sync_data()?;
        Ok([begun_ns, boottime_ns()])
    };
    let took_ms = (0..runs).map(|_| {
        thread::sleep(PAUSE);
        thread::scope(|scope| {
            let writers: Vec<_> = files.iter().map(|file| scope.spawn(move || write(file))).collect();
            let (mut first_ns, mut last_ns) = (u64::MAX, 0);
            for writer in writers {
                let [begun_ns, ended_ns] = writer.join().ok().context("a writer has died")??;
                (first_ns, last_ns) = (first_ns.min(begun_ns), last_ns.max(ended_ns));
            }
            Ok(last_ns.saturating_sub(first_ns) as f64 / 1e6)
        })
    });
    Ok(Quantiles::of(took_ms.collect::<Result<Vec<_>>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packing_is_not_flattered() {
        let packed =
            |text: String| ringbeat_cluster::state::Entry::packed(text.as_bytes()).map(|it| it.len());
        assert_eq!(packed(text(3)), None);
        let bytes = packed(resources(3)).expect("resources shrink");
        assert!((STATE_BYTES / 5..STATE_BYTES / 3).contains(&bytes), "{bytes}");
    }

    #[test]
    fn texts_are_as_long_as_they_say_and_differ() {
        assert_eq!(text(3).len(), STATE_BYTES);
        let same = text(3)
            .lines()
            .zip(text(4).lines())
            .filter(|(one, other)| one == other && !one.is_empty())
            .count();
        assert_eq!(same, 0);
    }
}
