//! Everyday edits: the editor, pipes, backups, and options that Pacemaker's users expect.

use std::os::unix::fs::PermissionsExt;

use super::*;

impl Node {
    /// A node whose cluster runs [`STATE`].
    fn configured() -> Self {
        let node = Self::new();
        node.daemon();
        node.ok("config apply state.toml --wait");
        node
    }

    /// Runs a shell script in which `ringbeat` is this node's command. Returns the exit code and all output.
    fn shell(&self, script: &str) -> (i32, String) {
        let define =
            format!("ringbeat() {{ '{}' --config ringbeat.toml \"$@\"; }}", env!("CARGO_BIN_EXE_ringbeat"));
        let mut command = Command::new("sh");
        command
            .current_dir(self.0.path())
            .env("TMPDIR", self.0.path())
            .env_remove("VISUAL")
            .stdin(Stdio::null());
        let output =
            command.args(["-c", &format!("exec 2>&1\n{define}\n{script}")]).output().expect("it runs");
        (output.status.code().expect("no signal"), String::from_utf8(output.stdout).expect("UTF-8"))
    }

    #[track_caller]
    fn ok(&self, arguments: &str) -> String {
        self.expect(0, &format!("ringbeat {arguments}"), "")
    }

    #[track_caller]
    fn expect(&self, code: i32, script: &str, part: &str) -> String {
        let (found, said) = self.shell(script);
        assert!(found == code && said.contains(part), "{script}: exit {found}\n{said}");
        said
    }

    /// `config edit` with a shell script as the editor.
    #[track_caller]
    fn edit(&self, editor: &str, code: i32, part: &str) -> String {
        fs::write(self.path("editor"), editor).expect("written");
        self.expect(code, "export EDITOR='sh editor'; ringbeat config edit", part)
    }

    /// The texts of the temporary files that `config edit` has left.
    fn saved_edits(&self) -> Vec<String> {
        let files = fs::read_dir(self.0.path()).expect("a folder").flatten();
        let saved = files.filter(|file| file.file_name().to_string_lossy().starts_with("ringbeat-"));
        saved.map(|file| fs::read_to_string(file.path()).expect("text")).collect()
    }

    fn stored(&self) -> Desired {
        toml::from_str(&self.ok("config show")).expect("the stored text is canonical")
    }
}

#[test]
fn the_editor_opens_again_after_an_error_with_the_edits_in_place() {
    let node = Node::configured();
    let editor = r#"test "$(stat -c %a "$1")" = 600 || exit 9
        if grep -q 'timeout = 30$' "$1"; then sed -i 's/timeout = 30$/timeout = "30s"/' "$1"
        else printf '[cluster]\n# slow\nstonith-timeout = 30\n' >> "$1"; fi"#;
    let said = node.edit(editor, 0, "+ cluster.stonith_timeout_ms = 30000");
    assert!(said.contains("seconds or milliseconds"), "{said}");
    assert!(node.ok("config show").ends_with("# slow\nstonith_timeout_ms = 30000\n"));
    node.edit("true", 0, "nothing changes");
    assert!(node.saved_edits().is_empty());
}

#[test]
fn edits_that_are_not_applied_are_saved() {
    let rival = format!("'{}' --config ringbeat.toml node standby n3", env!("CARGO_BIN_EXE_ringbeat"));
    for (rest, code, cause) in [
        ("grep -q nonsense \"$1\" || echo nonsense >> \"$1\"", 4, "syntax error"),
        ("echo nonsense >> \"$1\"", 4, "syntax error"),
        ("echo '# mine' > \"$1\"", 4, "the file is empty"),
        ("exit 3", 1, "the editor `sh editor` failed"),
        (&rival, 1, "your edits were not applied\n  + node.n3.standby = true"),
    ] {
        let node = Node::configured();
        let editor = format!("grep -q mine \"$1\" || echo '# mine' >> \"$1\"\n{rest}");
        let said = node.edit(&editor, code, cause);
        assert!(said.contains("your edits are saved in "), "{said}");
        assert!(matches!(&node.saved_edits()[..], [saved] if saved.contains("# mine")), "{rest}");
        assert!(!node.ok("config show").contains("# mine"), "{rest}");
    }
}

#[test]
fn a_configuration_comes_through_a_pipe() {
    let node = Node::configured();
    node.expect(
        0,
        "ringbeat config show | sed s/required/NONE/ | ringbeat config apply -",
        "meta.fence = \"none\"",
    );
    node.expect(4, "true | ringbeat config apply -", "standard input: the file is empty");
    node.expect(4, "ringbeat config apply ringbeat.toml", "this is a node configuration");
    node.expect(4, r"printf '\n# \366\n' | ringbeat config apply -", "line 2: not UTF-8");
}

