//! The node from outside.

mod files;
