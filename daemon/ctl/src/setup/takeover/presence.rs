//! Shows this node's daemon that the command is alive. Without that, the daemons end the takeover.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use ringbeat_admin::former_engine::TakeoverFiles;

use super::refusal;
use crate::poll;
use crate::setup::error::SetupError;

const INTERVAL: Duration = Duration::from_secs(1);

/// The command counts as alive until this is dropped.
pub(super) struct CommandPresence {
    _writer: Sender<()>,
}

impl CommandPresence {
    pub(super) fn begin(files: &TakeoverFiles) -> Result<Self, SetupError> {
        let open = || -> io::Result<File> {
            files.create_runtime()?;
            File::create(files.command())
        };
        let file: File = open().map_err(|error| {
            refusal(format!("cannot write {}: {error}", files.command().display()), "run the command as root")
        })?;
        // The daemon takes the lock for a moment to test it.
        poll::retry_while(INTERVAL, INTERVAL / 50, || file.try_lock(), Result::is_err)
            .map_err(|_| refusal("another takeover is running on this node", "wait until it has ended"))?;
        let (sender, dropped) = mpsc::channel::<()>();
        std::thread::spawn(move || {
            for count in 0..u64::MAX {
                let _ = file.write_all_at(format!("{} {count}\n", std::process::id()).as_bytes(), 0);
                if dropped.recv_timeout(INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        });
        Ok(Self { _writer: sender })
    }
}