#[test]
fn check_takes_either_kind_of_file() {
    let node = Node::new();
    node.expect(
        0,
        "ringbeat config check state.toml",
        "valid cluster configuration (resources: 2, constraints: 2",
    );
    node.expect(0, "cat ringbeat.toml | ringbeat config check -", "n1");
    node.expect(4, "sed s/n3/n9/ state.toml | ringbeat config check -", "there is no node `n9`");
    node.expect(0, "rm ringbeat.toml; ringbeat config check state.toml", "were not checked");
}

#[test]
fn a_promotable_database_needs_no_file() {
    let node = Node::configured();
    node.ok("resource create pg ocf:site:pgsql --promotable clone.notify=yes --op monitor:interval=10s");
    node.ok("resource set pg --op monitor:interval=3s,role=Promoted --op stop:timeout=2min meta.Target-Role=Started");
    node.ok("resource set db --promotable clone.promoted-max=2");
    node.ok("constraint colocation web pg-clone --with-role Master --score inf");
    node.ok("constraint order pg-clone web --first-action promote");
    node.ok("constraint location pg-clone n2 --role promoted --score 50");
    node.expect(0, "ringbeat constraint location pg-clone n2 --role promoted --score 60", "(was 50)");
    for code in [0, 4] {
        node.expect(code, "ringbeat constraint location db-clone n3 --score=-INFINITY --name lock", "lock");
    }
    node.expect(0, "ringbeat resource remove pg-clone --recursive --check", "- resource.pg");
    let stored = node.stored();
    let clones: Vec<_> =
        stored.clones.iter().map(|it| (&*it.of, it.promotable, it.notify, it.promoted_max)).collect();
    assert_eq!(clones, [("pg", true, true, None), ("db", true, false, Some(2))]);
    assert_eq!(stored.resources[2].operations.len(), 3);
    let listed = node.ok("constraint list pg-clone");
    for text in
        ["web with pg-clone as promoted", "promote pg-clone, then start web", "pg-clone as promoted on n2"]
    {
        assert!(listed.contains(text), "{listed}");
    }
    node.expect(1, "ringbeat resource set web clone.notify=true", "web is not cloned");
    node.expect(1, "ringbeat resource set pg-clone --op stop:timeout=1s", "only resources have operations");
    node.ok("constraint delete web-with-pg-clone-promoted");
    node.ok("resource delete pg");
    assert_eq!(node.stored().clones.len(), 1);
}

#[test]
fn maintenance_of_all_nodes_comes_and_goes() {
    let node = Node::configured();
    node.ok("node maintenance n2");
    node.ok("node maintenance --all");
    assert_eq!(node.ok("node").matches("maintenance").count(), 3);
    node.expect(0, "ringbeat node unmaintenance n1", "stays in maintenance");
    node.ok("node unmaintenance --all");
    assert_eq!(node.ok("config show"), STATE);
    node.expect(64, "ringbeat node maintenance n1 --all", "cannot be used with");
}

#[test]
fn a_backup_restores_the_cluster_configuration() {
    let node = Node::configured();
    node.ok("config backup b.tgz");
    assert_eq!(fs::metadata(node.path("b.tgz")).expect("a file").permissions().mode() & 0o777, 0o600);
    assert_eq!(node.shell("tar tzf b.tgz").1, "manifest.json\ncluster.toml\nringbeat.toml\n");
    node.expect(1, "ringbeat config backup b.tgz", "b.tgz exists");
    node.ok("resource remove web");
    node.expect(1, "head -c -4 b.tgz | ringbeat config restore -", "cannot read the backup");
    node.expect(1, "ringbeat config restore state.toml", "config apply");
    node.ok("config restore b.tgz --check");
    assert_eq!(node.stored().resources.len(), 1);
    node.ok("config restore b.tgz");
    assert_eq!(node.ok("config show"), STATE);
    node.expect(
        1,
        "sed -i 's/\"test\"/\"other\"/' ringbeat.toml; ringbeat config restore b.tgz",
        "of cluster test",
    );
    node.ok("config restore b.tgz --force");
}

#[test]
fn a_backup_restores_the_files_of_a_node_and_never_replaces_a_key() {
    let node = Node::configured();
    node.ok("config backup --with-key - > b.tgz");
    node.expect(
        0,
        "mkdir old; mv ringbeat.toml authkey old; ringbeat config restore b.tgz --local --check",
        "would write",
    );
    assert!(!node.path("authkey").exists());
    node.expect(0, "ringbeat config restore b.tgz --local", "starts as node n1");
    node.expect(
        0,
        "cmp authkey old/authkey && cmp ringbeat.toml old/ringbeat.toml && ringbeat config check",
        "",
    );
    node.expect(
        1,
        "echo '# new' >> ringbeat.toml; ringbeat config restore b.tgz --local",
        "differs from the backup",
    );
    node.expect(
        0,
        "rm -f authkey; echo new > authkey; ringbeat config restore b.tgz --local --force",
        "is kept",
    );
    node.expect(
        0,
        "grep new authkey && grep '# new' ringbeat.toml.bak && cmp ringbeat.toml old/ringbeat.toml",
        "",
    );
}

