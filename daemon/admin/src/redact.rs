//! Removes secrets from what goes into a bug report, or to a read-only user.
//!
//! In a configuration every parameter is hidden unless its name is known to be harmless, and comments are dropped. Free text,
//! such as logs, cannot be treated that way: there the configured secrets are replaced, and whatever looks like a password.

mod answers;
mod marks;

use std::collections::BTreeSet;

use toml::{Table, Value};

pub use self::marks::hidden_keys;

/// What stands in the place of a secret.
pub const HIDDEN: &str = "(hidden)";
/// Tables and lists whose contents are the user's own.
const FREE_FORM: [&str; 6] =
    ["parameters", "attributes", "recipients", "environment", "agent_environment", "secrets"];
/// Parameters that a bug report needs and that hold no secret.
const HARMLESS: [&str; 20] = [
    "address",
    "interface",
    "ip",
    "ipaddr",
    "ipport",
    "cidr_netmask",
    "nic",
    "port",
    "plug",
    "device",
    "directory",
    "fstype",
    "unit",
    "user",
    "group",
    "delay",
    "method",
    "lanplus",
    "rep_mode",
    "node_list",
];
/// Parts of the names of secrets.
const SECRET_WORDS: [&str; 8] = ["pass", "secret", "token", "key", "community", "credential", "auth", "pw"];
/// Replacing shorter secrets would garble the text.
const SECRET_BYTES_MIN: usize = 3;
/// The same for a value whose name does not tell that it is a secret.
const VALUE_BYTES_MIN: usize = 6;

/// Learns the secrets of configurations, and removes them from texts.
#[derive(Clone, Debug, Default)]
pub struct Redactor {
    secrets: BTreeSet<String>,
    /// The other values that are hidden in configurations.
    values: BTreeSet<String>,
    /// The values that are shown there, such as names. Hiding one elsewhere would hide nothing.
    shown: BTreeSet<String>,
    /// Keep the values that placement and fencing depend on, because commands plan with the result.
    keeps_policy: bool,
}

/// Whether a parameter or an option of this name is likely to hold a secret.
pub fn is_secret_name(name: &str) -> bool {
    let name = name.to_lowercase();
    // Ringbeat's own words: who made a change, and the counters and events of keys and ring tokens.
    let is_own = matches!(name.as_str(), "author" | "keys" | "unknown_key" | "authkey")
        || name.ends_with("_ms")
        || name.ends_with("_ns");
    !is_own && SECRET_WORDS.iter().any(|word| name.contains(word))
}

/// Whether a configuration has a password or the like.
pub fn has_secrets(text: &str) -> bool {
    let mut redactor = Redactor::default();
    redactor.configuration(text);
    !redactor.secrets.is_empty()
}

/// The passwords within the value of a parameter or an environment variable.
pub fn passwords_in(name: &str, value: &str) -> Vec<String> {
    // Clients accept a proxy as `user:password@host` too.
    let lacks_scheme: bool = name.to_lowercase().ends_with("_proxy") && !value.contains("://");
    let text: String = if lacks_scheme { format!("http://{value}") } else { value.to_owned() };
    passwords(&text).into_iter().map(|range| text[range].to_owned()).collect()
}

/// A value for the lines of a change, which end up in terminals and in the logs of configuration management. `place` is as in
/// `resource.db.parameters.password`.
pub fn shown_value(place: &str, value: &Value) -> String {
    let mut keys = place.split('.').skip_while(|key| !FREE_FORM.contains(key));
    let is_secret = keys.any(|key| key == "recipients" || is_secret_name(key));
    // The name of a key file is no secret, but a password may begin with a slash too.
    let last_key: String = place.rsplit('.').next().unwrap_or_default().to_lowercase();
    let is_file = plain_text(value).starts_with('/')
        && ["file", "path", "script", "dir"].iter().any(|word| last_key.contains(word));
    if is_secret && !is_switch(&plain_text(value)) && !is_file {
        return Value::from(HIDDEN).to_string();
    }
    let mut redactor = Redactor::default();
    let name: &str = place.rsplit('.').next().filter(|_| !is_secret).unwrap_or_default();
    redactor.hide(name, &mut value.clone(), place.split('.').any(|key| FREE_FORM.contains(&key)), false);
    redactor.values.clear();
    let mut shown = value.clone();
    match &mut shown {
        Value::Array(items) => items.iter_mut().for_each(|item| redactor.hide_in_string(item)),
        item => redactor.hide_in_string(item),
    }
    shown.to_string()
}

