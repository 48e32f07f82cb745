//! The machine that runs the import. Its files count only if it is a node of the CIB.

use ringbeat_policy::desired::Node;

use crate::corosync::{CONF_PATH, CorosyncConf, CorosyncNames};
use crate::facts::is_same_host;
use crate::host_files::HostFiles;

/// A machine that may have Pacemaker's environment, the agents and DRBD's configuration.
#[derive(Debug, Clone)]
pub struct LocalMachine {
    hostname: String,
    pub(super) files: HostFiles,
    pub(super) corosync: Option<CorosyncNames>,
}

impl LocalMachine {
    /// Reads the machine's corosync.conf, if it has a valid one.
    pub fn new(hostname: &str, files: HostFiles) -> Self {
        let text: Option<String> = files.settings(CONF_PATH).ok().flatten();
        let conf: Option<CorosyncConf> =
            text.and_then(|text| CorosyncConf::parse(&text, CONF_PATH, None).ok());
        Self { hostname: hostname.to_owned(), files, corosync: conf.as_ref().map(CorosyncConf::names) }
    }

    /// A node's name need not be its host name. One listed node proves nothing, because Debian's sample lists `node1`.
    pub(super) fn is_among(&self, nodes: &[Node], cluster: Option<&str>) -> bool {
        let own_cluster: Option<&str> = self.corosync.as_ref().and_then(|names| names.cluster.as_deref());
        if own_cluster.zip(cluster).is_some_and(|(own, imported)| own != imported) {
            return false;
        }
        let is_named: bool = nodes.iter().any(|node| is_same_host(&self.hostname, &node.name));
        let is_listed =
            |node: &&Node| self.corosync.as_ref().is_some_and(|names| names.position(&node.name).is_some());
        is_named || nodes.iter().filter(is_listed).count() > 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namesake_in_another_cluster_is_no_node() {
        let conf =
            CorosyncConf::parse("totem {\nversion: 2\ncluster_name: staging\n}\nnodelist {\nnode {\nnodeid: 1\nring0_addr: 192.0.2.1\n}\n}\n", CONF_PATH, None).unwrap();
        let machine = LocalMachine {
            hostname: "n1".to_owned(),
            files: HostFiles::new("/nonexistent"),
            corosync: Some(conf.names()),
        };
        let nodes = [Node { name: "n1".to_owned(), ..Node::default() }];
        assert_eq!(
            [None, Some("staging"), Some("shop")].map(|cluster| machine.is_among(&nodes, cluster)),
            [true, true, false]
        );
    }
}
