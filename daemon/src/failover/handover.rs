//! What a node reaches and how well it is, across a planned restart of its daemon.
//!
//! The next daemon needs a moment to find that out again, and by the first plan its node would have lost what rules keep there. So it
//! begins with what this one knew. The attributes of agents are in `saved`.

use std::collections::BTreeMap;

use ringbeat_core::failover::Input;

use ringbeat_core::node::controller::Controller;

use ringbeat_core::policy::desired::NotifyState;

use super::scripts::Scripts;
use crate::persist::StateFile;
use crate::sys::clock::boot_ns;

/// Starts the keys of notify states. No attribute has such a name.
const NOTIFY_KEY: &str = "#notify ";

/// The file of attributes for the next daemon.
pub(super) struct Bequest(pub(super) StateFile);

impl Bequest {
    /// Leaves them for a daemon that starts until then, in ns. The file is beside the control socket, and goes with the machine's boot.
    pub(super) fn write(&self, until_ns: u64, controller: &Controller, scripts: &Scripts) {
        let mut attributes = controller.machine().attributes().clone();
        attributes.retain(|name, _| is_of_check(name, controller, scripts));
        let states = controller.notifications().saved();
        attributes
            .extend(states.map(|(name, state)| (format!("{NOTIFY_KEY}{name}"), state.word().to_owned())));
        let text = toml::to_string(&attributes).unwrap_or_default();
        if let Err(error) = self.0.write(&format!("{until_ns}\n{text}")) {
            tracing::warn!(%error, file = %self.0.path().display(), "cannot save the node attributes; they are lost in this restart");
        }
    }

    /// Takes them, before the first view. What is late or cannot be read is as much as nothing.
    pub(super) fn take(&self, controller: &mut Controller) {
        let text = self.0.text();
        self.0.remove();
        let fresh = text
            .split_once('\n')
            .filter(|(until_ns, _)| until_ns.parse().is_ok_and(|it: u64| boot_ns() < it));
        let attributes: Option<BTreeMap<String, String>> =
            fresh.and_then(|(_, text)| toml::from_str(text).ok());
        for (name, value) in attributes.unwrap_or_default() {
            let Some(resource) = name.strip_prefix(NOTIFY_KEY) else {
                controller.handle(Input::Attribute { name, value: Some(value) }, boot_ns());
                continue;
            };
            if let Some(state) = NotifyState::ALL.into_iter().find(|state| state.word() == value) {
                controller.restore_notified(resource.to_owned(), state);
            }
        }
    }
}

/// Whether a repeated check sets this attribute.
pub(super) fn is_of_check(name: &str, controller: &Controller, scripts: &Scripts) -> bool {
    let is_reach = controller.desired().iter().flat_map(|it| &it.reaches).any(|it| it.name == name);
    name.starts_with("#health") || is_reach || scripts.is_tracked(name)
}
