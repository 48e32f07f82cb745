//! How values are written into messages of the ring: little-endian, lengths first.
//!
//! Reading never panics, and reserves nothing by a length that somebody else has written. Deliberately not here: what
//! the values mean, and any format that could be read without knowing the version.

use core::net::IpAddr;
use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ringbeat_common::view::View;
use ringbeat_policy::desired::{Action, Moment, Role};
use ringbeat_policy::plan::Task;
use ringbeat_policy::score::Score;
use ringbeat_policy::status::{Failed, HardError, Lock, Migration};

use super::staleness::Staleness;

/// What can stand in a message.
pub(crate) trait Wire: Sized {
    fn put(&self, bytes: &mut BytesMut);
    /// None: these bytes are something else.
    fn take(bytes: &mut Bytes) -> Option<Self>;
}

/// A struct is its fields, in the order that is given here. Those that it is `without` are not written, and read as their default.
macro_rules! wire_struct {
    ($name:ty { $($field:ident),* $(,)? } $(without { $($absent:ident),* })?) => {
        impl $crate::failover::message::Wire for $name {
            fn put(&self, bytes: &mut bytes::BytesMut) {
                $($crate::failover::message::Wire::put(&self.$field, bytes);)*
            }
            fn take(bytes: &mut bytes::Bytes) -> Option<Self> {
                Some(Self { $($field: $crate::failover::message::Wire::take(bytes)?,)* $($($absent: Default::default(),)*)? })
            }
        }
    };
}
pub(crate) use wire_struct;

macro_rules! wire_number {
    ($($type:ty: $put:ident $take:ident),*) => {
        $(impl Wire for $type {
            fn put(&self, bytes: &mut BytesMut) {
                bytes.$put(*self);
            }
            fn take(bytes: &mut Bytes) -> Option<Self> {
                bytes.$take().ok()
            }
        })*
    };
}
wire_number!(u8: put_u8 try_get_u8, u32: put_u32_le try_get_u32_le, u64: put_u64_le try_get_u64_le, i32: put_i32_le try_get_i32_le);

/// A value of a few is its place in their list.
macro_rules! wire_choice {
    ($name:ty: $($value:expr),* $(,)?) => {
        impl Wire for $name {
            fn put(&self, bytes: &mut BytesMut) {
                let place = [$($value),*].iter().position(|value| value == self).unwrap_or_default();
                bytes.put_u8(u8::try_from(place).unwrap_or(u8::MAX));
            }
            fn take(bytes: &mut Bytes) -> Option<Self> {
                [$($value),*].get(usize::from(u8::take(bytes)?)).copied()
            }
        }
    };
}
wire_choice!(bool: false, true);
wire_choice!(Migration: Migration::Ordered, Migration::Sent, Migration::Awaited, Migration::Arrived);
wire_choice!(HardError: HardError::Node, HardError::Cluster);
wire_choice!(Staleness: Staleness::PeerMaintenance, Staleness::Unmanaged, Staleness::Leaving, Staleness::Refresh);
wire_choice!(Role: Role::Stopped, Role::Started, Role::Unpromoted, Role::Promoted);
wire_choice!(
    Action: Action::Start, Action::Stop, Action::Monitor, Action::Promote, Action::Demote, Action::Notify,
    Action::ReloadAgent, Action::MigrateTo, Action::MigrateFrom,
);

impl Wire for Task {
    fn put(&self, bytes: &mut BytesMut) {
        let (kind, more) = match self {
            Self::Probe => (0, 0),
            Self::Fence => (1, 0),
            Self::EndMonitor(interval) => (2, *interval),
            Self::Demote => (3, 0),
            Self::Stop => (4, 0),
            Self::MigrateTo => (5, 0),
            Self::MigrateFrom => (6, 0),
            Self::Start => (7, 0),
            Self::Reload => (8, 0),
            Self::Promote => (9, 0),
            Self::Monitor(interval) => (10, *interval),
            Self::NotifyBefore(action) => return (11u8, *action).put(bytes),
            Self::NotifyAfter(action) => return (12u8, *action).put(bytes),
            Self::Release => (13, 0),
        };
        bytes.put_u8(kind);
        if matches!(kind, 2 | 10) {
            bytes.put_u64_le(more);
        }
    }

