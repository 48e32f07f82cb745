//! Converts the configuration files of other cluster engines.
