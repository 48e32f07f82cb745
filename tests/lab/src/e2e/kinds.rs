//! Resources that few people have, with real daemons: copies with numbers, and init scripts.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use anyhow::Result;

use super::{
    ALL, Ctx, Test,
    expect::{all_up, wait},
    services::{Agent, LONG},
};
use crate::{LabSpec, bench::failover::services::apply};

pub(super) const TESTS: &[Test] = &[
    Test { name: "kinds/copies_with_numbers", needs: ALL, timeout: LONG, run: numbered },
    Test { name: "kinds/init_script", needs: ALL, timeout: LONG, run: init_script },
];

/// Lines of a script that runs as long as there is a file of this name in the folder, with its node's namespace behind it.
fn by_file(folder: &Path, name: &str) -> Result<String> {
    fs::create_dir_all(folder)?;
    Ok(format!(
        r#"file="{}/{name}@$(readlink /proc/self/ns/net)"
case "$1" in
start) touch "$file" ;;
stop) rm -f "$file" ;;
monitor) [ -e "$file" ] || exit 7 ;;
status) [ -e "$file" ] || exit 3 ;;
esac
"#,
        folder.display()
    ))
}

/// Waits until just these run.
fn run(folder: &Path, expected: &[&str]) -> Result<()> {
    wait(&format!("{expected:?} run"), || {
        let files = fs::read_dir(folder)?.flatten().map(|file| file.file_name());
        let mut names: Vec<String> =
            files.filter_map(|name| Some(name.to_str()?.split_once('@')?.0.to_owned())).collect();
        names.sort();
        Ok(names == expected)
    })
}

/// Each is stopped by the name that it was started with, whatever has become of its clone.
fn numbered(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let folder = lab.dir().join("running");
    let agent = Agent::new(ctx, &by_file(&folder, "$OCF_RESOURCE_INSTANCE-$OCF_RESKEY_CRM_meta_clone")?)?;
    let plain = format!("[[resource]]\nname = 'ip'\nkind = 'ocf'\nagent = '{}'\n", agent.name());
    let clone = format!(
        "{plain}[[clone]]\nname = 'all'\nof = 'ip'\nglobally_unique = true\nclone_max = 4\nclone_node_max = 2\n"
    );
    let four = &["ip:0-0", "ip:1-1", "ip:2-2", "ip:3-3"][..];
    for (desired, expected) in [(&*clone, four), (&plain, &["ip-"]), (&clone, four), ("", &[])] {
        apply(&lab.node("n1")?, desired)?;
        run(&folder, expected)?;
    }
    lab.down()
}

fn init_script(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let (folder, script) = (lab.dir().join("running"), lab.dir().join("script"));
    fs::write(&script, format!("#!/bin/sh\n{}", by_file(&folder, "old")?))?;
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
    let watched = "operations = [{ action = 'monitor', interval_ms = 100 }]";
    apply(
        &lab.node("n1")?,
        &format!("[[resource]]\nname = 'old'\nkind = 'lsb'\nagent = {script:?}\n{watched}"),
    )?;
    run(&folder, &["old"])?;
    ctx.step("it dies");
    fs::read_dir(&folder)?.try_for_each(|file| fs::remove_file(file?.path()))?;
    run(&folder, &["old"])?;
    apply(&lab.node("n1")?, "")?;
    run(&folder, &[])?;
    lab.down()
}
