//! The administration library from outside.

mod monitoring;
mod spelling;
