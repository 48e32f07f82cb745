//! A store on disks that fill up and that can only be read: file systems of the test's own, in a mount namespace.
//!
//! Needs root, `unshare` and `mount`. Without them it says so, and fails where CI demands the run.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use ringbeat_cluster::limits::{STATE_HISTORY_MAX, STATE_VALUE_MAX};
use ringbeat_cluster::state::{Change, Entry, Origin, Place, Record};
use ringbeat_common::view::View;
use ringbeat_core::node::state_files::{DurableFile, WITNESS_STORE_BYTES};
use ringbeat_store::{Store, StoreError};

/// The most time for anything.
const PATIENCE: Duration = Duration::from_secs(20);

/// Runs the calling test in a mount namespace of its own; true in there.
fn inside() -> bool {
    ringbeat_test_support::in_namespaces(&["--mount", "--propagation", "private"])
}

/// Mounts a file system in memory, or changes one that is there.
fn mount(folder: &Path, options: &str) {
    let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", options, "state"]).arg(folder).status();
    assert!(mounted.expect("mount runs").success(), "cannot mount with {options}: Operation not permitted?");
}

/// So many megabytes.
fn record(size: u64) -> Record {
    let place = |index| Place { view: View::new(7, 1, 3, 5, 1), index };
    let entry = |index| {
        let from = if index == 1 { Place::NONE } else { place(index - 1) };
        let change = Change { from, value: vec![index as u8; 1_000_000].into(), ..Change::default() };
        Arc::new(Entry { version: place(index), origin: Origin::default(), change })
    };
    Record { place: place(size), history: (1..=size).map(entry).collect(), ..Record::default() }
}

fn open(folder: &Path) -> Result<(Store, Record, Receiver<()>), StoreError> {
    open_with(folder, DurableFile::Store.reserved_bytes())
}

fn open_with(folder: &Path, reserved: u64) -> Result<(Store, Record, Receiver<()>), StoreError> {
    let (wake, woken) = channel();
    let woken_by = move || {
        let _ = wake.send(());
    };
    let (store, record) = Store::open(folder, reserved, || 7, || {}, woken_by)?;
    Ok((store, record, woken))
}

/// Waits until the store has written, or says why it cannot.
fn wait(store: &Store, woken: &Receiver<()>) -> Result<(), String> {
    let begun = Instant::now();
    while begun.elapsed() < PATIENCE {
        if store.take_written() {
            return Ok(());
        }
        if let Some(trouble) = store.trouble() {
            return Err(trouble);
        }
        let _ = woken.recv_timeout(Duration::from_millis(100));
    }
    panic!("nothing in {PATIENCE:?}");
}

/// Waits until what was said to be wrong has passed.
fn wait_out(store: &Store) {
    let begun = Instant::now();
    while !store.take_written() {
        assert!(begun.elapsed() < PATIENCE, "still {:?}", store.trouble());
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(store.trouble(), None);
}

#[test]
fn a_full_disk_is_told_and_waited_for() {
    if !inside() {
        return;
    }
    let folder = tempfile::tempdir().expect("a folder");
    mount(folder.path(), "size=3m");
    let (store, found, woken) = open(folder.path()).expect("room for an empty one");
    assert_eq!(found, Record::default());
    store.write(record(1), false);
    wait(&store, &woken).expect("room for a megabyte");
    store.write(record(4), false);
    let trouble = wait(&store, &woken).expect_err("no room for four");
    assert!(trouble.contains("the disk is full") && trouble.contains("free some space"), "{trouble}");
    mount(folder.path(), "remount,size=64m");
    wait_out(&store);
    store.close().expect("closed");
    let (_, found, _) = open(folder.path()).expect("again");
    assert_eq!(found, record(4));
}

/// Takes every free block.
fn fill(folder: &Path) {
    let mut log = File::options().append(true).create(true).open(folder.join("log")).expect("a log");
    while log.write_all(&[1; 4096]).is_ok() {}
}

/// The worst case: each history has the greatest size, or none, and shares no change with the one before.
#[test]
fn every_history_fits_the_reserved_space() {
    if !inside() {
        return;
    }
    let most = STATE_VALUE_MAX - 100;
    let sizes =
        [most, most, 9, 9, 9, 9, 65_400, 73_800, most, 9, 9, 300_000, most, 8200, 73_800, 73_800, most];
    for (reserved, count) in
        [(DurableFile::Store.reserved_bytes(), STATE_HISTORY_MAX), (WITNESS_STORE_BYTES, 2)]
    {
        let folder = tempfile::tempdir().expect("a folder");
        mount(folder.path(), "size=48m");
        let (mut last, mut rounds) = (Record::default(), (1..).zip(sizes.into_iter().cycle()));
        for writes in [20, 1, 5, 2, 11, 7, 0] {
            let (store, found, woken) = open_with(folder.path(), reserved).expect("opened");
            assert!(found == last);
            for (epoch, size) in rounds.by_ref().take(writes) {
                let place = |index| Place { view: View::new(epoch, 1, 3, 5, 1), index };
                let value = bytes::Bytes::from(vec![epoch as u8; size]);
                let entry = |index| {
                    let change = Change { from: place(index - 1), value: value.clone(), ..Change::default() };
                    Arc::new(Entry { version: place(index), origin: Origin::default(), change })
                };
                last.history = (1..=count as u64).map(entry).collect();
                store.write(last.clone(), false);
                assert_eq!(wait(&store, &woken), Ok(()), "write {epoch} in {reserved} bytes");
                fill(folder.path());
            }
            store.close().expect("closed");
            fill(folder.path());
        }
        assert_eq!(fs::metadata(folder.path().join(ringbeat_store::NAME)).expect("there").len(), reserved);
    }
}

#[test]
fn a_disk_that_can_only_be_read_is_told_and_waited_for() {
    if !inside() {
        return;
    }
    let folder = tempfile::tempdir().expect("a folder");
    mount(folder.path(), "size=64m");
    let (store, _, woken) = open(folder.path()).expect("a new one");
    store.write(record(1), false);
    wait(&store, &woken).expect("written");
    assert_eq!(store.durable_ns(), Some(7));
    store.close().expect("closed");
    mount(folder.path(), "remount,ro");
    let error = open(folder.path()).map(drop).expect_err("it cannot be written");
    assert!(matches!(error, StoreError::ReadOnly { .. }), "{error}");
    assert!(error.to_string().contains(&folder.path().display().to_string()), "{error}");
    mount(folder.path(), "remount,rw");
    let (_, found, _) = open(folder.path()).expect("again");
    assert_eq!(found, record(1));
}
