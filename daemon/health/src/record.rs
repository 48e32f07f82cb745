//! Faults in a health report. Kinds and levels travel as words, so a release can show a fault that it does not know.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Fault, FaultKind, FaultLevel};

/// A report has at most so many faults of one kind: one for each peer on two links.
const CASES_MAX: usize = 128;
/// Their subjects and details end after so many bytes. The first always fits, so no kind goes unreported.
const KIND_BYTES_MAX: usize = 2048;

/// The faults of one kind on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FaultRecord {
    kind: String,
    level: String,
    /// That of the first case.
    text: String,
    cases: Vec<FaultCase>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct FaultCase {
    #[serde(skip_serializing_if = "Option::is_none")]
    link: Option<u8>,
    #[serde(skip_serializing_if = "String::is_empty")]
    subject: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    detail: String,
    since_ms: Option<u64>,
}

impl FaultRecord {
    /// The records of a node's faults.
    pub fn encode(faults: &[Fault], node: &str) -> Vec<Self> {
        let mut records: BTreeMap<FaultKind, (usize, Self)> = BTreeMap::new();
        for fault in faults.iter().cloned().map(Fault::bounded) {
            let (bytes, record) = records.entry(fault.kind).or_insert_with(|| {
                let (kind, level) = (fault.kind.row().name.to_owned(), fault.level.name().to_owned());
                (0, Self { kind, level, text: fault.text(node), cases: Vec::new() })
            });
            let Fault { link, subject, detail, since_ms, .. } = fault;
            *bytes += subject.len() + detail.len();
            if record.cases.len() < CASES_MAX && *bytes <= KIND_BYTES_MAX {
                record.cases.push(FaultCase { link, subject, detail, since_ms });
            }
        }
        records.into_values().map(|(_, record)| record).collect()
    }

    /// The faults of a report.
    pub fn decode(records: Vec<Self>) -> Vec<Fault> {
        let mut faults: Vec<Fault> = Vec::new();
        for Self { kind, level, text, cases } in records {
            let level = FaultLevel::named(&level);
            if let Some(kind) = FaultKind::named(&kind) {
                faults.extend(cases.into_iter().map(|FaultCase { link, subject, detail, since_ms }| Fault {
                    kind,
                    level,
                    link,
                    subject,
                    detail,
                    since_ms,
                }));
            } else {
                let since_ms: Option<u64> = cases.first().and_then(|case| case.since_ms);
                faults.push(Fault { level, since_ms, ..Fault::new(FaultKind::DaemonWarning).with(text) });
            }
        }
        faults
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_of_a_later_release_keeps_its_text_and_level_and_hides_no_other() {
        let known = Fault::new(FaultKind::DiskFull).about("/var");
        let later = FaultRecord {
            kind: "fan_stopped".to_owned(),
            level: "critical".to_owned(),
            text: "the fan has stopped".to_owned(),
            cases: Vec::new(),
        };
        let faults = FaultRecord::decode(
            [vec![later], FaultRecord::encode(std::slice::from_ref(&known), "n1")].concat(),
        );
        assert_eq!(
            (faults[0].text("n1"), faults[0].level),
            ("the fan has stopped".to_owned(), FaultLevel::Critical)
        );
        assert_eq!(faults[1], known);
    }

    #[test]
    fn many_long_faults_of_one_kind_leave_room_for_the_others() {
        let long = |number| Fault::new(FaultKind::AlertFailing).about(number).with("é".repeat(5000));
        let faults: Vec<Fault> = (0..1000).map(long).chain([Fault::new(FaultKind::RealtimeOff)]).collect();
        let read = FaultRecord::decode(FaultRecord::encode(&faults, "n1"));
        assert!(read.len() < 10 && read.contains(&Fault::new(FaultKind::RealtimeOff)), "{}", read.len());
    }
}
