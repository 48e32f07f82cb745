//! The process group that carries connection lists. The thread is an ordinary client of its own daemon's CPG socket, so the ring
//! orders, encrypts and authenticates the messages, and nodes outside the group ignore them.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ringbeat_client::{AsyncClient, Error, Event, Member};
use tokio::time::{sleep_until, timeout};

use super::message::ListUpdate;

const GROUP: &[u8] = b"ringbeat.connections";
/// Between two attempts to join, and the timeout of each.
const JOIN_INTERVAL: Duration = Duration::from_secs(1);
/// Failures in a row after which a warning is logged, and after which it is repeated. Single ones are normal while the ring forms.
const WARN_AFTER: u32 = 5;
const WARN_EVERY: u32 = 60;
/// A burst of messages ends once it has this size, and the next one waits for [`BURST_INTERVAL`]. That leaves the ring to failover.
const BURST_BYTES: usize = 16 << 10;
const BURST_INTERVAL: Duration = Duration::from_millis(10);

/// What other nodes do.
pub(super) enum GroupEvent {
    /// A node has changed a list.
    Update { node: u8, update: ListUpdate },
    /// Members have joined. `own` is this node, and `earlier` has the nodes that were members before.
    Joined { own: u8, earlier: Vec<u8> },
}

/// The membership, and the messages that wait to be sent.
pub(super) struct ListGroup {
    socket: PathBuf,
    client: Option<AsyncClient>,
    join_at: Instant,
    outbox: VecDeque<Vec<u8>>,
    send_at: Instant,
    /// Failures since the last join.
    failures: u32,
}

impl ListGroup {
    pub(super) fn new(socket: PathBuf) -> Self {
        Self {
            socket,
            client: None,
            join_at: Instant::now(),
            outbox: VecDeque::new(),
            send_at: Instant::now(),
            failures: 0,
        }
    }

    /// Leaves the group. The next call of [`Self::next`] joins again, which makes the members repeat their lists.
    pub(super) fn leave(&mut self) {
        (self.client, self.join_at) = (None, Instant::now());
        self.outbox.clear();
    }

    pub(super) fn has_backlog(&self) -> bool {
        !self.outbox.is_empty()
    }

    /// Queues messages. Outside the group they are dropped, because whole lists follow a join.
    pub(super) fn send(&mut self, updates: &[ListUpdate]) {
        if self.client.is_some() {
            self.outbox.extend(updates.iter().map(ListUpdate::encode));
        }
    }

    /// Joins, sends or receives. None after a step that has no event. May be cancelled.
    pub(super) async fn next(&mut self) -> Option<GroupEvent> {
        self.step().await.unwrap_or_else(|error| {
            self.failures = self.failures.wrapping_add(1);
            if self.failures % WARN_EVERY == WARN_AFTER {
                tracing::warn!(%error, "cannot replicate connection lists, so a failover will not reset TCP connections; retrying");
            }
            self.leave();
            self.join_at += JOIN_INTERVAL;
            None
        })
    }

    async fn step(&mut self) -> Result<Option<GroupEvent>, Error> {
        let Some(client) = &mut self.client else {
            sleep_until(self.join_at.into()).await;
            let join = async {
                let mut client = AsyncClient::connect(&self.socket).await?;
                client.join(GROUP).await.map(|()| client)
            };
            self.client = timeout(JOIN_INTERVAL, join).await.ok().transpose()?;
            if self.client.is_some() {
                self.failures = 0;
            }
            return Ok(None);
        };
        let now = Instant::now();
        if !self.outbox.is_empty() && now >= self.send_at {
            let mut sent = 0;
            while let Some(message) = self.outbox.front().filter(|_| sent < BURST_BYTES) {
                match client.try_send(GROUP, message) {
                    Err(Error::TryAgain) => break,
                    result => result?,
                }
                sent += message.len();
                self.outbox.pop_front();
            }
            self.send_at = now + BURST_INTERVAL;
            return Ok(None);
        }
        let own = client.own();
        tokio::select! {
            event = client.next() => Ok(translate(event?, own)),
            () = sleep_until(self.send_at.into()), if !self.outbox.is_empty() => Ok(None),
        }
    }
}

fn translate(event: Event, own: Member) -> Option<GroupEvent> {
    match event {
        // Own changes were applied when they were queued.
        Event::Message { from, bytes, .. } if from.node != own.node => {
            Some(GroupEvent::Update { node: from.node, update: ListUpdate::decode(&bytes)? })
        }
        Event::Configuration { members, joined, .. } if !joined.is_empty() => {
            let earlier = members.iter().filter(|member| joined.iter().all(|(new, _)| new != *member));
            Some(GroupEvent::Joined { own: own.node, earlier: earlier.map(|member| member.node).collect() })
        }
        _ => None,
    }
}
