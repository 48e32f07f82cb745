//! A CIB: any bytes are converted to TOML that reads back the same and can be planned for, or refused with a line.

use ringbeat_import::cib::{Cib, CibOptions};
use ringbeat_import::decode;
use ringbeat_policy::desired::{Desired, Moment};
use ringbeat_policy::plan;

pub(super) fn run(input: &[u8]) {
    let Ok(text) = decode(input, "fuzz.xml") else { return };
    let cib = match Cib::parse(&text, "fuzz.xml", &CibOptions::at(Moment(1_767_225_600))) {
        Ok(cib) => cib,
        Err(error) => {
            let lines = text.lines().count().max(1);
            assert!(error.at.line.is_none_or(|line| (1..=lines).contains(&line)), "{error}");
            return assert!(!error.help.is_empty());
        }
    };
    let written = cib.imported().cluster.expect("a cluster configuration");
    assert_eq!(toml::from_str::<Desired>(&written).expect("the output is TOML"), cib.desired);
    if cib.faults.is_empty() {
        plan(&cib.desired, &cib.status);
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    vec![include_bytes!("../../../../daemon/import/tests/samples/cib.xml").into()]
}
