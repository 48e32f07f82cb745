//! What the nodes tell one another, each one message of the ring.
//!
//! ```text
//! byte 0   32        byte 1   the version that the ring speaks        bytes 2..26   the view that it is meant for
//! byte 26  kind, then what the kind has; from version 2 on then, for each record in it, how far its migration has come, and where to;
//!          from version 5 on also its hard error; from version 7 on, for each node in it, when it may have rejoined;
//!          from version 8 on, after each hard error, whether the record is stale, and whether the resource may arrive;
//!          from version 9 on, after a list of orders, the motive of each, and a report may be short
//! ```
//! The sender's slot is the ring's to tell. The first byte is none of [`cpg`](ringbeat_cluster::cpg)'s, nor of the state's, which
//! share the ring. A message that is written in another version than the ring speaks comes from nowhere, and is none.

use bytes::{BufMut, Bytes, BytesMut};
use ringbeat_common::view::View;
use ringbeat_policy::desired::{Action, Losses};
use ringbeat_policy::plan::Task;
use ringbeat_policy::status::Lock;

use super::codec::{Wire, wire_struct};
use super::definition::Definition;
use super::key::Key;
use super::node::{Reading, Standing, Traits};
use super::order::Order;
use super::pages::PageDigests;
use super::record::Record;
use super::standby::StandbyPlan;

const MARK: u8 = 32;
/// From this version on records have their marks of staleness. Only files have an earlier one.
pub(super) const MARKS: u8 = 8;
/// From this version on orders have their motives.
const MOTIVES: u8 = 9;
/// From this version on a report may have [`Fact::Pages`].
pub(crate) const SHORT_REPORTS: u8 = 9;

/// Whether a message of the ring is one of these.
pub fn is_of_failover(bytes: &[u8]) -> bool {
    bytes.first() == Some(&MARK)
}

/// One thing that a node knows when a view begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fact {
    /// The sender. From version 8 on, `merged_view` is the last view in which it received the reports of a majority.
    /// It is encoded as a [`Fact::Node`], with that view in the place of `seen`.
    Sender { slot: u8, standing: Box<Standing>, merged_view: View },
    /// A node that is not in the view.
    Node(u8, Box<Standing>),
    /// A resource on it.
    Record(u8, Key, Record),
    /// Resources that wait for a node, and the view in which that was decided.
    Locks(View, Vec<Lock>),
    /// The sender is fencing this node.
    Fencing(u8),
    /// How often a node was lost.
    Losses(u8, Losses),
    /// How long this node has been unreachable; of the sender itself, how long it has been without quorum.
    Absence(u8, Reading),
    /// The longest watchdog timeout and the longest extension that a lost node may be using, in ms.
    Watchdog(u64, u64),
    /// The pages that the sender has, and which of them its records only amend.
    Pages(PageDigests),
}
wire_struct!(Losses { serial, count, last });

/// News of a resource on the sender's node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Update {
    pub(crate) key: Key,
    pub(crate) record: Record,
    /// An order has ended, and whether well.
    pub(crate) ended: Option<(Task, bool)>,
    pub(crate) reason: String,
}
wire_struct!(Update { key, record, ended, reason });

/// What can change of a resource on the sender's node while it runs there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Terms {
    /// The digest of the definition that it runs with.
    pub(crate) definition: Definition,
    /// The same without the parameters that its agent can take over.
    pub(crate) fixed: Definition,
    /// These.
    pub(crate) reloadable: Vec<String>,
}
wire_struct!(Terms { definition, fixed, reloadable });

/// One message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Message {
    /// What the sender knows, or a part of it; the last part says so.
    Report { is_last: bool, facts: Vec<Fact> },
    /// From the coordinator.
    Orders(Vec<Order>),
    /// News, and how many orders to the sender had come by then.
    Update(u64, Box<Update>),
    /// News of the sender itself.
    Traits(Traits),
    /// A node was fenced, or could not be. The fencing began in this view.
    Fenced { slot: u8, began: View, is_dead: bool, reason: String },
    /// Resources wait for nodes.
    Locks(Vec<Lock>),
    /// On these nodes everything was looked for that has this digest.
    Searched { slots: u64, foreign: u64 },
    /// An agent of the sender's has set an attribute of another node, or taken it back.
    Attribute { slot: u8, name: String, value: Option<String> },
    /// Of a resource on the sender's node. Builds without it have it started anew.
    Terms(Key, Terms),
    /// Failures are forgotten: of one resource or of all, on one node or on all.
    Cleanup { resource: Option<String>, slot: Option<u8> },
    /// The members are to agree anew. To builds without it this is nothing: then the view goes on if one of them would have to propose.
    Renew,
    /// Whoever has to hear that this was done to copies of a resource has been told, by orders before this.
    Heard { resource: String, action: Action },
    /// From the coordinator: who takes over which address if its holder is lost.
    Standby(StandbyPlan),
    /// From the coordinator: the standby plan is out of date. Any other message ends it too.
    Withdraw,
    /// The sender will not act on the standby plan.
    Withdrawn,
    /// The sender has begun the prepared starts of these resources, whose holders had these slots.
    TakenOver(Vec<(String, u8)>),
    /// Resources are probed again, and their failures forgotten.
    Refresh(Refresh),
}

