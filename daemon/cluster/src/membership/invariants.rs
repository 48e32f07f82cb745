//! What holds after every input. Debug builds assert it, so the simulator sees a fault before it breaks a promise.

use super::Membership;
use crate::mutation::Mutation;

impl Membership {
    pub(super) fn check_invariants(&self) {
        if !cfg!(debug_assertions) || self.mutation != Mutation::None {
            return;
        }
        assert!(
            self.installed.view <= self.announced.view,
            "the installed view is not ahead of the announced one"
        );
        for view in [self.installed.view, self.announced.view] {
            assert!(!view.is_some() || view.has(self.config.own), "a node is a member of its own views");
        }
        assert_eq!(self.company & !self.hears, 0, "only a node that is heard can be chosen");
    }
}
