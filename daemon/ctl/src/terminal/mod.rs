//! Runs a full screen, for `top` and `mon`: keys, signals and news go in, rows come out. The terminal is restored however it ends.

mod row;

use std::io::{self, IsTerminal as _};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyModifiers};
use ratatui::text::Text;
use signal_hook::consts::{SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP};
use signal_hook::iterator::Signals;
use signal_hook::low_level::{emulate_default_handler, raise};

pub(crate) use self::row::{Abilities, Emphasis, Row};

/// The least time between two frames, so that a burst of events costs few.
const FRAME: Duration = Duration::from_millis(30);
const QUEUE_MAX: usize = 1024;

/// The state behind a screen.
pub(crate) trait FullScreen {
    /// What other threads tell it.
    type News: Send + 'static;

    /// At most `height` rows. What is wider than `width` is cut.
    fn rows(&mut self, width: usize, height: usize) -> Vec<Row>;
    fn take(&mut self, news: Self::News);
    /// Returns false to quit.
    fn press(&mut self, key: KeyCode) -> bool;
}

enum Input<N> {
    News(N),
    Terminal(io::Result<Event>),
    Signal(i32),
}

/// The way from other threads to a screen.
pub(crate) struct Feed<N>(SyncSender<Input<N>>);

impl<N> Clone for Feed<N> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<N: Send + 'static> Feed<N> {
    /// None once the screen is closed.
    pub(crate) fn send(&self, news: N) -> Option<()> {
        self.0.send(Input::News(news)).ok()
    }

    /// Runs `work` on a thread of its own.
    pub(crate) fn spawn(&self, work: impl FnOnce(Self) -> Option<()> + Send + 'static) -> io::Result<()> {
        let feed: Self = self.clone();
        thread::Builder::new().spawn(move || work(feed)).map(drop)
    }
}

/// Whether someone sits at a terminal that can move its cursor.
pub(crate) fn is_interactive() -> bool {
    io::stdout().is_terminal()
        && io::stdin().is_terminal()
        && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
}

/// The lines that a key scrolls by, where a page has so many.
pub(crate) fn scrolled_lines(key: KeyCode, page: usize) -> Option<isize> {
    Some(match key {
        KeyCode::Up | KeyCode::Char('k') => -1,
        KeyCode::Down | KeyCode::Char('j') => 1,
        KeyCode::PageUp | KeyCode::Char('b') => -page.max(1).cast_signed(),
        KeyCode::PageDown | KeyCode::Char(' ') => page.max(1).cast_signed(),
        KeyCode::Home | KeyCode::Char('g') => isize::MIN,
        KeyCode::End | KeyCode::Char('G') => isize::MAX,
        _ => return None,
    })
}

/// Wrapped text that scrolls above a line with its position and `keys`.
#[derive(Debug, Default)]
pub(crate) struct Pager {
    offset: usize,
    page: usize,
}

impl Pager {
    pub(crate) fn rows(&mut self, text: &[Row], keys: &str, width: usize, height: usize) -> Vec<Row> {
        let all: Vec<Row> = text.iter().flat_map(|row| row.wrapped(width)).collect();
        self.window(all.iter(), keys, height)
    }

    /// The same for text that is wrapped already.
    pub(crate) fn window<'a>(
        &mut self,
        all: impl Iterator<Item = &'a Row> + Clone,
        keys: &str,
        height: usize,
    ) -> Vec<Row> {
        let total: usize = all.clone().count();
        self.page = height.saturating_sub(1);
        self.offset = self.offset.min(total.saturating_sub(self.page));
        let mut rows: Vec<Row> = all.skip(self.offset).take(self.page).cloned().collect();
        let position: String = format!(
            "   lines {}-{} of {total}: Up/Down/PgUp/PgDn scroll",
            self.offset + 1,
            self.offset + rows.len()
        );
        rows.resize(self.page, Row::default());
        rows.push(
            Row::of(keys).plain(if total > self.page { &position } else { "" }).emphasised(Emphasis::Reverse),
        );
        rows
    }

    /// Returns whether the key scrolls.
    pub(crate) fn press(&mut self, key: KeyCode) -> bool {
        let lines: Option<isize> = scrolled_lines(key, self.page);
        self.offset = self.offset.saturating_add_signed(lines.unwrap_or(0));
        lines.is_some()
    }
}

