//! A line of a full screen, and what the terminal can show of it.

use ratatui::style::Style;
use ratatui::text::{Line, Span};
use ringbeat_control::text::printable;
use unicode_width::UnicodeWidthStr as _;

use crate::mon::words::Toned;
use crate::table::Tone;

/// What a terminal can show.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Abilities {
    pub(crate) has_colour: bool,
    pub(crate) has_unicode: bool,
}

impl Abilities {
    /// By the environment. The Linux console's font lacks most of the bars.
    pub(crate) fn detect() -> Self {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let terminal: String = variable("TERM").unwrap_or_default();
        let is_plain: bool = terminal.starts_with("vt") || terminal == "dumb" || terminal.ends_with("-mono");
        let locale: String =
            ["LC_ALL", "LC_CTYPE", "LANG"].into_iter().find_map(variable).unwrap_or_default();
        let is_utf8: bool = locale.to_lowercase().replace('-', "").contains("utf8");
        Self {
            has_colour: !is_plain && variable("NO_COLOR").is_none(),
            has_unicode: is_utf8 && !is_plain && terminal != "linux",
        }
    }
}

/// How a text stands out without colour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Emphasis {
    #[default]
    None,
    Dim,
    Bold,
    Reverse,
}

/// Texts without control characters, each with its looks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Row(Vec<(Toned, Emphasis)>);

impl Row {
    pub(crate) fn of(text: impl AsRef<str>) -> Self {
        Self::default().plain(text)
    }

    pub(crate) fn plain(self, text: impl AsRef<str>) -> Self {
        self.toned(Tone::Plain, text)
    }

    pub(crate) fn toned(mut self, tone: Tone, text: impl AsRef<str>) -> Self {
        self.0.push(((tone, printable(text.as_ref()).into_owned()), Emphasis::None));
        self
    }

    pub(crate) fn with(self, (tone, text): Toned) -> Self {
        self.toned(tone, text)
    }

    /// Emphasises all texts so far.
    pub(crate) fn emphasised(mut self, emphasis: Emphasis) -> Self {
        for piece in &mut self.0 {
            piece.1 = emphasis;
        }
        self
    }

    pub(crate) fn then(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    pub(crate) fn text(&self) -> String {
        self.0.iter().map(|((_, text), _)| text.as_str()).collect()
    }

    /// Breaks it at blanks. Further lines are indented.
    pub(crate) fn wrapped(&self, width: usize) -> Vec<Self> {
        const INDENT: &str = "    ";
        let (mut rows, mut used): (Vec<Self>, usize) = (vec![Self::default()], 0);
        for ((tone, text), emphasis) in &self.0 {
            for word in text.split_inclusive(' ') {
                if used > INDENT.len() && word != " " && used + word.trim_end().width() > width {
                    rows.push(Self::of(INDENT));
                    used = INDENT.len();
                }
                used += word.width();
                if let Some(row) = rows.last_mut() {
                    row.0.push(((*tone, word.to_owned()), *emphasis));
                }
            }
        }
        rows
    }

    pub(super) fn line(self, abilities: Abilities) -> Line<'static> {
        let span = |((tone, text), emphasis): (Toned, Emphasis)| {
            let style: Style = match tone {
                _ if !abilities.has_colour => Style::new(),
                Tone::Plain => Style::new(),
                Tone::Good => Style::new().green(),
                Tone::Warning => Style::new().yellow(),
                Tone::Bad => Style::new().red(),
            };
            let style: Style = match emphasis {
                Emphasis::None => style,
                Emphasis::Dim => style.dim(),
                Emphasis::Bold => style.bold(),
                Emphasis::Reverse => style.reversed(),
            };
            Span::styled(
                if abilities.has_unicode {
                    text
                } else {
                    text.replace(|character: char| !character.is_ascii(), "?")
                },
                style,
            )
        };
        self.0.into_iter().map(span).collect()
    }
}

impl FromIterator<Toned> for Row {
    fn from_iter<I: IntoIterator<Item = Toned>>(pieces: I) -> Self {
        pieces.into_iter().fold(Self::default(), Self::with)
    }
}
