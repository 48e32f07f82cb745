//! `cargo xtask fuzz TARGET --seconds N`: libFuzzer looks for inputs that make a target of `tests/fuzz` panic or hang.
//!
//! It brings all that it needs: a C++ compiler for libFuzzer, and a build of the workspace's own crates in which the pinned
//! compiler counts which edges of the code are passed. Cargo asks this very program to do so, in place of the compiler
//! (`RUSTC_WORKSPACE_WRAPPER`): so all other crates are those of the normal build, and need not be compiled again. What is found
//! is kept, and the command that shows it again is told.
//!
//! Deliberately not here: the targets, and a sanitizer for addresses. What is fuzzed has no unsafe code of its own.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail};

use crate::process::{self, Workspace};
use crate::setup;

/// As cargo-fuzz has them; each is stable. Numbers that overflow and broken assertions are findings, too.
const FLAGS: [&str; 8] = [
    "-Cpasses=sancov-module",
    "-Cllvm-args=-sanitizer-coverage-level=4",
    "-Cllvm-args=-sanitizer-coverage-inline-8bit-counters",
    "-Cllvm-args=-sanitizer-coverage-pc-table",
    "-Cllvm-args=-sanitizer-coverage-trace-compares",
    "-Ccodegen-units=1",
    "-Cdebug-assertions=on",
    "-Coverflow-checks=on",
];
/// Says to this program that cargo asks it for a crate.
const COMPILES: &str = "RINGBEAT_FUZZ_COMPILES";
/// Built with the fuzzer only in name: with them its dependencies have the features that `cargo xtask build` gave them.
const BESIDE: [&str; 3] = ["ringbeatd", "ringbeat", "ringbeat-lab"];
/// An input that takes longer is a finding, in s.
const HANGS_S: u32 = 30;
/// More memory is a finding, in MiB.
const MEMORY_MB: u32 = 2048;
/// Bytes of an input.
const INPUT_MAX: u32 = 4096;
/// Bytes of an input that is kept in the tree.
const KEPT_MAX: u32 = 2048;

/// Arguments of `fuzz`.
#[derive(Debug, clap::Args)]
pub(crate) struct FuzzArgs {
    /// Which way in; `--list` tells them
    #[arg(required_unless_present = "list")]
    target: Option<String>,
    /// For so long
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// Run this one input instead
    #[arg(long, value_name = "FILE", conflicts_with = "seconds")]
    input: Option<PathBuf>,
    /// Write the fewest inputs that reach what all have reached into the tree, as the target's corpus
    #[arg(long, conflicts_with_all = ["seconds", "input"])]
    keep: bool,
    /// Tell which ways in there are
    #[arg(long, conflicts_with_all = ["target", "seconds", "input", "keep"])]
    list: bool,
}

/// In place of the compiler, if cargo has started this program as that: gives only the reason why it did not work.
pub(crate) fn compile_instead() -> Option<anyhow::Error> {
    env::var_os(COMPILES)?;
    let mut args = env::args_os().skip(1);
    let mut command = Command::new(args.next()?);
    command.args(args).env_remove(COMPILES);
    let mut names = command.get_args().skip_while(|arg| *arg != "--crate-name").skip(1);
    // Build scripts run by themselves, where nobody counts.
    if names.next().is_some_and(|name| name.to_string_lossy().starts_with("ringbeat")) {
        command.args(FLAGS);
    }
    Some(process::hand_over(&mut command))
}

/// Runs one target; false if something was found.
pub(crate) fn run(workspace: &Workspace, args: &FuzzArgs) -> Result<bool> {
    let targets = targets(workspace)?;
    let Some(name) = &args.target else {
        targets.iter().for_each(|(name, about)| println!("{name:<12} {about}"));
        return Ok(true);
    };
    if !targets.iter().any(|(other, _)| other == name) {
        let names: Vec<&str> = targets.iter().map(|(name, _)| name.as_str()).collect();
        bail!("there is no way in called `{name}`; there are {}", names.join(", "));
    }
    setup::ensure(workspace)?;
    setup::ensure_fuzzing(workspace)?;
    let fuzzer = Fuzzer::build(workspace, name)?;
    match &args.input {
        Some(input) => fuzzer.again(input),
        None if args.keep => fuzzer.keep(),
        None => fuzzer.search(args.seconds),
    }
}

