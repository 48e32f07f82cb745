//! Permanent promotion scores: node attributes that outlast a restart, as `crm_master --lifetime forever` writes them.

use ringbeat_policy::desired::Desired;
use ringbeat_policy::plan::named;
use ringbeat_policy::status::{Instance, Status};

/// Gives each instance without a transient score the permanent one of its node. An agent's value overrides the configured one.
pub(super) fn add_permanent_scores(desired: &Desired, status: &mut Status) {
    if !desired.clones.iter().any(|clone| clone.promotable) {
        return;
    }
    let permanent = |instance: &Instance| {
        let name = format!("master-{}", named(&instance.resource, instance.copy));
        let configured = || {
            let node = desired.nodes.iter().find(|node| node.name == instance.node)?;
            node.attributes.get(&name)?.text()
        };
        desired.notes.find(Some(&instance.node), &name).or_else(configured)?.parse().ok()
    };
    for instance in status.instances.iter_mut().filter(|instance| instance.promotion_score.is_none()) {
        instance.promotion_score = permanent(instance);
    }
}
