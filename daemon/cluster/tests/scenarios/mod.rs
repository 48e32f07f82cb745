//! The situations that the two papers name, each a file to be read: what happens to whom, and all that follows of it.
//!
//! A line that begins with `#` explains, an indented one is the trace of the real machines, any other one is a command:
//!
//! ```text
//! nodes p q r           these are there; again for one that has crashed: a new life of it. `programs`: with process groups
//! ring p q r            they have a ring; its trace is that of start.txt
//! view p q r            membership has announced a view of these, and installed it everywhere; or `announce`, then `install`
//! say p one two         p sends messages; `safe` ones, or such that `fill` a packet each, or `long` ones of three packets
//! join p log            the program of p joins a group, or `leave`s it, or `end`s, or `tell`s it something
//! lose packet p q       the next packet (token, commit) from p to q is lost
//! cut p | q r           these hear one another no more, until `heal`
//! pause q               it stands still, until `resume q`; `crash q` is for ever
//! run                   until nothing is on its way; `next 3`: until so many more frames have arrived; `wait 20`: for so many ms
//! set window_size 4     a parameter of the nodes that follow
//! ```
//!
//! `BLESS=1 cargo test -p ringbeat-cluster scenarios` writes the traces anew; read the difference before you commit it.
//! Deliberately not here: chance, which the simulators have, and views as they come about. The crate `datadriven` would do
//! for reading such files; what is ours is the form that reads like a dialogue, and that is most of the work.

mod frames;
mod trace;
mod world;

use std::path::{Path, PathBuf};

use self::world::World;

/// Runs a scenario: the text as it should be.
fn play(text: &str) -> String {
    let mut world = World::new();
    let mut played = String::new();
    for line in text.lines().filter(|line| !line.starts_with("  ")) {
        played += &format!("{line}\n");
        if !line.is_empty() && !line.starts_with('#') {
            for said in world.command(line) {
                played += &format!("{said}\n");
            }
        }
    }
    played
}

#[expect(clippy::disallowed_methods, reason = "a test's files; the core itself has none")]
fn files() -> Vec<(PathBuf, String)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let entries =
        std::fs::read_dir(folder).expect("the scenarios").map(|entry| entry.expect("a file").path());
    let mut paths: Vec<PathBuf> =
        entries.filter(|path| path.extension().is_some_and(|it| it == "txt")).collect();
    paths.sort();
    let read = |path: PathBuf| {
        let text = std::fs::read_to_string(&path).expect("a scenario");
        (path, text)
    };
    paths.into_iter().map(read).collect()
}

#[expect(clippy::disallowed_methods, reason = "a test's knob and its files")]
fn bless(path: &Path, played: &str) -> bool {
    std::env::var_os("BLESS").is_some() && std::fs::write(path, played).is_ok()
}

#[test]
fn each_scenario_goes_as_it_is_written() {
    let mut differences = Vec::new();
    for (path, text) in files() {
        let played = play(&text);
        if played == text || bless(&path, &played) {
            continue;
        }
        let at = played.lines().zip(text.lines()).position(|(is, was)| is != was);
        let at = at.unwrap_or_else(|| played.lines().count().min(text.lines().count()));
        let line = |text: &str| text.lines().nth(at).unwrap_or("(nothing)").to_owned();
        let (is, was) = (line(&played), line(&text));
        differences.push(format!("{}:{}\n  was{was}\n  is {is}", path.display(), at + 1));
    }
    assert!(differences.is_empty(), "{}\nIf that is right: BLESS=1", differences.join("\n"));
    each_names_its_source();
}

/// Each says where it comes from, and has a trace; of extended virtual synchrony no specification is left out.
fn each_names_its_source() {
    let files = files();
    assert!(files.len() > 12, "only {}", files.len());
    let mut all = String::new();
    for (path, text) in files {
        let head: String = text.lines().take_while(|line| line.starts_with('#')).collect();
        assert!(head.contains("section "), "{} names no section of a source", path.display());
        assert!(text.lines().filter(|line| line.starts_with("  ")).count() > 3, "{}", path.display());
        all += &head;
    }
    for number in 1..=7 {
        assert!(all.contains(&format!("specification {number}")), "no scenario for specification {number}");
    }
}
