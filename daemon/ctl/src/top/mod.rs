//! `ringbeat top`: live heartbeat timing, resources and events on a full screen.

mod draw;
mod model;

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyModifiers};
use ringbeat_control::{Client, ClientError, ClusterSnapshot, EventRecord};
use signal_hook::consts::{SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP};
use signal_hook::iterator::Signals;
use signal_hook::low_level::{emulate_default_handler, raise};

use self::model::{EVENTS_KEPT, TopModel};
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::mon::RECONNECT;

/// The daemon renews its snapshot once a second, so this gets each one.
const POLL: Duration = Duration::from_millis(500);
/// The least time between two frames, so that a burst of events costs few.
const FRAME: Duration = Duration::from_millis(30);
const QUEUE_MAX: usize = 1024;
/// Lines that Page Up and Page Down scroll.
const PAGE: isize = 10;

enum Input {
    Snapshot(Box<ClusterSnapshot>),
    Disconnected(ClientError),
    /// The event stream starts again, with the events that the daemon has kept.
    EventsReset,
    Event(Box<EventRecord>),
    Terminal(io::Result<Event>),
    Signal(i32),
}

/// Runs until `q` or a signal.
pub(crate) fn run(cluster: &Cluster<'_>) -> Result<Exit, Failure> {
    if !cluster.output.is_text() || !io::stdout().is_terminal() || !io::stdin().is_terminal() {
        return Err(Failure::Wish {
            what: "`top` needs a terminal and has no JSON output".to_owned(),
            help: "use `ringbeat mon` or `ringbeat metrics` in a script".to_owned(),
        });
    }
    let model = TopModel::new(cluster.client()?.snapshot()?);
    let (sender, inputs) = sync_channel(QUEUE_MAX);
    let mut signals = Signals::new([SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGCONT])?;
    let spawn = |work: Box<dyn FnOnce(SyncSender<Input>) -> Option<()> + Send>| {
        let sender = sender.clone();
        thread::Builder::new().spawn(move || work(sender)).map(drop)
    };
    let (socket, events_socket): (PathBuf, PathBuf) = (cluster.socket.into(), cluster.socket.into());
    spawn(Box::new(move |to| signals.forever().try_for_each(|signal| to.send(Input::Signal(signal)).ok())))?;
    spawn(Box::new(move |to| poll_snapshots(&socket, &to)))?;
    spawn(Box::new(move |to| follow_events(&events_socket, &to)))?;
    // This also installs a panic hook that restores the terminal.
    let ended = ratatui::try_init().and_then(|mut terminal| {
        spawn(Box::new(|to| {
            std::iter::repeat_with(event::read).try_for_each(|it| to.send(Input::Terminal(it)).ok())
        }))?;
        show(&mut terminal, model, &inputs)
    });
    // After a hangup there is no terminal to restore.
    let _ = ratatui::try_restore();
    if let Some(signal) = ended? {
        // The shell expects a program to die of the signal that it got.
        emulate_default_handler(signal)?;
    }
    Ok(Exit::Fine)
}

/// Returns the signal that ended it, if one did.
fn show(
    terminal: &mut DefaultTerminal,
    mut model: TopModel,
    inputs: &Receiver<Input>,
) -> io::Result<Option<i32>> {
    loop {
        terminal.draw(|frame| draw::draw(frame, &mut model))?;
        thread::sleep(FRAME);
        for input in inputs.recv().into_iter().chain(inputs.try_iter().take(QUEUE_MAX)) {
            match input {
                Input::Snapshot(snapshot) => model.update(*snapshot),
                Input::Disconnected(error) => model.error = Some(Failure::from(error).message()),
                Input::EventsReset => model.events.clear(),
                Input::Event(event) => model.push_event(*event),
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
                    if let Event::Key(key) = event?
                        && !press(&mut model, key)?
                    {
                        return Ok(None);
                    }
                }
            }
        }
    }
}

/// Returns false to quit.
fn press(model: &mut TopModel, key: KeyEvent) -> io::Result<bool> {
    let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
    match key.code {
        KeyCode::Char('q') | KeyCode::Esc => return Ok(false),
        // In raw mode the terminal sends these as keys.
        KeyCode::Char('c') if is_control => return Ok(false),
        KeyCode::Char('z') if is_control => raise(SIGTSTP)?,
        KeyCode::Tab => model.focus_next(),
        KeyCode::Up | KeyCode::Char('k') => model.scroll(-1),
        KeyCode::Down | KeyCode::Char('j') => model.scroll(1),
        KeyCode::PageUp => model.scroll(-PAGE),
        KeyCode::PageDown => model.scroll(PAGE),
        KeyCode::Home => model.scroll(isize::MIN),
        KeyCode::End => model.scroll(isize::MAX),
        _ => {}
    }
    Ok(true)
}

/// Ends when the screen is closed.
fn poll_snapshots(socket: &Path, to: &SyncSender<Input>) -> Option<()> {
    loop {
        thread::sleep(POLL);
        let snapshot = Client::connect(socket).and_then(|mut client| client.snapshot());
        to.send(snapshot.map_or_else(Input::Disconnected, |it| Input::Snapshot(Box::new(it)))).ok()?;
    }
}

/// Ends when the screen is closed. `poll_snapshots` reports errors.
fn follow_events(socket: &Path, to: &SyncSender<Input>) -> Option<()> {
    loop {
        let events = Client::connect(socket).and_then(|client| client.follow(None, Some(EVENTS_KEPT as u32)));
        for (position, event) in events.into_iter().flatten().flatten().enumerate() {
            if position == 0 {
                to.send(Input::EventsReset).ok()?;
            }
            to.send(Input::Event(Box::new(event))).ok()?;
        }
        thread::sleep(RECONNECT);
    }
}
