//! Native XDP behind a permanent stub.
//!
//! Some drivers reset the link whenever they get another program. So the driver gets a stub that calls the program in a slot, and a
//! new daemon changes only the slot. With an empty slot the stub passes everything.
//!
//! The pins are `xdp-LINK-IFINDEX-native` (the BPF link), `-stub` and `-slot`.

use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd};

use aya::programs::ProgramInfo;

use super::pins::Pins;
use super::variant::{EXIT, HAS_FRAGS, has_frags};
use crate::sys::bpf::{self, Hook};

/// What an interface's driver runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DriverProgram {
    /// The stub.
    Stub,
    /// Another program, which is replaced.
    Other,
}

/// The native attachment on one interface.
pub struct XdpStub<'a> {
    /// Where it is pinned.
    pub pins: &'a Pins,
    /// What the names of its pins begin with.
    pub prefix: String,
}

impl XdpStub<'_> {
    /// None if nothing of this link is attached.
    pub fn found(&self) -> Option<DriverProgram> {
        let id: u32 = bpf::attached_program(self.open("native").ok()?.as_fd())?;
        let is_stub = ProgramInfo::from_pin(self.pins.path(&self.name("stub"))).is_ok_and(|it| it.id() == id);
        Some(if is_stub && self.open("slot").is_ok() { DriverProgram::Stub } else { DriverProgram::Other })
    }

    /// Has the stub call `program`. The driver is involved only if it lacks the stub.
    pub fn attach(&self, ifindex: u32, program: Option<BorrowedFd<'_>>) -> io::Result<()> {
        let found: Option<DriverProgram> = self.found();
        // Emptying an empty slot fails.
        if found == Some(DriverProgram::Stub)
            && (bpf::set_slot(self.open("slot")?.as_fd(), program).is_ok() || program.is_none())
        {
            return Ok(());
        }
        let slot: OwnedFd = bpf::create_slot()?;
        let stub: OwnedFd = load_stub(slot.as_fd())?;
        if program.is_some() {
            bpf::set_slot(slot.as_fd(), program)?;
        }
        match found {
            Some(_) => bpf::replace(self.open("native")?.as_fd(), stub.as_fd())?,
            None => self.pin("native", &bpf::attach(stub.as_fd(), ifindex, Hook::XdpNative)?)?,
        }
        self.pin("slot", &slot)?;
        self.pin("stub", &stub)
    }

    fn name(&self, part: &str) -> String {
        format!("{}{part}", self.prefix)
    }

    fn open(&self, part: &str) -> io::Result<OwnedFd> {
        bpf::open_pin(&self.pins.path(&self.name(part)))
    }

    fn pin(&self, part: &str, object: &OwnedFd) -> io::Result<()> {
        self.pins.remove(&self.name(part));
        bpf::pin(object.as_fd(), &self.pins.path(&self.name(part)))
    }
}

/// It is not in the BPF object, because it outlives every build.
fn load_stub(slot: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    let with = |operation: u64, value: u32| operation | u64::from(value) << 32;
    let instructions: [u64; 6] = [
        with(0x1218, slot.as_raw_fd().cast_unsigned()), // r2 = the map, in two words
        0,
        with(0x03b7, 0), // r3 = 0
        with(0x85, 12),  // bpf_tail_call
        with(0xb7, 2),   // r0 = XDP_PASS
        EXIT,
    ];
    bpf::load_xdp(&instructions, if has_frags().is_ok() { HAS_FRAGS } else { 0 })
}
