//! haresources: each line is a group with a preferred node.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use ipnet::IpNet;
use ringbeat_policy::desired::{Comparison, Kind, Resource, Rule, Value};
use ringbeat_policy::score::Score;

use super::ha_cf::{PING_SCORE, Settings};
use super::lines;
use crate::draft::{Draft, Findings, attribute_is};
use crate::error::{ImportError, Location};
use crate::facts::{ClusterFacts, is_same_host};
use crate::imported::InputFile;

/// Where Heartbeat looks for a script before /etc/init.d.
const SCRIPTS: &str = "/etc/ha.d/resource.d";
const PREFERRED_SCORE: i64 = 100;
/// With `auto_failback off`: more than the preference, less than a ping node.
const STICKINESS: i64 = 200;

/// Heartbeat's scripts that only call the OCF agent of the same name, with the parameters that their arguments set.
const WRAPPERS: [(&str, &[&str]); 16] = [
    ("apache", &["configfile"]),
    ("AudibleAlarm", &["nodelist"]),
    ("db2", &["instance"]),
    ("Delay", &["startdelay", "stopdelay"]),
    ("Filesystem", &["device", "directory", "fstype", "options"]),
    ("ICP", &["driveid", "device"]),
    ("ids", &["informixdir", "informixserver", "onconfig"]),
    ("IPsrcaddr", &["ipaddress"]),
    ("LinuxSCSI", &["scsi"]),
    ("LVM", &["volgrpname"]),
    ("MailTo", &["email", "subject"]),
    ("portblock", &["protocol", "portno", "action"]),
    ("Raid1", &["raidconf", "raiddev"]),
    ("ServeRAID", &["serveraid", "mergegroup"]),
    ("WinPopup", &["hostfile"]),
    ("Xinetd", &["service"]),
];

/// Whether a word is an IPv4 address, with or without further fields.
pub(super) fn is_ipv4(word: &str) -> bool {
    word.split('/').next().is_some_and(|address| address.parse::<Ipv4Addr>().is_ok())
}

pub(super) fn convert(
    file: &InputFile,
    settings: &Settings<'_>,
    facts: &ClusterFacts,
    draft: &mut Draft,
) -> Result<(), ImportError> {
    let lines = lines(file)?;
    if lines.is_empty() {
        return Err(
            Location::of_file(&file.name).invalid("there are no resources to convert", "check the path")
        );
    }
    for (index, line) in lines.iter().enumerate() {
        let Some(node) = draft.nodes.iter().find(|node| is_same_host(&node.name, line.keyword)) else {
            let message = format!("{:?} is not a node of ha.cf", line.keyword);
            return Err(line.at.invalid(message, "start the line with the preferred node"));
        };
        let node = node.name.clone();
        let mut members = Vec::new();
        for word in &line.arguments {
            members.push(resource(word, file.directory.as_deref(), facts, &line.at, &mut draft.findings)?);
        }
        let name = match &members[..] {
            [] => return Err(line.at.invalid("the line has no resource", "add one, or remove the line")),
            [only] => only.name.clone(),
            _ => format!("group{}", index + 1),
        };
        let name = draft.add_group(&name, members, if settings.fails_back { 0 } else { STICKINESS });
        draft.add_preference(&name, &node, Score::new(PREFERRED_SCORE));
        for (attribute, is_group) in settings.pings.iter().take(ringbeat_policy::desired::REACHES_MAX) {
            // A ping group counts as one node, which is up while any member answers.
            let all = vec![attribute_is(attribute, Comparison::Gt, Some("0"))];
            let score = is_group.then(|| Score::new(PING_SCORE.into()));
            let score_attribute = (!is_group).then(|| attribute.clone());
            draft.add_rule(&name, attribute, Rule { score, score_attribute, all, ..Rule::default() });
        }
    }
    Ok(())
}

