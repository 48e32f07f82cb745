//! The policy engine from outside: golden plans, properties, the plans of another scheduler, and the page about its input.
#![expect(clippy::disallowed_methods, reason = "tests read files and run programs; the core does not")]
#![expect(clippy::disallowed_types, reason = "tests read files and run programs; the core does not")]
#![expect(clippy::unwrap_used, reason = "a test that unwraps says enough: it fails there")]

mod address_limit;
mod carry_out;
mod cib;
mod compare;
mod generate;
mod golden;
mod page;
mod properties;
mod signals;
mod speed;
mod time_zones;
mod tracks;
mod untouched;