fn plain_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn is_switch(text: &str) -> bool {
    matches!(text.to_lowercase().as_str(), "true" | "false" | "yes" | "off" | "none" | "null")
}

/// The node configuration has no secrets in its values. It is not parsed, because a broken one belongs in a report too.
pub fn without_comments(text: &str) -> String {
    text.lines().flat_map(|line| [line.split('#').next().unwrap_or_default().trim_end(), "\n"]).collect()
}

impl Redactor {
    /// A configuration without comments and parameter values. One that is not TOML is left out whole.
    pub fn configuration(&mut self, text: &str) -> String {
        let Ok(mut table) = text.trim_start_matches('\u{feff}').parse::<Table>() else {
            return "# Left out: it is not valid TOML, so its secrets cannot be found.\n".to_owned();
        };
        table.iter_mut().for_each(|(name, value)| self.hide(name, value, false, false));
        table.to_string()
    }

    fn hide(&mut self, name: &str, value: &mut Value, is_free_form: bool, is_secret: bool) {
        let is_free_form = is_free_form || FREE_FORM.contains(&name.to_lowercase().as_str());
        let is_secret = is_secret || is_free_form && (is_secret_name(name) || name == "recipients");
        if self.keeps_policy && !is_secret && answers::is_policy(name) {
            return self.hide_passwords(value);
        }
        match value {
            Value::Table(table) if self.keeps_policy && name == "attributes" => {
                for (name, value) in table.iter_mut() {
                    if is_secret_name(name) {
                        self.hide(name, value, true, true)
                    } else {
                        self.hide_passwords(value)
                    }
                }
            }
            Value::Table(table) => {
                table.iter_mut().for_each(|(name, value)| self.hide(name, value, is_free_form, is_secret))
            }
            Value::Array(values) => {
                let words: Vec<&str> = values.iter().filter_map(Value::as_str).collect();
                self.learn(&words.join(" "));
                self.secrets.extend(secret_arguments(&words).map(str::to_owned));
                // Of a check or a script, only the program is kept.
                for (index, value) in values.iter_mut().enumerate() {
                    let is_argument = name == "command" && index > 0 && value.as_str() != Some("{state}");
                    self.hide(name, value, is_free_form || is_argument, is_secret);
                }
            }
            _ if !is_free_form || value.is_bool() || !is_secret && HARMLESS.contains(&name) => {
                self.hide_passwords(value)
            }
            _ => {
                let text = plain_text(value);
                self.secrets.extend(passwords_in(name, &text));
                // Options in one string. The first word would be a program, and is skipped.
                let words: Vec<&str> = std::iter::once("").chain(text.split_whitespace()).collect();
                self.secrets.extend(secret_arguments(&words).map(str::to_owned));
                // A program may print any value, or the value of any variable or option, and its name need not tell.
                let assigned: &str = text.split_once('=').map_or("", |(_, assigned)| assigned);
                let may_be_secret = |it: &&str| it.len() >= VALUE_BYTES_MIN && !it.starts_with(['/', '-']);
                self.values
                    .extend([text.as_str(), assigned].into_iter().filter(may_be_secret).map(str::to_owned));
                self.secrets.extend((is_secret && !is_switch(&text)).then_some(text));
                *value = Value::from(HIDDEN);
            }
        }
    }

    /// A value that is shown may still contain a password, as a URL does.
    fn hide_passwords(&mut self, value: &mut Value) {
        match value {
            Value::String(text) => {
                self.learn(text);
                self.shown.insert(text.clone());
                // Without the learnt secrets: a weak one may be part of a name.
                *text = Self::default().text(text);
            }
            Value::Array(values) => values.iter_mut().for_each(|value| self.hide_passwords(value)),
            Value::Table(table) => table.iter_mut().for_each(|(_, value)| self.hide_passwords(value)),
            _ => {}
        }
    }

    fn hide_in_string(&self, value: &mut Value) {
        if let Value::String(text) = value {
            *text = self.text(text);
        }
    }

