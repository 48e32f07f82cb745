//! corosync.conf: any bytes are converted to valid TOML, or refused with a line of the file.

use ringbeat_config::Config;
use ringbeat_import::corosync::{CorosyncConf, DiscoveredNode, LocalHost};
use ringbeat_import::{Format, ImportError, decode};

pub(super) fn run(input: &[u8]) {
    let Ok(text) = decode(input, "fuzz.conf") else { return };
    let _ = Format::of(&text);
    if let Err(error) = convert(&text) {
        assert!(error.at.line.is_none_or(|line| (1..=text.lines().count()).contains(&line)), "{error}");
        assert!(
            !["config.syntax", "config.unknown_key", "config.missing_key"].contains(&error.code),
            "{error}"
        );
        assert!(!error.help.is_empty());
    }
}

fn convert(text: &str) -> Result<(), ImportError> {
    let conf = CorosyncConf::parse(text, "fuzz.conf", None)?;
    let mut host = LocalHost { hostname: Some("ash".to_owned()), ..LocalHost::default() };
    conf.convert(&host)?.text.parse::<toml::Table>().expect("the output is TOML");
    if let Some(request) = conf.discovery() {
        let addresses = request.rings.iter().map(|ring| ring.bindnetaddr).collect();
        host.discovered.push(DiscoveredNode {
            name: "ash".to_owned(),
            addresses,
            id: None,
            nodeid: request.nodeid,
            votes: 1,
        });
    }
    let loaded = conf.load(&host)?;
    assert_eq!(Config::parse(&loaded.text, "", Some("ash")).expect("the text is valid"), loaded.config);
    Ok(())
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    vec![
        include_bytes!("../../../../daemon/import/tests/samples/v1-multicast.conf").into(),
        include_bytes!("../../../../daemon/import/tests/samples/v1-members.conf").into(),
        include_bytes!("../../../../daemon/import/tests/samples/v2-qdevice.conf").into(),
        include_bytes!("../../../../daemon/import/tests/samples/v3-knet.conf").into(),
    ]
}
