//! Golden plans: each file in `tests/policy` is one topic, with the plan that it gives beside it.
//!
//! `NAME.toml` has a desired state, and `[status]`; `explain = ["web"]` adds the lines that explain a resource.
//! `NAME.txt` has what comes out. `BLESS=1` writes these anew; read the difference before it is committed.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::{Path, PathBuf};

use ringbeat_policy::desired::Desired;
use ringbeat_policy::status::Status;
use ringbeat_policy::{explain, plan};
use serde::Deserialize;

use super::carry_out::carry_out;

/// So many topics there are at the least: a folder that was not found must not look like a success.
const CASES_MIN: usize = 150;

#[test]
fn plans_are_as_written() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/policy");
    let bless = std::env::var_os("BLESS").is_some();
    let files = |end: &str| -> BTreeSet<PathBuf> {
        let entries = std::fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
        entries.filter(|path| path.extension().is_some_and(|found| found == end)).collect()
    };
    let cases = files("toml");
    assert!(
        cases.len() >= CASES_MIN,
        "{} cases in {}, {CASES_MIN} are the least",
        cases.len(),
        folder.display()
    );
    let mut wrong = String::new();
    for case in &cases {
        let found = run(case);
        let wanted = case.with_extension("txt");
        if bless {
            std::fs::write(&wanted, &found).unwrap();
        } else if std::fs::read_to_string(&wanted).unwrap_or_default() != found {
            writeln!(wrong, "== {}\n{found}", case.display()).unwrap();
        }
    }
    let alone: Vec<PathBuf> =
        files("txt").into_iter().filter(|path| !cases.contains(&path.with_extension("toml"))).collect();
    assert!(alone.is_empty(), "plans without a case: {alone:?}");
    assert!(wrong.is_empty(), "plans have changed (BLESS=1 writes them anew):\n{wrong}");
}

/// What one case gives: faults, or a plan, what explains it, and what is left to do after it.
fn run(case: &Path) -> String {
    let text = std::fs::read_to_string(case).unwrap();
    let mut table: toml::Table = text.parse().unwrap_or_else(|error| panic!("{}: {error}", case.display()));
    let status = table.remove("status").unwrap_or(toml::Value::Table(toml::Table::new()));
    let names =
        table.remove("explain").map(|names| Vec::<String>::deserialize(names).unwrap()).unwrap_or_default();
    let status =
        Status::deserialize(status).unwrap_or_else(|error| panic!("{}: status: {error}", case.display()));
    // Most cases are about one rule of Pacemaker's planner, and are shortest with its defaults.
    let has_own_defaults = table.remove("own_defaults").is_some();
    let mut desired = match Desired::deserialize(table) {
        Ok(desired) => desired,
        Err(error) => return format!("refused: {}\n", error.to_string().trim_end()),
    };
    let nodes: Vec<&str> = status.nodes.iter().map(|node| node.name.as_str()).collect();
    let faults = desired.check(&nodes);
    if !faults.is_empty() {
        return faults.iter().fold(String::new(), |text, fault| text + &format!("fault: {fault}\n"));
    }
    if !has_own_defaults {
        desired.set_pacemaker_defaults();
    }
    let first = plan(&desired, &status);
    let mut out = first.to_string();
    for name in names {
        for line in explain(&desired, &status, &name) {
            writeln!(out, "explain: {line}").unwrap();
        }
    }
    let next = plan(&desired, &carry_out(&desired, &status, &first));
    if !next.is_idle() {
        writeln!(out, "then:\n{next}").unwrap();
    }
    out
}
