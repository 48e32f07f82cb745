//! Whether each node could carry out a state that somebody wants, before anybody has it: asked of all members, answered by each.
//!
//! Whether an agent is installed, and what it makes of its parameters, only its node knows. So whoever is asked to change the state
//! asks the ring, each member looks at itself, and what they have found comes together here. Nobody waits longer than
//! [`PATIENCE_NS`]: who has not answered by then is told as such. This machine changes nothing, and knows nothing of what is carried
//! out.
//!
//! ```text
//! byte 0   33        byte 1   version, 1        byte 2   kind: 0 validate, 1 answer, 2 health, 3 node check, 4 history, 5 reload,
//!                                                            6 measure, 7 takeover, 8 start test, 9 quiet
//! request  number (8), then the fields of its `MemberRequest`; kinds from 6 on need version 9 of the ring
//! answer   slot of who has asked, number (8), then a list of findings
//! health   unasked: what the sender reports of its failures and fence devices, opaque to this machine
//! ```
//! Little-endian. The sender's slot is the ring's to tell. Builds that do not know these messages do not answer.
//!
//! Deliberately not here: what is looked at, and how; and whether a finding is a reason to change nothing.

mod request;

use std::collections::{BTreeMap, VecDeque};

use bytes::{BufMut, Bytes, BytesMut};
use ringbeat_cluster::limits::RING_MESSAGE_MAX;

pub use self::request::{HistoryScope, MemberQuery, MemberRequest, ResourceReload, StartTest, TakeoverQuery};
use super::message::{Wire, wire_struct};

/// The longest that somebody waits for the answers, in ns. Clients of the control socket wait a little longer.
pub const PATIENCE_NS: u64 = 4_000_000_000;
/// Questions of this node at once.
pub const QUESTIONS_MAX: usize = 16;
/// Bytes of what is to be looked at.
pub const SUBJECT_MAX: usize = RING_MESSAGE_MAX - 64;
/// What one node has to say of one question; the first ones.
pub const FINDINGS_MAX: usize = 1024;

const MARK: u8 = 33;
const VERSION: u8 = 1;
const HEALTH: [u8; 3] = [MARK, VERSION, 2];

/// Whether a message of the ring is one of these.
pub fn is_of_inspection(bytes: &[u8]) -> bool {
    bytes.first() == Some(&MARK)
}

/// The message that carries a node's health report. Older releases ignore it.
pub fn health_message(report: &[u8]) -> Bytes {
    [&HEALTH, report].concat().into()
}

/// The report in a message, if it is a [`health_message`].
pub fn health_report(message: &[u8]) -> Option<&[u8]> {
    message.strip_prefix(&HEALTH)
}

/// Something that is not as it would have to be on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// It cannot work like this; else nobody knows whether it will.
    pub is_error: bool,
    /// The resource or the fence device; empty: all that is wanted.
    pub of: String,
    /// What is wrong.
    pub what: String,
    /// What to do about it.
    pub hint: String,
}
wire_struct!(Finding { is_error, of, what, hint });

/// Who asks, and the number of the question there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Question {
    /// The slot.
    pub slot: u8,
    /// No two of one node have the same.
    pub number: u64,
}

/// What goes in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The ring has a regular configuration with these members, a bit for each slot.
    Regular {
        /// Them.
        members: u64,
    },
    /// The ring has delivered a message that [`is_of_inspection`].
    Deliver {
        /// The slot of its sender.
        from: u8,
        /// The message.
        bytes: Bytes,
    },
    /// This node has looked at itself for a question.
    Looked {
        /// Which.
        question: Question,
        /// What it has found.
        findings: Vec<Finding>,
    },
    /// `next_timeout()` has come.
    Timeout,
}

/// What comes out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// To be sent to all by the ring.
    Submit {
        /// The message.
        bytes: Bytes,
    },
    /// This node has to look at itself; then [`Input::Looked`].
    Look {
        /// For this question.
        question: Question,
        /// At this.
        subject: MemberRequest,
    },
    /// All have answered, or are not waited for any more.
    Answer {
        /// The question's number.
        number: u64,
        /// What each member has found; none: it has not answered.
        findings: BTreeMap<u8, Option<Vec<Finding>>>,
    },
}

/// A question that is open.
#[derive(Clone, Debug)]
struct Open {
    until_ns: u64,
    findings: BTreeMap<u8, Option<Vec<Finding>>>,
}

