//! The connection list of one floating IP, without I/O.
//!
//! All nodes list the same connections; the state of each is local. The holder adds whatever it has and the list lacks, so the
//! list heals after a former holder has changed it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::message::{Connection, Operation};

/// Connections of one address.
const ADDRESS_CONNECTIONS_MAX: usize = 16_384;
/// Connections of all addresses. Beyond these, a list grows only to its equal share of them.
const CONNECTIONS_MAX: usize = 262_144;
/// A closed connection stays listed for this long. A service stops before its address does, and its FIN may not reach the client.
const LINGER: Duration = Duration::from_secs(2);
/// The earliest times of the tickle ACKs of a connection, from the first one. Each waits for an announcement. Linux answers one in
/// 500 ms (`tcp_invalid_ratelimit`), so the early repeats make up for a lost tickle ACK, and the late ones for a lost answer.
const TICKLE_MS: [u64; 5] = [0, 5, 100, 700, 2000];

/// The limit of a list that has this `length`, while so many `addresses` have `listed` connections in all.
pub(super) fn limit_for(length: usize, addresses: usize, listed: usize) -> usize {
    let share: usize = CONNECTIONS_MAX / addresses.max(1);
    share.max(length + CONNECTIONS_MAX.saturating_sub(listed)).min(ADDRESS_CONNECTIONS_MAX)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Another node has it, or had it.
    Remote,
    /// This node is resetting it.
    Resetting { since: Instant, tickles: u8 },
    /// This node has it.
    Open,
    /// This node had it until then.
    Closed(Instant),
}

impl State {
    fn needs_tickle(self, now: Instant) -> bool {
        match self {
            Self::Remote => true,
            Self::Resetting { since, tickles } => TICKLE_MS
                .get(usize::from(tickles))
                .is_some_and(|ms| now >= since + Duration::from_millis(*ms)),
            Self::Open | Self::Closed(_) => false,
        }
    }
}

/// The connections that clients may believe to have with one floating IP.
#[derive(Debug, Default)]
pub(super) struct ConnectionList {
    entries: BTreeMap<Connection, State>,
    pub(super) limit: usize,
    /// A connection did not fit, in the last scan or since.
    pub(super) has_overflowed: bool,
}

impl ConnectionList {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn connections(&self) -> Vec<Connection> {
        self.entries.keys().copied().collect()
    }

    /// Applies another node's message. It does not end a reset that has begun.
    pub(super) fn apply(&mut self, operation: Operation, connections: &[Connection]) {
        let is_resetting = |state: &State| matches!(state, State::Resetting { .. });
        if operation == Operation::Replace {
            self.entries.retain(|_, state| is_resetting(state));
        }
        for connection in connections {
            if operation != Operation::Remove && self.len() < self.limit {
                self.entries.entry(*connection).or_insert(State::Remote);
            } else if operation == Operation::Remove
                && !self.entries.get(connection).is_some_and(is_resetting)
            {
                self.entries.remove(connection);
            }
        }
    }

    /// Begins a scan: each connection counts as closed until [`Self::found`] names it.
    pub(super) fn begin_scan(&mut self, now: Instant) {
        self.has_overflowed = false;
        self.entries.values_mut().filter(|it| **it == State::Open).for_each(|it| *it = State::Closed(now));
    }

    /// This node has the connection. Returns whether that has added it.
    pub(super) fn found(&mut self, connection: Connection) -> bool {
        if self.len() >= self.limit && !self.entries.contains_key(&connection) {
            self.has_overflowed = true;
            return false;
        }
        self.entries.insert(connection, State::Open).is_none()
    }

    /// This node does not have the connection.
    pub(super) fn missed(&mut self, connection: Connection, now: Instant) {
        if let Some(state @ State::Open) = self.entries.get_mut(&connection) {
            *state = State::Closed(now);
        }
    }

