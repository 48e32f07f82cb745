//! The configuration of a daemon whose nodes were found by discovery, and are not confirmed yet.

use std::path::PathBuf;

use ringbeat_cluster::quorum::Rule;

use crate::{Config, Datapath};

impl Config {
    /// The same nodes and links, but never with quorum, and with nothing that outlasts the daemon except in `state`.
    #[must_use]
    pub fn into_provisional(mut self, state: PathBuf) -> Self {
        self.quorum = Rule { provisional: true, ..Rule::default() };
        self.cluster.state = state;
        self.cluster.datapath = Datapath::Socket;
        self
    }
}
