//! The agent works as PostgreSQL's user, because that user controls the files which it opens. Only the daemon's files need root.

use std::ffi::CString;

use anyhow::{Context as _, Result};
use nix::unistd::{Uid, User, geteuid, initgroups, setgid, setresuid, setuid};

const ROOT: Uid = Uid::from_raw(0);

/// Only the saved user id stays root's, for [`as_root`]. No program that this one runs inherits it.
pub(super) fn assume(user: &User) -> Result<()> {
    join_groups(user)?;
    Ok(setresuid(user.uid, user.uid, ROOT)?)
}

/// For good.
pub(super) fn drop_to(user: &User) -> Result<()> {
    join_groups(user)?;
    Ok(setuid(user.uid)?)
}

fn join_groups(user: &User) -> Result<()> {
    initgroups(&CString::new(user.name.as_str())?, user.gid).context("the agent has to be run by root")?;
    Ok(setgid(user.gid)?)
}

pub(super) fn as_root<T>(work: impl FnOnce() -> std::io::Result<T>) -> Result<T> {
    let user: Uid = geteuid();
    setresuid(ROOT, ROOT, ROOT)?;
    let result = work();
    setresuid(user, user, ROOT)?;
    Ok(result?)
}