    /// Remembers what looks like a password within a value, such as a command line.
    fn learn(&mut self, text: &str) {
        self.secrets.extend(passwords(text).into_iter().map(|range| text[range].to_owned()));
    }

    /// The text without the secrets that were learnt, in any of their quoted forms, and without what looks like a password.
    pub fn text(&self, text: &str) -> String {
        let mut secrets: Vec<&String> =
            self.secrets.iter().filter(|secret| secret.len() >= SECRET_BYTES_MIN).collect();
        secrets.extend(self.values.difference(&self.shown));
        // One secret may contain another.
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        let mut text = text.to_owned();
        for secret in secrets {
            // Most values need no quoting, and a configuration may have thousands.
            if !text.contains(secret.as_str())
                && secret.bytes().all(|it| it.is_ascii_graphic() && !b"\"'\\".contains(&it))
            {
                continue;
            }
            for quoted in [
                serde_json::Value::from(secret.as_str()).to_string(),
                format!("{secret:?}"),
                format!("\"{secret}\""),
            ] {
                text = text.replace(&quoted[1..quoted.len() - 1], HIDDEN);
            }
        }
        let (mut clean, mut copied) = (String::with_capacity(text.len()), 0);
        for range in passwords(&text) {
            clean.extend([&text[copied..range.start], HIDDEN]);
            copied = range.end;
        }
        clean + &text[copied..]
    }
}

/// The values in `-a x`, `-p x`, `-px`, `-u user:x` and `Authorization: Bearer x`, as common clients take them.
fn secret_arguments<'a>(words: &[&'a str]) -> impl Iterator<Item = &'a str> {
    let secrets = words.iter().zip(words.iter().skip(1)).filter_map(|(before, word)| match *before {
        "-a" | "-p" | "-P" | "-w" => Some(*word),
        "-u" | "--user" => Some(word.split_once(':')?.1),
        _ => match word.split_once(':') {
            Some((header, value)) if is_secret_name(header) && !header.contains('/') => {
                value.rsplit(' ').next()
            }
            _ => word.strip_prefix("-p"),
        },
    });
    // After `-p` a number is a port.
    secrets.filter(|word| word.parse::<u16>().is_err() && !word.starts_with(['-', '/']))
}

/// The values in `password=x`, `--password x` and `scheme://user:x@host`, in ascending order.
fn passwords(text: &str) -> Vec<std::ops::Range<usize>> {
    let (mut found, mut start, mut is_value_next) = (Vec::new(), 0, false);
    let is_separator = |char: char| char.is_ascii_whitespace() || matches!(char, '"' | '\'' | '\\' | '&');
    for word in text.split(is_separator) {
        let end = start + word.len();
        if !word.is_empty() {
            let mut assignments = word.match_indices('=').map(|(at, _)| at);
            let assigned = assignments.find(|at| {
                is_secret_name(word[..*at].rsplit(['/', '?', ',', ';', '=']).next().unwrap_or_default())
            });
            if std::mem::take(&mut is_value_next) {
                found.push(start..end);
            } else if let Some(at) = assigned {
                // In `password="x"` the value is the next word.
                is_value_next = at + 1 == word.len() && text[end..].starts_with(['"', '\'', '\\']);
                found.extend((at + 1 < word.len()).then_some(start + at + 1..end));
            } else {
                is_value_next = word.starts_with("--") && is_secret_name(word);
            }
        }
        start = end + 1;
    }
    found.extend(url_passwords(text));
    found.sort_by_key(|range| range.start);
    found.dedup_by(|next, last| {
        let overlaps = next.start <= last.end;
        last.end = if overlaps { last.end.max(next.end) } else { last.end };
        overlaps
    });
    found
}