/// One node's part.
#[derive(Clone, Debug)]
pub struct Inspection {
    own: u8,
    members: u64,
    last: u64,
    open: BTreeMap<u64, Open>,
    outputs: VecDeque<Output>,
}

impl Inspection {
    /// Of the node in this slot.
    pub const fn new(own: u8) -> Self {
        Self { own, members: 0, last: 0, open: BTreeMap::new(), outputs: VecDeque::new() }
    }

    /// Asks all members; [`Output::Answer`] has the number that this gives. None: too many questions are open, or this one is too long.
    pub fn ask(&mut self, subject: &MemberRequest, now_ns: u64) -> Option<u64> {
        let (kind, subject) = subject.encode();
        if self.open.len() >= QUESTIONS_MAX || subject.len() > SUBJECT_MAX + size_of::<u32>() {
            return None;
        }
        // Answers to a life before this one are to nobody.
        self.last = now_ns.max(self.last + 1);
        let members = (0..64u8).filter(|slot| self.members >> slot & 1 != 0);
        let findings = members.map(|slot| (slot, None)).collect();
        self.open.insert(self.last, Open { until_ns: now_ns.saturating_add(PATIENCE_NS), findings });
        let mut bytes = BytesMut::new();
        bytes.put_slice(&[MARK, VERSION, kind]);
        self.last.put(&mut bytes);
        bytes.put_slice(&subject);
        self.outputs.push_back(Output::Submit { bytes: bytes.freeze() });
        self.tell_ended(now_ns);
        Some(self.last)
    }

    /// Gives an open question up. It gets no [`Output::Answer`].
    pub fn withdraw(&mut self, number: u64) {
        self.open.remove(&number);
    }

    /// Takes one input.
    pub fn handle(&mut self, input: Input, now_ns: u64) {
        match input {
            Input::Regular { members } => {
                self.members = members;
                // Whoever has gone will not answer.
                for open in self.open.values_mut() {
                    open.findings.retain(|slot, findings| findings.is_some() || members >> slot & 1 != 0);
                }
            }
            Input::Deliver { from, bytes } => drop(self.deliver(from, bytes)),
            Input::Looked { question, mut findings } => {
                findings.truncate(FINDINGS_MAX);
                let mut bytes = answer(question, &findings);
                while bytes.len() > RING_MESSAGE_MAX {
                    findings.truncate(findings.len() / 2);
                    bytes = answer(question, &findings);
                }
                self.outputs.push_back(Output::Submit { bytes });
            }
            Input::Timeout => {}
        }
        self.tell_ended(now_ns);
    }

    /// The next output, until there is none.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When [`Input::Timeout`] is wanted, in ns.
    pub fn next_timeout(&self) -> Option<u64> {
        self.open.values().map(|open| open.until_ns).min()
    }

    fn deliver(&mut self, from: u8, mut bytes: Bytes) -> Option<()> {
        let bytes = &mut bytes;
        let [MARK, VERSION, kind] = [u8::take(bytes)?, u8::take(bytes)?, u8::take(bytes)?] else {
            return None;
        };
        if kind != 1 {
            let question = Question { slot: from, number: u64::take(bytes)? };
            let subject = MemberRequest::decode(kind, bytes)?;
            self.outputs.push_back(Output::Look { question, subject });
        } else if u8::take(bytes)? == self.own {
            let number = u64::take(bytes)?;
            let findings = Vec::take(bytes).filter(|_| bytes.is_empty())?;
            *self.open.get_mut(&number)?.findings.get_mut(&from)? = Some(findings);
        }
        Some(())
    }

    fn tell_ended(&mut self, now_ns: u64) {
        let is_over = |open: &Open| {
            open.until_ns <= now_ns || open.findings.values().all(|findings| findings.is_some())
        };
        let ended = self.open.iter().filter(|(_, open)| is_over(open)).map(|(number, _)| *number);
        for number in ended.collect::<Vec<u64>>() {
            let findings = self.open.remove(&number).map(|open| open.findings).unwrap_or_default();
            self.outputs.push_back(Output::Answer { number, findings });
        }
    }
}

