//! A test file that its crate's `tests/main.rs` does not list is never compiled, and so never fails.

use crate::sources::{Finding, Source};

pub(super) fn check(files: &[Source]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for main in files.iter().filter(|file| file.path.ends_with("/tests/main.rs")) {
        let folder = main.path.trim_end_matches("main.rs");
        for file in files.iter().filter(|file| file.path != main.path) {
            let name = file.path.strip_prefix(folder).and_then(|name| name.strip_suffix(".rs"));
            let module = name.map(|name| name.trim_end_matches("/mod")).filter(|name| !name.contains('/'));
            let Some(line) = module.map(|module| format!("mod {module};")) else { continue };
            if !main.text.lines().any(|listed| listed == line) {
                findings.push(Finding::new(file, 1, format!("never runs: add `{line}` to {}", main.path)));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unlisted_modules_are_found() {
        let names = ["main", "listed", "listed/part", "new", "other/mod"];
        let files =
            names.map(|name| Source { path: format!("a/tests/{name}.rs"), text: "mod listed;\n".into() });
        let found: Vec<String> = check(&files).into_iter().map(|finding| finding.path).collect();
        assert_eq!(found, ["a/tests/new.rs", "a/tests/other/mod.rs"]);
    }
}