impl Wire for Fact {
    fn put(&self, bytes: &mut BytesMut) {
        match self {
            Self::Sender { slot, standing, merged_view } => {
                bytes.put_slice(&[0, *slot]);
                Standing { seen: *merged_view, ..Standing::clone(standing) }.put(bytes);
            }
            Self::Node(slot, standing) => {
                bytes.put_slice(&[0, *slot]);
                standing.put(bytes);
            }
            Self::Record(slot, key, record) => {
                bytes.put_slice(&[1, *slot]);
                key.put(bytes);
                record.put(bytes);
            }
            Self::Locks(view, locks) => {
                bytes.put_u8(2);
                view.put(bytes);
                locks.put(bytes);
            }
            Self::Fencing(slot) => bytes.put_slice(&[3, *slot]),
            Self::Losses(slot, losses) => {
                bytes.put_slice(&[4, *slot]);
                losses.put(bytes);
            }
            Self::Absence(slot, reading) => {
                bytes.put_slice(&[5, *slot]);
                reading.put(bytes);
            }
            Self::Watchdog(timeout_ms, extension_ms) => {
                bytes.put_u8(6);
                (*timeout_ms, *extension_ms).put(bytes);
            }
            Self::Pages(pages) => {
                bytes.put_u8(7);
                pages.put(bytes);
            }
        }
    }

    fn take(bytes: &mut Bytes) -> Option<Self> {
        Some(match u8::take(bytes)? {
            0 => Self::Node(u8::take(bytes)?, Box::new(Standing::take(bytes)?)),
            1 => Self::Record(u8::take(bytes)?, Key::take(bytes)?, Record::take(bytes)?),
            2 => Self::Locks(View::take(bytes)?, Vec::take(bytes)?),
            3 => Self::Fencing(u8::take(bytes)?),
            4 => Self::Losses(u8::take(bytes)?, Losses::take(bytes)?),
            5 => Self::Absence(u8::take(bytes)?, Reading::take(bytes)?),
            6 => Self::Watchdog(u64::take(bytes)?, u64::take(bytes)?),
            7 => Self::Pages(PageDigests::take(bytes)?),
            _ => return None,
        })
    }
}

/// Writes the fields of a record that follow the whole list.
pub(super) fn put_additions(record: &Record, bytes: &mut BytesMut) {
    (record.migration, record.target).put(bytes);
    record.hard_error.put(bytes);
    (record.stale, record.may_arrive).put(bytes);
}

fn take_additions(record: &mut Record, protocol: u8, bytes: &mut Bytes) -> Option<()> {
    (record.migration, record.target) = Wire::take(bytes)?;
    record.hard_error = Wire::take(bytes)?;
    if protocol >= MARKS {
        (record.stale, record.may_arrive) = Wire::take(bytes)?;
    }
    Some(())
}

