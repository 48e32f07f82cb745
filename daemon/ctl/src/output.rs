//! The only place that prints. Everything but [`Output::raw`] escapes control characters.

use std::io::{self, IsTerminal, Write};

use miette::{GraphicalReportHandler, GraphicalTheme};
use ringbeat_control::text::{is_unprintable, printable, printable_lines};
use serde::Serialize;

use crate::arguments::Format;
use crate::escape;
use crate::failure::Failure;
use crate::table::{Paint, Screen, one_line};

/// Columns that a diagnostic is wrapped at.
const DIAGNOSTIC_WIDTH: usize = 110;

/// What is asked for goes to the standard output.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    format: Format,
    screen: Screen,
}

impl Output {
    /// To the standard output, in colour and no wider than it is if that is a terminal.
    pub(crate) fn new(format: Format) -> Self {
        let paint = if wants_colour(&io::stdout()) { Paint::Colour } else { Paint::Plain };
        let size = rustix::termios::tcgetwinsize(io::stdout()).ok();
        // A serial console may say 0: it does not know.
        let columns = size.map(|size| usize::from(size.ws_col)).filter(|columns| *columns > 0);
        Self { format, screen: Screen { paint, columns } }
    }

    /// Whether the standard output gets colour.
    pub(crate) const fn paint(self) -> Paint {
        self.screen.paint
    }

    /// Whether people read it.
    pub(crate) fn is_text(self) -> bool {
        self.format == Format::Text
    }

    /// Whether [`Self::progress`] shows anything.
    pub(crate) fn shows_progress(self) -> bool {
        self.is_text() && io::stderr().is_terminal()
    }

    /// Shows on a terminal what is going on, in place of what was shown before; nothing takes that away. Anywhere else this
    /// says nothing.
    pub(crate) fn progress(self, text: &str) {
        let mut stderr = io::stderr().lock();
        if self.shows_progress() {
            let columns = self.screen.columns.unwrap_or(80).saturating_sub(1);
            let line: String =
                one_line(text).chars().take(if text.is_empty() { 0 } else { columns }).collect();
            // Back to the line's begin, and clear it.
            let _ = write!(stderr, "\r\x1b[K{line}");
            let _ = stderr.flush();
        }
    }

    /// Prints a step of a long task. With JSON it goes to the standard error, and only if that is a terminal. A closed
    /// output is ignored, so that it cannot stop the task half way.
    pub(crate) fn narrate(self, render: impl FnOnce(Screen) -> String) {
        let text = || escape::painted(&render(self.screen), self.screen.paint);
        if self.is_text() {
            let _ = self.raw(text().as_bytes());
        } else if io::stderr().is_terminal() {
            let _ = io::stderr().write_all(text().as_bytes());
        }
    }

    /// Prints a warning on the standard error, in any format.
    pub(crate) fn warn(self, text: &str) {
        let _ = writeln!(io::stderr(), "ringbeat: {}", printable(text));
    }

