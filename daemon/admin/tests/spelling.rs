//! Both configuration files in the spellings that people type.

use ringbeat_admin::canonical::canonicalize;
use ringbeat_admin::validate;
use ringbeat_config::{Config, FileKind};

const TYPED: &str = r#"# The shop.
[Cluster]
Stonith-Enabled = no   # until the PDUs arrive
# Slow BMCs.
stonith-timeout = "1min"
no-quorum-policy = "Freeze"
grace_period_ms = 1.5s
batch-limit = "10"

[[node]]
name = "n1"
standby = "Off"
attributes = { Rack-Id = "YES" }
health = { Disk-A = "RED", fan = "-inf", psu = "5" }

[[Resource]]
name = "Web-1"
kind = "OCF"
agent = "heartbeat:nginx"
parameters = { timeout = "30s", Is-On = "yes" }
operations = [
    { action = Monitor, interval = 10 s, timeout = "PT1M", On-Fail = "Restart" }, # often
    { action = "migrate-to", interval = 0, timeout_s = 90 },
]
Meta.migration-threshold = INFINITY
Meta.resource-stickiness = inf

# The second.
[[Resource]]
name = "db"
kind = "ocf"
agent = "heartbeat:pgsql"
[Resource.meta]
target-role = "Master"

[[location]]
name = "l"
resource = "db"
expires = 2030-01-02T08:34:05+05:30
rule = { score = "-Infinity", all = [{ Attribute = { name = "pingd", is = "Not-Defined" } }] }
"#;

const CANONICAL: &str = r#"# The shop.
[cluster]
stonith_enabled = false   # until the PDUs arrive
# Slow BMCs.
stonith_timeout_ms = 60000
no_quorum_policy = "freeze"
grace_period_ms = 1500
batch_limit = 10

[[node]]
name = "n1"
standby = false
attributes = { Rack-Id = "YES" }
health = { Disk-A = "red", fan = "-INFINITY", psu = 5 }

[[resource]]
name = "Web-1"
kind = "ocf"
agent = "heartbeat:nginx"
parameters = { timeout = "30s", Is-On = "yes" }
operations = [
    { action = "monitor", interval_ms = 10000, timeout_ms = 60000, on_fail = "restart" }, # often
    { action = "migrate_to", interval_ms = 0, timeout_ms = 90000 },
]
meta.migration_threshold = 1000000
meta.resource_stickiness = "INFINITY"

# The second.
[[resource]]
name = "db"
kind = "ocf"
agent = "heartbeat:pgsql"
[resource.meta]
target_role = "promoted"

[[location]]
name = "l"
resource = "db"
expires = "2030-01-02T03:04:05Z"
rule = { score = "-INFINITY", all = [{ attribute = { name = "pingd", is = "not_defined" } }] }
"#;

const NODE_TYPED: &str = r#"
[Cluster]
name = "demo"
daemon-stall = 2s
realtime = No
datapath = "Socket"
[ring]
Link-Mode = "ACTIVE"
token_ms = "3 s"
[quorum]
wait-for-all = 1
[[Link]]
id = "0"
profile = "LAN"
interval = "2.5ms"
[[node]]
id = 1
name = "n1"
addresses = ["10.0.0.1"]
"#;

const NODE_CANONICAL: &str = r#"
cluster = { name = "demo", daemon_stall_ms = 2000, realtime = false, datapath = "socket" }
ring = { link_mode = "active", token_ms = 3000 }
quorum = { wait_for_all = true }
link = [{ id = 0, profile = "lan", interval_us = 2500 }]
node = [{ id = 1, name = "n1", addresses = ["10.0.0.1"] }]
"#;

#[test]
fn a_typed_cluster_configuration_is_stored_canonically_with_its_comments() {
    assert_eq!(canonicalize(TYPED).expect("accepted").text, CANONICAL);
    let from_windows = format!("\u{feff}{}", TYPED.replace('\n', "\r\n"));
    let desired = validate::parse(CANONICAL).expect("canonical");
    assert_eq!(canonicalize(&from_windows).expect("accepted").desired, desired);
}

#[test]
fn a_canonical_text_is_unchanged() {
    let text = CANONICAL.replace('\n', "\r\n");
    assert_eq!(canonicalize(&text).expect("accepted").text, text);
}

