//! How long a change of the desired state takes until it is on the disks, beyond what the disk itself takes.
//!
//! An answer comes once a majority has the change. With one node of three stopped that is everybody, and with one of four, too:
//! what is measured then is the time until both members have it, or all three. It is told with the time of an `fdatasync` of as
//! many bytes on the same disk: by one, and by two and three at once, as the stores of the members do it. Nodes that are machines
//! of their own do not share a disk; those of the lab do.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::Client;
use serde::Serialize;

use super::machine::{Machine, MachineReport};
use super::ring::in_lab;
use super::{BenchArgs, Quantiles};
use crate::{Lab, LabSpec};

/// A desired state is so long, in bytes.
const STATE_BYTES: usize = 64 * 1024;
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
    runs: usize,
    machine: MachineReport,
}

/// Measures it.
pub(super) fn run(args: &BenchArgs, runs: usize) -> Result<Measured> {
    let spec = LabSpec { name: args.name.clone(), profile: args.profile.clone(), ..LabSpec::default() };
    let machine = Machine::start(!args.cold, args.load, args.hogs)?;
    let (majority_ms, all_ms, fdatasync_ms, both_fdatasync_ms) = in_lab(spec.clone(), |lab| {
        let majority_ms = changes(lab, runs, text)?;
        lab.node("n3")?.stop(PATIENCE)?;
        Ok((majority_ms, changes(lab, runs, text)?, disk(lab, runs, 1)?, disk(lab, runs, 2)?))
    })?;
    let (all_three_ms, three_fdatasync_ms, all_three_with_resources_ms) =
        in_lab(LabSpec { nodes: 4, ..spec }, |lab| {
            // At the first start a change needs all four.
            settled(&mut Client::connect(&lab.node("n1")?.socket()?)?)?;
            lab.node("n4")?.stop(PATIENCE)?;
            Ok((changes(lab, runs, text)?, disk(lab, runs, 3)?, changes(lab, runs, resources)?))
        })?;
    let beyond_ms = all_ms.p50 - both_fdatasync_ms.p50;
    let beyond_of_three_ms = all_three_ms.p50 - three_fdatasync_ms.p50;
    Ok(Measured {
        bytes: STATE_BYTES,
        majority_ms,
        all_ms,
        fdatasync_ms,
        both_fdatasync_ms,
        beyond_ms,
        all_three_ms,
        three_fdatasync_ms,
        beyond_of_three_ms,
        all_three_with_resources_ms,
        runs,
        machine: machine.report()?,
    })
}

/// Waits until changes come about, and gives the last version.
fn settled(client: &mut Client) -> Result<Option<String>> {
    let end = Instant::now() + PATIENCE;
    loop {
        let state = client.state(None)?;
        if state.standing == "settled" {
            return Ok(state.version);
        }
        ensure!(Instant::now() < end, "the state is {} after {PATIENCE:?}", state.standing);
        thread::sleep(Duration::from_millis(5));
    }
}

/// So many changes of all of the state, one after the other, each until it was told.
fn changes(lab: &Lab, runs: usize, text: fn(usize) -> String) -> Result<Quantiles> {
    let mut client = Client::connect(&lab.node("n1")?.socket()?)?;
    let mut version = settled(&mut client)?;
    let mut took_ms = Vec::with_capacity(runs);
    for run in 0..runs {
        let text = text(run);
        thread::sleep(PAUSE);
        let begun = Instant::now();
        let told = client.propose(version.as_deref(), "bench", "another text", &text)?;
        took_ms.push(begun.elapsed().as_secs_f64() * 1e3);
        version = Some(told.version);
    }
    Ok(Quantiles::of(took_ms))
}

/// Comments that have nothing in common with those of another run.
fn text(run: usize) -> String {
    let lines = (0..)
        .map(|line: u64| format!("# {:016x}\n", (line + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ run as u64));
    let mut text = lines.take(STATE_BYTES / 19).collect::<String>();
    text.extend(std::iter::repeat_n('\n', STATE_BYTES - text.len()));
    text
}

/// As many bytes of services that are not to run, each with another command than in the run before.
pub(crate) fn resources(run: usize) -> String {
    let one = |number: usize| {
        format!(
            "[[resource]]\nname = \"r{number:04}\"\nkind = \"service\"\nmeta = {{ target_role = \"stopped\" }}\n\
             parameters = {{ command = [\"/bin/sleep\", \"{run:08}\"] }}\n"
        )
    };
    (0..STATE_BYTES / one(0).len()).map(one).collect()
}

/// How long so many files take at once, again and again.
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
    let write = |file: &File| file.write_all_at(&bytes, 0).and_then(|()| file.sync_data());
    let took_ms = (0..runs).map(|_| {
        thread::sleep(PAUSE);
        let begun = Instant::now();
        thread::scope(|scope| {
            let writers: Vec<_> = files.iter().map(|file| scope.spawn(move || write(file))).collect();
            writers.into_iter().try_for_each(|writer| {
                writer.join().unwrap_or_else(|_| Err(std::io::Error::other("a writer has died")))
            })
        })?;
        Ok(begun.elapsed().as_secs_f64() * 1e3)
    });
    Ok(Quantiles::of(took_ms.collect::<Result<Vec<_>>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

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