    /// Removes and returns the connections that are closed or reset. Closed ones do not linger in a full list.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<Connection> {
        let has_overflowed = self.has_overflowed;
        let is_over = |_: &Connection, state: &mut State| match *state {
            State::Closed(since) => has_overflowed || now >= since + LINGER,
            State::Resetting { tickles, .. } => usize::from(tickles) == TICKLE_MS.len(),
            State::Remote | State::Open => false,
        };
        self.entries.extract_if(.., is_over).map(|(connection, _)| connection).collect()
    }

    /// Whether a closed connection waits to expire.
    pub(super) fn has_closed(&self) -> bool {
        self.entries.values().any(|state| matches!(state, State::Closed(_)))
    }

    /// Whether a connection waits for its first tickle ACK.
    pub(super) fn has_remote(&self) -> bool {
        self.entries.values().any(|state| *state == State::Remote)
    }

    pub(super) fn needs_tickles(&self, now: Instant) -> bool {
        self.entries.values().any(|state| state.needs_tickle(now))
    }

    /// The connections whose tickle ACK is due, each with whether it is the first.
    pub(super) fn take_tickles(&mut self, now: Instant) -> Vec<(Connection, bool)> {
        let due = self.entries.iter_mut().filter(|(_, state)| state.needs_tickle(now));
        due.map(|(connection, state)| {
            let (since, tickles) = match *state {
                State::Resetting { since, tickles } => (since, tickles),
                _ => (now, 0),
            };
            *state = State::Resetting { since, tickles: tickles + 1 };
            (*connection, tickles == 0)
        })
        .collect()
    }

    /// This node has given up the address. If the address returns, the connections that this node has lost meanwhile are reset.
    pub(super) fn release(&mut self) {
        self.entries.values_mut().for_each(|state| *state = State::Remote);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connections(ports: &[u16]) -> Vec<Connection> {
        ports.iter().copied().map(Connection::from_port).collect()
    }

    fn list(limit: usize, remote: &[u16]) -> ConnectionList {
        let mut list = ConnectionList { limit, ..ConnectionList::default() };
        list.apply(Operation::Add, &connections(remote));
        list
    }

    /// Returns the ports that were added.
    fn scan(list: &mut ConnectionList, ports: &[u16], now: Instant) -> Vec<u16> {
        list.begin_scan(now);
        ports.iter().copied().filter(|port| list.found(Connection::from_port(*port))).collect()
    }

    fn tickled(list: &mut ConnectionList, now: Instant) -> Vec<u16> {
        list.take_tickles(now).iter().map(|(connection, _)| connection.client_port).collect()
    }

    #[test]
    fn a_remote_connection_is_tickled_five_times_and_then_removed() {
        let (mut list, start) = (list(9, &[1]), Instant::now());
        let at = |ms: u64| start + Duration::from_millis(ms);
        let announcements = [0, 2, 10, 50, 200, 1000, 3000, 8000].into_iter();
        let sent: Vec<u64> = announcements.filter(|ms| tickled(&mut list, at(*ms)) == [1]).collect();
        assert_eq!(sent, [0, 10, 200, 1000, 3000]);
        assert_eq!(list.expire(at(8000)), connections(&[1]));
    }

    #[test]
    fn own_connections_are_never_tickled() {
        let (mut list, now) = (list(9, &[1, 2, 3]), Instant::now());
        assert_eq!(scan(&mut list, &[1, 4], now), [4]);
        assert_eq!(tickled(&mut list, now), [2, 3]);
        // One client has reconnected from the same port, and another has closed. A peer repeats the list.
        scan(&mut list, &[1, 2], now);
        list.apply(Operation::Add, &connections(&[1, 2, 3, 4]));
        assert_eq!(tickled(&mut list, now + Duration::from_secs(1)), [3]);
    }

    #[test]
    fn a_closed_connection_lingers_unless_the_list_is_full() {
        let (mut list, now) = (list(2, &[]), Instant::now());
        scan(&mut list, &[1, 2], now);
        scan(&mut list, &[2], now);
        assert_eq!(list.expire(now + LINGER / 2), []);
        assert_eq!(list.expire(now + LINGER), connections(&[1]));
        assert_eq!(scan(&mut list, &[3, 4], now), [3]);
        assert!(list.has_overflowed);
        assert_eq!(list.expire(now), connections(&[2]));
        assert_eq!(scan(&mut list, &[3, 4], now), [4]);
        assert!(!list.has_overflowed);
    }

    #[test]
    fn a_lookup_closes_only_own_connections() {
        let (mut list, now) = (list(9, &[1]), Instant::now());
        scan(&mut list, &[2, 3], now);
        for connection in connections(&[1, 2, 4]) {
            list.missed(connection, now);
        }
        assert!(list.has_closed());
        assert_eq!(list.expire(now + LINGER), connections(&[2]));
        assert_eq!(list.connections(), connections(&[1, 3]));
    }

    #[test]
    fn the_list_heals_after_a_former_holder_has_replaced_it() {
        let (mut list, now) = (list(9, &[1]), Instant::now());
        scan(&mut list, &[2], now);
        assert_eq!(tickled(&mut list, now), [1]);
        list.apply(Operation::Replace, &connections(&[3]));
        list.apply(Operation::Remove, &connections(&[1]));
        assert_eq!(scan(&mut list, &[2], now), [2]);
        assert_eq!(tickled(&mut list, now + Duration::from_secs(1)), [1, 3]);
    }

    #[test]
    fn connections_lost_while_the_address_was_away_are_reset() {
        let (mut list, now) = (list(9, &[]), Instant::now());
        scan(&mut list, &[1, 2], now);
        list.release();
        scan(&mut list, &[2], now);
        assert_eq!(tickled(&mut list, now), [1]);
    }

    #[test]
    fn lists_are_bounded() {
        assert_eq!(list(2, &[1, 2, 3]).len(), 2);
        assert_eq!(limit_for(0, 4096, 0), 16_384, "idle addresses leave their room to a busy one");
        assert_eq!(limit_for(2000, 256, CONNECTIONS_MAX - 5), 2005);
        assert_eq!(limit_for(0, 256, CONNECTIONS_MAX), 1024, "busy ones cannot take its share");
    }
}
