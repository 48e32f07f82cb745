//! The quorum device of each node, as registered through libvotequorum.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ringbeat_cluster::quorum::Device;

use crate::peers::PeerMessage;
use crate::wire::CsError;

/// `VOTEQUORUM_INFO_QDEVICE_*`, shifted right by [`FLAGS_SHIFT`].
const REGISTERED: u8 = 1;
const ALIVE: u8 = 2;
const CAST_VOTE: u8 = 4;
const MASTER_WINS: u8 = 8;
const FLAGS_SHIFT: u32 = 6;

/// The state of one node's device.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DeviceState {
    flags: u8,
    pub(super) name: Vec<u8>,
}

impl DeviceState {
    pub(super) const fn is_registered(&self) -> bool {
        self.flags & REGISTERED != 0
    }

    pub(super) const fn is_alive(&self) -> bool {
        self.flags & ALIVE != 0
    }

    pub(super) const fn info_flags(&self) -> u32 {
        (self.flags as u32) << FLAGS_SHIFT
    }
}

/// All devices. The votes themselves are counted by the daemon's quorum rule.
#[derive(Debug)]
pub(crate) struct Devices {
    config: Option<Device>,
    pub(super) own: DeviceState,
    /// What the other nodes were last told.
    announced: DeviceState,
    alive_until: Option<Instant>,
    /// By slot.
    pub(super) others: BTreeMap<u8, DeviceState>,
}

impl Devices {
    pub(super) fn new(config: Option<Device>) -> Self {
        let (own, announced) = (DeviceState::default(), DeviceState::default());
        Self { config, own, announced, alive_until: None, others: BTreeMap::new() }
    }

    pub(super) fn reconfigure(&mut self, config: Option<Device>) {
        self.config = config;
        if config.is_none() {
            self.unregister();
        }
    }

    pub(super) fn register(&mut self, name: Vec<u8>) -> Result<(), CsError> {
        let config = self.config.ok_or(CsError::Access)?;
        if self.own.is_registered() {
            return if self.own.name == name { Ok(()) } else { Err(CsError::Exist) };
        }
        self.own = DeviceState { flags: REGISTERED | if config.master_wins { MASTER_WINS } else { 0 }, name };
        Ok(())
    }

    /// Checks that the device of this name is registered.
    pub(super) fn check(&self, name: &[u8]) -> Result<Device, CsError> {
        let config = self.config.ok_or(CsError::Access)?;
        match (self.own.is_registered(), self.own.name == name) {
            (false, _) => Err(CsError::NotExist),
            (true, false) => Err(CsError::InvalidParam),
            (true, true) => Ok(config),
        }
    }

    pub(super) fn unregister(&mut self) {
        (self.own, self.alive_until) = (DeviceState::default(), None);
    }

    pub(super) fn polled(&mut self, casts_vote: bool, now: Instant) {
        self.own.flags = self.own.flags & !CAST_VOTE | ALIVE | if casts_vote { CAST_VOTE } else { 0 };
        self.alive_until = self.config.map(|config| now + Duration::from_millis(config.timeout_ms.into()));
    }

    /// After a membership change the device may take longer.
    pub(super) fn await_answer(&mut self, now: Instant) {
        let config = self.config.filter(|_| self.own.is_alive());
        self.alive_until = config.map(|config| now + Duration::from_millis(config.sync_timeout_ms.into()));
    }

    /// True when the device has just timed out.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        let has_expired = self.alive_until.take_if(|until| now >= *until).is_some();
        if has_expired {
            self.own.flags &= !(ALIVE | CAST_VOTE);
        }
        has_expired
    }

    /// The message for the other nodes, if this node's device has changed.
    pub(super) fn announcement(&mut self) -> Option<PeerMessage> {
        (self.own != self.announced).then(|| {
            self.announced = self.own.clone();
            PeerMessage::Device { flags: self.own.flags, name: self.own.name.clone() }
        })
    }

    /// Forgets the nodes outside `servers`, and announces this node's device again.
    pub(crate) fn set_servers(&mut self, servers: u64) {
        self.others.retain(|slot, _| servers >> slot & 1 != 0);
        // No real state has these flags.
        self.announced = DeviceState { flags: u8::MAX, name: Vec::new() };
    }

    pub(crate) fn heard(&mut self, slot: u8, flags: u8, name: Vec<u8>) {
        self.others.insert(slot, DeviceState { flags, name });
    }
}
