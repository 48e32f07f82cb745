//! The pane of the nodes: how each node hears each other one on each link.

use std::rc::Rc;

use ringbeat_admin::measure::{Hearing, LinkHearing, PeerHearing};
use ringbeat_control::NodeSnapshot;
use ringbeat_health::watch::LOSSY_PERMILLE;
use unicode_width::UnicodeWidthStr as _;

use super::draw::{fitted, short_time};
use super::model::{Entry, PaneContent, Subject, TopModel};
use crate::mon::words;
use crate::table::Tone;
use crate::terminal::Row;

/// A cell with a word or a time.
const WIDE_CELL: usize = 7;
/// One with a shorter word, which lets three links of three nodes fit 80 columns.
const NARROW_CELL: usize = 6;
const NAME_MAX: usize = 16;
const STATE_MAX: usize = 22;
/// A name and a state have at least so many columns together.
const LABEL_LEAST: usize = 11;
/// A round trip is slow from this time on, if it is also so many times that of the quicker quarter of its kind.
const SLOW_US: u32 = 1000;
const SLOW_FACTOR: u32 = 8;

/// How one node hears another, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Grade {
    /// One of the two is not on the link.
    Absent,
    Own,
    Unreported,
    Fine,
    Lossy,
    Tight,
    Slow,
    /// It is heard again after a timeout.
    Missed,
    OneWay,
    Down,
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    grade: Grade,
    round_trip_us: u32,
}

impl Cell {
    const fn tone(self) -> Tone {
        match self.grade {
            Grade::Absent | Grade::Own | Grade::Unreported => Tone::Plain,
            Grade::Fine => Tone::Good,
            Grade::Lossy | Grade::Tight | Grade::Slow | Grade::Missed => Tone::Warning,
            Grade::OneWay | Grade::Down => Tone::Bad,
        }
    }

    const fn symbol(self) -> &'static str {
        match self.grade {
            Grade::Absent => " ",
            Grade::Own => "\\",
            Grade::Unreported => "?",
            Grade::Fine => ".",
            Grade::Lossy => "l",
            Grade::Tight => "m",
            Grade::Slow => "s",
            Grade::Missed => "M",
            Grade::OneWay => "<",
            Grade::Down => "X",
        }
    }

    fn short_word(self) -> String {
        match self.grade {
            Grade::Slow => "slow".to_owned(),
            Grade::Tight => "tight".to_owned(),
            Grade::Missed => "late".to_owned(),
            _ => self.word(),
        }
    }

    fn word(self) -> String {
        match self.grade {
            Grade::Fine if self.round_trip_us != 0 => short_time(self.round_trip_us.into()),
            Grade::Slow => format!("{}!", short_time(self.round_trip_us.into())),
            Grade::Own => "-".to_owned(),
            Grade::Lossy => "loss".to_owned(),
            Grade::Tight => "margin".to_owned(),
            Grade::Missed => "missed".to_owned(),
            Grade::OneWay => "1-WAY".to_owned(),
            Grade::Down => "DOWN".to_owned(),
            _ => self.symbol().to_owned(),
        }
    }
}

/// The cells by link, listener and speaker, each in the order of its list.
struct Matrix<'a> {
    links: Vec<u8>,
    nodes: &'a [NodeSnapshot],
    cells: Vec<Vec<Vec<Cell>>>,
}

fn grade(peer: &PeerHearing, link: &LinkHearing, usual_us: u32) -> Grade {
    let is_far_slower: bool = peer.round_trip_us >= SLOW_US && peer.round_trip_us / SLOW_FACTOR >= usual_us;
    match peer.state {
        Hearing::Down => Grade::Down,
        Hearing::OneWay => Grade::OneWay,
        Hearing::Up if u64::from(peer.silence_us) >= link.timeout_us => Grade::Missed,
        Hearing::Up if is_far_slower || u64::from(peer.round_trip_us) * 4 >= link.timeout_us => Grade::Slow,
        Hearing::Up if u64::from(peer.silence_us) * 4 >= link.timeout_us * 3 => Grade::Tight,
        Hearing::Up if peer.loss_permille >= LOSSY_PERMILLE => Grade::Lossy,
        Hearing::Up => Grade::Fine,
    }
}

