//! `cargo xtask conformance DIR`: runs the cases of Pacemaker's scheduler suite through the importer and the planner.
//!
//! A case agrees if one plan leaves every resource on the node and in the role of Pacemaker's summary, and fences the
//! same nodes. The order of actions, restarts in place, monitors and notifications are not compared.

mod case;
mod outcome;
mod summary;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use ringbeat_policy::desired::Moment;
use serde::Deserialize;

use crate::case::Case;

/// Compare the planner with the regression suite of Pacemaker's scheduler.
///
/// Exits with 1 if a case differs and is not listed in tests/conformance/cases.toml, or is listed and agrees.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask conformance", bin_name = "cargo xtask conformance")]
struct Arguments {
    /// A directory with xml/ and summary/, such as Pacemaker's cts/scheduler, or with both in cases.tar.xz
    directory: PathBuf,
    /// Run the case of this name, else those whose names contain it. A single case is shown in full
    cases: Vec<String>,
    /// Print a single case as a file for `ringbeat simulate failover --file`
    #[arg(long)]
    scene: bool,
    /// Also list the cases that are not comparable, and the deliberate differences
    #[arg(long, short)]
    verbose: bool,
}

/// cases.toml.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KnownCases {
    time: BTreeMap<String, Moment>,
    #[serde(default)]
    difference: Vec<Difference>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Difference {
    reason: String,
    cases: Vec<String>,
}

impl KnownCases {
    fn load() -> Result<Self> {
        toml::from_str(include_str!("../cases.toml")).context("tests/conformance/cases.toml is invalid")
    }

    fn reason(&self, name: &str) -> Option<&str> {
        self.difference
            .iter()
            .find(|it| it.cases.iter().any(|case| case == name))
            .map(|it| it.reason.as_str())
    }
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(2)
        }
    }
}

fn run(arguments: &Arguments) -> Result<bool> {
    let (known, directory) = (KnownCases::load()?, case::unpacked(&arguments.directory)?);
    let listed = fs::read_dir(directory.path().join("xml"))
        .with_context(|| format!("{} has no directory xml", arguments.directory.display()))?;
    let files: Vec<_> = listed.collect::<Result<_, _>>()?;
    let all: Vec<String> = files
        .iter()
        .filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(".xml")?.to_owned()))
        .collect();
    let matches = |name: &String, filter: &String| {
        if all.contains(filter) { name == filter } else { name.contains(filter) }
    };
    let is_wanted =
        |name: &&String| arguments.cases.is_empty() || arguments.cases.iter().any(|it| matches(name, it));
    let mut names: Vec<&String> = all.iter().filter(is_wanted).collect();
    names.sort();
    ensure!(!names.is_empty(), "no case matches");
    ensure!(names.len() == 1 || !arguments.scene, "--scene needs a single case, and {} match", names.len());

    let (mut agreeing, mut unexplained, mut stale) = (0, 0, 0);
    let (mut deliberate, mut skipped) = (Tally::default(), Tally::default());
    for name in &names {
        let case = match Case::load(directory.path(), name, known.time.get(*name).copied())? {
            Ok(case) => case,
            Err(reason) => {
                skipped.add(reason, name);
                continue;
            }
        };
        if arguments.scene {
            print!("{}", case.scene()?);
            return Ok(true);
        }
        let (plan, actual) = case.run();
        if names.len() == 1 {
            case.notes().for_each(|note| println!("note: {note}"));
            println!("{plan}\nPacemaker:\n{}\nRingbeat:\n{actual}", case.expected);
        }
        match (actual == case.expected, known.reason(name)) {
            (true, reason) => {
                agreeing += 1;
                if reason.is_some() {
                    stale += 1;
                    println!("{name}: agrees, but is listed in cases.toml");
                }
            }
            (false, Some(reason)) => deliberate.add(reason.to_owned(), name),
            (false, None) => {
                unexplained += 1;
                println!("{name}: {}", case.expected.difference(&actual));
            }
        }
    }
    deliberate.print("deliberate", arguments.verbose);
    skipped.print("not comparable", arguments.verbose);
    let comparable = names.len() - skipped.count();
    println!(
        "{} cases: {comparable} comparable, {agreeing} agree ({:.1} %), {} differ deliberately, {unexplained} differ otherwise",
        names.len(),
        100.0 * f64::from(agreeing) / comparable.max(1) as f64,
        deliberate.count(),
    );
    Ok(unexplained == 0 && stale == 0)
}

/// Case names by reason.
#[derive(Default)]
struct Tally(BTreeMap<String, Vec<String>>);

impl Tally {
    fn add(&mut self, reason: String, name: &str) {
        self.0.entry(reason).or_default().push(name.to_owned());
    }

    fn count(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }

    fn print(&self, label: &str, has_names: bool) {
        for (reason, names) in &self.0 {
            println!("{label}, {}: {reason}", names.len());
            if has_names {
                println!("    {}", names.join(" "));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::KnownCases;

    #[test]
    fn each_known_case_has_one_reason() {
        let known = KnownCases::load().expect("valid");
        for difference in &known.difference {
            assert!(difference.cases.iter().all(|case| known.reason(case) == Some(&difference.reason)));
        }
    }
}
