//! Attributes that agents set while they run: a promotion score above all.
//!
//! Agents call `crm_attribute` and the like; ours, in `tools/`, write a line for each change into a file without a name that belongs
//! to the run. So what a failed run has said is known too, and whoever asks in the same run is answered what it has set.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::fd::AsRawFd as _;

use rustix::fs::{MemfdFlags, memfd_create};

use crate::order::{Attribute, Scope};

/// More is not read.
const SLATE_BYTES: u64 = 64 << 10;

/// What a run writes its attributes on.
#[derive(Debug)]
pub(crate) struct Slate(File);

impl Slate {
    pub(crate) fn new() -> io::Result<Self> {
        // The tools look for this name before they write.
        Ok(Self(File::from(memfd_create("attributes", MemfdFlags::CLOEXEC)?)))
    }

    /// The variable that tells the tools where to write.
    pub(crate) fn variable(&self) -> (String, String) {
        let place = format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd());
        ("RINGBEAT_ATTRIBUTES".to_owned(), place)
    }

    /// The last change of each attribute, in order. A value that the run has replaced must not cause a plan.
    pub(crate) fn read(mut self) -> Vec<Attribute> {
        let mut text = String::new();
        let read = self.0.rewind().and_then(|()| self.0.take(SLATE_BYTES).read_to_string(&mut text));
        if read.is_err() {
            return Vec::new();
        }
        let mut seen = BTreeSet::new();
        let mut last: Vec<Attribute> = text.lines().rev().filter_map(attribute).collect();
        last.retain(|it| seen.insert((it.scope, it.node.clone(), it.name.clone())));
        last.reverse();
        last
    }
}

/// A line as `change` in `tools/common` writes it.
fn attribute(line: &str) -> Option<Attribute> {
    let (what, value) = line.split_once('=')?;
    let mut words = what.split(' ');
    let (scope, node, name) = (words.next()?, words.next()?, words.next()?);
    let (sign, scope) = scope.split_at_checked(1)?;
    let value = match sign {
        "+" => Some(value.to_owned()),
        "-" => None,
        _ => return None,
    };
    let (scope, node) = match scope {
        "status" => (Scope::Passing, node),
        "nodes" => (Scope::Lasting, node),
        "node_utilization" => (Scope::NodeUtilization, node),
        "resource_utilization" => (Scope::ResourceUtilization, node),
        "ban" => (Scope::Ban, node),
        "crm_config" => (Scope::Cluster, ""),
        _ => return None,
    };
    Some(Attribute { scope, node: node.to_owned(), name: name.to_owned(), value })
}