impl<'a> Matrix<'a> {
    fn new(model: &'a TopModel) -> Self {
        let links: Vec<u8> =
            model.link_ids().into_iter().filter(|id| model.link.is_none_or(|only| only == *id)).collect();
        let nodes: &[NodeSnapshot] = &model.cluster.snapshot.nodes;
        let of_link = |id: &u8| {
            // Links with another timeout are meant to be of another speed.
            let timeout_us =
                model.matrix.values().flatten().find(|link| link.link == *id).map(|link| link.timeout_us);
            let alike = model.matrix.values().flatten().filter(|link| Some(link.timeout_us) == timeout_us);
            let mut trips_us: Vec<u32> = alike
                .flat_map(|link| &link.peers)
                .map(|peer| peer.round_trip_us)
                .filter(|us| *us != 0)
                .collect();
            trips_us.sort_unstable();
            let usual_us: u32 = trips_us.get(trips_us.len() / 4).copied().unwrap_or(u32::MAX);
            let cell = |listener: &NodeSnapshot, speaker: &NodeSnapshot| {
                let report = model.matrix.get(&listener.name).filter(|links| !links.is_empty());
                let link: Option<&LinkHearing> =
                    report.and_then(|links| links.iter().find(|link| link.link == *id));
                let peer: Option<&PeerHearing> =
                    link.and_then(|link| link.peers.iter().find(|peer| peer.id == speaker.id));
                let grade: Grade = match link.zip(peer) {
                    _ if listener.id == speaker.id => Grade::Own,
                    Some((link, peer)) => grade(peer, link, usual_us),
                    None if report.is_none() => Grade::Unreported,
                    None => Grade::Absent,
                };
                Cell { grade, round_trip_us: peer.map_or(0, |peer| peer.round_trip_us) }
            };
            nodes
                .iter()
                .map(|listener| nodes.iter().map(|speaker| cell(listener, speaker)).collect())
                .collect()
        };
        Self { cells: links.iter().map(of_link).collect(), links, nodes }
    }

    /// Whether no node hears this one on any link. Its column then says nothing about the listeners.
    fn is_silent(&self, speaker: usize) -> bool {
        let mut grades = self.cells.iter().flatten().map(|row| row[speaker].grade);
        grades.all(|grade| grade < Grade::Fine || grade == Grade::Down)
    }

    /// Each fault once, the worst first, with the nodes whose rows show it.
    fn faults(&self, model: &TopModel) -> Vec<(Cell, [usize; 2], String)> {
        let mut faults: Vec<(Cell, [usize; 2], String)> = Vec::new();
        let speakers: Vec<usize> =
            (0..self.nodes.len()).filter(|speaker| !self.is_silent(*speaker)).collect();
        for (id, cells) in self.links.iter().zip(&self.cells) {
            for (listener, speaker) in (0..self.nodes.len())
                .flat_map(|listener| speakers.iter().map(move |speaker| (listener, *speaker)))
            {
                let (cell, opposite): (Cell, Cell) = (cells[listener][speaker], cells[speaker][listener]);
                let (one, other): (&str, &str) = (&self.nodes[listener].name, &self.nodes[speaker].name);
                let text: String = match (cell.grade, opposite.grade) {
                    (Grade::OneWay, _) => format!("{one} -> {other} is cut one way"),
                    (_, Grade::OneWay) => continue,
                    (own, theirs) if (own, speaker) < (theirs, listener) => continue,
                    (Grade::Down, _) => format!("{one} does not hear {other}"),
                    (Grade::Slow, _) => {
                        format!("{one} - {other} is slow: {}", short_time(cell.round_trip_us.into()))
                    }
                    (Grade::Missed, _) => format!("{one} - {other} timed out just now"),
                    (Grade::Tight, _) => format!("{one} - {other} has little margin"),
                    (Grade::Lossy, _) => format!("{one} - {other} loses heartbeats"),
                    _ => continue,
                };
                faults.push((cell, [listener, speaker], format!("{}: {text}", model.link_name(*id))));
            }
        }
        faults.sort_by_key(|(cell, ..)| (cell.grade != Grade::OneWay, std::cmp::Reverse(cell.grade)));
        faults
    }
}

