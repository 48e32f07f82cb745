//! The `ringbeat` command: asks the daemon, checks the configuration, makes keys.
//!
//! The daemon hands out values, here they become text; `-o json` prints them as they come. The way through:
//! `arguments` (what is wanted) → `verbs` (ask for it) → `render` (one module for each answer, pure) → `output`. What
//! goes wrong is a `failure`, and each failure has one `exit` code.
//!
//! Deliberately not here: any decision, and any state. Only `trace` reaches into the kernel, and only `setup` reaches other
//! machines, through the user's ssh.

#![forbid(unsafe_code)]

mod advice;
#[cfg(test)]
mod advised_commands;
mod agent;
mod arguments;
mod attribute;
mod bench;
mod bug_report;
mod cluster;
mod constraint;
mod cpg;
mod desired;
mod discovery;
mod doctor;
mod drill;
mod equivalents;
mod escape;
mod exit;
mod failed_actions;
mod failure;
mod fence;
mod group;
mod help;
mod history;
mod import;
mod import_facts;
mod key;
mod link_name;
mod man;
mod mon;
mod node;
mod node_config;
mod operation;
mod output;
mod overview;
mod poll;
mod probe;
mod property;
mod recover;
#[cfg(test)]
mod reference;
mod reload;
mod render;
mod resource;
mod resource_move;
mod resource_operations;
mod resource_presence;
mod resource_reload;
mod rolling_restart;
mod setup;
mod simulate;
mod stale;
mod stonith;
mod table;
mod terminal;
mod timeout_advice;
mod top;
mod trace;
mod trial;
mod verbs;
mod wait;

use std::process::ExitCode;

use crate::arguments::Arguments;
use crate::exit::Exit;

fn main() -> ExitCode {
    let arguments = match Arguments::from_command_line() {
        Ok(arguments) => arguments.with_setup_format(),
        Err(error) => {
            output::report_usage(&error);
            return if error.use_stderr() { Exit::Usage } else { Exit::Fine }.into();
        }
    };
    match verbs::run(&arguments) {
        Ok(exit) => exit.into(),
        Err(failure) => {
            output::report(&failure, arguments.output);
            failure.exit().into()
        }
    }
}