/// `ADDRESS`, `SCRIPT` or `SCRIPT::ARGUMENT::...`
fn resource(
    word: &str,
    directory: Option<&Path>,
    facts: &ClusterFacts,
    at: &Location,
    findings: &mut Findings,
) -> Result<Resource, ImportError> {
    let (script, rest) =
        if is_ipv4(word) { ("IPaddr", word) } else { word.split_once("::").unwrap_or((word, "")) };
    if ["IPaddr", "IPaddr2", "IPv6addr"].contains(&script) {
        return address(rest, facts, at, findings);
    }
    if script.is_empty()
        || script.contains('/')
        || script.starts_with(|it: char| it.is_ascii_digit()) && script.contains('.')
    {
        return Err(
            at.invalid(format!("{script:?} is neither an IP address nor a script's name"), "correct it")
        );
    }
    // The shell splits the arguments, so empty ones vanish.
    let arguments: Vec<&str> = rest.split("::").filter(|argument| !argument.is_empty()).collect();
    let mut resource = Resource { name: script.to_owned(), kind: Some(Kind::Lsb), ..Resource::default() };
    let wrapper = WRAPPERS.iter().find(|(name, keys)| *name == script && arguments.len() <= keys.len());
    if let Some((_, keys)) = wrapper {
        (resource.kind, resource.agent) = (Some(Kind::Ocf), Some(format!("heartbeat:{script}")));
        resource.parameters =
            keys.iter().zip(arguments).map(|(key, it)| ((*key).to_owned(), it.into())).collect();
    } else if !arguments.is_empty()
        || directory.is_some_and(|it| it.join("resource.d").join(script).is_file())
    {
        resource.agent = Some(format!("{SCRIPTS}/{script}"));
        resource.parameters.insert("status_from_output".to_owned(), "true".into());
        if !arguments.is_empty() {
            let arguments = arguments.into_iter().map(str::to_owned).collect();
            resource.parameters.insert("arguments".to_owned(), Value::List(arguments));
        }
        findings.note(at, script, format!("it still runs from {SCRIPTS}; keep it when you remove Heartbeat"));
    } else {
        resource.agent = Some(script.to_owned());
    }
    Ok(resource)
}

/// `ADDRESS[/NETMASK][/INTERFACE[:LABEL]][/BROADCAST]`
fn address(
    text: &str,
    facts: &ClusterFacts,
    at: &Location,
    findings: &mut Findings,
) -> Result<Resource, ImportError> {
    let invalid =
        || at.invalid(format!("{text:?} is not a valid address"), "write it as in 10.0.0.7/24/eth0");
    let mut fields = text.split('/').filter(|field| !field.is_empty()).peekable();
    let ip: IpAddr = fields.next().and_then(|field| field.parse().ok()).ok_or_else(invalid)?;
    let is_number = |field: &&str| field.starts_with(|it: char| it.is_ascii_digit());
    let prefix = match fields.next_if(is_number) {
        Some(mask) => {
            let dotted = || ipnet::ipv4_mask_to_prefix(mask.parse().ok()?).ok();
            Some(mask.parse().ok().or_else(dotted).ok_or_else(invalid)?)
        }
        None => facts.prefix_of(ip),
    };
    if prefix.is_none() {
        let help =
            "import on a node of the cluster, or name its subnet with --network, as in --network 10.0.0.0/24";
        findings.open(at, format!("the prefix length of {ip} is unknown"), help);
    }
    let network = prefix.map_or(Ok(ip.into()), |prefix| IpNet::new(ip, prefix)).map_err(|_| invalid())?;
    let mut resource =
        Resource { name: format!("ip-{ip}"), kind: Some(Kind::Address), ..Resource::default() };
    resource.parameters.insert("address".to_owned(), Value::Text(network.to_string()));
    if let Some(label) = fields.next_if(|field| !is_number(field)) {
        resource.parameters.insert("interface".to_owned(), label.split(':').next().unwrap_or(label).into());
        resource.parameters.extend(label.contains(':').then(|| ("label".to_owned(), label.into())));
    }
    for field in fields.filter(|field| *field != network.broadcast().to_string()) {
        findings.note(
            at,
            &format!("IPaddr::{ip}"),
            format!("the broadcast address {field} is not supported"),
        );
    }
    Ok(resource)
}