/// The targets with what they are: the file of each begins with that.
fn targets(workspace: &Workspace) -> Result<Vec<(String, String)>> {
    let folder = workspace.root().join("tests/fuzz/src/targets");
    let mut targets = Vec::new();
    for entry in fs::read_dir(&folder).with_context(|| format!("cannot read {}", folder.display()))? {
        let path = entry?.path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let about = text.lines().next().and_then(|line| line.strip_prefix("//! ")).unwrap_or_default();
        if name != "mod" {
            targets.push((name, about.to_owned()));
        }
    }
    targets.sort();
    Ok(targets)
}

/// The built fuzzer with one target.
struct Fuzzer<'a> {
    name: &'a str,
    program: PathBuf,
    /// In the tree: what each run of the tests goes through, too.
    corpus: PathBuf,
    /// What searches have found to reach something new.
    reached: PathBuf,
    /// What has gone wrong.
    found: PathBuf,
}

impl<'a> Fuzzer<'a> {
    fn build(workspace: &Workspace, name: &'a str) -> Result<Self> {
        let mut command = workspace.cargo();
        command.args(["build", "--locked", "--release", "-p", "ringbeat-fuzz", "--bin", "ringbeat-fuzz"]);
        command.args(BESIDE.iter().flat_map(|package| ["-p", package]));
        command
            .args(["--features", "ringbeat-fuzz/libfuzzer"])
            .env("RUSTC_WORKSPACE_WRAPPER", env::current_exe().context("cannot find this program")?)
            .env(COMPILES, "1");
        process::with_progress("building the fuzzer", &mut command).context("the fuzzer does not build")?;
        let folder = workspace.target().join("fuzz");
        let fuzzer = Self {
            name,
            program: workspace.target().join("release/ringbeat-fuzz"),
            corpus: workspace.root().join("tests/fuzz/corpus").join(name),
            reached: folder.join("reached").join(name),
            found: folder.join("found"),
        };
        for folder in [&fuzzer.corpus, &fuzzer.reached, &fuzzer.found] {
            make(folder)?;
        }
        Ok(fuzzer)
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.env("RINGBEAT_FUZZ", self.name).arg(format!("-timeout={HANGS_S}"));
        command.arg(format!("-rss_limit_mb={MEMORY_MB}"));
        command
    }

    fn search(&self, seconds: u32) -> Result<bool> {
        let mut command = self.command();
        command
            .env("RINGBEAT_FUZZ_SEEDS", &self.reached)
            .args([format!("-max_total_time={seconds}"), format!("-max_len={INPUT_MAX}")])
            .arg("-print_final_stats=1")
            .arg(format!("-artifact_prefix={}/{}-", self.found.display(), self.name))
            .args([&self.reached, &self.corpus]);
        // Words that it would put into a dictionary; there are more of them than of anything else.
        let is_of_use = |line: &str| !line.starts_with(['"', '#']) || line.contains("cov: ");
        let (status, said) = process::watched(self.name, &mut command, is_of_use)?;
        let sum = Sum::of(&said);
        if status.success() {
            println!("{}: nothing found in {seconds} s: {sum}", self.name);
            return Ok(true);
        }
        said.iter().filter(|line| !line.starts_with("stat::")).for_each(|line| eprintln!("    {line}"));
        let Some(input) = written(&said) else { bail!("{}: the fuzzer ended with {status}", self.name) };
        println!("{}: FOUND something after {sum}", self.name);
        println!("the input is {input}");
        println!("again: cargo xtask fuzz {} --input {input}", self.name);
        Ok(false)
    }

    /// Runs one input, and shows all that it says.
    fn again(&self, input: &Path) -> Result<bool> {
        let input = std::path::absolute(input).context("cannot resolve the input's path")?;
        if !input.is_file() {
            bail!("there is no file {}", input.display());
        }
        let is_well = process::shown(self.command().env("RUST_BACKTRACE", "1").arg(&input))?;
        println!(
            "{}: {}",
            self.name,
            if is_well { "this input does no harm" } else { "it still goes wrong" }
        );
        Ok(is_well)
    }

