//! The record on disk, across starts and reloads.

use std::fs;

use proptest::prelude::*;
use ringbeat_mailbox::Wake;

use super::*;

proptest! {
    #[test]
    fn what_is_written_is_read(
        all in proptest::collection::vec(
            (
                0..WORDS.len(),
                proptest::collection::btree_map(0u8..64, any::<u8>(), 1..64),
                any::<Option<(u64, u32)>>(),
                any::<u32>(),
            ),
            1..=ELECTORATES_KEPT,
        ),
    ) {
        let entries = all.into_iter().map(|(tenure, votes, rule, config)| {
            let rule = rule.map(|(digest, least)| Mark { digest, least });
            (WORDS[tenure].1, Electorate::new(votes).marked(rule).of(config))
        });
        let record = Record(entries.collect());
        prop_assert_eq!(parse(&text(&record)).map(|read| read.0), Some(record.0));
    }

    #[test]
    fn no_text_makes_it_panic(
        noise in "\\PC{0,60}",
        lines in "((new|left|again) ?(config:[0-9a-f]{0,9} )?([0-9]{1,4}:[0-9]{0,4} ?){0,4}\n){0,9}",
    ) {
        let _ = (parse(&noise), parse(&lines));
    }
}

/// A state folder, and configurations of so many nodes that keep their state there.
struct Disk(tempfile::TempDir);

impl Disk {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a folder"))
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("electorate")
    }

    /// The lines before the configuration.
    fn lines(&self) -> Vec<String> {
        let text = fs::read_to_string(self.path()).expect("there");
        let (lines, _) = text.split_once(CONFIGURATION).expect("with a copy");
        let words = |line: &str| {
            line.split(' ').filter(|word| !word.starts_with("config:")).collect::<Vec<_>>().join(" ")
        };
        lines.lines().skip(1).map(words).collect()
    }

    fn text(&self, version: u32, nodes: u8, more: &str) -> String {
        let state = self.0.path().display();
        let mut text = format!(
            "[cluster]\nname = \"lab\"\nversion = {version}\nnode = \"n1\"\nstate = \"{state}\"\n\
             [[link]]\nid = 0\ninterface = \"hb0\"\nnetwork = \"10.77.0.0/24\"\n"
        );
        for id in 1..=nodes {
            text += &format!("[[node]]\nid = {id}\nname = \"n{id}\"\naddresses = [\"10.77.0.{id}\"]\n");
        }
        text + more
    }

    fn open(&self, text: &str) -> Result<Kept, ElectorateError> {
        let config = Config::parse(text, "ringbeat.toml", None).expect("a configuration");
        Kept::open(&config, text, None)
    }

    fn reserve(&self) -> (Reserve, Wake) {
        let wake = Wake::new().expect("an eventfd");
        (Reserve::open(self.0.path(), 5, wake.clone()).expect("good"), wake)
    }

    /// Runs with it once, until it is confirmed.
    fn run(&self, text: &str) {
        let mut kept = self.open(text).expect("good");
        kept.write().expect("written");
        let (reserve, wake) = self.reserve();
        kept.confirm(&reserve);
        wake.wait(std::time::Duration::from_secs(60));
    }
}

const ADDRESS: &str = "[[address]]\naddress = \"10.78.0.100/24\"\ninterface = \"svc0\"\n";

#[test]
fn what_was_run_is_found_again() {
    let disk = Disk::new();
    let three = disk.text(1, 3, "");
    let kept = disk.open(&three).expect("new");
    assert!(!kept.goes_on() && kept.standing().sole);
    kept.write().expect("written");
    assert_eq!(disk.lines(), ["new 1:1 2:1 3:1"]);
    disk.run(&three);
    assert_eq!(disk.lines(), ["confirmed 1:1 2:1 3:1"]);
    let again = disk.open(&three).expect("again");
    assert!(again.goes_on() && again.before().is_empty() && again.standing().confirmed);
}

#[test]
fn what_was_before_is_in_force_until_the_change_is_done() {
    let disk = Disk::new();
    let (three, four) = (disk.text(1, 3, ""), disk.text(2, 4, ""));
    disk.run(&three);
    let mut kept = disk.open(&four).expect("a change");
    let (before, has_parted) = kept.outgoing().expect("under way");
    assert_eq!((before.nodes().len(), before.cluster().version(), has_parted), (3, 1, false));
    let own = electorate_of(before).config();
    assert!(kept.goes_on() && kept.before() == [own]);
    kept.write().expect("written");
    assert_eq!(disk.lines(), ["confirmed 1:1 2:1 3:1", "next 1:1 2:1 3:1 4:1"]);
    assert!(disk.open(&three).expect("taken back").outgoing().is_none());
    let (reserve, wake) = disk.reserve();
    let number = kept.part(&reserve);
    wake.wait(std::time::Duration::from_secs(60));
    assert!(reserve.is_written(number));
    let refused = [disk.text(3, 5, ""), three.clone(), disk.text(3, 4, ADDRESS)].map(|text| disk.open(&text));
    assert!(refused.iter().all(|opened| matches!(opened, Err(ElectorateError::Lasting))), "{refused:?}");
    let kept = disk.open(&four).expect("a restart in the middle");
    assert_eq!(
        kept.outgoing().map(|(before, has_parted)| (before.nodes().len(), has_parted)),
        Some((3, true))
    );
    disk.run(&four);
    assert_eq!(disk.lines(), ["left 1:1 2:1 3:1", "confirmed 1:1 2:1 3:1 4:1"]);
    assert!(matches!(disk.open(&three), Err(ElectorateError::Left)));
    assert!(disk.open(&disk.text(3, 3, "")).expect("another version of it").outgoing().is_some());
}

