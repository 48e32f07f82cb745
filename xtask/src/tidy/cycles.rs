//! The top modules of the daemon and of its core do not import one another in a cycle, so each can be read and tested before its users.

use std::collections::{BTreeMap, BTreeSet};

use super::lexer;
use crate::sources::{Finding, Source};

const ROOTS: [&str; 3] = ["daemon/src/", "daemon/cluster/src/", "daemon/core/src/"];
/// Folders of `daemon/src` that only group modules by their job. Each of those counts as a top module.
const GROUPS: [&str; 5] = ["configuration", "control", "disk", "netstack", "process"];

/// Names the modules that are part of a cycle, if there are any.
pub(super) fn check(files: &[Source]) -> Option<Finding> {
    ROOTS.iter().find_map(|root| check_crate(root, files))
}

fn check_crate(root: &str, files: &[Source]) -> Option<Finding> {
    let mut imports: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for file in files {
        let Some(path) = file.path.strip_prefix(root).and_then(|path| path.strip_suffix(".rs")) else {
            continue;
        };
        let module: &str = path.split('/').find(|name| !GROUPS.contains(name)).unwrap_or(path);
        let mut code: String = lexer::split(&file.text).code;
        for group in GROUPS {
            code = code.replace(&format!("crate::{group}::"), "crate::");
        }
        let names = code.split("crate::").skip(1).flat_map(first_segments);
        imports.entry(module).or_default().extend(names.filter(|name| *name != module).map(str::to_owned));
    }
    let cycle: Vec<&str> = in_cycle(imports);
    let text =
        format!("import cycle among {}: move what they share into a module of its own", cycle.join(", "));
    (!cycle.is_empty()).then(|| Finding { path: format!("{root}lib.rs"), line: 1, text, is_warning: false })
}

/// The modules that are part of a cycle, given what each imports.
pub(super) fn in_cycle(mut imports: BTreeMap<&str, BTreeSet<String>>) -> Vec<&str> {
    // A module in a cycle both imports and is imported by what remains.
    while let Some(free) = imports.iter().find_map(|(module, names)| {
        let has_import = names.iter().any(|name| imports.contains_key(name.as_str()));
        (!has_import || !imports.values().any(|names| names.contains(*module))).then_some(*module)
    }) {
        imports.remove(free);
    }
    imports.into_keys().collect()
}

/// The modules in what follows `crate::`, which is a path or a list of paths.
pub(super) fn first_segments(rest: &str) -> impl Iterator<Item = &str> {
    let list = rest.strip_prefix('{').and_then(|list| list.split(';').next());
    let paths = list.map_or_else(|| vec![rest], |list| list.split(',').collect());
    paths
        .into_iter()
        .filter_map(|path| path.trim_start().split(|it: char| !it.is_alphanumeric() && it != '_').next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_modules_of_a_cycle_are_named() {
        let files = |last: &str| {
            [
                ("top.rs", "use crate::a;"),
                ("a/mod.rs", "use crate::{leaf, b::B};\nuse crate::a::x;"),
                ("leaf.rs", ""),
                ("b/x.rs", last),
            ]
            .map(|(path, text)| Source { path: format!("daemon/core/src/{path}"), text: text.into() })
        };
        assert_eq!(check(&files("use crate::leaf; // see crate::a")), None);
        let found = check(&files("use crate::leaf; fn f() { crate::a::g() }")).unwrap();
        assert!(found.text.starts_with("import cycle among a, b:"), "{}", found.text);
    }
}