#[test]
fn a_typed_node_configuration_means_the_same() {
    let parse = |text| Config::parse(text, "ringbeat.toml", Some("n1")).expect("accepted");
    assert_eq!(parse(NODE_TYPED), parse(NODE_CANONICAL));
}

#[test]
fn an_unclear_value_is_refused_with_its_line_and_cause() {
    for (line, cause) in [
        ("stonith-timeout = 30", "seconds or milliseconds; write \"30s\" or \"30ms\""),
        ("stonith-timeout = \"30\"", "seconds or milliseconds"),
        ("stonith_timeout = \"1,500s\"", "a comma can be"),
        ("stonith_timeout = \"1500us\"", "not a whole number of milliseconds"),
        ("stonith_timeout = \"1 month\"", "no fixed length"),
        ("stonith_timeout = \"-5s\"", "cannot be negative"),
        ("stonith_timeout = infinity", "must be finite"),
        ("stonith_timeout = 30 parsecs", "not a number with a unit"),
        ("stonith_timeout = [1]", "must be a duration"),
        ("stonith_timeout_ms = -1", "a whole number from 0"),
        ("stonith_timeout_ms = 1.500", "not a number with a unit"),
        ("batch_limit = \"1,000\"", "must be a whole number, not string \"1,000\""),
        ("batch_limit = 99999999999", "from 0 to 4294967295"),
        ("stonith_enabled = maybe", "must be true or false, not the unquoted word `maybe`"),
        ("stonith_action = \"halt\"", "must be one of reboot, off"),
        ("node_health_red = 1.5", "a whole number, INFINITY or -INFINITY"),
        ("stonith_timout = \"1s\"", "did you mean `stonith_timeout_ms`?"),
        ("Grace-Period = \"1s\"", "another spelling of `grace_period_ms`"),
        ("grace_period_ms = yes", "syntax error: duplicate key"),
        ("batch_limit\u{a0}= 1", "a special space, U+00A0"),
        ("stonith_action = \u{201c}off\u{201d}", "a typographic quote"),
        ("```toml", "a Markdown code fence"),
        ("[[resource]]", "the key `name` is missing in `resource`"),
        ("[resource]", "must be a list of tables, [[resource]]"),
    ] {
        let text = format!("[cluster]\ngrace_period_ms = 1\n{line}\n");
        let error = canonicalize(&text).expect_err(line).to_string();
        assert!(error.starts_with("line 3: ") && error.contains(cause), "{line}: {error}");
    }
}

#[test]
fn names_and_parameters_need_their_quotes() {
    for entry in ["name = web", "name = \"web\"\nparameters = { mode = 0644 }"] {
        let error = canonicalize(&format!("[[resource]]\n{entry}\n")).expect_err(entry).to_string();
        assert!(error.contains("must be a string in quotes, not the unquoted word"), "{error}");
    }
}

#[test]
fn a_proposal_must_be_canonical() {
    let error = validate::proposal("[cluster]\nstonith-enabled = false\n", "", &[]).expect_err("refused");
    assert!(error.to_string().contains("`ringbeat config apply` converts"), "{error}");
}

#[test]
fn the_kind_of_a_file_is_recognised_despite_mistakes() {
    for text in
        [NODE_TYPED, NODE_CANONICAL, Config::example(), "[cluster]\nname = \"a", "[[link]]\n[[resorce]]"]
    {
        assert_eq!(FileKind::of(text), Some(FileKind::Node), "{text}");
    }
    for text in [
        TYPED,
        CANONICAL,
        "[cluster]\nstonith-enabled = no",
        "[[node]]\nstandby = true",
        "[[resource]]\nname = \"a",
    ] {
        assert_eq!(FileKind::of(text), Some(FileKind::Cluster), "{text}");
    }
}

/// Truncation produces every kind of half-written value.
#[test]
fn a_truncated_text_never_panics_and_never_stores_unreadable_text() {
    let text = TYPED.replace("10 s", "10000000 µs");
    for (end, _) in text.char_indices() {
        match canonicalize(&text[..end]) {
            Ok(config) => assert_eq!(validate::parse(&config.text), Ok(config.desired)),
            Err(error) => assert!(error.to_string().starts_with("line "), "{error}"),
        }
    }
}