#[test]
fn a_start_with_other_terms_is_a_change_like_any_other() {
    let disk = Disk::new();
    let slow = |text: String| text.replace("[[link]]\n", "[[link]]\nprofile = \"wan\"\n");
    let first = disk.text(1, 3, "");
    disk.run(&first);
    for text in [
        disk.text(2, 3, ""),
        disk.text(1, 3, ADDRESS),
        slow(disk.text(2, 3, "")),
        slow(disk.text(2, 4, ADDRESS)),
    ] {
        let kept = disk.open(&text).expect("a change");
        let in_force = kept.outgoing().map(|(before, has_parted)| (before.cluster().version(), has_parted));
        assert_eq!(in_force, Some((1, false)), "{text}");
        assert_eq!(kept.goes_on(), !text.contains(ADDRESS), "{text}");
    }
    disk.run(&slow(disk.text(2, 3, "")));
    assert!(disk.open(&first).expect("a restored file").outgoing().is_some());
    assert!(matches!(disk.open(&disk.text(1, 4, "")), Err(ElectorateError::Left)));
}

#[test]
fn terms_that_were_never_in_force_are_replaced_at_once() {
    let disk = Disk::new();
    disk.open(&disk.text(1, 3, "")).expect("new").write().expect("written");
    let kept = disk.open(&disk.text(1, 3, ADDRESS)).expect("corrected");
    assert!(kept.outgoing().is_none() && kept.standing().sole);
}

#[test]
fn a_copy_that_counts_otherwise_is_not_gone_by() {
    let disk = Disk::new();
    disk.run(&disk.text(1, 3, ""));
    let four = disk.text(2, 4, "");
    disk.open(&four).expect("a change").write().expect("written");
    let text = fs::read_to_string(disk.path()).expect("there");
    fs::write(disk.path(), text.replacen("id = 1\nname", "id = 1\nvotes = 9\nname", 1)).expect("written");
    assert!(matches!(disk.open(&four), Err(ElectorateError::Torn { .. })));
}

/// It has nobody who takes off the addresses that were handed over.
#[test]
fn a_new_witness_goes_on_for_nobody() {
    let disk = Disk::new();
    let witness = |version| disk.text(version, 3, "").replacen("id = 1\n", "id = 1\nwitness = true\n", 1);
    disk.run(&disk.text(1, 3, ""));
    let kept = disk.open(&witness(2)).expect("a change");
    assert!(kept.outgoing().is_some() && kept.before().is_empty() && !kept.goes_on());
    disk.run(&witness(2));
    assert_eq!(disk.open(&witness(3)).expect("a version").before().len(), 1);
}

#[test]
fn an_older_build_left_no_copy() {
    let disk = Disk::new();
    fs::write(disk.path(), "confirmed 1:1 2:1 3:1\n").expect("written");
    assert!(matches!(disk.open(&disk.text(2, 4, "")), Err(ElectorateError::Unknown { .. })));
    let kept = disk.open(&disk.text(1, 3, "")).expect("as it was");
    assert!(kept.outgoing().is_none() && kept.standing().confirmed);
    kept.write().expect("written");
    assert!(disk.open(&disk.text(2, 4, "")).expect("a change").outgoing().is_some());
}

#[test]
fn a_spoiled_file_is_refused_and_kept() {
    let disk = Disk::new();
    let nine = "left 1:1\n".repeat(9);
    for spoiled in [
        "",
        "\n",
        "new\n",
        "new 1:1",
        "old 1:1\n",
        "new 0:1\n",
        "new 65:1\n",
        "new 2:1 1:1\n",
        "new 1:256\n",
        "new 1:1 rule:5\n",
        "new 1:1 rule:g:1\n",
        "new 1:1 rule:5:1 2:1\n",
        "new config:0 1:1\n",
        "new 1:1 config:7\n",
        &nine,
    ] {
        fs::write(disk.path(), spoiled).expect("written");
        let opened = disk.open(&disk.text(1, 3, ""));
        assert!(matches!(opened, Err(ElectorateError::Spoiled { .. })), "{spoiled:?}");
        assert_eq!(fs::read_to_string(disk.path()).expect("kept"), spoiled);
    }
}

#[test]
fn a_start_goes_on_with_a_reload_of_addresses_and_nodes() {
    let disk = Disk::new();
    let reserve = Reserve::open(disk.0.path(), 1, Wake::new().expect("an eventfd")).expect("a thread");
    let parse = |text: &str| Config::parse(text, "ringbeat.toml", None).expect("a configuration");
    let (old, new) = (disk.text(2, 3, ""), disk.text(3, 4, "[[address]]\naddress = \"10.78.0.100/24\"\n"));
    let mut running = disk.open(&old).expect("the first");
    running.confirm(&reserve);
    let older = disk.text(1, 4, "");
    assert!(matches!(running.reloaded(&parse(&old), &parse(&older), &older), Err(ElectorateError::Left)));
    let mut ready = running.reloaded(&parse(&old), &parse(&new), &new).expect("a change");
    reserve.want_lease(7);
    ready.save(&reserve);
    while !reserve.is_written(ready.last_write()) {
        std::thread::yield_now();
    }
    assert_eq!(fs::read_to_string(disk.0.path().join("views")).expect("there"), "0 7\n");
    assert_eq!(disk.lines().last().map(String::as_str), Some(LIST_CHANGES.trim_end()));
    let started = disk.open(&new).expect("in the middle of it");
    assert_eq!(started.outgoing().map(|(before, _)| before.nodes().len()), Some(3));
    assert!(!started.goes_on() && started.before().is_empty(), "not by a graceful restart");
    let back = ready.reloaded(&parse(&new), &parse(&old), &old).expect("taken back");
    assert_eq!(back.text(), running.text());
}
