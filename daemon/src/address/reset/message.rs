//! The messages that replicate connection lists. `README.md` beside this file has the layout.

use std::net::{IpAddr, SocketAddr};

use bytes::{Buf, BufMut};

/// Connections in one message: 40 KiB with IPv6.
pub(super) const MESSAGE_CONNECTIONS_MAX: usize = 2048;

/// A TCP connection of a floating IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Connection {
    pub(super) client_port: u16,
    /// Of the same family as the floating IP.
    pub(super) client: IpAddr,
    pub(super) port: u16,
}

impl Connection {
    /// None for one of the node's own connections to the address, which has that address at both ends.
    pub(super) fn between(local: SocketAddr, remote: SocketAddr) -> Option<Self> {
        let connection = Self { client_port: remote.port(), client: remote.ip(), port: local.port() };
        (remote.ip() != local.ip()).then_some(connection)
    }
}

/// What a message does to a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Add = 1,
    Remove = 2,
    Replace = 3,
}

/// A change of the list of one floating IP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ListUpdate {
    pub(super) operation: Operation,
    pub(super) address: IpAddr,
    pub(super) connections: Vec<Connection>,
}

impl ListUpdate {
    /// As many messages as the connections need. Only the first one replaces, and does so even without connections.
    pub(super) fn split(operation: Operation, address: IpAddr, connections: &[Connection]) -> Vec<Self> {
        let replaces = operation == Operation::Replace;
        let chunks = connections.chunks(MESSAGE_CONNECTIONS_MAX);
        let chunks = chunks.chain((replaces && connections.is_empty()).then_some(connections));
        let update = |(index, chunk): (usize, &[Connection])| Self {
            operation: if replaces && index > 0 { Operation::Add } else { operation },
            address,
            connections: chunk.to_vec(),
        };
        chunks.enumerate().map(update).collect()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![self.operation as u8, if self.address.is_ipv4() { 4 } else { 6 }];
        put_address(&mut bytes, self.address);
        for connection in &self.connections {
            bytes.put_u16(connection.port);
            put_address(&mut bytes, connection.client);
            bytes.put_u16(connection.client_port);
        }
        bytes
    }

    /// None for a malformed message, or one of a later release.
    pub(super) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let operation = bytes.try_get_u8().ok()?;
        let operation = [Operation::Add, Operation::Remove, Operation::Replace]
            .into_iter()
            .find(|it| *it as u8 == operation)?;
        let family = bytes.try_get_u8().ok()?;
        let address = take_address(&mut bytes, family)?;
        let mut connections = Vec::new();
        while !bytes.is_empty() && connections.len() < MESSAGE_CONNECTIONS_MAX {
            connections.push(Connection {
                port: bytes.try_get_u16().ok()?,
                client: take_address(&mut bytes, family)?,
                client_port: bytes.try_get_u16().ok()?,
            });
        }
        bytes.is_empty().then_some(Self { operation, address, connections })
    }
}

pub(super) fn put_address(bytes: &mut Vec<u8>, address: IpAddr) {
    match address {
        IpAddr::V4(address) => bytes.extend(address.octets()),
        IpAddr::V6(address) => bytes.extend(address.octets()),
    }
}

fn take_address(bytes: &mut &[u8], family: u8) -> Option<IpAddr> {
    match family {
        4 => Some(IpAddr::V4(bytes.try_get_u32().ok()?.into())),
        6 => Some(IpAddr::V6(bytes.try_get_u128().ok()?.into())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    impl Connection {
        pub(in crate::address::reset) fn from_port(client_port: u16) -> Self {
            Self { client_port, client: IpAddr::from([192, 0, 2, 9]), port: 80 }
        }
    }

    proptest! {
        #[test]
        fn a_message_survives_the_wire(address: u128, is_ipv4: bool, ends: Vec<(u16, u128, u16)>) {
            let ip = |bits: u128| if is_ipv4 { IpAddr::V4((bits as u32).into()) } else { IpAddr::V6(bits.into()) };
            let connection = |(port, client, client_port)| Connection { port, client: ip(client), client_port };
            let connections = ends.into_iter().map(connection).collect();
            let update = ListUpdate { operation: Operation::Remove, address: ip(address), connections };
            let bytes = update.encode();
            prop_assert_eq!(ListUpdate::decode(&bytes), Some(update));
            prop_assert_eq!(ListUpdate::decode(&bytes[..bytes.len() - 1]), None);
        }

        #[test]
        fn only_exact_encodings_are_accepted(operation in 0..5u8, family in 3..8u8, rest: Vec<u8>) {
            let bytes = [&[operation, family], &rest[..]].concat();
            prop_assert!(ListUpdate::decode(&bytes).is_none_or(|update| update.encode() == bytes));
        }
    }

    #[test]
    fn the_layout_is_fixed() {
        let updates = ListUpdate::split(Operation::Add, ADDRESS, &[Connection::from_port(0x1234)]);
        assert_eq!(updates[0].encode(), [1, 4, 192, 0, 2, 1, 0, 80, 192, 0, 2, 9, 0x12, 0x34]);
    }

    #[test]
    fn a_long_list_is_split_and_replaces_once() {
        let connections: Vec<_> = (0..=MESSAGE_CONNECTIONS_MAX as u16).map(Connection::from_port).collect();
        let shape = |operation, connections| -> Vec<_> {
            let updates = ListUpdate::split(operation, ADDRESS, connections);
            updates.iter().map(|it| (it.operation, it.connections.len())).collect()
        };
        let expected = [(Operation::Replace, MESSAGE_CONNECTIONS_MAX), (Operation::Add, 1)];
        assert_eq!(shape(Operation::Replace, &connections), expected);
        assert_eq!(shape(Operation::Replace, &[]), [(Operation::Replace, 0)]);
        assert_eq!(shape(Operation::Remove, &[]), []);
        let oversized = ListUpdate { operation: Operation::Add, address: ADDRESS, connections };
        assert_eq!(ListUpdate::decode(&oversized.encode()), None);
    }
}
