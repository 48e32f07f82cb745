//! A link as a command takes it: by its id, or by its interface on this node.

use crate::failure::Failure;
use crate::table::one_line;

/// For the command line: a number that no id can be is a usage error.
pub(crate) fn parse(name: &str) -> Result<String, String> {
    let is_number: bool = name.bytes().all(|byte| byte.is_ascii_digit());
    if is_number && name.parse::<u8>().is_err() {
        return Err("give a link's id, or the name of its interface".to_owned());
    }
    Ok(name.to_owned())
}

/// The id of the link that `name` stands for. `links` has each link's id and interface; a mesh has a list of them.
pub(crate) fn resolve<'a>(
    name: &str,
    links: impl Iterator<Item = (u8, &'a str)> + Clone,
) -> Result<u8, Failure> {
    let by_id = links.clone().find(|(id, _)| name.parse() == Ok(*id));
    let by_interface =
        || links.clone().find(|(_, interfaces)| interfaces.split(',').any(|interface| interface == name));
    by_id.or_else(by_interface).map(|(id, _)| id).ok_or_else(|| Failure::NoSuchLink {
        name: one_line(name),
        known: links.clone().map(|(id, interface)| format!("{id} ({})", one_line(interface))).collect(),
    })
}

/// The same for several names, among a daemon's links.
pub(crate) fn resolve_all(
    names: &[String],
    links: &[ringbeat_control::LinkReport],
) -> Result<Vec<u8>, Failure> {
    names
        .iter()
        .map(|name| resolve(name, links.iter().map(|link| (link.id, link.interface.as_str()))))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_goes_before_an_interface_of_that_name() {
        let links = [(0, "1"), (1, "hb0"), (2, "eno1,eno2")];
        let found = ["1", "hb0", "eno2", "eno", "7"].map(|name| resolve(name, links.into_iter()).ok());
        assert_eq!(found, [Some(1), Some(1), Some(2), None, None]);
    }
}
