//! Stand-ins for ssh and systemctl inside the nodes. The file `NODE/fail` makes the systemctl commands fail that begin with its text.
//! `NODE/hang` makes them hang, and is then renamed to `hangs`.

use std::{fs, os::unix::fs::PermissionsExt as _, path::PathBuf};

use anyhow::{Result, ensure};
use ringbeat_lab::Lab;

const SSH: &str = r#"while [ "$1" != -- ]; do shift; done
[ -p "$tools/$2/logins" ] || exit 255
pipes=$(mktemp -d "$tools/login.XXXXXX"); mkfifo "$pipes/in" "$pipes/out"; echo "$pipes" >"$tools/$2/logins"
exec 4<&0; cat <&4 >"$pipes/in" 2>&- & exec cat "$pipes/out""#;
const SSHD: &str = r#"PATH=$tools:$PATH
while read -r pipes; do sh <"$pipes/in" >"$pipes/out" & done <>"$own/logins""#;
const SYSTEMCTL: &str = r#"if [ -e "$own/fail" ]; then case "$*" in "$(cat "$own/fail")"*) rm "$own/fail"; echo "$* failed" >&2; exit 1 ;; esac; fi
if [ -e "$own/hang" ]; then case "$*" in "$(cat "$own/hang")"*) mv "$own/hang" "$own/hangs"; sleep 600 ;; esac; fi
verb=$1; shift
for unit; do
    case $unit in
    keepalived) line="keepalived --dont-fork --vrrp --log-console --no-syslog --use-file=$own/keepalived.conf" ;;
    corosync) line='corosync -f' ;;
    pacemaker) line=pacemakerd ;;
    -*) continue ;;
    *) line=$unit ;;
    esac
    main() { pgrep --oldest --runstates D,R,S,T --exact "${line%% *}"; }
    case $verb in
    is-enabled) [ -e "$own/$unit.enabled" ] || exit 1 ;;
    is-active) main >/dev/null 2>&1 || exit 3 ;;
    enable) touch "$own/$unit.enabled" ;;
    disable) rm -f "$own/$unit.enabled" ;;
    start)
        main >/dev/null && continue
        groups=$(findmnt -nft cgroup2 -o TARGET) && echo $$ >"$groups$(sed -n 's/^0:://p' /proc/1/cgroup)/cgroup.procs"
        TMPDIR=/run setsid env --default-signal $line >>"$tools/../log/$(uname -n).$unit.log" 2>&1 </dev/null 3>&- &
        sleep 0.5
        [ $unit != corosync ] || until corosync-cfgtool -s >/dev/null 2>&1; do sleep 0.2; done ;;
    stop) pid=$(main) && kill $pid; while main >/dev/null; do sleep 0.1; done ;;
    *) exit 1 ;;
    esac
done"#;

/// The directory of a node's files, such as keepalived.conf.
pub(crate) fn directory(lab: &Lab, node: &str) -> PathBuf {
    lab.dir().join("host-tools").join(node)
}

pub(crate) fn install(lab: &Lab) -> Result<()> {
    let tools = directory(lab, "");
    fs::create_dir_all(&tools)?;
    for (name, body) in [("ssh", SSH), ("sshd", SSHD), ("systemctl", SYSTEMCTL)] {
        fs::write(tools.join(name), format!("#!/bin/sh\ntools=${{0%/*}}; own=$tools/$(uname -n)\n{body}\n"))?;
        fs::set_permissions(tools.join(name), fs::Permissions::from_mode(0o755))?;
    }
    for node in lab.nodes() {
        fs::create_dir_all(directory(lab, node.name()))?;
        run(lab, node.name(), "mkfifo logins")?;
        node.start_program("sshd", &["sh", &tools.join("sshd").to_string_lossy()])?;
    }
    Ok(())
}

/// Leaves the nodes as the installation of the package does, for `cluster setup`.
pub(crate) fn remove_cluster(lab: &Lab) -> Result<()> {
    for node in lab.nodes() {
        // The nodes share the machine's /etc/default.
        run(
            lab,
            node.name(),
            "set -e; rm -rf /etc/ringbeat/* /var/lib/ringbeat/*; cp -a /etc/default default; mount --bind default /etc/default",
        )?;
    }
    Ok(())
}

/// Runs a script in the node's directory. It must exit with `code` and print `words`.
pub(crate) fn expect(lab: &Lab, node: &str, script: &str, code: i32, words: &str) -> Result<String> {
    let line = format!(
        "PATH={}:$PATH; cd {} 2>&-; exec 2>&1; {script}",
        directory(lab, "").display(),
        directory(lab, node).display()
    );
    let output = lab.node(node)?.output("sh", &["-c", &line])?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(
        output.status.code() == Some(code) && text.contains(words),
        "{node}: `{script}`: {}, {words:?} wanted: {text}",
        output.status
    );
    Ok(text)
}

pub(crate) fn run(lab: &Lab, node: &str, script: &str) -> Result<String> {
    expect(lab, node, script, 0, "")
}