/// How the cells are drawn, from the most telling to the most compact.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// A block of words for each link.
    Words,
    /// The same with shorter words, and the name of the link above its block.
    ShortWords,
    /// A block of symbols for each link.
    Symbols,
    /// One block, with the worst symbol of all links.
    Worst,
}

pub(super) fn pane(model: &TopModel, width: usize) -> PaneContent {
    let matrix: Matrix<'_> = Matrix::new(model);
    let (nodes, count) = (matrix.nodes, matrix.nodes.len());
    let longest = |texts: &mut dyn Iterator<Item = String>| texts.map(|text| text.width()).max().unwrap_or(0);
    let names: usize = longest(&mut nodes.iter().map(|node| node.name.clone())).min(NAME_MAX);
    let states: usize = longest(&mut nodes.iter().map(|node| state(node).1)).min(STATE_MAX);
    let titles: Vec<String> = matrix.links.iter().map(|id| format!("{}:", model.link_name(*id))).collect();
    let cells_width = |form: Form| match form {
        Form::Words => titles.iter().map(|title| title.width() + 2 + count * WIDE_CELL).sum(),
        Form::ShortWords => matrix.links.len() * (1 + count * NARROW_CELL),
        Form::Symbols => 3 + matrix.links.len() * (count + 1),
        Form::Worst => 3 + count + 1,
    };
    let label: usize = names + 1 + states;
    let fits = |form: &Form| 1 + label.min(2 * LABEL_LEAST) + cells_width(*form) <= width;
    let form: Form =
        [Form::Words, Form::ShortWords, Form::Symbols].into_iter().find(fits).unwrap_or(Form::Worst);
    let label: usize = label.min(width.saturating_sub(1 + cells_width(form)).max(LABEL_LEAST));
    // A state needs four letters to be told from the others.
    let names: usize = names.min(label.saturating_sub(states.min(4) + 1));
    let faults: Vec<(Cell, [usize; 2], String)> = matrix.faults(model);
    let entry = |(position, node): (usize, &NodeSnapshot)| {
        let (tone, text) = state(node);
        let room: usize = label - names - 1;
        let mut row: Row = Row::of(if matches!(form, Form::Words | Form::ShortWords) {
            String::new()
        } else {
            format!("{:>2} ", node.id)
        });
        row = row.plain(fitted(&node.name, names) + " ").toned(tone, format!("{text:room$.room$}"));
        Entry {
            key: node.name.clone(),
            subject: Some(Subject::Node(node.name.clone())),
            row: row.then(cells(&matrix, form, &titles, position)),
            needs_attention: tone != Tone::Good || faults.iter().any(|(_, rows, _)| rows.contains(&position)),
        }
    };
    let shown: String =
        matrix.links.iter().map(|id| model.link_name(*id)).collect::<Vec<String>>().join(" | ");
    let title: String = match form {
        Form::Worst if matrix.links.len() > 1 => {
            "Nodes, and whom each hears: the worst of all links".to_owned()
        }
        Form::Words | Form::ShortWords => "Nodes, and whom each hears".to_owned(),
        _ => format!("Nodes, and whom each hears on {shown}"),
    };
    PaneContent {
        title,
        head: head(&matrix, form, &titles, label),
        entries: nodes.iter().enumerate().map(entry).map(Rc::new).collect(),
        foot: if faults.is_empty() { Vec::new() } else { vec![fault_line(&faults, width)] },
    }
}

/// The first fault and as many more as fit, with the number of all if any is left out.
fn fault_line(faults: &[(Cell, [usize; 2], String)], width: usize) -> Row {
    let head = |shown: usize| {
        if shown < faults.len() { format!("{} faults: ", faults.len()) } else { String::new() }
    };
    let fits = |shown: &usize| {
        let texts: usize = faults[..*shown].iter().map(|(.., text)| text.width() + 2).sum();
        head(*shown).len() + texts <= width + 1
    };
    let shown: usize = (1..=faults.len().min(width / 20)).rfind(fits).unwrap_or(1);
    let mut line: Row = Row::of(head(shown));
    for (position, (cell, _, text)) in faults.iter().take(shown).enumerate() {
        line = line.plain(if position == 0 { "" } else { "; " }).toned(cell.tone(), text);
    }
    line
}

