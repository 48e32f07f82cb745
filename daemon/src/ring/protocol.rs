//! Which versions of messages this process speaks, and which words of the desired state it knows: those of its build, but for a lab that
//! plays another one.

use std::sync::OnceLock;

use ringbeat_cluster::protocol::Versions;

static PLAYED: OnceLock<Versions> = OnceLock::new();

/// Lets this process speak as another build would. For the lab's daemon, which calls it before everything else.
pub fn play(versions: Versions) {
    // The first word counts: nobody has to hear of a second one.
    let _ = PLAYED.set(versions);
}

static UNKNOWN: OnceLock<String> = OnceLock::new();

/// Lets this process play a build that cannot read a desired state with this word in it. For the lab's daemon.
pub fn know_not(word: String) {
    let _ = UNKNOWN.set(word);
}

/// A word that this process plays not to know.
pub(crate) fn unknown() -> Option<&'static str> {
    UNKNOWN.get().map(String::as_str)
}

/// What is spoken here.
pub fn versions() -> Versions {
    PLAYED.get().copied().unwrap_or(Versions::OWN)
}
