//! Attaches a loaded program to interfaces, from any thread.
//!
//! Each attachment has a name among the pins: a pinned BPF link, or a symbolic link that describes a classic tc filter.
//! Attaching is idempotent, and replaces the program of an earlier daemon atomically. These calls take the kernel's RTNL lock.

use std::collections::BTreeMap;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::sync::{Mutex, PoisonError};
use std::{fs, io};

use sha2::{Digest as _, Sha256};

use super::features::{Feature, is_pretended_missing};
use super::filter::TcFilter;
use super::pins::Pins;
use crate::sys::bpf::{self, Hook};

/// A loaded program, mostly for XDP or tc.
#[derive(Debug)]
pub struct InterfaceProgram {
    name: &'static str,
    fd: OwnedFd,
    id: u32,
    pins: Option<Pins>,
    /// A tc program on a kernel without tcx.
    needs_filters: bool,
    /// The links, where there are no pins to hold them.
    unpinned: Mutex<BTreeMap<String, OwnedFd>>,
}

impl InterfaceProgram {
    pub(super) fn new(name: &'static str, fd: OwnedFd, id: u32, is_tc: bool, pins: Option<&Pins>) -> Self {
        // No interface has the number 0: a kernel with tcx says so, and one without does not know the request.
        let has_tcx = || {
            let refusal =
                bpf::attach(fd.as_fd(), 0, Hook::Egress).err().and_then(|error| error.raw_os_error());
            refusal != Some(libc::EINVAL) && !is_pretended_missing(Feature::Tcx)
        };
        let needs_filters = is_tc && !has_tcx();
        Self { name, fd, id, pins: pins.cloned(), needs_filters, unpinned: Mutex::default() }
    }

    /// The program.
    pub fn fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }

    /// Where its attachments are pinned.
    pub const fn pins(&self) -> Option<&Pins> {
        self.pins.as_ref()
    }

    /// Whether it is attached as a classic tc filter, which others can delete.
    pub const fn needs_filters(&self) -> bool {
        self.needs_filters
    }

    /// Makes sure that it is attached, under the name `pin`.
    pub fn attach(&self, pin: &str, ifindex: u32, hook: Hook) -> io::Result<()> {
        let Some(pins) = &self.pins else { return self.attach_unpinned(pin, ifindex, hook) };
        let _open = pins.hold_open()?;
        if self.needs_filters {
            return self.attach_filter(pins, pin, ifindex, hook);
        }
        if self.replace_pinned(pins, pin) {
            return Ok(());
        }
        let link = bpf::attach(self.fd(), ifindex, hook)?;
        pins.remove(pin);
        bpf::pin(link.as_fd(), &pins.path(pin))
    }

    /// Takes over the attachment named `pin`; false if there is none, or its interface is gone.
    pub fn take_over(&self, pin: &str) -> bool {
        match &self.pins {
            Some(pins) => pins.hold_open().is_ok_and(|_open| self.replace_pinned(pins, pin)),
            None => self.replace_unpinned(pin),
        }
    }

    /// Detaches the attachments whose names begin with `prefix`, except `kept`.
    pub fn detach(&self, prefix: &str, kept: Option<&str>) {
        self.retain(|pin| !pin.starts_with(prefix) || Some(pin) == kept);
    }

    /// Detaches the attachments, of any program, whose names `stays` rejects.
    pub fn retain(&self, stays: impl Fn(&str) -> bool) {
        self.unpinned.lock().unwrap_or_else(PoisonError::into_inner).retain(|pin, _| stays(pin));
        if let Some(pins) = &self.pins
            && let Ok(_open) = pins.hold_open()
        {
            pins.remove_links(stays);
        }
    }

    /// Attaches it by whatever this kernel has, and leaves no pin. For a network namespace that is thrown away.
    pub(super) fn try_on(&self, ifindex: u32, hook: Hook) -> Result<(), String> {
        if self.needs_filters {
            return TcFilter { ifindex, hook, handle: 1 }.ensure(self.fd(), self.id, self.name, || {});
        }
        bpf::attach(self.fd(), ifindex, hook).map(drop).map_err(|error| error.to_string())
    }

    fn replace_pinned(&self, pins: &Pins, pin: &str) -> bool {
        bpf::open_pin(&pins.path(pin)).is_ok_and(|link| bpf::replace(link.as_fd(), self.fd()).is_ok())
    }

    fn replace_unpinned(&self, pin: &str) -> bool {
        let links = self.unpinned.lock().unwrap_or_else(PoisonError::into_inner);
        links.get(pin).is_some_and(|link| bpf::replace(link.as_fd(), self.fd()).is_ok())
    }

    fn attach_unpinned(&self, pin: &str, ifindex: u32, hook: Hook) -> io::Result<()> {
        if self.needs_filters {
            return Err(io::Error::other(
                "without BPF pins, a tc filter would be left behind if the daemon died",
            ));
        }
        if !self.replace_unpinned(pin) {
            let link = bpf::attach(self.fd(), ifindex, hook)?;
            self.unpinned.lock().unwrap_or_else(PoisonError::into_inner).insert(pin.to_owned(), link);
        }
        Ok(())
    }

    fn attach_filter(&self, pins: &Pins, pin: &str, ifindex: u32, hook: Hook) -> io::Result<()> {
        // The same for every daemon of this cluster, and another for each program and cluster.
        let digest =
            Sha256::new().chain_update(pins.cluster_folder().as_os_str().as_bytes()).chain_update(self.name);
        let handle = digest.finalize().first_chunk().copied().map_or(1, u32::from_le_bytes).max(1);
        let (filter, path) = (TcFilter { ifindex, hook, handle }, pins.path(pin));
        // The note first, so that no filter is ever without one.
        let noted = std::os::unix::fs::symlink(filter.to_string(), &path);
        if let Err(error) = noted
            && error.kind() != io::ErrorKind::AlreadyExists
        {
            return Err(error);
        }
        filter
            .ensure(self.fd(), self.id, self.name, || pins.note_qdisc(ifindex))
            .map_err(io::Error::other)?;
        if !path.is_symlink() {
            // A tcx link of an earlier daemon.
            fs::remove_file(&path)?;
            std::os::unix::fs::symlink(filter.to_string(), &path)?;
        }
        Ok(())
    }
}
