//! The ring from outside.

mod scenarios;
