//! The programs that OCF agents call to ask the cluster, and to tell it something; and what they answer from.
//!
//! Debian's agents know those of Pacemaker. Ours are scripts that read one file and write another, both without a name. A tool
//! that has written a change waits until the members have it. `tools/common` describes the files.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::{DupFlags, dup3};

const TOOLS: [(&str, &str); 9] = [
    ("common", include_str!("../tools/common")),
    ("attrd_updater", include_str!("../tools/attrd_updater")),
    ("cibadmin", include_str!("../tools/cibadmin")),
    ("crm_attribute", include_str!("../tools/crm_attribute")),
    ("crm_master", include_str!("../tools/crm_master")),
    ("crm_mon", include_str!("../tools/crm_mon")),
    ("crm_node", include_str!("../tools/crm_node")),
    ("crm_resource", include_str!("../tools/crm_resource")),
    ("pacemakerd", include_str!("../tools/pacemakerd")),
];

/// Writes them into a folder, where they are missing or those of another version. A full disk keeps that version's.
pub(crate) fn install(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let differs =
        |(name, text): &(&str, &str)| !fs::read_to_string(folder.join(name)).is_ok_and(|it| it == *text);
    let changed: Vec<_> = TOOLS.into_iter().chain(crate::shipped::FILES).filter(differs).collect();
    // All under other names first: an agent may be calling an old one, and they share `common`.
    let new = |name: &str| folder.join(format!("{name}.new"));
    let written = changed.iter().try_for_each(|(name, text)| {
        fs::write(new(name), text)?;
        fs::set_permissions(new(name), Permissions::from_mode(0o755))
    });
    let Err(error) = written else {
        return changed.iter().try_for_each(|(name, _)| fs::rename(new(name), folder.join(name)));
    };
    changed.iter().for_each(|(name, _)| drop(fs::remove_file(new(name))));
    let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
    if !is_full || !TOOLS.iter().all(|(name, _)| folder.join(name).exists()) {
        return Err(error);
    }
    tracing::warn!(%error, "cannot update {}; agents use the previous version's tools until you free space and restart ringbeatd", folder.display());
    Ok(())
}

/// What the cluster knows, for agents that ask. Its descriptor keeps its number, and is another file after each news: who reads one
/// reads it to the end as it was.
#[derive(Debug)]
pub(crate) struct Known(OwnedFd);

