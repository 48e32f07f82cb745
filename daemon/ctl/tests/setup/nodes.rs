//! Stand-in nodes: a folder for each, and a `PATH` without the real ssh, sudo and systemctl.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::json;
use tempfile::TempDir;

const STAND_IN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/setup/stand-in.sh");
const FAKE: [&str; 10] = [
    "ssh",
    "sudo",
    "id",
    "uname",
    "ip",
    "getent",
    "systemctl",
    "systemd-detect-virt",
    "journalctl",
    "ringbeat",
];
const REAL: [&str; 15] = [
    "sh", "cat", "od", "grep", "ls", "readlink", "mkdir", "mktemp", "rm", "chmod", "sync", "ln", "cp", "mv",
    "timeout",
];

pub(crate) const CONFIG: &str = "etc/ringbeat/ringbeat.toml";
pub(crate) const KEY: &str = "etc/ringbeat/authkey";
pub(crate) const DEFAULTS: &str = "etc/default/ringbeat";
pub(crate) const NAMES: [&str; 3] = ["n1", "n2", "n3"];

pub(crate) struct TestNodes(TempDir);

impl TestNodes {
    /// Three installed nodes, with the default route on eth0 and a dedicated network on eth1.
    pub(crate) fn new() -> Self {
        let nodes = Self(TempDir::new().expect("a folder"));
        let bin = nodes.folder().join("bin");
        fs::create_dir(&bin).expect("a folder");
        for program in FAKE {
            symlink(STAND_IN, bin.join(program)).expect("a link");
        }
        for program in REAL {
            let paths = std::env::var_os("PATH").expect("a PATH");
            let real =
                std::env::split_paths(&paths).map(|path| path.join(program)).find(|path| path.exists());
            symlink(real.expect(program), bin.join(program)).expect("a link");
        }
        for (id, node) in (1..).zip(NAMES) {
            nodes.write(node, "hostname", node);
            nodes.write(node, DEFAULTS, "# Set to yes.\nSTART=no\nOPTIONS=''\n");
            fs::create_dir(nodes.path(node, "bin")).expect("a folder");
            symlink(STAND_IN, nodes.path(node, "bin/ringbeatd")).expect("a link");
            nodes.set_addresses(
                node,
                &format!("eth0=192.0.2.{id}/24 eth1=10.1.0.{id}/24 docker0=172.17.0.1/16"),
            );
        }
        nodes
    }

    pub(crate) fn folder(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn path(&self, node: &str, file: &str) -> PathBuf {
        self.folder().join("nodes").join(node).join(file)
    }

    pub(crate) fn write(&self, node: &str, file: &str, contents: impl AsRef<[u8]>) {
        let path = self.path(node, file);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
        fs::write(path, contents).expect("written");
    }

    pub(crate) fn remove(&self, node: &str, file: &str) {
        fs::remove_file(self.path(node, file)).expect("removed");
    }

    pub(crate) fn bytes(&self, node: &str, file: &str) -> Vec<u8> {
        fs::read(self.path(node, file)).expect(file)
    }

    pub(crate) fn text(&self, node: &str, file: &str) -> String {
        String::from_utf8(self.bytes(node, file)).expect("UTF-8")
    }

    /// `addresses` is a list of `interface=address/prefix`.
    pub(crate) fn set_addresses(&self, node: &str, addresses: &str) {
        let interface = |word: &str| {
            let (name, cidr) = word.split_once('=').expect("an interface");
            let (ip, prefix) = cidr.split_once('/').expect("a prefix");
            let prefix: u8 = prefix.parse().expect("a number");
            json!({ "ifname": name, "flags": ["UP"], "addr_info": [{ "local": ip, "prefixlen": prefix }] })
        };
        self.write(
            node,
            "addresses.json",
            json!(addresses.split(' ').map(interface).collect::<Vec<_>>()).to_string(),
        );
    }

    /// The calls of stand-ins by the last run, one per line: node, program, arguments.
    pub(crate) fn calls(&self) -> String {
        fs::read_to_string(self.folder().join("nodes/calls")).unwrap_or_default()
    }

    /// Runs `ringbeat`, with n1 as the local machine. Returns the exit code and both outputs.
    pub(crate) fn run(&self, arguments: &[&str]) -> (i32, String) {
        let _ = fs::remove_file(self.folder().join("nodes/calls"));
        let local_bin = arguments.contains(&"localhost").then(|| self.path("n1", "bin"));
        let path = std::env::join_paths(local_bin.into_iter().chain([self.folder().join("bin")]));
        let output = Command::new(env!("CARGO_BIN_EXE_ringbeat"))
            .args(["--config", "none.toml"])
            .args(arguments)
            .current_dir(self.folder())
            .env_clear()
            .env("PATH", path.expect("a PATH"))
            .env("NODES", self.folder().join("nodes"))
            .env("RINGBEAT_SETUP_ROOT", self.folder().join("nodes/n1"))
            .stdin(Stdio::null())
            .output()
            .expect("it runs");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
        (output.status.code().expect("no signal"), text)
    }

    /// Runs `ringbeat cluster setup` with these arguments, checks the exit code and returns the output.
    #[track_caller]
    pub(crate) fn setup(&self, line: &str, exit: i32) -> String {
        let (code, text) =
            self.run(&["cluster", "setup"].into_iter().chain(line.split(' ')).collect::<Vec<_>>());
        assert_eq!(code, exit, "{text}");
        text
    }

    #[track_caller]
    pub(crate) fn assert_untouched(&self, nodes: &[&str]) {
        for node in nodes {
            assert!(
                !self.path(node, "etc/ringbeat").exists() && !self.path(node, "enabled").exists(),
                "{node}"
            );
            assert!(self.text(node, DEFAULTS).contains("START=no"), "{node}");
        }
    }
}

#[track_caller]
pub(crate) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}
