//! Rules. Those of locations are converted. Those that select a set of pairs are evaluated once, at the import.

use jiff::Span;
use jiff::tz::TimeZone;
use ringbeat_policy::desired::{
    Action, AttributeTest, CalendarTest, Comparison, Condition, Facts, Moment, Period, RULE_DEPTH_MAX, Rule,
    ValueKind,
};

use super::xml::Element;
use super::{CibOptions, values};

const PARTS: [&str; 5] = ["rule", "expression", "date_expression", "rsc_expression", "op_expression"];

/// What the rule of a set can ask for.
#[derive(Clone, Copy)]
pub(super) struct RuleScope<'a> {
    pub(super) options: &'a CibOptions,
    /// Class, provider and type.
    pub(super) agent: Option<[Option<&'a str>; 3]>,
    /// With its interval in ms.
    pub(super) operation: Option<(Action, u64)>,
}

/// Whether the set with this rule applies.
pub(super) fn selects(rule: Element<'_>, scope: &RuleScope<'_>) -> bool {
    evaluate(rule, scope, 0).unwrap_or_else(|reason| {
        rule.finish();
        rule.lost(format!("the values under this rule are not converted: {reason}"));
        false
    })
}

fn evaluate(part: Element<'_>, scope: &RuleScope<'_>, depth: usize) -> Result<bool, String> {
    // A score has no effect here, and a test may end before it has read all its attributes.
    for name in ["score", "class", "provider", "type", "name", "interval"] {
        part.get(name);
    }
    match part.tag() {
        "rule" if depth >= RULE_DEPTH_MAX => Err(too_deep()),
        "rule" => {
            let parts = part.any_of(&PARTS).into_iter().map(|part| evaluate(part, scope, depth + 1));
            let results: Vec<bool> = parts.collect::<Result<_, _>>()?;
            Ok(if is_any(part) && !results.is_empty() {
                results.contains(&true)
            } else {
                !results.contains(&false)
            })
        }
        "rsc_expression" => Ok(scope.agent.is_some_and(|agent| {
            let mut wanted = ["class", "provider", "type"].into_iter().zip(agent);
            wanted.all(|(name, actual)| part.get(name).is_none_or(|wanted| Some(wanted) == actual))
        })),
        "op_expression" => Ok(scope.operation.is_some_and(|(action, interval_ms)| {
            part.get("name").and_then(values::action) == Some(action)
                && part.get("interval").is_none_or(|text| values::duration_ms(text) == Some(interval_ms))
        })),
        "date_expression" => {
            // A calendar is tested in the zone that `date` gives it.
            let holds = date(part, &scope.options.zone)?
                .holds(&Facts { attribute: &|_| None, now: scope.options.now });
            part.lost(format!(
                "only locations can depend on the date: this is taken as always {holds}, as it is now"
            ));
            Ok(holds)
        }
        _ => Err("only locations can depend on the node; use one value for all nodes, or one resource for each node".to_owned()),
    }
}

fn too_deep() -> String {
    format!("rules are nested more than {RULE_DEPTH_MAX} deep")
}

fn is_any(rule: Element<'_>) -> bool {
    rule.get("boolean-op").is_some_and(|word| word.eq_ignore_ascii_case("or"))
}

/// Looks up the resource's value for a `value-source` and a name.
type ValueLookup<'a> = dyn Fn(&str, &str) -> Result<Option<String>, String> + 'a;

/// What a location's rule can refer to.
pub(super) struct LocationScope<'a> {
    pub(super) zone: &'a TimeZone,
    pub(super) reference: &'a ValueLookup<'a>,
}

/// The conditions of a location's rule, without its score.
pub(super) fn convert(rule: Element<'_>, scope: &LocationScope<'_>) -> Result<Rule, String> {
    Ok(match condition(rule, scope, 0)? {
        Condition::Any(any) => Rule { any, ..Rule::default() },
        Condition::All(all) => Rule { all, ..Rule::default() },
        other => Rule { all: vec![other], ..Rule::default() },
    })
}

fn condition(part: Element<'_>, scope: &LocationScope<'_>, depth: usize) -> Result<Condition, String> {
    match part.tag() {
        "rule" if depth >= RULE_DEPTH_MAX => Err(too_deep()),
        "rule" => {
            if depth > 0 {
                // The schema wants a score in every rule, and only the outermost counts.
                let _ = (part.get("score"), part.get("score-attribute"), part.get("role"));
            }
            let parts = part.any_of(&PARTS).into_iter().map(|part| condition(part, scope, depth + 1));
            let parts: Vec<Condition> = parts.collect::<Result<_, _>>()?;
            Ok(match (is_any(part), parts.is_empty()) {
                (_, true) => constant(true),
                (true, false) => Condition::Any(parts),
                (false, false) => Condition::All(parts),
            })
        }
        "expression" => attribute(part, scope),
        "date_expression" => date(part, scope.zone),
        other => Err(format!("a location cannot have an {other}")),
    }
}

fn constant(holds: bool) -> Condition {
    presence("#uname", holds)
}

fn presence(name: &str, is_defined: bool) -> Condition {
    let is = if is_defined { Comparison::Defined } else { Comparison::NotDefined };
    Condition::Attribute(AttributeTest { name: name.to_owned(), is, value: None, kind: None })
}

