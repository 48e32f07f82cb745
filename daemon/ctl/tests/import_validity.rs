//! Whatever `import` writes without a FILL IN passes `config check`.
//!
//! The inputs are samples with the mistakes of hand editing. `IMPORT_SEEDS=2000` tries more of them.

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use fastrand::Rng;

const SEEDS: u64 = 60;
const ODD_VALUES: [&str; 14] = [
    "0",
    "1",
    "-1",
    "255",
    "70000",
    "4294967295",
    "true",
    "off",
    "INFINITY",
    "a_b",
    "é",
    "::1",
    "192.0.2.1",
    "",
];
const CIB: &str = include_str!("../../import/tests/samples/cib.xml");
const KEEPALIVED: &str = include_str!("../../import/tests/samples/keepalived/pair.conf");
const HA_CF: &str = include_str!("../../import/tests/samples/heartbeat/ha.cf");
const HARESOURCES: &str = include_str!("../../import/tests/samples/heartbeat/haresources");
const COROSYNC: [&str; 4] = [
    include_str!("../../import/tests/samples/v1-members.conf"),
    include_str!("../../import/tests/samples/v2-qdevice.conf"),
    include_str!("../../import/tests/samples/v3-knet.conf"),
    "totem {\ncluster_name: pair\ntoken: 3000\n}\nquorum {\nprovider: corosync_votequorum\ntwo_node: 1\n}\nnodelist {\n\
     node {\nring0_addr: ash\nnodeid: 1\n}\nnode {\nring0_addr: birch\nnodeid: 2\n}\n}",
];

fn pick<'t>(random: &mut Rng, choices: &[&'t str]) -> &'t str {
    choices[random.usize(..choices.len())]
}

/// The attribute values of XML, or else the words after the first.
fn values(line: &str) -> Vec<&str> {
    if line.contains('<') {
        line.split('"').skip(1).step_by(2).collect()
    } else {
        line.split_whitespace().skip(1).filter(|word| *word != "{").collect()
    }
}

/// Loses or repeats a line, or changes a value, up to three times.
fn edited(random: &mut Rng, text: &str) -> String {
    let known: Vec<&str> = text.lines().flat_map(values).collect();
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    for _ in 0..random.usize(..4) {
        let index: usize = random.usize(..lines.len());
        let line: String = lines[index].clone();
        let Some(old) = random.choice(values(&line)) else { continue };
        let (before, after) = line.rsplit_once(old).expect("a part of the line");
        lines[index] = match random.u8(..6) {
            0 => String::new(),
            1 => format!("{line}\n{line}"),
            2 | 3 => [before, pick(random, &known), after].concat(),
            _ => [before, pick(random, &ODD_VALUES), after].concat(),
        };
    }
    lines.join("\n") + "\n"
}

/// Without `getent` in its `PATH`, the command asks no name server.
fn run(directory: &Path, line: &str, input: Stdio) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringbeat"));
    command.current_dir(directory).env("PATH", directory).args(["--config", "ringbeat.toml"]);
    command.args(line.split_whitespace()).stdin(input).output().expect("it runs")
}

/// Makes this machine the first node of a node configuration.
fn as_first_node(text: &str) -> String {
    let mut table: toml::Table = text.parse().expect("TOML");
    let name: toml::Value = table["node"][0]["name"].clone();
    table["cluster"].as_table_mut().expect("a table").entry("node").or_insert(name);
    table.to_string()
}

/// `generate` returns the files and the flags of an import.
fn assert_marked_or_valid(generate: impl Fn(&mut Rng) -> (Vec<String>, &'static str)) {
    let seeds: u64 = std::env::var("IMPORT_SEEDS").map_or(SEEDS, |text| text.parse().expect("a number"));
    let mut unmarked: u64 = 0;
    for seed in 0..seeds {
        let (mut random, directory) = (Rng::with_seed(seed), tempfile::tempdir().expect("a directory"));
        let (texts, flags) = generate(&mut random);
        let mut line: String = format!("import --write . {flags}");
        for (number, text) in texts.iter().enumerate() {
            fs::write(directory.path().join(number.to_string()), edited(&mut random, text))
                .expect("writable");
            line += &format!(" {number}");
        }
        let imported: Output = run(directory.path(), &line, Stdio::null());
        assert!(matches!(imported.status.code(), Some(0 | 4)), "seed {seed}: {imported:?}");
        for name in ["ringbeat.toml", "cluster.toml"] {
            let path = directory.path().join(name);
            let Some(text) = fs::read_to_string(&path).ok().filter(|text| !text.contains("FILL IN")) else {
                continue;
            };
            if name == "ringbeat.toml" {
                fs::write(&path, as_first_node(&text)).expect("writable");
            }
            // From the standard input, no key file is needed.
            let checked: Output =
                run(directory.path(), "config check -", fs::File::open(path).expect("written").into());
            assert!(
                checked.status.success(),
                "seed {seed}: {}\n{text}",
                String::from_utf8_lossy(&checked.stderr)
            );
            unmarked += 1;
        }
    }
    assert!(unmarked >= seeds / 5, "only {unmarked} results had no FILL IN");
}

#[test]
fn from_keepalived() {
    assert_marked_or_valid(|random| {
        let flags = [
            "--node lb1=192.0.2.1 --node lb2=192.0.2.2 --availability-first",
            "--node lb1=192.0.2.1 --node lb2=192.0.2.2 --witness w=192.0.2.3",
        ];
        (vec![KEEPALIVED.replace("nobody nogroup", "root"); random.usize(1..=2)], pick(random, &flags))
    });
}

#[test]
fn from_corosync() {
    // A missing key file would mark every result.
    let key = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&key, [7; 128]).expect("writable");
    let totem: String = format!("totem {{\nkeyfile: {}", key.path().display());
    assert_marked_or_valid(|random| {
        (vec![pick(random, &COROSYNC).replace("totem {", &totem)], pick(random, &["", "--trial"]))
    });
}

#[test]
fn from_heartbeat() {
    assert_marked_or_valid(|random| {
        let mut settings: String = HA_CF.replace("serial /dev/ttyS0\n", "");
        for node in ["ash", "birch"] {
            settings += &format!(
                "stonith_host * external/ipmi {node} 192.0.2.{} admin secret lan\n",
                random.u8(5..9)
            );
        }
        (
            vec![settings, HARESOURCES.to_owned()],
            "--node ash=10.9.0.1 --node birch=10.9.0.2 --network 192.0.2.0/24",
        )
    });
}

#[test]
fn from_a_cib() {
    assert_marked_or_valid(|random| {
        let mut resources: String = "<resources>\n".to_owned();
        let agent: &str = pick(random, &["fence_ipmilan", "fence_apc"]);
        for node in ["ash", "birch"].into_iter().take(random.usize(..4)) {
            resources += &format!(
                r#"<primitive id="off-{node}" class="stonith" type="{agent}"><instance_attributes>
                   <nvpair name="ip" value="192.0.2.{}"/>
                   <nvpair name="pcmk_host_map" value="{node}:1"/></instance_attributes></primitive>"#,
                random.u8(5..8)
            );
        }
        let bare: &str = r#"<cib><configuration><nodes><node id="1" uname="ash"/><node id="2" uname="birch"/></nodes>
                            <resources></resources></configuration>"#;
        let (whole, _) = CIB.split_once("<status").expect("a status");
        let text: String = pick(random, &[bare, whole, whole])
            .replace(r#" start-delay="5s""#, "")
            .replace("<resources>", &resources);
        (vec![text + "</cib>"], "")
    });
}