/// Runs until the screen quits, or a signal comes. `open` starts the screen's threads.
pub(crate) fn run<S: FullScreen>(open: impl FnOnce(Feed<S::News>) -> io::Result<S>) -> io::Result<()> {
    let (sender, inputs) = sync_channel(QUEUE_MAX);
    let feed: Feed<S::News> = Feed(sender);
    let mut signals = Signals::new([SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGCONT])?;
    feed.spawn(move |feed| signals.forever().try_for_each(|signal| feed.0.send(Input::Signal(signal)).ok()))?;
    let screen: S = open(feed.clone())?;
    // This also installs a panic hook that restores the terminal.
    let ended = ratatui::try_init().and_then(|mut terminal| {
        feed.spawn(|feed| {
            std::iter::repeat_with(event::read).try_for_each(|read| feed.0.send(Input::Terminal(read)).ok())
        })?;
        // A terminal without a second screen still shows the shell's lines.
        terminal.resize(terminal.size()?.into())?;
        show(&mut terminal, screen, &inputs)
    });
    // After a hangup there is no terminal to restore.
    _ = ratatui::try_restore();
    // The shell expects a program to die of the signal that it got.
    ended?.map_or(Ok(()), emulate_default_handler)
}

/// Returns the signal that ended it, if one did.
fn show<S: FullScreen>(
    terminal: &mut DefaultTerminal,
    mut screen: S,
    inputs: &Receiver<Input<S::News>>,
) -> io::Result<Option<i32>> {
    let abilities: Abilities = Abilities::detect();
    loop {
        terminal.draw(|frame| {
            let rows: Vec<Row> = screen.rows(frame.area().width.into(), frame.area().height.into());
            frame.render_widget(
                rows.into_iter().map(|row| row.line(abilities)).collect::<Text<'_>>(),
                frame.area(),
            );
        })?;
        thread::sleep(FRAME);
        for input in inputs.recv().into_iter().chain(inputs.try_iter().take(QUEUE_MAX)) {
            match input {
                Input::News(news) => screen.take(news),
                Input::Signal(SIGTSTP) => {
                    terminal.show_cursor()?;
                    ratatui::try_restore()?;
                    emulate_default_handler(SIGTSTP)?;
                    *terminal = ratatui::try_init()?;
                }
                // After SIGSTOP the shell may have written over the screen.
                Input::Signal(SIGCONT) => terminal.resize(terminal.size()?.into())?,
                Input::Signal(signal) => return Ok(Some(signal)),
                Input::Terminal(event) => {
                    let Event::Key(key) = event? else { continue };
                    // In raw mode the terminal sends Ctrl-C and Ctrl-Z as keys.
                    match (key.modifiers.contains(KeyModifiers::CONTROL), key.code) {
                        (true, KeyCode::Char('c')) => return Ok(None),
                        (true, KeyCode::Char('z')) => raise(SIGTSTP)?,
                        (true, KeyCode::Char('l')) => terminal.resize(terminal.size()?.into())?,
                        (true, KeyCode::Char('h')) => _ = screen.press(KeyCode::Backspace),
                        (false, code) if !screen.press(code) => return Ok(None),
                        _ => {}
                    }
                }
            }
        }
    }
}

/// A screen as an ASCII terminal without colour shows it.
#[cfg(test)]
pub(crate) fn capture(screen: &mut impl FullScreen, width: usize, height: usize) -> String {
    let rows: Vec<Row> = screen.rows(width, height);
    assert!(rows.len() <= height);
    let line = |row: Row| row.line(Abilities { has_colour: false, has_unicode: false }).to_string();
    rows.into_iter()
        .map(|row| line(row).chars().take(width).collect::<String>().trim_end().to_owned() + "\n")
        .collect()
}
