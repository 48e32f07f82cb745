//! The gate's reports of the TCP segments that open and close connections of floating IPs.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd, RawFd};

use aya::maps::{HashMap, MapData, MapError, RingBuf};
use bytes::Buf as _;
use ringbeat_common::limits::SEGMENTS_UNREAD_MAX;
use ringbeat_common::maps::AddressKey;

use super::gates::{key_of, map_error};
use super::load::{LoadError, Loaded};

/// A segment with SYN, FIN or RST.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentReport {
    /// The end at the floating IP.
    pub local: SocketAddr,
    /// The other end.
    pub remote: SocketAddr,
    /// It has SYN.
    pub is_opening: bool,
}

impl SegmentReport {
    /// Decodes a [`ringbeat_common::maps::TcpSegment`].
    fn decode(mut record: &[u8]) -> Option<Self> {
        let mut address = || Some(Ipv6Addr::from(record.try_get_u128().ok()?).to_canonical());
        let (local, remote): (IpAddr, IpAddr) = (address()?, address()?);
        Some(Self {
            local: SocketAddr::new(local, record.try_get_u16().ok()?),
            remote: SocketAddr::new(remote, record.try_get_u16().ok()?),
            is_opening: record.try_get_u32().ok()? != 0,
        })
    }
}

/// The maps `RESETTING` and `SEGMENTS`. Its descriptor becomes readable with the first report after each [`Self::drain`].
pub struct SegmentReports {
    addresses: HashMap<MapData, AddressKey, u8>,
    records: RingBuf<MapData>,
}

impl SegmentReports {
    /// Ends the reports that the previous daemon has asked for.
    pub(super) fn new(loaded: &mut Loaded) -> Result<Self, LoadError> {
        let mut addresses: HashMap<MapData, AddressKey, u8> =
            HashMap::try_from(loaded.take("RESETTING")?).map_err(map_error("RESETTING"))?;
        for key in addresses.keys().flatten().collect::<Vec<AddressKey>>() {
            addresses.remove(&key).map_err(map_error("RESETTING"))?;
        }
        let records = RingBuf::try_from(loaded.take("SEGMENTS")?).map_err(map_error("SEGMENTS"))?;
        Ok(Self { addresses, records })
    }

    /// Asks for the reports of an address.
    pub fn watch(&mut self, address: IpAddr) -> Result<(), MapError> {
        self.addresses.insert(&key_of(address), &0, 0)
    }

    /// Ends the reports of an address, if there are any.
    pub fn unwatch(&mut self, address: IpAddr) {
        let _ = self.addresses.remove(&key_of(address));
    }

    /// Passes the unread reports to `take`. Returns false if the gate may have left some out.
    pub fn drain(&mut self, mut take: impl FnMut(SegmentReport)) -> bool {
        for _ in 0..SEGMENTS_UNREAD_MAX {
            let Some(record) = self.records.next() else { return true };
            if let Some(report) = SegmentReport::decode(&record) {
                take(report);
            }
        }
        false
    }
}

impl AsRawFd for SegmentReports {
    fn as_raw_fd(&self) -> RawFd {
        self.records.as_raw_fd()
    }
}