fn attribute(expression: Element<'_>, scope: &LocationScope<'_>) -> Result<Condition, String> {
    let name = expression.get("attribute").ok_or("an expression has no attribute")?;
    let is =
        expression.get("operation").and_then(values::word).ok_or("an expression has no valid operation")?;
    if name == "#is_dc" {
        expression.lost("Ringbeat has no DC, so no node has the attribute #is_dc");
    }
    if name.starts_with("fail-count-") || name.starts_with("last-failure-") {
        expression.lost("fail counts are not node attributes: use migration_threshold");
    }
    let kind = expression.parsed("type", |kind| match kind {
        "string" => Some(ValueKind::Text),
        other => values::word(other),
    });
    let value = match (expression.get("value-source"), expression.get("value")) {
        (Some(source), Some(name)) if source != "literal" => (scope.reference)(source, name)?,
        (_, value) => value.map(str::to_owned),
    };
    // Pacemaker compares what is not a number as text.
    let is_number = value.as_ref().is_some_and(|value| value.trim().parse::<f64>().is_ok());
    let kind = kind.filter(|kind| is_number || !matches!(kind, ValueKind::Number | ValueKind::Integer));
    Ok(match (is, value) {
        (Comparison::Defined, _) | (Comparison::Ne, None) => presence(name, true),
        (Comparison::NotDefined, _) | (Comparison::Eq, None) => presence(name, false),
        (_, None) => constant(false),
        (is, Some(value)) => Condition::Attribute(AttributeTest {
            name: name.to_owned(),
            is,
            value: Some(value.as_str().into()),
            kind,
        }),
    })
}

fn date(expression: Element<'_>, zone: &TimeZone) -> Result<Condition, String> {
    let limit = |name: &str| {
        let parse =
            |text| values::date(text, zone).ok_or_else(|| format!("`{text}` is not an ISO 8601 date"));
        expression.get(name).filter(|text| !text.is_empty()).map(parse).transpose()
    };
    let (start, mut end) = (limit("start")?, limit("end")?);
    let after = |date: &jiff::ZonedDateTime| Moment(values::moment(date).0 + 1);
    let period = match expression.get("operation").unwrap_or("in_range") {
        "date_spec" => {
            return calendar(expression.child("date_spec").ok_or("the date_spec is missing")?, zone);
        }
        "gt" => Period { from: start.as_ref().map(after), until: None },
        "lt" => Period { from: None, until: end.as_ref().map(values::moment) },
        "in_range" => {
            if let (Some(start), None, Some(duration)) = (&start, &end, expression.child("duration")) {
                end = Some(
                    span(duration)
                        .and_then(|span| start.checked_add(span).ok())
                        .ok_or("the duration is invalid")?,
                );
            }
            Period { from: start.as_ref().map(values::moment), until: end.as_ref().map(after) }
        }
        other => return Err(format!("`{other}` is not an operation on dates")),
    };
    let is_empty = period == Period::default()
        || period.from.zip(period.until).is_some_and(|(from, until)| from >= until);
    Ok(if is_empty { constant(false) } else { Condition::Period(period) })
}

fn span(duration: Element<'_>) -> Option<Span> {
    let amount = |name: &str| duration.get(name).map_or(Some(0), |text| text.parse::<i64>().ok());
    let span = Span::new().try_years(amount("years")?).ok()?.try_months(amount("months")?).ok()?;
    let span = span.try_weeks(amount("weeks")?).ok()?.try_days(amount("days")?).ok()?;
    let span = span.try_hours(amount("hours")?).ok()?.try_minutes(amount("minutes")?).ok()?;
    span.try_seconds(amount("seconds")?).ok()
}

fn calendar(spec: Element<'_>, zone: &TimeZone) -> Result<Condition, String> {
    if let Some(name) =
        ["seconds", "weeks", "weekyears", "moon"].into_iter().find(|name| spec.get(name).is_some())
    {
        return Err(format!("a calendar has no `{name}`"));
    }
    let range = |name: &str, least: u32, most: u32| {
        let Some(text) = spec.get(name) else { return Ok(None) };
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let bound =
            |text: &str, open: u32| if text.is_empty() { Some(open) } else { text.trim().parse().ok() };
        let range = bound(first, least)
            .zip(bound(last, most))
            .map(|(first, last)| [first.max(least), last.min(most)]);
        range
            .filter(|[first, last]| first <= last)
            .map(Some)
            .ok_or_else(|| format!("{name}=\"{text}\" never matches"))
    };
    // Pacemaker uses local time.
    let local = zone.iana_name().filter(|name| !name.ends_with("UTC"));
    Ok(Condition::Calendar(CalendarTest {
        years: range("years", 1970, 9999)?,
        months: range("months", 1, 12)?,
        monthdays: range("monthdays", 1, 31)?,
        weekdays: range("weekdays", 1, 7)?,
        yeardays: range("yeardays", 1, 366)?,
        hours: range("hours", 0, 23)?,
        minutes: range("minutes", 0, 59)?,
        time_zone: local.map(|name| name.to_owned().try_into()).transpose()?,
    }))
}