    /// The corpus anew: of all inputs those that are needed to reach all edges, and those that somebody has named: each of them
    /// has gone wrong once.
    fn keep(&self) -> Result<bool> {
        let fewest = self.found.with_file_name("fewest").join(self.name);
        // What an interrupted run has left.
        let _ = fs::remove_dir_all(&fewest);
        make(&fewest)?;
        let mut command = self.command();
        command.args(["-set_cover_merge=1", "-use_counters=0", &format!("-max_len={KEPT_MAX}")]).args([
            &fewest,
            &self.corpus,
            &self.reached,
        ]);
        process::with_progress(self.name, &mut command)?;
        for entry in fs::read_dir(&self.corpus)? {
            let entry = entry?;
            if !is_named(&entry.file_name().to_string_lossy()) {
                fs::remove_file(entry.path()).context("cannot replace the corpus")?;
            }
        }
        let mut count = 0;
        for entry in fs::read_dir(&fewest)? {
            let entry = entry?;
            fs::copy(entry.path(), self.corpus.join(entry.file_name())).context("cannot write the corpus")?;
            count += 1;
        }
        println!("{}: {count} inputs are in {}", self.name, self.corpus.display());
        Ok(true)
    }
}

/// libFuzzer calls an input by the SHA-1 of what is in it.
fn is_named(file: &str) -> bool {
    file.len() != 40 || !file.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn make(folder: &Path) -> Result<()> {
    fs::create_dir_all(folder).with_context(|| format!("cannot make {}", folder.display()))
}

/// What libFuzzer has counted.
#[derive(Debug, Default, PartialEq, Eq)]
struct Sum {
    inputs: u64,
    edges: u64,
    new: u64,
}

impl Sum {
    fn of(said: &[String]) -> Self {
        let stat = |name: &str| {
            let line = said.iter().rev().find_map(|line| line.strip_prefix("stat::")?.strip_prefix(name));
            line.and_then(|rest| rest.trim_start_matches(':').trim().parse().ok()).unwrap_or(0)
        };
        // `#1234 DONE   cov: 567 ft: 890 corp: 12/345b …`
        let edges = said.iter().rev().find_map(|line| {
            let rest = line.strip_prefix('#')?.split_once("cov: ")?.1;
            rest.split_whitespace().next()?.parse().ok()
        });
        Self {
            inputs: stat("number_of_executed_units"),
            edges: edges.unwrap_or(0),
            new: stat("new_units_added"),
        }
    }
}

impl std::fmt::Display for Sum {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} inputs, {} edges of the code, {} inputs reached new ones",
            self.inputs, self.edges, self.new
        )
    }
}

/// Where libFuzzer has written what went wrong.
fn written(said: &[String]) -> Option<&str> {
    said.iter().find_map(|line| Some(line.split_once("Test unit written to ")?.1.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Vec<String> {
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn what_libfuzzer_says_is_read() {
        let said = lines(
            "#8\tINITED cov: 12 ft: 13 corp: 3/9b exec/s: 0 rss: 30Mb\n\
             #901\tDONE   cov: 77 ft: 99 corp: 12/345b lim: 4 exec/s: 450 rss: 41Mb\n\
             Done 901 runs in 2 second(s)\n\
             stat::number_of_executed_units: 901\nstat::new_units_added:          9",
        );
        assert_eq!(Sum::of(&said), Sum { inputs: 901, edges: 77, new: 9 });
        assert_eq!(written(&said), None);
        let said = lines("x\nartifact_prefix='a/'; Test unit written to a/ring-crash-7\n");
        assert_eq!(written(&said), Some("a/ring-crash-7"));
    }

    #[test]
    fn inputs_with_a_name_stay() {
        assert!(is_named("epochs-used-up"));
        assert!(!is_named("0054f43df46ea03ad2ab0f351d8301fc5f0dec42"));
    }

    #[test]
    fn each_target_says_what_it_is() {
        let targets = targets(&Workspace::find().expect("a workspace")).expect("a folder");
        assert!(targets.len() > 5);
        for (name, about) in targets {
            assert!(about.len() > 20 && !about.contains("deliberately"), "{name}: {about}");
        }
    }
}
