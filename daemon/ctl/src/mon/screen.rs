//! `ringbeat mon` on a terminal with a keyboard: the whole page, which scrolls.

use std::path::PathBuf;
use std::thread;

use ratatui::crossterm::event::KeyCode;
use ringbeat_control::{Client, ClientError};

use super::RECONNECT;
use super::addresses::AddressLabels;
use super::page::Page;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::terminal::{self, Feed, FullScreen, Pager, Row};

#[derive(Default)]
struct MonScreen {
    page: Vec<Row>,
    pager: Pager,
}

impl FullScreen for MonScreen {
    type News = Page;

    fn rows(&mut self, width: usize, height: usize) -> Vec<Row> {
        // The verdict stays in view.
        let Some((verdict, rest)) = self.page.split_first().filter(|_| height > 1) else { return Vec::new() };
        let mut rows: Vec<Row> = verdict.wrapped(width);
        rows.truncate(height / 2);
        rows.extend(self.pager.rows(rest, "q quit", width, height - rows.len()));
        rows
    }

    fn take(&mut self, page: Page) {
        self.page = page.rows();
    }

    fn press(&mut self, key: KeyCode) -> bool {
        self.pager.press(key);
        !matches!(key, KeyCode::Char('q') | KeyCode::Esc)
    }
}

pub(super) fn run(cluster: &Cluster<'_>) -> Result<(), Failure> {
    let (config, socket, output): (PathBuf, PathBuf, _) =
        (cluster.config.into(), cluster.socket.into(), cluster.output);
    Ok(terminal::run(|feed: Feed<Page>| {
        feed.spawn(move |feed| follow(&Cluster { config: &config, socket: &socket, output }, &feed))?;
        Ok(MonScreen::default())
    })?)
}

/// Ends when the screen is closed.
fn follow(cluster: &Cluster<'_>, feed: &Feed<Page>) -> Option<()> {
    let mut labels = AddressLabels::default();
    loop {
        let mut last_error = ClientError::Closed;
        match Client::connect(cluster.socket) {
            Ok(client) => {
                for snapshot in client.follow_snapshots() {
                    match snapshot {
                        Ok(snapshot) => feed.send(Page::of(&labels.add(cluster, &snapshot), None))?,
                        Err(error) => last_error = error,
                    }
                }
            }
            Err(error) => last_error = error,
        }
        feed.send(Page::unknown(&last_error.into()).reconnecting())?;
        thread::sleep(RECONNECT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::assert_golden;
    use crate::terminal::capture;
    use crate::top::samples;

    #[test]
    fn golden_and_every_resource_can_be_reached() {
        let snapshot = samples::cluster(3, 22);
        let mut screen = MonScreen::default();
        screen.take(Page::of(&snapshot, None));
        let first = capture(&mut screen, 80, 24);
        assert!(screen.press(KeyCode::End));
        let last = capture(&mut screen, 80, 24);
        assert!(
            snapshot
                .failover
                .resources
                .iter()
                .all(|resource| (first.clone() + &last).contains(&resource.name))
        );
        assert_golden("mon.txt", &format!("{first}\n{last}"));
        assert!(!screen.press(KeyCode::Char('q')));
        for height in 0..3 {
            capture(&mut screen, 0, height);
        }
    }
}