impl Message {
    /// As bytes.
    pub(crate) fn to_bytes(&self, protocol: u8, view: View) -> Bytes {
        let mut bytes = BytesMut::new();
        bytes.put_slice(&[MARK, protocol]);
        view.put(&mut bytes);
        match self {
            Self::Report { is_last, facts } => {
                bytes.put_u8(0);
                is_last.put(&mut bytes);
                facts.put(&mut bytes);
                for fact in facts {
                    match fact {
                        Fact::Record(_, _, record) => put_additions(record, &mut bytes),
                        Fact::Sender { standing, .. } | Fact::Node(_, standing) => {
                            standing.rejoined.put(&mut bytes)
                        }
                        _ => {}
                    }
                }
            }
            Self::Orders(orders) => {
                bytes.put_u8(1);
                orders.put(&mut bytes);
                for order in orders.iter().filter(|_| protocol >= MOTIVES) {
                    order.motive.put(&mut bytes);
                }
            }
            Self::Update(heard, update) => {
                bytes.put_u8(2);
                heard.put(&mut bytes);
                update.put(&mut bytes);
                put_additions(&update.record, &mut bytes);
            }
            Self::Traits(traits) => {
                bytes.put_u8(3);
                traits.put(&mut bytes);
            }
            Self::Fenced { slot, began, is_dead, reason } => {
                bytes.put_slice(&[4, *slot]);
                began.put(&mut bytes);
                is_dead.put(&mut bytes);
                reason.put(&mut bytes);
            }
            Self::Locks(locks) => {
                bytes.put_u8(5);
                locks.put(&mut bytes);
            }
            Self::Searched { slots, foreign } => {
                bytes.put_u8(6);
                (*slots, *foreign).put(&mut bytes);
            }
            Self::Cleanup { resource, slot } => {
                bytes.put_u8(7);
                resource.put(&mut bytes);
                slot.put(&mut bytes);
            }
            Self::Attribute { slot, name, value } => {
                bytes.put_slice(&[8, *slot]);
                name.put(&mut bytes);
                value.put(&mut bytes);
            }
            Self::Heard { resource, action } => {
                bytes.put_u8(9);
                resource.put(&mut bytes);
                action.put(&mut bytes);
            }
            Self::Terms(key, terms) => {
                bytes.put_u8(10);
                key.put(&mut bytes);
                terms.put(&mut bytes);
            }
            Self::Renew => bytes.put_u8(11),
            Self::Standby(plan) => {
                bytes.put_u8(12);
                plan.put(&mut bytes);
            }
            Self::Refresh(refresh) => {
                bytes.put_u8(16);
                refresh.put(&mut bytes);
            }
            Self::Withdraw => bytes.put_u8(13),
            Self::Withdrawn => bytes.put_u8(14),
            Self::TakenOver(starts) => {
                bytes.put_u8(15);
                starts.put(&mut bytes);
            }
        }
        bytes.freeze()
    }

    /// [`Self::from_bytes`] for a message that the ring has delivered.
    pub(crate) fn from_member(sender: u8, protocol: u8, bytes: Bytes) -> Option<(View, Self)> {
        let (view, mut message) = Self::from_bytes(protocol, bytes)?;
        if let Self::Report { facts, .. } = &mut message {
            for fact in facts {
                if let Fact::Node(slot, standing) = fact
                    && *slot == sender
                {
                    let merged_view: View = std::mem::take(&mut standing.seen);
                    *fact = Fact::Sender { slot: sender, standing: std::mem::take(standing), merged_view };
                }
            }
        }
        Some((view, message))
    }

    /// The message, and the view that it is meant for; none if the bytes are not exactly a message of that version.
    pub(crate) fn from_bytes(protocol: u8, mut bytes: Bytes) -> Option<(View, Self)> {
        let bytes = &mut bytes;
        if (u8::take(bytes)?, u8::take(bytes)?) != (MARK, protocol) {
            return None;
        }
        let view = View::take(bytes)?;
        let message = match u8::take(bytes)? {
            0 => {
                let (is_last, mut facts) = (bool::take(bytes)?, Vec::take(bytes)?);
                for fact in &mut facts {
                    match fact {
                        Fact::Record(_, _, record) => take_additions(record, protocol, bytes)?,
                        Fact::Node(_, standing) => {
                            standing.rejoined = View::take(bytes)?;
                        }
                        _ => {}
                    }
                }
                Self::Report { is_last, facts }
            }
            1 => {
                let mut orders: Vec<Order> = Vec::take(bytes)?;
                for order in orders.iter_mut().filter(|_| protocol >= MOTIVES) {
                    order.motive = Wire::take(bytes)?;
                }
                Self::Orders(orders)
            }
            2 => {
                let (heard, mut update) = (u64::take(bytes)?, Update::take(bytes)?);
                take_additions(&mut update.record, protocol, bytes)?;
                Self::Update(heard, Box::new(update))
            }
            3 => Self::Traits(Traits::take(bytes)?),
            4 => Self::Fenced {
                slot: u8::take(bytes)?,
                began: View::take(bytes)?,
                is_dead: bool::take(bytes)?,
                reason: String::take(bytes)?,
            },
            5 => Self::Locks(Vec::take(bytes)?),
            6 => Self::Searched { slots: u64::take(bytes)?, foreign: u64::take(bytes)? },
            7 => Self::Cleanup { resource: Wire::take(bytes)?, slot: Wire::take(bytes)? },
            8 => Self::Attribute {
                slot: u8::take(bytes)?,
                name: Wire::take(bytes)?,
                value: Wire::take(bytes)?,
            },
            9 => Self::Heard { resource: Wire::take(bytes)?, action: Wire::take(bytes)? },
            10 => Self::Terms(Key::take(bytes)?, Terms::take(bytes)?),
            11 => Self::Renew,
            12 => Self::Standby(StandbyPlan::take(bytes)?),
            13 => Self::Withdraw,
            14 => Self::Withdrawn,
            15 => Self::TakenOver(Vec::take(bytes)?),
            16 => Self::Refresh(Refresh::take(bytes)?),
            _ => return None,
        };
        bytes.is_empty().then_some((view, message))
    }
}

