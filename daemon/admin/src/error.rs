//! Errors of edits and of validation.

use thiserror::Error;

/// A name with more typos than this is not suggested.
const TYPOS_MAX: usize = 2;
/// Faults in one message.
const FAULTS_SHOWN_MAX: usize = 20;

/// The first faults, one on each line, and the number of the others.
pub fn fault_list(faults: &[String]) -> String {
    let (shown, others) = faults.split_at(faults.len().min(FAULTS_SHOWN_MAX));
    let list: String = shown.join("\n  ");
    if others.is_empty() { list } else { format!("{list}\n  and {} more; correct these first", others.len()) }
}

/// Why an edit cannot be made.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum EditError {
    /// No resource, group or clone has this name.
    #[error("there is no resource {name}")]
    NoSuchResource {
        /// The name that was given.
        name: String,
        /// A similar name that exists.
        nearest: Option<String>,
    },
    /// The edit does not apply to the present configuration.
    #[error("{what}")]
    Refused {
        /// The cause.
        what: String,
        /// The remedy.
        help: String,
    },
}

impl EditError {
    /// An unknown resource, with the most similar of the `known` names.
    pub fn no_such_resource<'k>(name: &str, known: impl IntoIterator<Item = &'k String>) -> Self {
        let distances = known.into_iter().map(|known| (strsim::osa_distance(name, known), known));
        let nearest = distances.filter(|(typos, known)| *typos <= TYPOS_MAX && *typos < known.len()).min();
        Self::NoSuchResource { name: name.to_owned(), nearest: nearest.map(|(_, known)| known.clone()) }
    }
}

/// A cluster configuration that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{}", fault_list(faults))]
pub struct InvalidConfig {
    /// Each problem with its place; at least one.
    pub faults: Vec<String>,
}

impl InvalidConfig {
    /// One problem.
    pub fn new(fault: impl Into<String>) -> Self {
        Self { faults: vec![fault.into()] }
    }
}
