//! The attachments of the receiving program on one interface of a link.

use std::io;
use std::sync::Arc;

use crate::plane::Mode;
use crate::plane::relay::FrameRelay;
use crate::plane::stub::{DriverProgram, XdpStub};
use crate::sys::bpf::Hook;

pub(super) struct PortHooks {
    pub(super) link: u8,
    pub(super) ifindex: u32,
    pub(super) relay: Arc<FrameRelay>,
}

impl PortHooks {
    pub(super) fn driver_program(&self) -> Option<DriverProgram> {
        self.stub()?.found()
    }

    /// The mode that an earlier daemon has left.
    pub(super) fn left(&self) -> Option<Mode> {
        let pins = self.relay.heartbeat.pins()?;
        [Mode::Native, Mode::Generic, Mode::Tc].into_iter().find(|mode| pins.has(&self.pin(*mode)))
    }

    /// Attaches this daemon's program, or puts it in the place of an earlier daemon's.
    pub(super) fn attach(&self, mode: Mode) -> io::Result<()> {
        let (xdp, pin) = (&self.relay.heartbeat, self.pin(mode));
        match (mode, self.stub()) {
            (Mode::Native, Some(stub)) => {
                stub.pins.hold_open().and_then(|_open| stub.attach(self.ifindex, Some(xdp.fd())))
            }
            (Mode::Native, None) => xdp.attach(&pin, self.ifindex, Hook::XdpNative),
            (Mode::Generic, _) => xdp.attach(&pin, self.ifindex, Hook::XdpGeneric),
            (Mode::Tc, _) => self.relay.classifier.attach(&pin, self.ifindex, Hook::Ingress),
            (Mode::Socket, _) => Ok(()),
        }
    }

    /// Whether the program is still attached. A deleted tc filter is restored.
    pub(super) fn check(&self, mode: Mode) -> bool {
        match (mode, self.stub()) {
            (Mode::Native, Some(stub)) => stub.found() == Some(DriverProgram::Stub),
            (Mode::Native | Mode::Generic, _) => self.relay.heartbeat.take_over(&self.pin(mode)),
            (Mode::Tc | Mode::Socket, _) => self.attach(mode).is_ok(),
        }
    }

    /// Has the stub pass all frames on. The driver is not involved.
    pub(super) fn empty_stub(&self) {
        if let Some(stub) = self.stub().filter(|stub| stub.found() == Some(DriverProgram::Stub)) {
            let _ = stub.pins.hold_open().and_then(|_open| stub.attach(self.ifindex, None));
        }
    }

    pub(super) fn has_tc(&self) -> bool {
        self.relay.heartbeat.pins().is_some_and(|pins| pins.has(&self.pin(Mode::Tc)))
    }

    pub(super) fn detach_xdp(&self) {
        self.relay.heartbeat.detach(&self.xdp_prefix(), None);
    }

    pub(super) fn detach_tc(&self) {
        self.relay.classifier.detach(&self.pin(Mode::Tc), None);
    }

    /// Without pins nothing outlives the daemon, so there is no stub.
    fn stub(&self) -> Option<XdpStub<'_>> {
        Some(XdpStub { pins: self.relay.heartbeat.pins()?, prefix: self.xdp_prefix() })
    }

    fn xdp_prefix(&self) -> String {
        format!("xdp-{}-{}-", self.link, self.ifindex)
    }

    fn pin(&self, mode: Mode) -> String {
        match mode {
            Mode::Tc => format!("tcx-{}-{}-in", self.link, self.ifindex),
            _ => self.xdp_prefix() + mode.name(),
        }
    }
}
