//! The check of `ringbeat doctor` for servers that `su`, `runuser` or `sudo` has left in a login session.
//!
//! Agents get a variable that prevents this. It still happens to a server that an older daemon has started, and with an agent that clears
//! its environment. Nothing in a session tells which service has opened it, so the check cannot name the resource.

use std::fs;
use std::path::Path;

use super::{Finding, Health};

/// These open a session only if their caller has none, so not for a user who is logged in.
const PAM_SERVICES: [&str; 6] = ["su", "su-l", "runuser", "runuser-l", "sudo", "sudo-i"];

/// One finding for each such session below the root directory `root`.
pub(super) fn session_findings(root: &Path) -> Vec<Finding> {
    let files = fs::read_dir(root.join("run/systemd/sessions")).into_iter().flatten().flatten();
    // Beside each file lies a FIFO, which would block its reader.
    let files = files.filter(|file| file.file_type().is_ok_and(|kind| kind.is_file()));
    files.filter_map(|file| finding(root, &fs::read_to_string(file.path()).ok()?)).collect()
}

fn finding(root: &Path, session: &str) -> Option<Finding> {
    let value = |key: &str| session.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    let service: &str = value("SERVICE").filter(|service| PAM_SERVICES.contains(service))?;
    let scope: &str = value("SCOPE")?;
    let mut processes = fs::read_dir(root.join("proc")).ok()?.flatten();
    let server: String = processes.find_map(|process| server_in(scope, &process.path()))?;
    let command: &str = service.split('-').next()?;
    Some(Finding::new(
        "sessions",
        Health::Warning,
        format!(
            "{command} has moved {server} to the login session {scope}, where the cluster cannot gate it, \
             watch its exit, or stop it in order at a reboot"
        ),
        "if it belongs to a resource, restart that; if this warning returns, \
         make the agent pass XDG_SESSION_CLASS=none to that command",
    ))
}

/// The name and PID of this process, if it is in the scope and has detached from its parent.
fn server_in(scope: &str, process: &Path) -> Option<String> {
    let stat: String = fs::read_to_string(process.join("stat")).ok()?;
    let (pid, rest) = stat.split_once(" (")?;
    let (name, fields) = rest.rsplit_once(") ")?;
    fields.split(' ').nth(1).filter(|parent| *parent == "1")?;
    let cgroups: String = fs::read_to_string(process.join("cgroup")).ok()?;
    cgroups.split(['/', '\n']).any(|part| part == scope).then(|| format!("{name} (pid {pid})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_detached_process_in_a_session_of_su_is_named() {
        let found = |service: &str, parent: u32, scope: &str| {
            let root = tempfile::tempdir().unwrap();
            for (file, text) in [
                ("run/systemd/sessions/c1", format!("SERVICE={service}\nSCOPE=session-c1.scope\n")),
                ("proc/7/stat", format!("7 (redis-server) S {parent} 7")),
                ("proc/7/cgroup", format!("0::/user.slice/user-104.slice/{scope}\n")),
            ] {
                let path = root.path().join(file);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
            session_findings(root.path()).into_iter().map(|finding| finding.found).collect::<String>()
        };
        assert!(found("su-l", 1, "session-c1.scope").starts_with("su has moved redis-server (pid 7) to "));
        assert_eq!(found("sshd", 1, "session-c1.scope"), "");
        assert_eq!(found("su", 6, "session-c1.scope"), "");
        assert_eq!(found("su", 1, "session-c12.scope"), "");
    }
}
