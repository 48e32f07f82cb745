//! `ringbeat import` and `simulate` on the files of a Pacemaker cluster.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};

use tempfile::TempDir;

const CIB: &str = include_str!("../../import/tests/samples/cib.xml");
const COROSYNC: &str = "totem {\ncluster_name: shop\n}\nnodelist {\nnode {\nname: ash\nnodeid: 1\nring0_addr: 192.0.2.1\n}\n\
                        node {\nname: birch\nnodeid: 2\nring0_addr: 192.0.2.2\n}\n}\n";

/// A directory with cib.xml and corosync.conf.
fn directory(cib: &str) -> TempDir {
    let directory = TempDir::new().expect("a directory");
    fs::write(directory.path().join("cib.xml"), cib).expect("writable");
    fs::write(directory.path().join("corosync.conf"), COROSYNC).expect("writable");
    directory
}

/// The exit code and both outputs. The standard input is cib.xml.
fn run(directory: &TempDir, line: &str) -> (i32, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringbeat"));
    command.current_dir(directory.path()).args(["--config", "none.toml"]).args(line.split(' '));
    // A test may put its own `getent` there.
    command.env("PATH", format!("{}:/usr/bin:/bin", directory.path().display()));
    command.stdin(File::open(directory.path().join("cib.xml")).expect("the CIB"));
    let Output { status, stdout, stderr } = command.output().expect("it runs");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    (status.code().expect("no signal"), text(stdout), text(stderr))
}

#[test]
fn two_files_give_both_configurations_and_nothing_is_replaced() {
    let directory = directory(CIB);
    let (code, out, err) = run(&directory, "import cib.xml corosync.conf --write new");
    assert_eq!((code, out.as_str()), (0, "wrote new/ringbeat.toml\nwrote new/cluster.toml\n"), "{err}");
    let (code, _, err) = run(&directory, "config check new/cluster.toml");
    assert!(code == 4 && err.contains("FILL IN"), "{err}");
    let text = fs::read_to_string(directory.path().join("new/cluster.toml")).expect("written");
    fs::write(directory.path().join("done.toml"), text.replace("FILL IN", "resolved:")).expect("writable");
    assert_eq!(run(&directory, "config check done.toml").0, 0);
    let (node, cluster) =
        (directory.path().join("new/ringbeat.toml"), directory.path().join("new/cluster.toml"));
    assert_eq!(fs::metadata(&cluster).expect("written").permissions().mode() & 0o077, 0);
    let printed = run(&directory, "import cib.xml corosync.conf --only node").1;
    assert_eq!(printed, fs::read_to_string(&node).expect("written"));
    assert_eq!(printed, run(&directory, "import corosync.conf").1);

    fs::remove_file(&node).expect("removable");
    let (code, _, err) = run(&directory, "import cib.xml corosync.conf --write new");
    assert!(code == 4 && err.contains("new/cluster.toml") && !node.exists(), "{err}");
    let (code, _, err) = run(&directory, "import cib.xml -");
    assert!(code == 4 && err.contains("an earlier file already gives the cluster configuration"), "{err}");
}

#[test]
fn strict_fails_on_what_is_listed() {
    let listed = "cib.xml:9: crm_config, cluster-recheck-interval: not converted";
    let (code, out, err) = run(&directory(CIB), "import cib.xml");
    assert!(code == 0 && out.contains(listed) && err.contains(listed), "{out}{err}");
    let (code, out, err) = run(&directory(CIB), "import --strict cib.xml");
    assert!(code == 4 && out.is_empty() && err.contains(listed) && err.contains("3 settings"), "{out}{err}");
    let complete =
        CIB.replace("cluster-recheck-interval", "last-lrm-refresh").replace(" start-delay=\"5s\"", "");
    let complete = complete.replace("rsc=\"power\"", "rsc=\"web\"");
    let (code, out, err) = run(&directory(&complete), "import --strict -");
    assert!(code == 0 && out.contains("[[resource]]") && err.is_empty(), "{out}{err}");
}

#[test]
fn a_simulation_starts_from_the_status_and_shows_what_is_due() {
    for file in ["cib.xml", "-"] {
        let (code, out, err) = run(&directory(CIB), &format!("simulate failover --file {file}"));
        assert_eq!((code, out.as_str()), (0, "no actions are needed\n"), "{err}");
    }
    let failed = directory(&CIB.replace(r#"call-id="7" rc-code="0""#, r#"call-id="7" rc-code="7""#));
    let (_, out, _) = run(&failed, "simulate failover --file cib.xml");
    assert!(out.contains("stop web on birch") && out.contains("start web on birch"), "{out}");
    let (_, out, _) = run(&failed, "simulate failover --file cib.xml --standby birch");
    let (due, after) = out.split_once("after the simulated event:").expect("two parts");
    assert!(due.contains("start web on birch") && after.contains("start web on ash"), "{out}");
}

#[test]
fn nodes_without_a_name_take_it_from_the_cib_or_the_resolver() {
    let directory = directory(CIB);
    let nameless = COROSYNC.replace("name: ash\n", "").replace("name: birch\n", "");
    fs::write(directory.path().join("corosync.conf"), nameless).expect("writable");
    // `getent hosts ADDRESS` runs the script `hosts`.
    std::os::unix::fs::symlink("/bin/sh", directory.path().join("getent")).expect("writable");
    fs::write(directory.path().join("hosts"), "echo $1 host${1##*.}.example.org").expect("writable");
    for files in ["corosync.conf cib.xml", "cib.xml corosync.conf"] {
        let (_, out, err) = run(&directory, &format!("import {files} --only node"));
        assert!(out.contains("name = \"birch\"") && !out.contains("FILL IN: node"), "{out}{err}");
    }
    let (_, out, err) = run(&directory, "import corosync.conf");
    assert!(out.contains("name = \"host1\"") && out.contains("name = \"host2\""), "{out}{err}");
}

#[test]
fn files_that_name_different_nodes_are_not_complete() {
    let (code, out, err) =
        run(&directory(&CIB.replace("birch", "cedar")), "import corosync.conf cib.xml --only cluster");
    assert!(
        code == 0 && out.contains("node cedar is not among") && err.contains("not complete"),
        "{out}{err}"
    );
}
