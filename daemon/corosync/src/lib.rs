//! The server side of Corosync's client libraries.
