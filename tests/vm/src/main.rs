//! `cargo xtask vm`: Ringbeat on Debian's stock kernels, under QEMU. See README.md beside this crate.

mod apt;
mod apt_state;
mod cache;
mod cluster;
mod guest;
mod home_archive;
mod host;
mod initramfs;
mod kernel;
mod kernel_load;
mod lab;
mod monitor;
mod network;
mod page;
mod platform;
mod power_switch;
mod qemu;
mod report;
mod root_image;
mod scenarios;
mod small_guest;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

use crate::cache::CacheDirectory;
use crate::report::TestReport;

/// Test Ringbeat in virtual machines with Debian's kernels
#[derive(Debug, Parser)]
#[command(name = "cargo xtask vm", bin_name = "cargo xtask vm", args_conflicts_with_subcommands = true)]
struct CommandLine {
    /// Cargo's target directory, set by xtask
    #[arg(long, hide = true, global = true, default_value = "target")]
    target_dir: PathBuf,
    #[command(subcommand)]
    command: Option<VmCommand>,
    #[command(flatten)]
    scenarios: scenarios::ScenarioOptions,
}

#[derive(Debug, Subcommand)]
enum VmCommand {
    /// Load every BPF program in one small guest
    KernelLoad(kernel_load::LoadOptions),
    /// Run end-to-end tests or a benchmark in one small guest
    Lab(lab::LabOptions),
    /// Install Debian 13 into a directory for the lab, and print its path
    ServerTree,
}

fn main() -> Result<ExitCode> {
    let (line, mut report) = (CommandLine::parse(), TestReport::new());
    let cache = CacheDirectory::open(&line.target_dir.join("vm"))?;
    match &line.command {
        Some(VmCommand::Lab(options)) => return lab::run(&cache, &line.target_dir, options),
        Some(VmCommand::ServerTree) => {
            println!("{}", root_image::fetch_server_tree(&cache)?.display());
            return Ok(ExitCode::SUCCESS);
        }
        Some(VmCommand::KernelLoad(options)) => {
            kernel_load::run(&cache, &line.target_dir, options, &mut report)
        }
        None => {
            if let Err(error) = scenarios::run(&cache, &line.scenarios, &mut report) {
                report.record("preparation", Err(error));
            }
        }
    }
    Ok(if report.finish() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
