//! One fault, and its text.

use std::fmt::Display;

use crate::{FaultKind, FaultLevel};

/// A health report is one message of the ring, so longer texts are cut.
const TEXT_BYTES_MAX: usize = 400;

/// Something that is wrong, for as long as its observer lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Its row of the table.
    pub kind: FaultKind,
    /// That of its kind, unless a later release has reported it.
    pub level: FaultLevel,
    /// The id of its link.
    pub link: Option<u8>,
    /// The node, resource, address or device that it is about.
    pub subject: String,
    /// An error or a figure. A fault stays the same one while this changes.
    pub detail: String,
    /// When it was first observed, in ms since 1970. The set of its node fills it in.
    pub since_ms: Option<u64>,
}

fn bounded(text: impl Display) -> String {
    let mut text = text.to_string();
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text
}

impl Fault {
    /// A fault without subject and detail.
    pub const fn new(kind: FaultKind) -> Self {
        Self {
            kind,
            level: kind.row().level,
            link: None,
            subject: String::new(),
            detail: String::new(),
            since_ms: None,
        }
    }

    /// Sets the link.
    #[must_use]
    pub fn on_link(self, link: u8) -> Self {
        Self { link: Some(link), ..self }
    }

    /// Sets the subject.
    #[must_use]
    pub fn about(self, subject: impl Display) -> Self {
        Self { subject: subject.to_string(), ..self }
    }

    /// Sets the detail.
    #[must_use]
    pub fn with(self, detail: impl Display) -> Self {
        Self { detail: detail.to_string(), ..self }
    }

    /// The same, short enough for a health report.
    pub(crate) fn bounded(self) -> Self {
        Self { subject: bounded(&self.subject), detail: bounded(&self.detail), ..self }
    }

    /// Its line, if `node` is the only one that has it.
    pub fn text(&self, node: &str) -> String {
        let (row, sentence) = (self.kind.row(), self.sentence(node));
        match row.item {
            Some(item) => format!("{sentence}: {}", self.fill(item, node)),
            None => sentence,
        }
    }

    pub(crate) fn sentence(&self, node: &str) -> String {
        self.fill(self.kind.row().sentence, node)
    }

    /// Replaces the placeholders in one pass, so braces in a value stay text.
    pub(crate) fn fill(&self, template: &str, node: &str) -> String {
        let mut parts = template.split(['{', '}']);
        let mut text: String = parts.next().unwrap_or_default().to_owned();
        while let Some(placeholder) = parts.next() {
            let subject: &str = &self.subject;
            match placeholder {
                "subject" => text += subject,
                "detail" => text += &self.detail,
                "link" => text.extend(self.link.map(|link| link.to_string())),
                "path" if subject != node => {
                    text += &format!("{} - {}", node.min(subject), node.max(subject))
                }
                "path" | "node" => text += node,
                unknown => text += &format!("{{{unknown}}}"),
            }
            text.extend(parts.next());
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_has_its_own_name_and_only_known_placeholders() {
        for kind in FaultKind::ALL {
            assert_eq!(FaultKind::named(kind.row().name), Some(*kind));
            assert!(FaultKind::named(kind.row().code).is_some(), "{kind:?}");
            let text = Fault::new(*kind).text("n1");
            assert!(!text.contains(['{', '}']), "{text}");
        }
    }

    #[test]
    fn braces_in_a_value_stay_text() {
        let fault = Fault::new(FaultKind::DiskFull).about("/srv/{node}");
        assert_eq!(fault.text("n1"), "disk full: n1 (/srv/{node})");
    }
}
