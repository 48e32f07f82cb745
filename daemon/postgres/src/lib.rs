//! The decisions of the resource kind `postgres`: which server may be promoted, which replicas a commit waits for, and how a server
//! follows its primary again. `docs/design/postgresql.md` has the rules and their reasons.
//!
//! This library does no I/O. The program `ringbeat-postgres` and the simulator both make a [`Run`] for each action of the cluster,
//! give it the present [`Facts`], carry out its [`Step`], and repeat that until it ends.

mod election;
mod facts;
mod first_primary;
mod record;
mod replica;
mod run;
mod standing;
mod synchronous;

pub use facts::{
    ClusterFacts, CopyFacts, DataFacts, Durability, Facts, Lineage, Lsn, NodeId, NodeSet, PrimaryFacts,
    Receiver, ReplicaFacts, ServerFacts, StreamFacts,
};
pub use record::PrimaryRecord;
pub use run::{Action, Mutation, Run, Step};
pub use standing::{Score, ServerState, Standing};
