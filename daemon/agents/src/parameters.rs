//! Parameters held against what their agent says of itself: names that it does not know, values that it lacks or cannot read.
//!
//! Agents are not exact: a type whose own default does not fit is none. Deliberately not here: whether a value makes sense; only the
//! agent knows that, where it is to run.

use std::collections::BTreeMap;

use crate::metadata::{Metadata, Parameter, duration};

/// What the functions that agents share take of every resource.
const COMMON: [&str; 2] = ["trace_ra", "trace_file"];
/// What agents read as yes or no, in whatever case.
const SWITCHES: [&str; 10] = ["1", "0", "yes", "no", "true", "false", "on", "off", "y", "n"];

/// A parameter that is not as the agent wants it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flaw {
    /// What is wrong.
    pub what: String,
    /// What to do about it.
    pub hint: String,
}

/// All that is wrong; `given` are parameters that the agent gets from somebody else.
pub fn flaws(agent: &Metadata, parameters: &BTreeMap<String, String>, given: &[&str]) -> Vec<Flaw> {
    let mut flaws = Vec::new();
    let has = |name: &str| parameters.contains_key(name) || given.contains(&name);
    for wanted in agent.parameters.iter().filter(|wanted| wanted.is_required) {
        let names = agent.aliases(&wanted.name);
        // A missing parameter is reported once, by its current name.
        let is_reported_elsewhere = wanted.is_deprecated
            && agent
                .parameters
                .iter()
                .any(|it| it.is_required && !it.is_deprecated && names.contains(&&*it.name));
        if is_reported_elsewhere || names.iter().any(|name| has(name)) {
            continue;
        }
        if wanted.default.as_deref().is_none_or(str::is_empty) {
            let summary =
                if wanted.summary.is_empty() { "the agent does not describe it" } else { &wanted.summary };
            flaws.push(Flaw {
                what: format!("the required parameter `{}` is missing", wanted.name),
                hint: format!("add it: {summary}"),
            });
        }
    }
    for (name, value) in parameters {
        let known = agent.parameters.iter().find(|known| known.name == *name);
        let differs =
            |other: &&str| *other > name.as_str() && parameters.get(*other).is_some_and(|it| it != value);
        if let Some(other) = agent.aliases(name).into_iter().find(differs) {
            flaws.push(Flaw {
                what: format!("`{name}` and `{other}` are aliases of one parameter, but their values differ"),
                hint: "remove one of them".to_owned(),
            });
        }
        match known {
            Some(known) => flaws.extend(misread(known, value)),
            None if COMMON.contains(&name.as_str()) || given.contains(&name.as_str()) => {}
            None => {
                let names: Vec<&str> = agent.parameters.iter().map(|known| known.name.as_str()).collect();
                let hint = match names.iter().find(|known| is_close(known, name)) {
                    Some(close) => format!("did you mean `{close}`?"),
                    None if names.is_empty() => "the agent takes no parameters".to_owned(),
                    None => format!("valid parameters: {}", names.join(", ")),
                };
                flaws.push(Flaw { what: format!("its agent has no parameter `{name}`"), hint });
            }
        }
    }
    flaws
}

fn misread(parameter: &Parameter, value: &str) -> Option<Flaw> {
    let kind = parameter.kind.as_deref()?;
    let fits = |value: &str| match kind {
        "integer" | "number" => value.trim().parse::<i64>().is_ok(),
        "boolean" => SWITCHES.iter().any(|switch| switch.eq_ignore_ascii_case(value.trim())),
        "time" => duration(value).is_some(),
        "select" => parameter.options.is_empty() || parameter.options.iter().any(|option| option == value),
        _ => true,
    };
    let is_meant = parameter.default.as_deref().is_none_or(|default| default.is_empty() || fits(default));
    if value.is_empty() || !is_meant || fits(value) {
        return None;
    }
    let wanted = match kind {
        "boolean" => "write true or false".to_owned(),
        "select" => format!("choose one of {}", parameter.options.join(", ")),
        "time" => "write a duration, such as 20s".to_owned(),
        _ => "write a whole number".to_owned(),
    };
    Some(Flaw {
        what: format!("`{value}` is not a valid value for the parameter `{}`", parameter.name),
        hint: wanted,
    })
}

/// One letter too many, too few, another one, or two that have changed places; or only another way to write it.
fn is_close(known: &str, name: &str) -> bool {
    let plain = |text: &str| text.replace(['-', '_'], "").to_ascii_lowercase();
    let (known, name) = (plain(known), plain(name));
    let (known, name) = (known.as_bytes(), name.as_bytes());
    let same = known.iter().zip(name).take_while(|(one, other)| one == other).count();
    let (known, name) = (&known[same..], &name[same..]);
    let end = known.iter().rev().zip(name.iter().rev()).take_while(|(one, other)| one == other).count();
    let (known, name) = (&known[..known.len() - end], &name[..name.len() - end]);
    let has_swapped = matches!((known, name), ([a, b], [c, d]) if (a, b) == (d, c));
    known.len().max(name.len()) <= 1 || has_swapped
}

#[cfg(test)]
mod tests {
    use super::*;

    const AGENT: &str = r#"<resource-agent name="Lamp"><parameters>
        <parameter name="socket" required="1"><shortdesc lang="en">Where it is</shortdesc><content type="string"/></parameter>
        <parameter name="action" required="1"><content type="string" default="on"/></parameter>
        <parameter name="watts"><content type="integer" default="40"/></parameter>
        <parameter name="age"><content type="integer" default="unknown"/></parameter>
        <parameter name="dim"><content type="boolean" default="false"/></parameter>
        <parameter name="after"><content type="time"/></parameter>
        <parameter name="colour"><content type="select"><option value="red"/><option value="blue"/></content></parameter>
        </parameters></resource-agent>"#;

    fn told(parameters: &[(&str, &str)], given: &[&str]) -> Vec<String> {
        let agent = Metadata::parse(AGENT).expect("meta-data");
        let parameters =
            parameters.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        flaws(&agent, &parameters, given)
            .into_iter()
            .map(|flaw| format!("{}; {}", flaw.what, flaw.hint))
            .collect()
    }

    #[test]
    fn what_is_well_is_not_told() {
        let all = [
            ("socket", "3"),
            ("watts", " 60 "),
            ("dim", "TRUE"),
            ("after", "5min"),
            ("colour", "blue"),
            ("trace_ra", "1"),
            ("age", "old"),
        ];
        assert_eq!(told(&all, &[]), [""; 0]);
        assert_eq!(told(&[("nodename", "n1")], &["socket", "nodename"]), [""; 0], "somebody else says that");
    }

    #[test]
    fn each_flaw_says_what_to_do() {
        let all = [
            ("wats", "60"),
            ("watts", "many"),
            ("dmi", "1"),
            ("dim", "a bit"),
            ("after", "soon"),
            ("colour", "green"),
        ];
        let all = told(&all, &[]);
        assert_eq!(
            all,
            [
                "the required parameter `socket` is missing; add it: Where it is",
                "`soon` is not a valid value for the parameter `after`; write a duration, such as 20s",
                "`green` is not a valid value for the parameter `colour`; choose one of red, blue",
                "`a bit` is not a valid value for the parameter `dim`; write true or false",
                "its agent has no parameter `dmi`; did you mean `dim`?",
                "its agent has no parameter `wats`; did you mean `watts`?",
                "`many` is not a valid value for the parameter `watts`; write a whole number",
            ]
        );
        assert!(
            told(&[("socket", "1"), ("shape", "round")], &[])[0].contains("valid parameters: socket, action")
        );
    }
}
