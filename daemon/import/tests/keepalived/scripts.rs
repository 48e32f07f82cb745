//! Checks and notify scripts, compared with the files of the machine that runs the import.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use ringbeat_import::{ClusterFacts, HostFiles, Imported};

use super::{desired, facts, import, import_with, instance, listed};

/// Imports on a machine with this name, whose /bin/check has this text and mode.
fn import_on(host: &str, globals: &str, command: &str, check: &str, mode: u32) -> Imported {
    let root = tempfile::tempdir().expect("a directory");
    for (path, text, mode) in [
        ("etc/passwd", "root:x:0:0::/:\nprobe:x:60123:60123::/:\n", 0o644),
        ("bin/sh", "\x7fELF\0", 0o755),
        ("bin/give-up", "#!/bin/sh\npkill keepalived\n", 0o755),
        ("bin/check", check, mode),
    ] {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        fs::write(&path, text).expect("a file");
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("a mode");
    }
    let facts =
        ClusterFacts { hostname: Some(host.to_owned()), files: Some(HostFiles::new(root.path())), ..facts() };
    let uses =
        instance(&format!("use_vmac\nvirtual_router_id 7\ntrack_script {{ chk }}\nnotify \"{command}\""));
    let text = format!("global_defs {{\n{globals}\n}}\nvrrp_script chk {{\nscript \"{command}\"\n}}\n{uses}");
    import_with(&[&text, &text], &facts).expect("an import")
}

fn check_of(imported: &Imported) -> Vec<String> {
    desired(imported).tracks.into_iter().flat_map(|track| track.command).collect()
}

fn passes(command: &[String]) -> bool {
    Command::new(&command[0]).args(&command[1..]).output().expect("a run").status.success()
}

#[test]
fn a_script_that_keepalived_has_disabled_is_left_out() {
    for (globals, command, mode, cause) in [
        ("", "killall -0 haproxy", 0o755, "killall is not installed"),
        ("", "[[ -f /run/down ]] && exit 1", 0o755, "[[ is not installed"),
        ("", "/bin/gone", 0o755, "not installed"),
        ("", "/bin/check", 0o644, "not executable for root"),
        ("script_user probe", "check", 0o700, "not executable for probe"),
        ("script_user absent", "check", 0o755, "`absent` is not in /etc/passwd"),
        ("script_user probe absent", "check", 0o755, "`absent` is not in /etc/group"),
        ("enable_script_security", "check", 0o755, "`keepalived_script` is not in"),
        ("enable_script_security\nscript_user root", "check", 0o777, "other than root can change"),
    ] {
        let imported = import_on("lb1", globals, command, "#!/bin/sh\n", mode);
        assert!(check_of(&imported).is_empty() && desired(&imported).notify_scripts.is_empty(), "{cause}");
        assert!(listed(&imported).contains(cause), "{}", listed(&imported));
        let elsewhere = import_on("laptop", globals, command, "#!/bin/sh\n", mode);
        assert!(!check_of(&elsewhere).is_empty() && listed(&elsewhere).contains(cause), "{cause}");
    }
}

#[test]
fn an_assignment_is_no_program() {
    let imported = import_on("lb1", "", "PGPASSWORD=s3cret check", "#!/bin/sh\n", 0o755);
    assert!(check_of(&imported).is_empty());
    assert!(listed(&imported).contains("not a program") && !listed(&imported).contains("s3cret"));
}

#[test]
fn a_check_that_could_not_be_inspected_counts_where_it_is_installed() {
    for (command, expected) in [
        ("no-such-program", true),
        ("/etc/group", true),
        ("exit 1", true),
        ("if false; then exit 0; fi", true),
        ("! true", true),
        ("exec 3</absent", true),
        ("/bin/false", false),
        ("sleep 0", true),
        ("sleep x", false),
        ("false", false),
    ] {
        assert_eq!(passes(&check_of(&import_on("laptop", "", command, "", 0o644))), expected, "{command}");
    }
}

