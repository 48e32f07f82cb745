//! `op` and `op_defaults` to `operations`.

use ringbeat_policy::desired::{Action, OPERATIONS_MAX, OnFail, Operation, Role};

use super::pairs::Pairs;
use super::properties::timeout_ms;
use super::rules::RuleScope;
use super::values::{action, boolean, duration_ms, role, word};
use super::xml::Element;
use super::{Converter, Primitive};

impl<'a> Converter<'a> {
    pub(super) fn operations(&self, primitive: &Primitive<'a>) -> Vec<Operation> {
        let mut operations: Vec<Operation> = Vec::new();
        for element in elements(primitive) {
            let Some(operation) = self.listed(primitive, element) else { continue };
            if operations
                .iter()
                .any(|it| (it.action, it.interval_ms) == (operation.action, operation.interval_ms))
            {
                element.skip("an earlier operation has the same name and interval");
            } else {
                operations.push(operation);
            }
        }
        let monitors = operations.iter().filter(|it| it.interval_ms > 0);
        let probe_timeout_ms = monitors.clone().min_by_key(|it| it.interval_ms).and_then(|it| it.timeout_ms);
        let of_promoted = monitors.filter(|it| it.role == Some(Role::Promoted)).filter_map(|it| it.on_fail);
        let demote_on_fail = of_promoted.filter(|on_fail| *on_fail != OnFail::Demote).min();
        let roles = [Action::Promote, Action::Demote].into_iter().filter(|_| primitive.is_promotable);
        for action in [Action::Start, Action::Stop, Action::Monitor].into_iter().chain(roles) {
            let listed = operations.iter().position(|it| (it.action, it.interval_ms) == (action, 0));
            let mut operation = match listed {
                Some(index) => operations[index].clone(),
                None => self.operation(primitive, None, action, 0),
            };
            // Pacemaker takes these two from the recurring monitors.
            if action == Action::Monitor && listed.is_none() {
                let longer = probe_timeout_ms.filter(|it| {
                    *it > self
                        .desired
                        .cluster
                        .operation_timeout_ms
                        .unwrap_or(ringbeat_policy::desired::DEFAULT_TIMEOUT_MS)
                });
                operation.timeout_ms = longer.or(operation.timeout_ms);
            } else if action == Action::Demote {
                operation.on_fail = operation.on_fail.or(demote_on_fail);
            }
            match listed {
                Some(index) => operations[index] = operation,
                None if operation.timeout_ms.is_some() || operation.on_fail.is_some() => {
                    operations.push(operation)
                }
                None => {}
            }
        }
        operations
    }

    fn listed(&self, primitive: &Primitive<'a>, element: Element<'a>) -> Option<Operation> {
        let name = element.get("name").unwrap_or_default();
        let interval_ms = element.parsed("interval", duration_ms).unwrap_or(0);
        let Some(action) = action(if name == "status" { "monitor" } else { name }) else {
            // pcs copies these from the agent's metadata, and no cluster runs them.
            if ["meta-data", "validate-all", "methods", "reload"].contains(&name) {
                element.finish();
            } else {
                element.skip("Ringbeat never runs this action");
            }
            return None;
        };
        if action != Action::Monitor && interval_ms != 0 {
            element.skip("only a monitor can recur");
            return None;
        }
        let meta = Pairs::of(&[element], "meta_attributes", &self.scope);
        if element.parsed("enabled", boolean).or(meta.get("enabled", boolean)) == Some(false) {
            element.skip("it is disabled");
            return None;
        }
        let mut operation: Operation = self.operation(primitive, Some(element), action, interval_ms);
        if primitive.is_promotable && interval_ms > 0 && operation.role.is_none() {
            if element.get("role").and_then(role) == Some(Role::Started) {
                element.skip(
                    "Pacemaker never runs it, because no instance of a promotable clone has the role Started",
                );
                return None;
            }
            // Without a role, Ringbeat would run it on the promoted instance too.
            operation.role = Some(Role::Unpromoted);
        }
        Some(operation)
    }

    fn operation(
        &self,
        primitive: &Primitive<'a>,
        element: Option<Element<'a>>,
        action: Action,
        interval_ms: u64,
    ) -> Operation {
        let scope =
            RuleScope { agent: Some(primitive.agent), operation: Some((action, interval_ms)), ..self.scope };
        let defaults = Pairs::of(&self.operation_defaults, "meta_attributes", &scope);
        let meta = Pairs::of(element.as_slice(), "meta_attributes", &scope).or(&defaults);
        let parameters = Pairs::of(element.as_slice(), "instance_attributes", &scope);
        // Ringbeat always shows pending actions.
        let _ = (meta.pair("record-pending"), element.map(|element| element.get("record-pending")));
        if let Some(element) =
            element.filter(|it| it.get("start-delay").is_some_and(|it| duration_ms(it) != Some(0)))
        {
            element.lost("start-delay has no equivalent: the operation runs without a delay");
        }
        if let Some(pair) =
            meta.pair("start-delay").filter(|pair| pair.value().and_then(duration_ms) != Some(0))
        {
            pair.lost("it has no equivalent: the operation runs without a delay");
        }
        let own_timeout_ms = element.and_then(|element| element.parsed("timeout", timeout_ms));
        let default_ms =
            self.desired.cluster.operation_timeout_ms.unwrap_or(ringbeat_policy::desired::DEFAULT_TIMEOUT_MS);
        let role = element.and_then(|element| element.parsed("role", role)).or(meta.get("role", role));
        let role = role.filter(|role| action == Action::Monitor && *role != Role::Started);
        let can_demote = action == Action::Promote || interval_ms > 0 && role == Some(Role::Promoted);
        let can_fence = self.desired.cluster.stonith_enabled;
        let on_fail = |text: &str| match word(if text == "nothing" { "ignore" } else { text })? {
            OnFail::Demote if !can_demote => None,
            OnFail::Standby if action == Action::Stop => None,
            // As Pacemaker does.
            OnFail::Fence if !can_fence => {
                Some(if action == Action::Stop { OnFail::Block } else { OnFail::Stop })
            }
            other => Some(other),
        };
        Operation {
            action,
            interval_ms,
            timeout_ms: own_timeout_ms.or(meta.get("timeout", timeout_ms).filter(|it| *it != default_ms)),
            role,
            on_fail: element
                .and_then(|element| element.parsed("on-fail", on_fail))
                .or(meta.get("on-fail", on_fail)),
            depth: parameters.get("OCF_CHECK_LEVEL", |text| text.parse().ok()).unwrap_or(0),
        }
    }
}

/// The primitive's own, then those of its template with another name or role.
pub(super) fn elements<'a>(primitive: &Primitive<'a>) -> Vec<Element<'a>> {
    let key = |op: Element<'a>| {
        (
            op.get("name"),
            op.get("role").and_then(role).filter(|it| matches!(it, Role::Promoted | Role::Stopped)),
        )
    };
    let mut elements: Vec<Element<'a>> = Vec::new();
    for owner in primitive.owners.iter().rev() {
        let own: Vec<_> = elements.iter().map(|op| key(*op)).collect();
        for op in owner.within("operations", "op").into_iter().take(4 * OPERATIONS_MAX) {
            if own.contains(&key(op)) { op.finish() } else { elements.push(op) }
        }
    }
    elements
}
