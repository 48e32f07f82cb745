//! Judges the log that agents and scripts append to, and the client's answers. The order of the lines decides, not a clock.
//!
//! A line is `NODE SUBJECT WORD`, or `NODE dies` once a machine is off.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_lab::bench::prober::Answer;

/// Answers that change nodes three times within this time come from two holders, in ns.
const ALTERNATION_NS: u64 = 50_000_000;

/// What the lines so far say.
#[derive(Debug, Default)]
pub(super) struct AgentLog {
    lines: usize,
    /// The nodes on which `db` is active, from the start of `start` to the end of `stop`.
    pub(super) active: BTreeSet<String>,
    /// The same for the promotion of `pg`.
    pub(super) promoted: BTreeSet<String>,
    /// The last state that each node's notify script has seen.
    states: BTreeMap<String, String>,
    /// The node that has run MASTER last.
    pub(super) master: Option<String>,
    /// Each stop or demotion that the caller has yet to take, with its node.
    pub(super) disturbances: Vec<(String, String)>,
}

impl AgentLog {
    /// Reads the new lines of the whole text. An error is a resource that ran twice.
    pub(super) fn read(&mut self, text: &str) -> Result<(), String> {
        for line in text.split_inclusive('\n').skip(self.lines).filter(|line| line.ends_with('\n')) {
            self.lines += 1;
            let words: Vec<&str> = line.split_whitespace().collect();
            let Some((&node, words)) = words.split_first() else { continue };
            match *words {
                ["dies"] => {
                    drop((self.active.remove(node), self.promoted.remove(node), self.states.remove(node)))
                }
                ["db", "start"] => drop(self.active.insert(node.to_owned())),
                ["db", "stopped"] => drop(self.active.remove(node)),
                ["pg", "promote"] => drop(self.promoted.insert(node.to_owned())),
                ["pg", "demoted" | "stopped"] => drop(self.promoted.remove(node)),
                [_, "stop" | "demote"] => self.disturbances.push((node.to_owned(), line.trim().to_owned())),
                ["notify", state] => {
                    self.states.insert(node.to_owned(), state.to_owned());
                    self.master = if state == "MASTER" { Some(node.to_owned()) } else { self.master.take() };
                }
                _ => {}
            }
            if self.active.len() > 1 || self.promoted.len() > 1 {
                return Err(format!(
                    "at `{}`, db is on {:?}, and pg promoted on {:?}",
                    line.trim(),
                    self.active,
                    self.promoted
                ));
            }
        }
        Ok(())
    }

    /// Whether the holder has run MASTER last, and the script of every other one of these nodes has seen another state.
    pub(super) fn has_notified(&self, holder: &str, nodes: &[String]) -> bool {
        let is_true =
            |node: &String| self.states.get(node).is_some_and(|it| (it == "MASTER") == (node == holder));
        self.master.as_deref() == Some(holder) && nodes.iter().all(is_true)
    }
}

/// Answers that show two holders.
pub(super) fn alternation(answers: &[Answer]) -> Option<Vec<Answer>> {
    let changes: Vec<Answer> =
        answers.windows(2).filter(|it| it[0].node != it[1].node).map(|it| it[1]).collect();
    changes
        .windows(3)
        .find(|it| it[2].received_ns - it[0].received_ns < ALTERNATION_NS)
        .map(<[Answer]>::to_vec)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overlap_is_found_and_a_move_is_none() {
        let read = |text: &str| AgentLog::default().read(text);
        assert!(read("n1 db start\nn1 db stop\nn2 db start\n").is_err());
        assert!(read("n1 pg promote\nn2 pg promote\n").is_err());
        assert!(read("n1 db start\nn1 db stopped\nn2 db start\nn2 dies\nn1 db start\n").is_ok());
        let answers = |nodes: &[u8]| -> Vec<Answer> {
            (0..).zip(nodes).map(|(at, node)| Answer { node: *node, sent_ns: at, received_ns: at }).collect()
        };
        assert!(
            alternation(&answers(&[1, 1, 2, 1, 2])).is_some()
                && alternation(&answers(&[1, 1, 2, 2])).is_none()
        );
    }

    #[test]
    fn the_holder_must_have_run_master_last() {
        let mut log = AgentLog::default();
        let (nodes, text) = (["n1".to_owned(), "n2".to_owned()], "n2 notify MASTER\nn1 notify BACKUP\n");
        log.read(text).unwrap();
        assert!(log.has_notified("n2", &nodes));
        log.read(&format!("{text}n1 notify MASTER\nn1 notify BACKUP\n")).unwrap();
        assert!(!log.has_notified("n2", &nodes));
    }
}
