//! Calendar rules in a time zone.

use ringbeat_policy::desired::{Condition, Facts, Moment};

fn calendar(zone: &str) -> Result<Condition, toml::de::Error> {
    toml::from_str(&format!("calendar = {{ weekdays = [1, 5], hours = [0, 8], time_zone = {zone:?} }}"))
}

#[test]
fn hours_and_days_follow_the_zone_and_its_daylight_saving_time() {
    for (zone, now, holds) in [
        ("Europe/Berlin", "2025-01-06T07:59:59Z", true),
        ("Europe/Berlin", "2025-01-06T08:00:00Z", false),
        ("Europe/Berlin", "2025-07-07T06:59:59Z", true),
        ("Europe/Berlin", "2025-07-07T07:00:00Z", false),
        // Sunday in UTC.
        ("Europe/Berlin", "2025-01-05T23:00:00Z", true),
        ("America/New_York", "2025-01-06T04:59:59Z", false),
        ("America/New_York", "1970-01-01T05:00:00Z", true),
        ("Asia/Tokyo", "9999-12-31T23:59:59Z", false),
        ("UTC", "2025-01-06T08:00:00Z", true),
    ] {
        let facts = Facts { attribute: &|_| None, now: Moment::parse(now).unwrap() };
        assert_eq!(calendar(zone).unwrap().holds(&facts), holds, "{zone} {now}");
    }
}

#[test]
fn a_zone_is_stored_by_name_and_must_be_the_same_on_every_node() {
    assert!(
        toml::to_string(&calendar("Europe/Berlin").unwrap())
            .unwrap()
            .contains("time_zone = \"Europe/Berlin\"")
    );
    for zone in ["Europe/Berlim", "", "localtime", "Etc/Unknown"] {
        assert!(calendar(zone).unwrap_err().message().starts_with("unknown time zone"), "{zone}");
    }
}
