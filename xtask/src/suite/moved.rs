//! Where the files of the first release are now. Their exemption from the lint follows them.

/// A former folder, its entries that have moved, and their present folder. An entry is a module's file or folder.
const MOVES: &[(&str, &[&str], &str)] = &[
    (
        "daemon/core/src/",
        &[
            "cpg",
            "detector",
            "drift",
            "handshake",
            "keyring",
            "limits",
            "membership",
            "path",
            "probing",
            "protocol",
            "quorum",
            "slab",
            "srp",
            "state",
            "timers",
            "told",
        ],
        "daemon/cluster/src/",
    ),
    ("daemon/core/tests/", &["scenarios"], "daemon/cluster/tests/"),
    ("daemon/core/tests/", &["policy"], "daemon/policy/tests/"),
    ("daemon/src/", &["command", "start", "stop", "exit", "scheduling", "witness"], "daemon/src/process/"),
    ("daemon/src/", &["agreed", "keys"], "daemon/src/configuration/"),
    ("daemon/src/", &["electorate", "standing", "reserve", "incarnation"], "daemon/src/disk/"),
    ("daemon/src/", &["state"], "daemon/src/control/"),
    ("daemon/src/", &["carrier", "sockets"], "daemon/src/netstack/"),
    ("daemon/src/", &["protocol"], "daemon/src/ring/"),
];
/// The former beginning of a path, and its present one. The first that matches counts.
const RENAMES: &[(&str, &str)] = &[
    ("tests/lab/src/e2e/", "tests/e2e/src/"),
    ("daemon/src/control.rs", "daemon/src/control/server.rs"),
    ("daemon/core/src/policy/mod.rs", "daemon/policy/src/lib.rs"),
    ("daemon/core/src/policy/", "daemon/policy/src/"),
];

pub(super) fn present_path(path: &str) -> String {
    let renamed = RENAMES.iter().find_map(|(from, to)| Some(format!("{to}{}", path.strip_prefix(from)?)));
    let moved = MOVES.iter().find_map(|(from, modules, to)| {
        let rest: &str = path.strip_prefix(from)?;
        modules.contains(&rest.split(['/', '.']).next()?).then(|| format!("{to}{rest}"))
    });
    renamed.or(moved).unwrap_or_else(|| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_module_moves_with_its_folder_and_without_its_namesakes() {
        assert_eq!(present_path("daemon/core/src/srp/wire.rs"), "daemon/cluster/src/srp/wire.rs");
        assert_eq!(present_path("daemon/core/src/policy/mod.rs"), "daemon/policy/src/lib.rs");
        assert_eq!(present_path("daemon/core/src/states.rs"), "daemon/core/src/states.rs");
    }
}