/// A password may have any of the characters that separate options, and a word may have several URLs.
fn url_passwords(text: &str) -> impl Iterator<Item = std::ops::Range<usize>> {
    text.match_indices("://").filter_map(|(scheme_end, _)| {
        let start = scheme_end + 3;
        let url = text[start..].split("://").next()?;
        let url =
            url.split(|char: char| char.is_ascii_whitespace() || matches!(char, '"' | '\'' | '\\')).next()?;
        let at = url.rfind('@')?;
        Some(start + url[..at].find(':')? + 1..start + at)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_in_one_parameter_are_searched_like_a_command() {
        let mut redactor = Redactor::default();
        redactor.configuration("parameters = { options = '-pFIRST -u me -a SECOND' }");
        assert_eq!(redactor.text("ran -pFIRST -u me -a SECOND"), "ran -p(hidden) -u me -a (hidden)");
    }

    #[test]
    fn no_secret_of_a_configuration_survives_anywhere() {
        let mut redactor = Redactor::default();
        let hidden = redactor.configuration(
            r#"# the old password was s3cr0
            [[fence_device]]
            name = "ipmi"
            parameters = { ip = "10.0.0.9", passwd = 's3cr1 "x', pin = 7531902 }
            [[resource]]
            name = "db"
            parameters = { command = ["/bin/db", "--password", "s3cr2"], environment = { API_TOKEN = "s3cr3" }, check = "http://u:s3cr4@h/" }
            [[alert]]
            recipients = ["https://example.org/hook/s3cr5"]"#,
        );
        assert!(!hidden.contains("s3cr") && !hidden.contains("7531902"), "{hidden}");
        assert!(hidden.contains("10.0.0.9") && hidden.contains("name = \"ipmi\""), "{hidden}");
        let log = redactor.text(r#"login s3cr1 "x failed; {"reason":"s3cr1 \"x"}; s3cr2, s3cr3, s3cr4"#);
        assert_eq!(log.replace(HIDDEN, "*"), r#"login * failed; {"reason":"*"}; *, *, *"#);
        redactor.configuration("parameters = { auth = true, passive = \"false\" }");
        assert_eq!(redactor.text("true false https://example.org/hook/s3cr5"), "true false (hidden)");
        assert!(!redactor.configuration("password = s3cr6").contains("s3cr"));
    }

    #[test]
    fn the_arguments_of_checks_and_scripts_are_hidden() {
        let mut redactor = Redactor::default();
        let hidden = redactor.configuration(
            r#"[[track]]
            command = ["/bin/redis-cli", "-p", "6379", "-a", "s3cr1", "-ps3cr2", "other-s3cr"]
            [[notify]]
            command = ["/bin/curl", "-u", "me:s3cr3", "-H", "Authorization: Bearer s3cr4", "{state}"]"#,
        );
        assert!(
            !hidden.contains("s3cr") && hidden.contains("/bin/curl") && hidden.contains("{state}"),
            "{hidden}"
        );
        assert_eq!(redactor.text("6379 s3cr1 s3cr2 s3cr3 s3cr4").replace(HIDDEN, "*"), "6379 * * * *");
    }

    #[test]
    fn what_looks_like_a_password_is_hidden_and_the_rest_is_kept() {
        let clean = |text| Redactor::default().text(text).replace(HIDDEN, "*");
        assert_eq!(clean("set db repl_password=aé port=5432"), "set db repl_password=* port=5432");
        assert_eq!(
            clean(r#"{"r":"a --token t1 PW=\"t2\" x://u:t3@h"}"#),
            r#"{"r":"a --token * PW=\"*\" x://u:*@h"}"#
        );
        assert_eq!(
            clean("x://u:a&b@h/db?sslkey=/k z://u:d@h,z://u:e@i"),
            "x://u:*@h/db?sslkey=* z://u:*@h,z://u:*@i"
        );
        let harmless = r#"keys: uses key 01ab node="n1" token_ms=1000 author=root http://h:80/"#;
        assert_eq!(clean(harmless), harmless);
    }

    #[test]
    fn the_agents_environment_is_hidden() {
        let text = "[agent_environment]\nhttps_proxy = 'http://me:s3cr1@proxy'\nALL_PROXY = 'me:s3cr2@proxy'\nAPI_TOKEN = 's3cr3'";
        for mut redactor in [Redactor::default(), Redactor::for_answers()] {
            let shown: String = redactor.configuration(text);
            assert!(shown.contains("https_proxy") && !shown.contains("s3cr"), "{shown}");
            assert_eq!(redactor.text("s3cr1 s3cr2 s3cr3").replace(HIDDEN, "*"), "* * *");
            assert_eq!(hidden_keys(&shown, || text.to_owned()).len(), 3);
        }
    }
}