impl Known {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self(memfd_create("cluster", MemfdFlags::CLOEXEC)?))
    }

    pub(crate) fn tell(&mut self, text: &str) -> io::Result<()> {
        let mut new = File::from(memfd_create("cluster", MemfdFlags::CLOEXEC)?);
        new.write_all(text.as_bytes())?;
        Ok(dup3(&new, &mut self.0, DupFlags::CLOEXEC)?)
    }

    /// The variable that tells the tools where to read.
    pub(crate) fn variable(&self) -> (String, String) {
        let place = format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd());
        ("RINGBEAT_CLUSTER".to_owned(), place)
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command};

    use tempfile::TempDir;

    use super::*;
    use crate::agent::attributes::Slate;
    use crate::order::{Attribute, Scope};

    const KNOWN: &str = "own n1\nquorate 1\nnode 1 n1 member\nnode 2 n2 member\nnode 3 n3 lost\n\
                         +status n1 master-db=10\n+status n2 master-db=5\n+nodes n1 rack=a b\n+nodes n3 data=LATEST\n\
                         =crm_config - stonith-enabled=false\n+crm_config - db_REPL_INFO=n2\n\
                         resource db dbs\nresource dbs -\nresource web -\n=meta dbs notify=true\n=meta - priority=3\n\
                         +resource_utilization db cpu=2\n+node_utilization n1 cpu=8\n\
                         active db n1 Promoted\nactive db n2 Unpromoted\n\
                         mon <nodes>\nmon   <node name=\"n1\"/>\n";

    struct Run {
        folder: TempDir,
        known: Known,
        slate: Slate,
        /// Answers each tool at once.
        daemon: Child,
    }

    impl Drop for Run {
        fn drop(&mut self) {
            let _ = (self.daemon.kill(), self.daemon.wait());
        }
    }

    impl Run {
        fn new() -> Self {
            let folder = tempfile::tempdir().expect("a folder");
            install(folder.path()).expect("they can be written");
            let mut known = Known::new().expect("a file");
            known.tell(KNOWN).expect("there is room");
            let slate = Slate::new().expect("a file");
            let echo = r#"exec cat <"$RINGBEAT_CALLS" 1<>"$RINGBEAT_ANSWERS""#;
            let daemon = Command::new("/bin/sh").args(["-c", echo]).envs(slate.variables()).spawn();
            Self { folder, known, slate, daemon: daemon.expect("a shell") }
        }

        /// What a tool prints, and its exit code.
        fn call(&self, line: &str) -> (String, i32) {
            let mut command = Command::new("/bin/sh");
            let path = format!("{}:/usr/bin:/bin", self.folder.path().display());
            command.args(["-c", line]).env_clear().env("PATH", path).env("OCF_RESOURCE_INSTANCE", "db");
            command.envs([self.known.variable()]).envs(self.slate.variables());
            let output = command.output().expect("a shell");
            let errors = String::from_utf8_lossy(&output.stderr);
            let code = output.status.code().expect("it has ended by itself");
            assert_eq!(code == 0, errors.is_empty(), "{line}: {errors}");
            (String::from_utf8(output.stdout).expect("text"), code)
        }
    }

    #[test]
    fn a_full_disk_keeps_all_tools_of_the_previous_version() {
        let run = Run::new();
        let paths = ["common", "crm_node"].map(|name| run.folder.path().join(name));
        paths.iter().for_each(|path| fs::write(path, "old").expect("written"));
        std::os::unix::fs::symlink("/dev/full", paths[1].with_extension("new")).expect("a link");
        for is_old in [true, false] {
            install(run.folder.path()).expect("there are tools");
            assert!(paths.iter().all(|path| (fs::read(path).expect("there") == b"old") == is_old));
        }
    }

    /// As the tools of Pacemaker 2.1.5 answer for a cluster like this one.
    #[test]
    fn questions_are_answered_as_agents_expect_it() {
        let mut run = Run::new();
        for (line, output, code) in [
            ("crm_attribute -N n1 -l reboot -n master-db -G", "scope=status  name=master-db value=10\n", 0),
            ("crm_attribute -N N1 -l reboot --name master-db --quiet", "10\n", 0),
            ("crm_attribute -p -G -q", "10\n", 0),
            ("crm_attribute --promotion=db --query -q -N n2", "5\n", 0),
            ("crm_attribute -p db -G -q", "10\n", 0),
            ("crm_attribute -p web -G -q", "", 105),
            ("crm_master -l reboot -N n2 -G --quiet", "5\n", 0),
            ("crm_master -Q -r web", "", 105),
            ("crm_attribute -N n1 -l reboot -n none -G", "", 105),
            ("crm_attribute -N n1 -l reboot -n none -G -d 7", "scope=status  name=none value=7\n", 0),
            ("crm_attribute -N n1 -n rack", "scope=nodes  name=rack value=a b\n", 0),
            ("crm_attribute -t nodes -N n3 -n data -Gq", "LATEST\n", 0),
            ("crm_attribute -N n9 -n rack -G", "", 105),
            (
                "crm_attribute -n stonith-enabled -G",
                "scope=crm_config  name=stonith-enabled value=false\n",
                0,
            ),
            ("crm_attribute --type crm_config --name db_REPL_INFO -s x --query -q", "n2\n", 0),
            ("attrd_updater -n master-db -Q", "name=\"master-db\" host=\"n1\" value=\"10\"\n", 0),
            ("attrd_updater -p -N n2 -n master-db -Q", "name=\"master-db\" host=\"n2\" value=\"5\"\n", 0),
            ("attrd_updater -N n3 -n master-db -Q", "name=\"master-db\" host=\"n3\" value=\"\"\n", 0),
            ("attrd_updater -n none -Q", "", 105),
            ("attrd_updater -n master-db -QA | wc -l", "2\n", 0),
            ("crm_node -n", "n1\n", 0),
            ("crm_node -i", "1\n", 0),
            ("crm_node -N 3", "n3\n", 0),
            ("crm_node -l", "1 n1 member\n2 n2 member\n3 n3 lost\n", 0),
            ("crm_node -l -p", "n1 n2 \n", 0),
            ("crm_node -q", "1\n", 0),
            ("crm_mon -1X", "<nodes>\n  <node name=\"n1\"/>\n", 0),
            ("crm_mon -1 --output-as=xml | head -1", "<nodes>\n", 0),
            ("crm_mon -d -p /run/x", "", 69),
            ("cibadmin -Q", "<cib/>\n", 0),
            (
                "cibadmin -Q --xpath \"//node_state[@crmd='online']//nvpair[@name='master-db']\" | wc -l",
                "2\n",
                0,
            ),
            (
                "crm_resource --resource db --locate",
                "resource db is running on: n1 Master\nresource db is running on: n2\n",
                0,
            ),
            ("crm_resource -QW -r dbs", "n1\nn2\n", 0),
            ("crm_resource -W -r web 2>&1", "resource web is NOT running\n", 0),
            ("crm_resource -W -r none", "", 105),
            ("crm_resource --resource db:1 --meta --get-parameter notify", "true\n", 0),
            ("crm_resource -r db -m -g priority", "3\n", 0),
            ("crm_resource -r web -m -g notify 2>&1", "Attribute 'notify' not found for 'web'\n", 0),
            ("OCF_RESKEY_port=5432 crm_resource -r db -g port", "5432\n", 0),
            ("crm_resource -Q -r db -z -g cpu", "2\n", 0),
            ("crm_attribute --quiet -t nodes --node n1 -z -n cpu", "8\n", 0),
            ("crm_attribute --quiet -t nodes --node n2 -z -n cpu", "", 105),
            ("pacemakerd -$", "Pacemaker 2.1.5\n", 0),
        ] {
            assert_eq!(run.call(line), (output.to_owned(), code), "{line}");
        }
        assert_eq!(run.slate.unread(), []);
    }

    #[test]
    fn what_a_run_has_set_it_is_answered_and_the_cluster_is_told() {
        let mut run = Run::new();
        let quietly = |line: &str| assert_eq!(run.call(line), (String::new(), 0), "{line}");
        for line in [
            "crm_attribute -p -v -INFINITY",
            "crm_master -l reboot -N n2 -D",
            "crm_master -Q -v 100 -l reboot",
            "crm_attribute -l forever -N n3 -n data -v 'DIS CONNECT'",
            "crm_attribute --type crm_config --name db_REPL_INFO -s x -v n1 -q",
            "attrd_updater -n ping -B 1=2 -d 5s",
            "crm_resource -B -r db -N N1 -Q",
            "crm_master --lifetime forever --node n2 --quiet --update 990",
            "crm_resource -r db -z -p memory -v 512",
            "crm_resource --resource=db --utilization --delete-parameter=cpu",
            "crm_attribute -t nodes --node n1 -z -n cpu -v 4",
            "attrd_updater -n ping -N n3 -D",
        ] {
            quietly(line);
        }
        for (line, output, code) in [
            ("crm_master -l reboot -Gq", "100\n", 0),
            ("crm_master --lifetime forever --quiet --get-value --node n2", "990\n", 0),
            ("crm_resource -Q -r db -z -g memory", "512\n", 0),
            ("crm_master -l reboot -N n2 -Gq", "", 105),
            ("crm_attribute -l forever -N n3 -n data -Gq", "DIS CONNECT\n", 0),
            ("crm_attribute -n db_REPL_INFO -Gq", "n1\n", 0),
            ("attrd_updater -n ping -Q", "name=\"ping\" host=\"n1\" value=\"1=2\"\n", 0),
        ] {
            assert_eq!(run.call(line), (output.to_owned(), code), "{line}");
        }
        let set = |scope, node: &str, name: &str, value: Option<&str>| {
            let (node, name) = (node.to_owned(), name.to_owned());
            Attribute { scope, node, name, value: value.map(str::to_owned) }
        };
        let wanted = [
            set(Scope::Passing, "n1", "master-db", Some("-INFINITY")),
            set(Scope::Passing, "n2", "master-db", None),
            set(Scope::Passing, "n1", "master-db", Some("100")),
            set(Scope::Lasting, "n3", "data", Some("DIS CONNECT")),
            set(Scope::Cluster, "", "db_REPL_INFO", Some("n1")),
            set(Scope::Passing, "n1", "ping", Some("1=2")),
            set(Scope::Ban, "n1", "db", Some("-INFINITY")),
            set(Scope::Lasting, "n2", "master-db", Some("990")),
            set(Scope::ResourceUtilization, "db", "memory", Some("512")),
            set(Scope::ResourceUtilization, "db", "cpu", None),
            set(Scope::NodeUtilization, "n1", "cpu", Some("4")),
            set(Scope::Passing, "n3", "ping", None),
        ];
        assert_eq!(run.slate.unread(), wanted);
    }

    #[test]
    fn what_cannot_be_set_is_refused() {
        let mut run = Run::new();
        for (line, code) in [
            ("crm_attribute -N n9 -l reboot -n a -v 1", 105),
            ("crm_attribute -n stonith-enabled -v true", 69),
            ("crm_attribute -t nodes -z -n cpu -v many", 64),
            ("crm_resource -r db -z -p a/b -v 1", 64),
            ("crm_resource -r db -m -p target-role -v Stopped", 69),
            ("crm_resource -r web -g port", 69),
            ("crm_resource --cleanup", 69),
            ("pacemakerd --shutdown", 69),
            ("crm_attribute -t tickets -n a -v 1", 69),
            ("crm_attribute -l reboot -n 'a b' -v 1", 64),
            ("crm_attribute -l reboot -n a -v 'two\nlines'", 64),
            ("crm_attribute -l reboot -v 1", 64),
            ("crm_attribute --nonsense", 64),
            ("crm_resource -B -r db -N n2", 69),
            ("crm_resource -B -r web", 69),
            ("RINGBEAT_CALLS=/dev/null crm_attribute -p -v 1", 102),
            ("RINGBEAT_CLUSTER= crm_attribute -p -v 1", 102),
        ] {
            assert_eq!(run.call(line), (String::new(), code), "{line}");
        }
        assert_eq!(run.slate.unread(), []);
    }
}
