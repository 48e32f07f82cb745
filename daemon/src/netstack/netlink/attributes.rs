//! Reads single attributes of a netlink message. A full parse fails on attributes that a newer kernel has changed.

use netlink_packet_core::NlasIterator;

/// The attributes after a message's headers, or in a nest.
#[derive(Clone, Copy)]
pub(crate) struct Attributes<'a>(pub(crate) &'a [u8]);

impl<'a> Attributes<'a> {
    pub(crate) fn get(self, kind: u16) -> Option<&'a [u8]> {
        Some(NlasIterator::new(self.0).ok()?.find(|it| it.kind_bare() == kind)?.value())
    }

    pub(crate) fn nested(self, kind: u16) -> Self {
        Self(self.get(kind).unwrap_or_default())
    }

    pub(crate) fn text(self, kind: u16) -> String {
        String::from_utf8_lossy(self.nested(kind).0).trim_end_matches('\0').to_owned()
    }

    pub(crate) fn number(self, kind: u16) -> Option<u32> {
        match *self.get(kind)? {
            [byte] => Some(byte.into()),
            [one, other] => Some(u16::from_ne_bytes([one, other]).into()),
            ref bytes => bytes.first_chunk().copied().map(u32::from_ne_bytes),
        }
    }
}
