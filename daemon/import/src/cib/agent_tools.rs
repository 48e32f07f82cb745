//! Searches an installed agent for calls of tools that work only with Pacemaker or Corosync. It parses no language.

use super::Converter;

/// Ringbeat has no replacement for these.
const MISSING: [&str; 10] = [
    "crm_simulate",
    "crm_ticket",
    "crm_standby",
    "crm_failcount",
    "crmadmin",
    "stonith_admin",
    "--list-operations",
    "corosync-cmapctl",
    "corosync-quorumtool",
    "corosync-cfgtool",
];
/// OCF agents find replacements in their `PATH`. Fence agents do not.
const REPLACED: [&str; 7] =
    ["attrd_updater", "cibadmin", "crm_attribute", "crm_master", "crm_mon", "crm_node", "crm_resource"];

impl Converter<'_> {
    /// The first such call in the script at `path`, if this machine is a node.
    pub(super) fn missing_tool(&mut self, path: &str, has_replacements: bool) -> Option<String> {
        let node = self.local_node?;
        let search = || {
            let text: String = node.files.text(path).filter(|text| text.starts_with("#!"))?;
            let mut code =
                text.lines().zip(1..).filter(|(line, _): &(&str, usize)| !line.trim_start().starts_with('#'));
            code.find_map(|(line, number)| {
                Some(format!("{path}:{number} uses {}", tool_in(line, has_replacements)?))
            })
        };
        self.missing_tools.entry(path.to_owned()).or_insert_with(search).clone()
    }
}

fn tool_in(line: &str, has_replacements: bool) -> Option<&str> {
    let code: &str = line.split(" # ").next()?;
    code.split(|char: char| !char.is_ascii_alphanumeric() && !"/_-".contains(char)).find(|word| {
        let name: &str = word.rsplit('/').next().unwrap_or(word);
        let gets_replacement: bool =
            has_replacements && !word.starts_with("/usr/sbin/") && !word.starts_with("/sbin/");
        MISSING.contains(&name) || REPLACED.contains(&name) && !gets_replacement
    })
}