    /// Asks whoever sits at the terminal, and hands back their line; none where there is no terminal.
    pub(crate) fn ask(self, question: &str) -> Result<Option<String>, Failure> {
        if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
            return Ok(None);
        }
        write!(io::stderr(), "{}", printable_lines(question))?;
        let mut line = String::new();
        io::stdin().read_line(&mut line)?;
        Ok(Some(line.trim().to_owned()))
    }

    /// Shows a plan, and asks whether to go on unless that `is_confirmed` already.
    pub(crate) fn confirm(self, plan: &str, is_confirmed: bool) -> Result<(), Failure> {
        if is_confirmed {
            self.narrate(|_| format!("{plan}\n"));
            return Ok(());
        }
        match self.ask(&format!("{plan}Continue? [y/N] "))? {
            Some(answer) if ["y", "yes"].contains(&answer.to_ascii_lowercase().as_str()) => return Ok(()),
            Some(_) => {}
            None => self.narrate(|_| plan.to_owned()),
        }
        Err(Failure::Wish {
            what: "not confirmed; nothing was changed".to_owned(),
            help: "--yes skips the question".to_owned(),
        })
    }

    /// Prints one value: a document for machines, the rendered text for people.
    pub(crate) fn value<T: Serialize + ?Sized>(
        self,
        value: &T,
        render: impl FnOnce(&T, Screen) -> String,
    ) -> Result<(), Failure> {
        let document = match self.format {
            Format::Json => json_line(serde_json::to_string_pretty(value))?,
            Format::Text => escape::rendered(value, self.screen, render),
        };
        self.raw(document.as_bytes())
    }

    /// Prints one value of a stream, on one line.
    pub(crate) fn line<T: Serialize + ?Sized>(
        self,
        value: &T,
        render: impl FnOnce(&T, Screen) -> String,
    ) -> Result<(), Failure> {
        let line = match self.format {
            Format::Json => json_line(serde_json::to_string(value))?,
            Format::Text => escape::rendered(value, self.screen, render),
        };
        self.raw(line.as_bytes())
    }

    /// Prints a value whose text form is a TOML file.
    pub(crate) fn toml<T: Serialize>(self, value: &T, text: impl FnOnce() -> String) -> Result<(), Failure> {
        match self.format {
            Format::Json => self.value(value, |_, _| String::new()),
            Format::Text => self.raw(escape::toml_text(&text(), io::stdout().is_terminal()).as_bytes()),
        }
    }

    /// Prints bytes that have one form only.
    pub(crate) fn raw(self, bytes: &[u8]) -> Result<(), Failure> {
        let mut stdout = io::stdout().lock();
        stdout.write_all(bytes)?;
        Ok(stdout.flush()?)
    }
}

/// Closes the file that standard output is redirected to for other users, before a secret goes there. Another user's file stays as it is.
pub(crate) fn make_private() {
    if let Ok(stat) = rustix::fs::fstat(io::stdout())
        && rustix::fs::FileType::from_raw_mode(stat.st_mode).is_file()
    {
        let _ = rustix::fs::fchmod(io::stdout(), rustix::fs::Mode::from_raw_mode(stat.st_mode & 0o700));
    }
}

/// serde_json escapes C0 only. The other control characters can stand only in strings, where `\uXXXX` means the same.
fn json_line(json: serde_json::Result<String>) -> io::Result<String> {
    Ok(format!("{}\n", printable_lines(&json?)))
}

/// Prints clap's help, version or usage error. A usage error quotes the arguments.
pub(crate) fn report_usage(error: &clap::Error) {
    let has_controls =
        std::env::args_os().any(|argument| argument.to_string_lossy().chars().any(is_unprintable));
    let _ = if error.use_stderr() && has_controls {
        io::stderr().write_all(printable_lines(&error.render().to_string()).as_bytes())
    } else {
        error.print()
    };
}

/// Tells of a failure: in JSON where the answer would have been, else in words on the standard error.
pub(crate) fn report(failure: &Failure, format: Format) {
    if matches!(failure, Failure::ReaderGone) {
        return;
    }
    // There is nobody left to tell that this cannot be written.
    let _ = match format {
        Format::Json => {
            let document = serde_json::json!({ "error": failure.report() });
            writeln!(io::stdout(), "{}", printable(&document.to_string()))
        }
        Format::Text => io::stderr().write_all(in_words(failure).as_bytes()),
    };
}

fn in_words(failure: &Failure) -> String {
    if let Failure::Config(error) = failure {
        let render = |theme| {
            let (handler, mut text) =
                (GraphicalReportHandler::new_themed(theme).with_width(DIAGNOSTIC_WIDTH), String::new());
            handler.render_report(&mut text, error.as_ref()).ok().map(|()| text)
        };
        if let Some(plain) = render(GraphicalTheme::unicode_nocolor()) {
            let escaped = printable_lines(&plain);
            let has_colour = escaped == plain && wants_colour(&io::stderr());
            return has_colour
                .then(|| render(GraphicalTheme::unicode()))
                .flatten()
                .unwrap_or_else(|| escaped.into_owned());
        }
    }
    let mut text = format!("ringbeat: {}\n", printable_lines(&failure.message()));
    if let Some(help) = failure.help() {
        text.push_str(&format!("  help: {}\n", printable_lines(&help)));
    }
    text
}

fn wants_colour(stream: &impl IsTerminal) -> bool {
    // https://no-color.org: set and not empty.
    stream.is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}
