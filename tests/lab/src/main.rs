//! `ringbeat-lab`: the lab, and what is done with it: demo, bench and the end-to-end tests.

mod cli;

use std::{os::unix::process::CommandExt as _, path::PathBuf, process::ExitCode};

use anyhow::Result;
use clap::{Parser, Subcommand, ValueEnum, error::ErrorKind};
use ringbeat_lab::sandbox;

/// Run a Ringbeat cluster in namespaces on one machine.
#[derive(Debug, Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a test cluster, inject faults, and remove it
    Lab(cli::LabArgs),
    /// Demonstrate failure detection and failover on three nodes
    Demo(ringbeat_lab::demo::DemoArgs),
    /// Run benchmarks
    Bench(ringbeat_lab::bench::BenchArgs),
    /// Run the end-to-end tests
    #[command(disable_help_flag = true)]
    E2e(TestArgs),
    /// Compare resource management with Pacemaker's
    #[command(disable_help_flag = true)]
    Twin(TestArgs),
    /// Runs a command so that it leaves nothing on this machine
    #[command(hide = true)]
    Sandbox(sandbox::SandboxArgs),
    /// Removes a sandbox when the input ends
    #[command(hide = true)]
    SandboxCleaner { name: String },
    /// Process 1 of a node
    #[command(hide = true)]
    NodeInit { name: String, home: PathBuf },
    /// Loops that keep the cores awake, until the input ends
    #[command(hide = true)]
    KeepAwake,
    /// A client that asks all nodes for an address, until the input ends
    #[command(hide = true)]
    Insist { lab: String, address: std::net::Ipv4Addr, tapes: PathBuf },
    /// A web server that says on which node it is
    #[command(hide = true)]
    Serve { address: std::net::SocketAddr },
    /// A TCP server that answers each byte with the id of its node
    #[command(hide = true)]
    AnswerTcp { node: u8 },
    /// Starts a daemon inside a node
    #[command(hide = true)]
    NodeStart {
        #[arg(last = true)]
        line: Vec<String>,
    },
    /// Says whether a line after this would be understood, and does nothing else
    #[command(hide = true)]
    Parse {
        #[arg(last = true)]
        line: Vec<String>,
    },
}

/// Arguments for `ringbeat-e2e`, which is an executable of its own so that the demo need not compile the tests.
#[derive(Debug, clap::Args)]
struct TestArgs {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<String>,
}

/// How results are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Output {
    /// Plain text
    Text,
    /// One JSON value
    Json,
}

fn main() -> ExitCode {
    ringbeat_lab::run_main(run)
}

fn run() -> Result<ExitCode> {
    let command = Cli::parse().command;
    let keeps_labs = match &command {
        Command::Lab(args) if args.boots_nodes() => true,
        Command::Demo(args) => !args.remove,
        Command::Bench(_) => false,
        _ => return dispatch(command),
    };
    let work = || dispatch(command);
    if keeps_labs { sandbox::enclose_lasting(work) } else { sandbox::enclose(work) }
}

fn dispatch(command: Command) -> Result<ExitCode> {
    match command {
        Command::Sandbox(args) => sandbox::run(&args),
        Command::SandboxCleaner { name } => sandbox::clean(&name).map(|()| ExitCode::SUCCESS),
        Command::Lab(args) => cli::run(args),
        Command::Demo(args) => ringbeat_lab::demo::run(&args).map(|()| ExitCode::SUCCESS),
        Command::Bench(args) => ringbeat_lab::bench::run(&args).map(|()| ExitCode::SUCCESS),
        Command::E2e(_) | Command::Twin(_) => {
            let Ok(program) = ringbeat_lab::lab::program("ringbeat-e2e") else {
                anyhow::bail!(
                    "the tests are not built; use `cargo xtask e2e`, or `cargo xtask build --e2e` for the release build"
                );
            };
            let mut tests = std::process::Command::new(program);
            Err(tests.args(std::env::args_os().skip(1)).exec().into())
        }
        Command::NodeInit { name, home } => ringbeat_lab::init_main(&name, &home).map(|()| ExitCode::FAILURE),
        Command::KeepAwake => ringbeat_lab::bench::keep_awake().map(|()| ExitCode::SUCCESS),
        Command::Insist { lab, address, tapes } => {
            ringbeat_lab::bench::insist(&lab, address, &tapes).map(|()| ExitCode::SUCCESS)
        }
        Command::Serve { address } => ringbeat_lab::web::serve(address).map(|()| ExitCode::SUCCESS),
        Command::AnswerTcp { node } => ringbeat_lab::bench::answer_tcp(node).map(|()| ExitCode::SUCCESS),
        Command::NodeStart { line } => ringbeat_lab::start_main(&line).map(|()| ExitCode::SUCCESS),
        Command::Parse { line } => Ok(parse(&line)),
    }
}

/// For the test of the documents: a line is good if it is understood, or asks for the help, or names a verb whose help
/// is all that comes of it.
fn parse(line: &[String]) -> ExitCode {
    let program = "ringbeat-lab".to_owned();
    match Cli::try_parse_from(std::iter::once(&program).chain(line)) {
        Err(error) if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            ExitCode::SUCCESS
        }
        Err(error) if error.use_stderr() => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
        _ => ExitCode::SUCCESS,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        use clap::CommandFactory as _;
        Cli::command().debug_assert();
    }

    #[test]
    fn a_line_with_a_slip_is_not_understood() {
        let good = |line: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            parse(&words) == ExitCode::SUCCESS
        };
        assert!(good("lab exec n1 -- ringbeat status") && good("bench calm --seconds 600 --load 2 -o json"));
        assert!(
            good("bench")
                && good("lab --help")
                && good("lab -o json exec n1 -- true")
                && good("lab exec n1 -o json -- ip -o addr")
        );
        assert!(!good("lab exec n1 true") && !good("lab exec n1 -o json"));
        assert!(!good("lab exce n1 -- ringbeat status") && !good("bench calm --second 600"));
        assert!(!good("bench detect --scenario kil") && !good("bench detect") && !good("bnech calm"));
    }
}