/// A flag says more than "online", which may leave no room for it.
fn state(node: &NodeSnapshot) -> words::Toned {
    let (tone, text) = words::node_state(node);
    let text: &str = text.strip_prefix("online, ").unwrap_or(&text);
    (tone, if node.witness && tone == Tone::Good { "witness" } else { text }.to_owned())
}

fn cells(matrix: &Matrix<'_>, form: Form, titles: &[String], listener: usize) -> Row {
    let worst = |speaker: usize| {
        matrix.cells.iter().map(|link| link[listener][speaker]).max_by_key(|cell| cell.grade)
    };
    let blocks: Vec<Vec<Cell>> = match form {
        Form::Worst => vec![(0..matrix.nodes.len()).filter_map(worst).collect()],
        _ => matrix.cells.iter().map(|link| link[listener].clone()).collect(),
    };
    let mut row = Row::default();
    for (block, title) in blocks.into_iter().zip(titles) {
        row = row.plain(if form == Form::Words { " ".repeat(title.width() + 2) } else { "|".to_owned() });
        for cell in block {
            let text: String = match form {
                Form::Words => format!("{:>WIDE_CELL$}", cell.word()),
                Form::ShortWords => format!("{:>width$} ", cell.short_word(), width = NARROW_CELL - 1),
                Form::Symbols | Form::Worst => cell.symbol().to_owned(),
            };
            row = row.toned(cell.tone(), text);
        }
    }
    row
}

/// The names of the speakers, or their ids with the tens above the ones.
fn head(matrix: &Matrix<'_>, form: Form, titles: &[String], label: usize) -> Vec<Row> {
    if form == Form::Words {
        let names: String = matrix
            .nodes
            .iter()
            .map(|node| format!("{:>WIDE_CELL$}", fitted(&node.name, WIDE_CELL - 1).trim_end()))
            .collect();
        return vec![
            Row::of(" ".repeat(label))
                .plain(titles.iter().map(|title| format!("  {title}{names}")).collect::<String>()),
        ];
    }
    if form == Form::ShortWords {
        let name = |node: &NodeSnapshot| {
            format!("{:>NARROW_CELL$}", format!("{} ", fitted(&node.name, NARROW_CELL - 1).trim_end()))
        };
        let names: String = matrix.nodes.iter().map(name).collect();
        let links: String = titles.iter().map(|title| format!("|{}", fitted(title, names.width()))).collect();
        return [links, format!("|{names}").repeat(titles.len())]
            .map(|line| Row::of(" ".repeat(label)).plain(line))
            .into();
    }
    let blocks: usize = if form == Form::Worst { 1 } else { titles.len() };
    let line = |first: &str, digit: fn(u8) -> String| {
        let digits: String = matrix.nodes.iter().map(|node| digit(node.id)).collect();
        Row::of(format!("{first:width$}{}", format!(" {digits}").repeat(blocks), width = label + 3))
    };
    let has_tens: bool = matrix.nodes.iter().any(|node| node.id >= 10);
    let tens: Option<Row> =
        has_tens.then(|| line("", |id| if id < 10 { " ".to_owned() } else { (id / 10).to_string() }));
    tens.into_iter().chain([line("ID", |id| (id % 10).to_string())]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silence_of_a_whole_timeout_is_no_near_miss() {
        let link = LinkHearing { link: 0, timeout_us: 20_000, peers: Vec::new() };
        let grades = [5000, 19_999, 20_000].map(|silence_us| {
            let peer =
                PeerHearing { id: 2, state: Hearing::Up, round_trip_us: 50, silence_us, loss_permille: 0 };
            grade(&peer, &link, 50)
        });
        assert_eq!(grades, [Grade::Fine, Grade::Tight, Grade::Missed]);
    }
}