    fn take(bytes: &mut Bytes) -> Option<Self> {
        Some(match u8::take(bytes)? {
            0 => Self::Probe,
            1 => Self::Fence,
            2 => Self::EndMonitor(u64::take(bytes)?),
            3 => Self::Demote,
            4 => Self::Stop,
            5 => Self::MigrateTo,
            6 => Self::MigrateFrom,
            7 => Self::Start,
            8 => Self::Reload,
            9 => Self::Promote,
            10 => Self::Monitor(u64::take(bytes)?),
            11 => Self::NotifyBefore(Action::take(bytes)?),
            12 => Self::NotifyAfter(Action::take(bytes)?),
            13 => Self::Release,
            _ => return None,
        })
    }
}

impl Wire for String {
    fn put(&self, bytes: &mut BytesMut) {
        // Longer ones there are none: a message of the ring has a megabyte at the most.
        bytes.put_u32_le(u32::try_from(self.len()).unwrap_or(u32::MAX));
        bytes.put_slice(self.as_bytes());
    }

    fn take(bytes: &mut Bytes) -> Option<Self> {
        let length = usize::try_from(u32::take(bytes)?).ok()?;
        let text = (length <= bytes.len()).then(|| bytes.split_to(length))?;
        Some(std::str::from_utf8(&text).ok()?.to_string())
    }
}

impl Wire for IpAddr {
    fn put(&self, bytes: &mut BytesMut) {
        self.to_string().put(bytes);
    }

    fn take(bytes: &mut Bytes) -> Option<Self> {
        String::take(bytes)?.parse().ok()
    }
}

impl<T: Wire> Wire for Option<T> {
    fn put(&self, bytes: &mut BytesMut) {
        self.is_some().put(bytes);
        if let Some(value) = self {
            value.put(bytes);
        }
    }

    fn take(bytes: &mut Bytes) -> Option<Self> {
        Some(if bool::take(bytes)? { Some(T::take(bytes)?) } else { None })
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn put(&self, bytes: &mut BytesMut) {
        bytes.put_u32_le(u32::try_from(self.len()).unwrap_or(u32::MAX));
        self.iter().for_each(|value| value.put(bytes));
    }

    fn take(bytes: &mut Bytes) -> Option<Self> {
        let count = u32::take(bytes)?;
        let mut all = Self::new();
        // Everything has a byte at the least, so this ends with the message.
        for _ in 0..count {
            all.push(T::take(bytes)?);
        }
        Some(all)
    }
}

impl<K: Wire + Ord, V: Wire> Wire for BTreeMap<K, V> {
    fn put(&self, bytes: &mut BytesMut) {
        bytes.put_u32_le(u32::try_from(self.len()).unwrap_or(u32::MAX));
        for (key, value) in self {
            key.put(bytes);
            value.put(bytes);
        }
    }

    fn take(bytes: &mut Bytes) -> Option<Self> {
        Some(Vec::<(K, V)>::take(bytes)?.into_iter().collect())
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn put(&self, bytes: &mut BytesMut) {
        self.0.put(bytes);
        self.1.put(bytes);
    }

    fn take(bytes: &mut Bytes) -> Option<Self> {
        Some((A::take(bytes)?, B::take(bytes)?))
    }
}

impl Wire for Moment {
    fn put(&self, bytes: &mut BytesMut) {
        self.0.put(bytes);
    }

    fn take(bytes: &mut Bytes) -> Option<Self> {
        u64::take(bytes).map(Self)
    }
}

impl Wire for Score {
    fn put(&self, bytes: &mut BytesMut) {
        self.value().put(bytes);
    }

    fn take(bytes: &mut Bytes) -> Option<Self> {
        i32::take(bytes).map(|value| Self::new(i64::from(value)))
    }
}

wire_struct!(View { epoch, members, rest });
wire_struct!(Failed { action, interval_ms });
wire_struct!(Lock { resource, node, since });