#[test]
fn control_characters_are_never_printed_raw() {
    let node = Node::configured();
    let (raw, escaped) = ("\x1b[2J\x07\u{9b}\u{202e}\r", r"\u001b[2J\u0007\u009b\u202e\r");
    let resource = |rest: &str| format!("[[resource]]\nkind = \"ocf\"\nagent = \"a:b\"\n{rest}\n");
    for (name, text) in [
        ("name.toml", resource(&format!("name = \"a{escaped}\""))),
        ("key.toml", resource(&format!("name = \"a\"\n\"{escaped}\" = 1"))),
        (
            "value.toml",
            resource(&format!("name = \"a\"\nparameters = {{ \"k{escaped}\" = \"{escaped}\" }} # \u{9b}")),
        ),
        ("node.toml", format!("[cluster]\nname = \"\u{9b}\u{202e}\"\n\"{escaped}\" = 1\n")),
        ("syntax.toml", format!("[cluster]\nname = \"a\" # {raw}x\n")),
    ] {
        fs::write(node.path(name), text).expect("written");
    }
    for line in [
        "config apply name.toml",
        "config check key.toml",
        "config check node.toml",
        "config check syntax.toml",
        &format!("config apply value.toml --reason '{raw}'"),
        "config show",
        "config history",
        "resource show a",
        &format!("resource show '{raw}'"),
        &format!("config apply '{raw}'"),
        &format!("attribute set --node n1 'a{raw}={raw}'"),
        &format!("resource set a --op 'stop:{raw}'"),
        &format!("'{raw}'"),
    ] {
        for format in ["text", "json"] {
            let (_, said) = node.shell(&format!("ringbeat -o {format} {line}"));
            assert!(
                !said.is_empty() && !said.contains(['\x1b', '\x07', '\u{9b}', '\u{202e}', '\r']),
                "{line:?}: {said:?}"
            );
        }
    }
    assert!(
        node.stored().resources[0].parameters.contains_key(&format!("k{raw}")),
        "the value itself is intact"
    );
}

#[test]
fn a_promotable_clone_without_monitors_gets_a_warning() {
    let node = Node::configured();
    let monitor = |role: &str| format!("{{ action = 'monitor', interval_ms = 1000{role} }}");
    for (operations, warning) in [
        (String::new(), Some("has no monitor, so")),
        (monitor(", role = 'unpromoted'"), Some("has no monitor for the promoted role")),
        (monitor(""), None),
    ] {
        let text = format!(
            "defaults.default_monitor = false\n\
             resource = [{{ name = 'pg', kind = 'ocf', agent = 'pacemaker:Stateful', operations = [{operations}] }}]\n\
             clone = [{{ name = 'pgs', of = 'pg', promotable = true }}]\n"
        );
        fs::write(node.path("clone.toml"), text).expect("written");
        for command in ["config check clone.toml", "config apply clone.toml --check"] {
            let said = node.shell(&format!("ringbeat {command}")).1;
            assert!(warning.map_or_else(|| !said.contains("no monitor"), |it| said.contains(it)), "{said}");
        }
    }
}

#[test]
fn a_shown_configuration_applies_again_whatever_its_values_say() {
    let node = Node::configured();
    for note in ["port (hidden) behind the rack", "(hidden)", "pg://app:(hidden)@db"] {
        node.ok(&format!("attribute set --node n1 'note={note}'"));
        node.ok("config show >shown.toml");
        node.ok("config apply shown.toml");
        node.edit("echo '# edited' >>$1", 0, "");
    }
    node.ok("attribute set --node n1 note=pg://app:s3cr@db");
    node.expect(4, "ringbeat config apply shown.toml", "hidden values, such as node.n1.attributes.note");
    assert!(node.ok("config show").contains("s3cr"));
}

#[test]
fn a_forced_check_accepts_what_a_forced_apply_does() {
    let device =
        "[[fence_device]]\nname = 'bmc'\nagent = 'fence_ipmilan'\nparameters = { ip = '192.0.2.9' }\n";
    let order = "[[order]]\nname = 'o'\nfirst = 'db'\nthen = 'missing'\n";
    for (addition, fault, forced_code) in
        [("# FILL IN the rack\n", "FILL IN", 0), (device, "the same machine", 0), (order, "missing", 4)]
    {
        let node = Node::configured();
        fs::write(node.path("new.toml"), format!("{STATE}{addition}")).expect("written");
        node.expect(4, "ringbeat config check new.toml", fault);
        node.expect(forced_code, "ringbeat config check new.toml --force", fault);
        node.expect(forced_code, "ringbeat config apply new.toml --force", "");
    }
}