fn answer(question: Question, findings: &Vec<Finding>) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_slice(&[MARK, VERSION, 1, question.slot]);
    question.number.put(&mut bytes);
    findings.put(&mut bytes);
    bytes.freeze()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const S: u64 = 1_000_000_000;

    fn finding(what: &str) -> Finding {
        Finding {
            is_error: true,
            of: "web".to_string(),
            what: what.to_string(),
            hint: "install it".to_string(),
        }
    }

    /// Three nodes; what each says goes to all, and each has found something of its own. The last one may keep silent.
    fn asked(is_silent: bool) -> Vec<Inspection> {
        let mut nodes: Vec<Inspection> = (0..3).map(Inspection::new).collect();
        for node in &mut nodes {
            node.handle(Input::Regular { members: 0b111 }, S);
        }
        assert_eq!(nodes[1].ask(&MemberRequest::Validate("subject".to_owned()), S), Some(S));
        let mut ring = VecDeque::new();
        loop {
            for from in 0..3u8 {
                let node = &mut nodes[usize::from(from)];
                while let Some(output) = node.outputs.pop_front() {
                    match output {
                        Output::Submit { bytes } => ring.push_back((from, bytes)),
                        Output::Look { question, subject } => {
                            assert_eq!(
                                (question, subject),
                                (
                                    Question { slot: 1, number: S },
                                    MemberRequest::Validate("subject".to_owned())
                                )
                            );
                            if from < 2 || !is_silent {
                                let findings = vec![finding(&from.to_string())];
                                node.handle(Input::Looked { question, findings }, S);
                            }
                        }
                        answer @ Output::Answer { .. } => {
                            node.outputs.push_front(answer);
                            return nodes;
                        }
                    }
                }
            }
            let Some((from, bytes)) = ring.pop_front() else { return nodes };
            assert!(is_of_inspection(&bytes));
            nodes.iter_mut().for_each(|node| node.handle(Input::Deliver { from, bytes: bytes.clone() }, S));
        }
    }

    #[test]
    fn whoever_asks_hears_what_each_has_found() {
        let mut nodes = asked(false);
        let found = |slot: u8| (slot, Some(vec![finding(&slot.to_string())]));
        let findings = (0..3).map(found).collect();
        assert_eq!(nodes[1].poll_output(), Some(Output::Answer { number: S, findings }));
        assert_eq!(nodes[1].next_timeout(), None);
    }

    #[test]
    fn who_does_not_answer_is_told_as_such() {
        let mut nodes = asked(true);
        assert_eq!((nodes[1].poll_output(), nodes[1].next_timeout()), (None, Some(S + PATIENCE_NS)));
        let mut parted = nodes[1].clone();
        nodes[1].handle(Input::Timeout, S + PATIENCE_NS);
        let Some(Output::Answer { findings, .. }) = nodes[1].poll_output() else { panic!("an answer") };
        assert_eq!(findings.values().map(Option::is_some).collect::<Vec<_>>(), [true, true, false]);
        // One that is lost is not waited for.
        parted.handle(Input::Regular { members: 0b011 }, S);
        assert!(matches!(parted.poll_output(), Some(Output::Answer { findings, .. }) if findings.len() == 2));
    }

    #[test]
    fn no_more_than_there_is_room_for() {
        let mut node = Inspection::new(0);
        node.handle(Input::Regular { members: 0b11 }, S);
        assert_eq!(node.ask(&MemberRequest::Validate("x".repeat(SUBJECT_MAX + 1)), S), None);
        assert!(
            (0..QUESTIONS_MAX)
                .all(|_| node.ask(&MemberRequest::Validate("x".repeat(SUBJECT_MAX)), S).is_some())
        );
        assert_eq!(node.ask(&MemberRequest::Validate("x".to_owned()), S), None);
        node.outputs.clear();
        let findings = vec![finding(&"x".repeat(99_000)); 99];
        node.handle(Input::Looked { question: Question { slot: 1, number: 1 }, findings }, S);
        assert!(
            matches!(node.poll_output(), Some(Output::Submit { bytes }) if bytes.len() <= RING_MESSAGE_MAX)
        );
    }

    proptest! {
        #[test]
        fn nothing_panics(mut bytes in proptest::collection::vec(any::<u8>(), 3..99), kind in 0u8..3) {
            (bytes[0], bytes[1], bytes[2]) = (MARK, VERSION, kind);
            let mut node = Inspection::new(0);
            node.handle(Input::Regular { members: 1 }, S);
            node.ask(&MemberRequest::Validate("x".to_owned()), S);
            node.handle(Input::Deliver { from: 0, bytes: bytes.into() }, S);
        }
    }
}
