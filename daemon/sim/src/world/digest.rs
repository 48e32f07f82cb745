//! A digest of the messages and agent actions of a history. A refactoring that reproduces the digests has changed no behaviour.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::path::PathBuf;

use ringbeat_core::node::messages::{ToReplication, ToSupervisor};
use ringbeat_failover_node::node::NodeOutput;

use crate::runner;

pub(crate) struct HistoryDigest {
    directory: PathBuf,
    hasher: DefaultHasher,
}

impl HistoryDigest {
    /// None unless `RINGBEAT_DIGESTS` names a directory.
    pub(crate) fn if_wanted() -> Option<Self> {
        Some(Self { directory: runner::text("RINGBEAT_DIGESTS")?.into(), hasher: DefaultHasher::new() })
    }

    pub(crate) fn add(&mut self, now_ns: u64, slot: u8, output: &NodeOutput) {
        match output {
            NodeOutput::Replication(ToReplication::Submit(messages)) => {
                (now_ns, slot, messages).hash(&mut self.hasher)
            }
            NodeOutput::Run { .. }
            | NodeOutput::Cancel(_)
            | NodeOutput::Job(_)
            | NodeOutput::Script { .. }
            | NodeOutput::Claim(_)
            | NodeOutput::Told { .. }
            | NodeOutput::Supervisor(ToSupervisor::Address(_)) => {
                (now_ns, slot, format!("{output:?}")).hash(&mut self.hasher)
            }
            _ => {}
        }
    }

    /// Appends one line to the file of the running test.
    pub(crate) fn record(&self) -> std::io::Result<()> {
        std::fs::create_dir_all(&self.directory)?;
        let path: PathBuf = self.directory.join(std::thread::current().name().unwrap_or("unnamed"));
        writeln!(
            std::fs::File::options().create(true).append(true).open(path)?,
            "{:016x}",
            self.hasher.finish()
        )
    }
}