/// What `resource refresh` asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refresh {
    /// Empty for all.
    pub resources: Vec<String>,
    /// None for all members.
    pub slot: Option<u8>,
}

wire_struct!(Refresh { resources, slot });

impl Refresh {
    pub(crate) fn covers(&self, slot: u8, key: &Key) -> bool {
        self.slot.is_none_or(|it| it == slot)
            && (self.resources.is_empty() || self.resources.contains(&key.resource))
    }
}

/// Bytes of a reason that go to all nodes; the first ones.
const REASON_MAX: usize = 400;

pub(crate) fn short(mut reason: String) -> String {
    reason.truncate(reason.floor_char_boundary(REASON_MAX));
    reason
}

/// Of one resource or of all, on one node or on all.
pub(crate) type Cleanup = (Option<String>, Option<u8>);

/// Clean-ups that wait at once.
pub(crate) const CLEANUPS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use ringbeat_policy::desired::{Moment, Role};
    use ringbeat_policy::score::Score;
    use ringbeat_policy::status::{Failed, HardError, Migration};

    use super::*;
    use crate::failover::message::Successor;
    use crate::failover::message::Version;
    use core::net::IpAddr;

    fn samples(migration: Option<Migration>) -> Vec<Message> {
        let view = View::new(7, 1, 0b111, 5000, 1);
        let key = Key { resource: "web".to_string(), copy: Some(3) };
        let record = Record {
            role: Role::Promoted,
            failed: Some(Failed { action: Action::Monitor, interval_ms: 10_000 }),
            fail_count: 2,
            start_failed: true,
            last_failure: Some(Moment(1_797_499_800)),
            in_flight: Some(Action::Demote),
            promotion: Some(Score::MINUS_INFINITY),
            monitors: vec![10_000, 30_000],
            definition: Definition::Digest(9),
            is_held: true,
            addresses: vec![IpAddr::from([10, 0, 0, 7])],
            is_refused: true,
            is_unleased: true,
            untold: Some(Action::Promote),
            migration,
            target: migration.map_or(0, |_| 3),
            hard_error: (migration == Some(Migration::Arrived)).then_some(HardError::Cluster),
            stale: None,
            may_arrive: false,
        };
        let traits = Traits {
            is_leaving: true,
            attributes: [("rack".to_string(), "a".to_string())].into(),
            actions_max: 4,
            ..Traits::default()
        };
        let lock = Lock { resource: "db".to_string(), node: "n1".to_string(), since: Moment(5) };
        let version = Version { view, index: 3 };
        let standing = Standing {
            seen: view,
            rejoined: View::new(8, 0, 0b11, 5000, 1),
            is_fenced: true,
            version,
            company: 6,
            traits: traits.clone(),
            ..Standing::default()
        };
        let facts = vec![
            Fact::Node(2, Box::new(standing)),
            Fact::Record(2, key.clone(), record.clone()),
            Fact::Locks(view, vec![lock.clone()]),
            Fact::Fencing(5),
            Fact::Pages(PageDigests {
                digests: [(2, 77)].into(),
                shortened: 4,
                left_out: 9,
                records_max: Some(8),
            }),
            Fact::Losses(6, Losses { serial: 9, count: 2, last: Some(Moment(8)) }),
        ];
        let order = |task| Order {
            motive: None,
            slot: 1,
            task,
            key: Some(key.clone()),
            target: 2,
            after: vec![(key.clone(), Task::Stop)],
            meta: [("clone".to_string(), "3".to_string())].into(),
            is_preferred: task == Task::Fence,
            stays_off: task == Task::Fence,
            is_final_probe: task == Task::Probe,
            version: Version { view, index: 4 },
            address: Some(IpAddr::from([7; 16])),
            is_unleased: task != Task::Fence,
            reason: "a recurring monitor is configured".to_string(),
        };
        let tasks = [
            Task::Probe,
            Task::Fence,
            Task::EndMonitor(5),
            Task::Demote,
            Task::Stop,
            Task::MigrateTo,
            Task::MigrateFrom,
            Task::Start,
            Task::Reload,
            Task::Promote,
            Task::Monitor(6),
            Task::NotifyBefore(Action::Start),
            Task::NotifyAfter(Action::Stop),
            Task::Release,
        ];
        vec![
            Message::Report { is_last: true, facts },
            Message::Orders(tasks.into_iter().map(order).collect()),
            Message::Terms(
                key.clone(),
                Terms {
                    definition: Definition::Digest(5),
                    fixed: Definition::Digest(6),
                    reloadable: vec!["fake".to_string()],
                },
            ),
            Message::Update(
                5,
                Box::new(Update { key, record, ended: Some((Task::Start, false)), reason: String::new() }),
            ),
            Message::Traits(traits),
            Message::Fenced { slot: 3, began: view, is_dead: false, reason: "no device".to_string() },
            Message::Locks(vec![lock]),
            Message::Searched { slots: 6, foreign: 77 },
            Message::Cleanup { resource: Some("web".to_string()), slot: None },
            Message::Attribute { slot: 1, name: "data".to_string(), value: Some("old".to_string()) },
            Message::Heard { resource: "db".to_string(), action: Action::Promote },
            Message::Renew,
            Message::Standby(StandbyPlan {
                deliveries: 9,
                version,
                successors: vec![Successor { resource: "ip".to_string(), holder: 0, slot: 2 }],
            }),
            Message::Withdraw,
            Message::Withdrawn,
            Message::TakenOver(vec![("ip".to_string(), 0)]),
        ]
    }

    #[test]
    fn what_is_said_is_read_and_no_part_of_it_is() {
        let view = View::new(8, 0, 0b11, 5000, 1);
        let (sent, arrived) = (Some(Migration::Sent), Some(Migration::Arrived));
        for (protocol, migration) in [(8, None), (8, arrived), (9, sent)] {
            for said in samples(migration) {
                let bytes = said.to_bytes(protocol, view);
                assert!(is_of_failover(&bytes));
                assert_eq!(Message::from_bytes(protocol, bytes.clone()), Some((view, said)));
                assert_eq!(Message::from_bytes(protocol + 1, bytes.clone()), None);
                for end in 0..bytes.len() {
                    assert_eq!(Message::from_bytes(protocol, bytes.slice(..end)), None);
                }
            }
        }
    }

    #[test]
    fn the_sender_has_the_bytes_of_a_node() {
        let view = View::new(8, 0, 0b11, 5000, 1);
        let report = |fact| Message::Report { is_last: true, facts: vec![fact] };
        let sender = report(Fact::Sender { slot: 1, standing: Box::default(), merged_view: view });
        let node = report(Fact::Node(1, Box::new(Standing { seen: view, ..Standing::default() })));
        let bytes = sender.to_bytes(8, view);
        assert_eq!(Message::from_member(1, 8, bytes.clone()), Some((view, sender)));
        assert_eq!(Message::from_member(0, 8, bytes), Some((view, node)));
    }

    proptest! {
        #[test]
        fn nothing_panics(mut bytes in proptest::collection::vec(any::<u8>(), 27..200), kind in 0u8..16) {
            (bytes[0], bytes[1], bytes[26]) = (MARK, 1, kind);
            let _ = Message::from_bytes(1, bytes.into());
        }

        #[test]
        fn changed_messages_do_not_panic(which in 0usize..11, at in 26usize..400, to: u8) {
            let mut bytes = samples(Some(Migration::Sent))[which].to_bytes(2, View::NONE).to_vec();
            let at = at % bytes.len();
            bytes[at] = to;
            let _ = Message::from_bytes(2, bytes.into());
        }
    }

    #[test]
    fn others_on_the_ring_speak_of_something_else() {
        let mut groups = ringbeat_cluster::cpg::Groups::new(0);
        groups.regular(1);
        let Some(ringbeat_cluster::cpg::Output::First { bytes }) = groups.poll_output() else {
            panic!("a roll")
        };
        assert!(!is_of_failover(&bytes));
        // The state's kinds are 16 to 19.
        assert!((0..32).all(|kind| !is_of_failover(&[kind])));
    }
}
