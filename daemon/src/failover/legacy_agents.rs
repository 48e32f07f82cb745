//! The state file `legacy-agents`: the fence agents that were configured when this node was upgraded from 0.3.0 or earlier.
//!
//! Those releases let a script without metadata cut a node off and leave it running. Such a script keeps that meaning. A new one
//! is taken for a power switch, so its fencing fails while the node is heard.

use std::collections::BTreeSet;
use std::path::Path;

use ringbeat_policy::desired::Desired;

use crate::disk::persist::StateFile;
use crate::messages::MainMessage;

/// The agents, and at the first start the request to write them. `stored` is the configuration on this node's disk.
pub(super) fn load(state: &Path, stored: Option<&Desired>) -> (BTreeSet<String>, Option<MainMessage>) {
    let path = state.join("legacy-agents");
    match StateFile::durable(&path).read() {
        Ok(Some(text)) => (text.lines().map(str::to_owned).collect(), None),
        Ok(None) => {
            let agents: BTreeSet<String> =
                stored.iter().flat_map(|it| &it.fence_devices).map(|it| it.agent.clone()).collect();
            let text = agents.iter().flat_map(|agent| [agent, "\n"]).collect();
            (agents, Some(MainMessage::Write { path, text }))
        }
        Err(_) => (BTreeSet::new(), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_agents_of_the_first_start_are_listed() {
        let with = |agent: &str| {
            toml::from_str(&format!("fence_device = [{{ name = 'a', agent = '{agent}' }}]")).unwrap()
        };
        for (first, expected) in [(with("/opt/cut"), vec!["/opt/cut"]), (Desired::default(), vec![])] {
            let folder = tempfile::tempdir().unwrap();
            let (agents, Some(MainMessage::Write { path, text })) = load(folder.path(), Some(&first)) else {
                panic!()
            };
            assert!(agents.iter().eq(expected));
            std::fs::write(path, text).unwrap();
            assert_eq!(load(folder.path(), Some(&with("/opt/new"))).0, agents);
        }
    }
}
