//! What is wrong with operations: what an action cannot have, and monitors that are there twice or never run.
//!
//! A template is checked by itself. Of a resource that builds on one only what goes wrong between the two is told.

use std::collections::BTreeSet;

use super::{Check, OPERATIONS_MAX};
use crate::desired::{Action, Kind, OnFail, Operation, Resource, Role};

impl Check<'_> {
    /// Those that it says itself. Its kind may be its template's.
    pub(super) fn operations(&mut self, place: &str, resource: &Resource, kind: Option<Kind>) {
        let operations = &resource.operations;
        if operations.len() > OPERATIONS_MAX {
            self.fault(
                place,
                format!("{} operations", operations.len()),
                format!("the limit is {OPERATIONS_MAX}"),
            );
        }
        let mut seen = BTreeSet::new();
        for operation in operations {
            let action = operation.action;
            let place = format!("{place}, operation {}", action.word());
            if operation.interval_ms != 0 && action != Action::Monitor {
                self.fault(&place, "only a monitor has an interval", "remove interval_ms");
            }
            if operation.timeout_ms == Some(0) {
                self.fault(&place, "the timeout is 0", "timeout_ms must be 1 or more");
            }
            if operation.role.is_some() && action != Action::Monitor {
                self.fault(&place, "only a monitor has a role", "remove role");
            }
            if self.is_new() && is_built_in(kind) && operation.role == Some(Role::Stopped) {
                self.never_runs(&place);
            }
            let of_promoted = action == Action::Promote
                || action == Action::Monitor
                    && operation.interval_ms != 0
                    && operation.role == Some(Role::Promoted);
            if operation.on_fail == Some(OnFail::Demote) && !of_promoted {
                let hint = "on_fail = \"demote\" is for promote, and for recurring monitors with role = \"promoted\"";
                self.fault(&place, "on_fail = \"demote\" is not valid for this operation", hint);
            }
            if !seen.insert((action, operation.interval_ms)) {
                self.twice(&place);
            }
        }
    }

    /// Those that `whole` has from its template, behind its own.
    pub(super) fn inherited(&mut self, place: &str, own: &Resource, template: &Resource, whole: &Resource) {
        if !self.is_new() {
            return;
        }
        let place = format!("{place}, operation monitor of its template");
        let is_monitor = |operation: &&Operation| operation.action == Action::Monitor;
        let seen: BTreeSet<u64> = own.operations.iter().filter(is_monitor).map(|it| it.interval_ms).collect();
        for operation in whole.operations.iter().skip(own.operations.len()).filter(is_monitor) {
            if seen.contains(&operation.interval_ms) {
                self.twice(&place);
            }
            // A template that has such a kind itself was told.
            let is_news = is_built_in(whole.kind) && !is_built_in(template.kind);
            if is_news && operation.role == Some(Role::Stopped) {
                self.never_runs(&place);
            }
        }
    }

    fn twice(&mut self, place: &str) {
        let hint = "two monitors need different intervals, even if their roles differ";
        self.fault(place, "the operation is defined twice", hint);
    }

    fn never_runs(&mut self, place: &str) {
        let hint = "remove it: the state of addresses and services is always known";
        self.fault(place, "a monitor with role = \"stopped\" never runs for this kind", hint);
    }
}

fn is_built_in(kind: Option<Kind>) -> bool {
    matches!(kind, Some(Kind::Address | Kind::Service))
}
