//! Which definition a resource runs with.

use bytes::{Bytes, BytesMut};

use super::codec::Wire;

/// The kind, agent and parameters of a resource, as far as a node knows them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Definition {
    /// The resource has not been probed or started. In the configuration: it does not exist.
    #[default]
    Missing,
    /// It differs from every configured one, so a running resource is restarted.
    Unknown,
    /// At least 2, because messages encode the other variants as 0 and 1.
    Digest(u64),
}

impl Definition {
    pub(crate) fn from_hash(hash: u64) -> Self {
        Self::Digest(hash.max(2))
    }

    pub(crate) const fn is_known(self) -> bool {
        matches!(self, Self::Digest(_))
    }

    /// Whether nothing shows that it differs from the configured one.
    pub(crate) fn may_be(self, configured: Self) -> bool {
        self == Self::Missing || self == configured
    }
}

impl Wire for Definition {
    fn put(&self, bytes: &mut BytesMut) {
        let number: u64 = match *self {
            Self::Missing => 0,
            Self::Unknown => 1,
            Self::Digest(digest) => digest,
        };
        number.put(bytes);
    }

    fn take(bytes: &mut Bytes) -> Option<Self> {
        Some(match u64::take(bytes)? {
            0 => Self::Missing,
            1 => Self::Unknown,
            digest => Self::Digest(digest),
        })
    }
}