#[test]
fn the_first_line_decides_how_a_script_runs() {
    for (text, command, cause) in [
        ("exit 0\n", "/bin/check -v", "no #! line"),
        ("\u{feff}#!/bin/sh\n", "/bin/check -v", "no #! line"),
        ("#!/bin/sh\r\n", "/bin/true", "always passes"),
        ("#! /bin/python2\n", "/bin/true", "always passes"),
    ] {
        let imported = import_on("lb1", "", "check -v", text, 0o755);
        assert_eq!(check_of(&imported).join(" "), command);
        assert!(listed(&imported).contains(cause), "{}", listed(&imported));
    }
}

#[test]
fn a_script_that_relies_on_keepalived_is_reported() {
    let with = |line: &str| import_on("lb1", "", "sh /bin/check", &format!("#!/bin/sh\n{line}\n"), 0o644);
    for line in [
        "pidof nginx || systemctl stop keepalived.service",
        "echo down; /etc/init.d/keepalived stop",
        "kill $(cat /run/keepalived.pid)",
        "ps ax | grep keepalived | cut -c1-5 | xargs /bin/kill",
        "/bin/give-up",
        "killall -0 nginx || systemctl stop keepalived",
        "pkill keepalive",
        "ps ax | grep [k]eepalived | xargs kill",
    ] {
        let imported = with(line);
        assert!(imported.open[0].message.contains(":2 stops keepalived"), "{line}");
        assert!(listed(&imported).contains("let a tracked check fail"), "{line}");
    }
    for (line, cause) in [("killall -0 keepalived", "refers to"), ("ip link show vrrp.7", "names a virtual")]
    {
        assert!(listed(&with(line)).contains(&format!("/bin/check:2 {cause}")), "{line}");
    }
    for line in
        ["# systemctl stop keepalived", "logger -t keepalived stop", "cd /etc/keepalived; pkill nginx"]
    {
        let imported = with(line);
        assert!(imported.open.is_empty() && !listed(&imported).contains("/bin/check"), "{line}");
    }
}

#[test]
fn a_tracked_process_is_matched_by_its_command_line() {
    let time = format!("60.{}", std::process::id());
    let mut child = Command::new("/bin/sleep").args([&time, "11"]).spawn().expect("a process");
    let cases = [
        ("process sleep", true),
        ("process s.eep", false),
        ("process /bin/sleep\nfull_command", true),
        ("process /bin/sleep TIME 11", true),
        ("process /bin/sleep TIME", false),
        ("process /bin/sleep TIME\nparam_match partial", true),
        ("process /bin/sleep TIME 1\nparam_match partial", false),
        ("process /bin/sleep TIME 1\nparam_match initial", true),
        ("process /bin/sleep TIME 11\nquorum 2", false),
        ("process /bin/sleep TIME 11\nquorum_max 1", true),
        ("process /bin/sleep TIME\nquorum_max 0", true),
    ];
    let found = cases.map(|(lines, _)| {
        let text = format!("vrrp_track_process p {{\n{lines}\n}}\n{}", instance("track_process { p }"));
        (lines, passes(&check_of(&import(&[text.replace("TIME", &time)]))))
    });
    child.kill().and_then(|()| child.wait()).expect("its end");
    assert_eq!(found, cases);
}

/// The results are those of keepalived 2.2.7. None: it disables the check.
#[test]
fn a_redirection_counts_only_as_keepalived_reads_it() {
    for (command, expected) in [
        ("< /absent", None),
        ("<absent", None),
        ("</absent", Some(false)),
        (" </etc/passwd", Some(true)),
        ("</etc/passwd && false", Some(true)),
        ("</absent || true", Some(false)),
        ("</etc/passwd false", Some(false)),
    ] {
        let imported: Imported = import(&[format!(
            "vrrp_script chk {{\nscript \"{command}\"\n}}\n{}",
            instance("track_script { chk }")
        )]);
        let check: Vec<String> = check_of(&imported);
        assert_eq!((!check.is_empty()).then(|| passes(&check)), expected, "{command}");
        assert_eq!(listed(&imported).contains("taken for a program"), expected.is_none(), "{command}");
    }
}
