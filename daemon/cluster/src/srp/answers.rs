//! Whether the token waits here for a moment, since a program of this node is about to speak: [`Answers`] to what it has heard,
//! or the next message of one that waits for its own, [`Followers`].
//!
//! The token comes right behind a question, and has gone on before any program has read it: the answer leaves a whole rotation
//! later. So a node whose programs have the habit of answering at once keeps a token on which nobody waits for as long as that
//! takes. The habit is learnt from when they speak after the token has left, and is forgotten sooner than learnt.
//!
//! For an answer it waits before its visit, and for who goes on the same visit lasts longer: two visits without a rotation between
//! them would say of a packet that all have it.

/// What comes sooner was said by a program that has not waited for what it is told: it streams, and is served best by whole
/// packets, in ns.
const PROGRAM_NS: u64 = 10_000;
/// An answer that takes longer is none to wait for: what a program takes that has to be woken on a cold core, in ns. With a third
/// of it most echoes after a silence waited for a rotation.
const ANSWER_NS: u64 = 300_000;
/// So many answers in time make a habit.
const HABIT: u8 = 3;
/// So many count.
const HABIT_MAX: u8 = 8;

/// The habit of this node.
#[derive(Clone, Debug, Default)]
pub(super) struct Answers {
    /// Whether somebody else was heard since the token was here.
    has_heard: bool,
    /// An answer counts until then.
    until_ns: Option<u64>,
    habit: u8,
}

impl Answers {
    /// Somebody else's message was delivered.
    pub(super) const fn hear(&mut self) {
        self.has_heard = true;
    }

    /// The token is here, and this node has nothing to say: until when it waits, if it does.
    pub(super) fn wait(&mut self, now_ns: u64) -> Option<u64> {
        if !self.has_heard || self.habit < HABIT {
            return None;
        }
        self.has_heard = false;
        self.until_ns = Some(now_ns + ANSWER_NS);
        self.until_ns
    }

    /// It has waited in vain.
    pub(super) const fn give_up(&mut self) {
        self.until_ns = None;
        self.habit /= 2;
    }

    /// The token goes on.
    pub(super) fn leave(&mut self, now_ns: u64) {
        if std::mem::take(&mut self.has_heard) {
            self.until_ns = Some(now_ns + ANSWER_NS);
        }
    }

    /// This node has something to say.
    pub(super) fn speak(&mut self, now_ns: u64) {
        if let Some(until_ns) = self.until_ns.take() {
            self.habit = if now_ns <= until_ns { HABIT_MAX.min(self.habit + 1) } else { 0 };
        }
    }
}

/// Programs that say the next thing as soon as they are told the last one of their own, and nothing in between: a log that is
/// written entry by entry. Each entry would wait for a whole rotation. So the visit of the token goes on for them: between two
/// entries for twice the usual pause, and for no longer than it would wait for an answer in all.
#[derive(Clone, Debug, Default)]
pub(super) struct Followers {
    /// When the last message of this node was told here, if nobody else's was since.
    told_ns: Option<u64>,
    /// Somebody else was heard since the token left here: he may be about to say more.
    has_heard: bool,
    /// The visit that goes on ends then.
    end_ns: Option<u64>,
    /// What a program takes from one to the next, of late.
    pause_ns: u64,
    habit: u8,
}

impl Followers {
    /// All that this node has said was told here.
    pub(super) const fn tell(&mut self, now_ns: u64) {
        self.told_ns = Some(now_ns);
    }

    /// Somebody else's message was delivered: what is said next may be the answer to that.
    pub(super) const fn hear(&mut self) {
        (self.told_ns, self.has_heard) = (None, true);
    }

    /// This node has something to say, and nothing else that waits.
    pub(super) fn speak(&mut self, alone: bool, now_ns: u64) {
        let pause_ns = self.told_ns.take().map(|told_ns| now_ns.saturating_sub(told_ns));
        match pause_ns {
            Some(pause_ns) if alone && (PROGRAM_NS..=ANSWER_NS).contains(&pause_ns) => {
                self.pause_ns = pause_ns.max(self.pause_ns - self.pause_ns / 4);
                self.habit = HABIT_MAX.min(self.habit + 1);
            }
            None if alone => {}
            _ => self.habit = 0,
        }
    }

    /// This node has spoken: until when the visit goes on for more, if it does.
    pub(super) fn stay(&mut self, now_ns: u64) -> Option<u64> {
        if self.has_heard || self.habit < HABIT {
            return None;
        }
        let end_ns = *self.end_ns.get_or_insert(now_ns + ANSWER_NS);
        (now_ns < end_ns).then(|| end_ns.min(now_ns + 2 * self.pause_ns))
    }

    /// Nothing more has come. If that was only for the visit's end, it still may.
    pub(super) fn give_up(&mut self, now_ns: u64) {
        if self.told_ns.is_none_or(|told_ns| now_ns.saturating_sub(told_ns) >= 2 * self.pause_ns) {
            self.habit /= 2;
        }
    }

    /// The token goes on.
    pub(super) const fn leave(&mut self) {
        (self.end_ns, self.has_heard) = (None, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE_NS: u64 = 40_000;

    /// One that has said so much, each as soon as it was told the last.
    fn after(entries: u64) -> (Followers, u64) {
        let mut followers = Followers::default();
        for entry in 0..entries {
            followers.speak(true, entry * PAUSE_NS);
            followers.tell(entry * PAUSE_NS);
        }
        (followers, (entries - 1) * PAUSE_NS)
    }

    #[test]
    fn a_visit_goes_on_for_a_habit_and_for_twice_its_pause() {
        let (mut followers, now_ns) = after(3);
        assert_eq!(followers.stay(now_ns), None);
        let (mut followers_now, now_ns) = after(4);
        assert_eq!(followers_now.stay(now_ns), Some(now_ns + 2 * PAUSE_NS));
        assert_eq!(followers_now.stay(now_ns + ANSWER_NS), None, "not for ever");
        followers_now.give_up(now_ns + 2 * PAUSE_NS);
        followers_now.leave();
        assert_eq!(followers_now.stay(now_ns + ANSWER_NS), None, "it was in vain");
        followers.speak(false, now_ns);
        assert_eq!(followers.habit, 0, "a stream");
    }

    #[test]
    fn nobody_stays_where_somebody_else_was_heard() {
        let (mut followers, now_ns) = after(8);
        followers.hear();
        assert_eq!(followers.stay(now_ns), None);
        followers.leave();
        assert!(followers.stay(now_ns).is_some());
    }
}
