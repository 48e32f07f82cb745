//! Who a service runs as, from /etc/passwd and /etc/group.
//!
//! Deliberately not the system's whole name service: a directory server that hangs would hang all resources with it, and a
//! cluster should not need one to come up. Numbers work for everybody.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::sys::spawn::Identity;

/// None: the daemon's own.
pub(crate) fn find(user: Option<&str>, group: Option<&str>) -> Result<Option<Identity>, String> {
    if user.is_none() && group.is_none() {
        return Ok(None);
    }
    // Somebody's full name may be in any encoding.
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    let read = |path: &str| fs::read(path).map(text).map_err(|error| format!("{path}: {error}"));
    find_in(&read("/etc/passwd")?, &read("/etc/group")?, user, group).map(Some)
}

/// Whether a program could run as this user and group.
///
/// # Errors
/// Which of them is missing.
pub fn check_account(user: Option<&str>, group: Option<&str>) -> Result<(), String> {
    find(user, group).map(drop)
}

/// Whether this user and group may execute a program. A path with an access control list passes.
///
/// # Errors
/// The part of the path whose mode forbids it.
pub fn check_access(user: Option<&str>, group: Option<&str>, path: &Path) -> Result<(), String> {
    let Some(identity) = find(user, group)?.filter(|identity| identity.user != 0) else { return Ok(()) };
    for part in path.ancestors() {
        let Ok(found) = fs::metadata(part) else { continue };
        let is_in_group: bool = found.gid() == identity.group || identity.groups.contains(&found.gid());
        let execute_bit: u32 = if found.uid() == identity.user {
            0o100
        } else if is_in_group {
            0o010
        } else {
            0o001
        };
        let has_list = || rustix::fs::getxattr(part, "system.posix_acl_access", &mut [0u8; 0]).is_ok();
        if found.mode() & execute_bit == 0 && !has_list() {
            return Err(format!(
                "the user {} has no execute permission for {}",
                user.unwrap_or_default(),
                part.display()
            ));
        }
    }
    Ok(())
}

fn find_in(users: &str, groups: &str, user: Option<&str>, group: Option<&str>) -> Result<Identity, String> {
    let user = user.unwrap_or("0");
    // passwd(5): name, password, user, group.
    let entry = lines(users).find(|fields| fields.first() == Some(&user) || fields.get(2) == Some(&user));
    let number =
        |fields: &[&str], place: usize| fields.get(place).and_then(|field| field.parse::<u32>().ok());
    let uid = entry.as_deref().and_then(|fields| number(fields, 2)).or_else(|| user.parse().ok());
    let uid = uid.ok_or_else(|| format!("no user `{user}` in /etc/passwd"))?;
    // group(5): name, password, group, members.
    let gid = match group {
        Some(group) => lines(groups)
            .find(|fields| fields.first() == Some(&group))
            .and_then(|fields| number(&fields, 2))
            .or_else(|| group.parse().ok())
            .ok_or_else(|| format!("no group `{group}` in /etc/group"))?,
        None => entry
            .as_deref()
            .and_then(|fields| number(fields, 3))
            .ok_or_else(|| format!("user {user} is not in /etc/passwd: name a group too"))?,
    };
    let name = entry.as_deref().and_then(|fields| fields.first().copied());
    let is_member = |fields: &[&str]| {
        fields.get(3).is_some_and(|list| list.split(',').any(|member| Some(member) == name))
    };
    let others = lines(groups).filter(|fields| is_member(fields)).filter_map(|fields| number(&fields, 2));
    Ok(Identity { user: uid, group: gid, groups: others.collect() })
}

fn lines(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines().map(|line| line.split(':').collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const USERS: &str = "root:x:0:0:root:/root:/bin/bash\nwww-data:x:33:34:www:/var/www:/usr/sbin/nologin\n";
    const GROUPS: &str = "root:x:0:\nadm:x:4:syslog,www-data\nwww-data:x:34:\nssl:x:110:www-data\n";

    #[test]
    fn names_and_numbers() {
        let web = Identity { user: 33, group: 34, groups: vec![4, 110] };
        assert_eq!(find_in(USERS, GROUPS, Some("www-data"), None), Ok(web.clone()));
        assert_eq!(find_in(USERS, GROUPS, Some("33"), None), Ok(web.clone()));
        assert_eq!(find_in(USERS, GROUPS, Some("33"), Some("ssl")), Ok(Identity { group: 110, ..web }));
        let strange = Identity { user: 5000, group: 6000, groups: Vec::new() };
        assert_eq!(find_in(USERS, GROUPS, Some("5000"), Some("6000")), Ok(strange));
        assert!(find_in(USERS, GROUPS, Some("5000"), None).is_err());
        assert!(find_in(USERS, GROUPS, Some("nobody"), None).is_err());
        assert!(find_in(USERS, GROUPS, None, Some("nogroup")).is_err());
    }
}
