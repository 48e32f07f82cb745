//! Heartbeat's ha.cf with haresources, converted to a node configuration and a cluster configuration.
//!
//! | Heartbeat | Ringbeat |
//! |---|---|
//! | a line of haresources | a group that prefers the node |
//! | an IP address, `IPaddr`, `IPaddr2`, `IPv6addr` | an `address` resource |
//! | `Filesystem` and Heartbeat's other wrappers | the OCF agent of that name |
//! | another script with arguments, or in `resource.d` | an `lsb` resource in `/etc/ha.d/resource.d` |
//! | any other name | an init script |
//! | `auto_failback off` | a stickiness above the preference |
//! | `ping`, `ping_group`, `deadping` | ping checks; with ipfail, groups follow the most answers |
//! | `stonith_host` | a fence device for each node; `stonith` with a file is marked FILL IN |
//! | `serial`, `initdead`, `autojoin`, other `respawn` lines | listed, not converted |

mod ha_cf;
mod haresources;
mod nodes;
mod stonith;

use crate::draft::Draft;
use crate::error::{ImportError, Location};
use crate::facts::{ClusterFacts, is_host_name};
use crate::format::Format;
use crate::imported::{Imported, InputFile};
use crate::text::{decode, read_bytes};

/// Lines of a file, and words of all lines.
const LINES_MAX: usize = 4096;
const WORDS_MAX: usize = 16_384;

/// A line with its continuations.
struct Line<'a> {
    at: Location,
    keyword: &'a str,
    arguments: Vec<&'a str>,
}

fn without_comment(line: &str) -> &str {
    line.split('#').next().unwrap_or_default().trim()
}

fn lines(file: &InputFile) -> Result<Vec<Line<'_>>, ImportError> {
    let (mut lines, mut continues, mut count): (Vec<Line<'_>>, bool, usize) = Default::default();
    let whole = Location::of_file(&file.name);
    for (text, number) in file.text.lines().map(without_comment).zip(1..) {
        let mut words = text.trim_end_matches('\\').split_whitespace().inspect(|_| count += 1);
        match lines.last_mut() {
            Some(last) if continues => last.arguments.extend(words),
            _ => {
                let Some(keyword) = words.next() else { continue };
                lines.push(Line { at: whole.at_line(number), keyword, arguments: words.collect() });
            }
        }
        continues = text.ends_with('\\');
        if lines.len() > LINES_MAX || count > WORDS_MAX {
            let message = format!("the file has more than {LINES_MAX} lines or {WORDS_MAX} words");
            return Err(whole.at_line(number).error("import.too_large", message, "check the path"));
        }
    }
    Ok(lines)
}

/// Whether a text looks like ha.cf.
pub(crate) fn is_ha_cf(text: &str) -> bool {
    const TYPICAL: [&str; 9] =
        ["node", "bcast", "ucast", "ucast6", "mcast", "deadtime", "auto_failback", "udpport", "autojoin"];
    let directives = text.lines().filter_map(|line| without_comment(line).split_once([' ', '\t']));
    let mut directives = directives.filter(|(_, rest)| !rest.trim_start().starts_with(['{', '=', ':']));
    directives.any(|(keyword, _)| TYPICAL.iter().any(|it| it.eq_ignore_ascii_case(keyword)))
}

/// Whether a text looks like haresources: it starts with a host name, and has an address or a script with arguments.
pub(crate) fn is_haresources(text: &str) -> bool {
    let mut words = text.lines().map(without_comment).flat_map(str::split_whitespace);
    let is_resource = |word: &str| word.contains("::") || haresources::is_ipv4(word);
    words.next().is_some_and(is_host_name)
        && !words.clone().any(|word| word.starts_with(['{', '=']))
        && words.any(is_resource)
}

/// Converts ha.cf and haresources. If one of them is not given, it is read from the directory of the other.
pub fn import(files: &[InputFile], facts: &ClusterFacts) -> Result<Imported, ImportError> {
    let ha_cfs = of_format(files, Format::HaCf, "ha.cf")?;
    let resources = of_format(files, Format::Haresources, "haresources");
    let mut draft = Draft::default();
    let settings = ha_cf::read(&ha_cfs, &mut draft)?;
    let resources = resources?;
    if let Some(other) = resources.iter().find(|other| !is_same(other, &resources[0])) {
        let message = format!("it differs from {}", resources[0].name);
        return Err(Location::of_file(&other.name).invalid(message, "give only the one that is right"));
    }
    let at = Location::of_file(&ha_cfs[0].name);
    draft.nodes = nodes::find(&settings, facts, &at, &mut draft.findings)?;
    stonith::convert(&settings.stonith, &mut draft);
    haresources::convert(&resources[0], &settings, facts, &mut draft)?;
    draft.finish("Heartbeat", &at, facts)
}

fn is_same(one: &InputFile, other: &InputFile) -> bool {
    let words = |text| str::lines(text).map(without_comment).flat_map(str::split_whitespace);
    words(&one.text).eq(words(&other.text))
}

/// Never empty.
fn of_format(files: &[InputFile], format: Format, name: &str) -> Result<Vec<InputFile>, ImportError> {
    let given: Vec<InputFile> = files.iter().filter(|file| file.format == format).cloned().collect();
    if !given.is_empty() {
        return Ok(given);
    }
    let directory = files.first().and_then(|file| file.directory.clone());
    let Some(path) = directory.as_ref().map(|it| it.join(name)).filter(|path| path.is_file()) else {
        let at = Location::of_file(files.first().map_or(name, |file| &file.name));
        return Err(at.invalid(format!("{name} is missing"), "name both ha.cf and haresources"));
    };
    let name = path.to_string_lossy().into_owned();
    Ok(vec![InputFile { text: decode(&read_bytes(&path)?, &name)?, name, directory, format }])
}
