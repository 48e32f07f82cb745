//! keepalived.conf: any bytes are converted to configurations that can be read back, or refused with a line of the file.

use ringbeat_config::Config;
use ringbeat_import::{ClusterFacts, Format, ImportError, Imported, InputFile, decode, keepalived};
use ringbeat_policy::desired::Desired;

pub(super) fn run(input: &[u8]) {
    let Ok(text) = decode(input, "fuzz.conf") else { return };
    let _ = Format::of(&text);
    let files = [file(&text, Format::Keepalived)];
    for facts in [ClusterFacts::default(), facts(["lb1", "lb2"])] {
        check(keepalived::import(&files, &facts), &text, "lb1");
    }
}

/// Without a directory, so that no other file is read.
pub(super) fn file(text: &str, format: Format) -> InputFile {
    InputFile { name: "fuzz.conf".to_owned(), text: text.to_owned(), directory: None, format }
}

pub(super) fn facts(nodes: [&str; 2]) -> ClusterFacts {
    let nodes = nodes.map(|name| name.parse().expect("a name")).to_vec();
    ClusterFacts { nodes, availability_first: true, ..ClusterFacts::default() }
}

pub(super) fn check(result: Result<Imported, ImportError>, text: &str, node: &str) {
    match result {
        Err(error) => {
            assert!(error.at.line.is_none_or(|line| (1..=text.lines().count()).contains(&line)), "{error}");
            assert!(!error.help.is_empty());
        }
        Ok(imported) => {
            let (node_text, cluster) = imported.node.zip(imported.cluster).expect("both configurations");
            node_text.parse::<toml::Table>().expect("the node configuration is TOML");
            let desired: Desired = toml::from_str(&cluster).expect("the cluster configuration can be read");
            if imported.open.is_empty() {
                Config::parse(&node_text, "", Some(node)).expect("the node configuration is valid");
                assert!(desired.check(&[]).is_empty());
            }
        }
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    vec![include_bytes!("../../../../daemon/import/tests/samples/keepalived/pair.conf").into()]
}
