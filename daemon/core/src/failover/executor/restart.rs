//! What the next daemon gets of the executor.

use super::Executor;
use super::own::restart::SavedResources;
use crate::failover::message::Key;
use crate::mutation::Mutation;

impl Executor {
    pub(crate) fn save(&self) -> SavedResources {
        let Self {
            own,
            // They follow from the records.
            needing_fencing: _,
            held_alone: _,
            // The next daemon's first report is a full one.
            untold_terms: _,
            // The restart waits for fence agents, and for `is_drained`.
            fencing: _,
            fenced: _,
            // The next daemon reports its watchdog's state, and finds the addresses of prepared starts.
            is_disarming: _,
            unreported: _,
            // A limit of the lease: see its design page.
            demoted_unheard: _,
            given_up: _,
            replaced: _,
            // The next daemon ends the runs of agents, and the restart waits for probes.
            rejoined_in: _,
            outdated_scores: _,
            // Of one view.
            orders_received: _,
            has_prepared: _,
            has_dropped_attribute: _,
            outputs: _,
        } = self;
        own.save()
    }

    pub(crate) fn is_drained(&self) -> bool {
        self.fenced.is_empty()
    }

    pub(crate) fn restore(&mut self, saved: SavedResources, mutation: Mutation) {
        let SavedResources { records, crash_loops, had_quorum } = saved;
        self.own.traits.had_quorum |= had_quorum;
        for (key, mut record) in records {
            if mutation == Mutation::ScoresForgotten {
                record.promotion = None;
            }
            self.own.records.entry(key).or_default().restore(&record);
        }
        for name in crash_loops {
            self.own.crash_loops.restore(Key::of(&name));
        }
    }
}
