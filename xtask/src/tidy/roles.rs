//! The imports of the failover machine run one way, so that each role can be read without those above it.

use std::collections::{BTreeMap, BTreeSet};

use super::{cycles, lexer};
use crate::sources::{Finding, Source};

const FOLDER: &str = "daemon/core/src/failover/";
const ROLES: [&str; 3] = ["executor", "status", "coordinator"];
/// The modules that may import all others. Any that is neither here nor a role lies below the roles.
const ABOVE_ROLES: [&str; 10] = [
    "by_hand",
    "desire",
    "gate",
    "instance_state",
    "output_queue",
    "primary",
    "queries",
    "restart",
    "routing",
    "serving",
];

/// A module's path below the folder.
type ModulePath = Vec<String>;

pub(super) fn check(files: &[Source]) -> Vec<Finding> {
    let modules: Vec<(ModulePath, &Source)> =
        files.iter().filter_map(|file| Some((module_of(&file.path)?, file))).collect();
    let is_module = |name: &str| modules.iter().any(|(path, _)| path[0] == name);
    let finding = |path: String, text: String| Finding { path, line: 1, text, is_warning: false };
    let mut findings: Vec<Finding> = Vec::new();
    // For each parent, what its children import of one another.
    let mut siblings: BTreeMap<&[String], BTreeMap<&str, BTreeSet<String>>> = BTreeMap::new();
    for (module, file) in &modules {
        for target in imports(module, &file.text) {
            let Some(depth) = module.iter().zip(&target).position(|(own, other)| own != other) else {
                continue;
            };
            siblings
                .entry(&module[..depth])
                .or_default()
                .entry(&module[depth])
                .or_default()
                .insert(target[depth].clone());
            if depth == 0 && !may_import(&module[0], &target[0], is_module(&target[0])) {
                let text =
                    format!("`{}` must not import `failover::{}`; see {FOLDER}mod.rs", module[0], target[0]);
                findings.push(finding(file.path.clone(), text));
            }
        }
    }
    for (parent, imports) in siblings {
        let cycle: Vec<&str> = cycles::in_cycle(imports);
        if !cycle.is_empty() {
            findings.push(finding(
                format!("{FOLDER}{}", parent.join("/")),
                format!("import cycle among {}", cycle.join(", ")),
            ));
        }
    }
    findings
}

fn may_import(importer: &str, name: &str, is_module: bool) -> bool {
    // A name that the folder exports would hide which module has it.
    let is_below_roles: bool = is_module && !ROLES.contains(&name) && !ABOVE_ROLES.contains(&name);
    match importer {
        "message" => false,
        "coordinator" => is_below_roles || name == "status",
        _ => is_below_roles || ABOVE_ROLES.contains(&importer),
    }
}

/// None for the folder's root and its tests.
fn module_of(file: &str) -> Option<ModulePath> {
    let segments = file.strip_prefix(FOLDER)?.strip_suffix(".rs")?.split('/');
    let path: ModulePath = segments.filter(|segment| *segment != "mod").map(str::to_owned).collect();
    (path.first()? != "tests").then_some(path)
}

/// The paths in the folder that a module names outside its tests.
fn imports(module: &[String], text: &str) -> Vec<ModulePath> {
    let code: String = lexer::split(text).code;
    let code: &str = code.split("\nmod tests {").next().unwrap_or_default();
    let mut found: Vec<ModulePath> = Vec::new();
    for (prefix, base) in [("crate::failover::", &[][..]), ("super::", &module[..module.len() - 1])] {
        for (at, _) in code.match_indices(prefix).filter(|(at, _)| !code[..*at].ends_with("::")) {
            let mut path: ModulePath = base.to_vec();
            let mut rest: &str = &code[at + prefix.len()..];
            while let Some((segment, tail)) = rest.split_once("::")
                && segment.chars().all(|letter| letter.is_alphanumeric() || letter == '_')
            {
                if segment == "super" {
                    path.pop();
                } else {
                    path.push(segment.to_owned());
                }
                rest = tail;
            }
            for name in cycles::first_segments(rest) {
                found.push([path.clone(), vec![name.to_owned()]].concat());
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> Vec<String> {
        let files = [
            ("message/mod.rs", ""),
            ("context.rs", ""),
            ("executor/mod.rs", ""),
            ("status/book.rs", "use super::calls::Calls;"),
            ("coordinator/mod.rs", ""),
            ("routing.rs", ""),
            (path, text),
        ];
        let files = files.map(|(path, text)| Source { path: format!("{FOLDER}{path}"), text: text.into() });
        check(&files).into_iter().map(|finding| finding.text).collect()
    }

    #[test]
    fn only_imports_from_below_are_allowed() {
        for (path, text, is_allowed) in [
            ("coordinator/a.rs", "use crate::failover::{context, status::Book};", true),
            ("coordinator/a.rs", "use crate::failover::{context, executor::Executor};", false),
            ("executor/a.rs", "use super::Executor; // not super::super::status", true),
            ("executor/a.rs", "fn f() { super::super::status::g() }", false),
            ("executor/a.rs", "use crate::failover::Member;", false),
            ("status/mod.rs", "use super::coordinator::Timer;", false),
            ("message/a.rs", "use crate::failover::context::NodeContext;", false),
            ("new.rs", "use super::routing::X;", false),
            ("gate.rs", "use super::{Failover, executor::Executor};", true),
        ] {
            assert_eq!(findings(path, text).is_empty(), is_allowed, "{path}: {text}");
        }
    }

    #[test]
    fn a_cycle_within_a_role_is_named() {
        assert_eq!(
            findings("status/calls/open.rs", "use crate::failover::status::book::Node;"),
            ["import cycle among book, calls"]
        );
    }
}
