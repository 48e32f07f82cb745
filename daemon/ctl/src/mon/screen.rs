//! `ringbeat mon` on a terminal with a keyboard: the whole page, which scrolls.

use std::path::PathBuf;
use std::thread;

use ratatui::crossterm::event::KeyCode;
use ringbeat_control::{Client, ClientError, ClusterSnapshot, SnapshotUpdate};

use super::RECONNECT;
use super::addresses::AddressLabels;
use super::page::Page;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::terminal::{self, Feed, FullScreen, Pager, Row};

enum News {
    Page(Page),
    /// The rest of the last page still holds.
    Head(Page),
}

#[derive(Default)]
struct MonScreen {
    head: Vec<Row>,
    body: Vec<Row>,
    /// The body for this width. It can have thousands of lines, and changes far less often than the head.
    wrapped_body: Option<(usize, Vec<Row>)>,
    pager: Pager,
}

impl FullScreen for MonScreen {
    type News = News;

    fn rows(&mut self, width: usize, height: usize) -> Vec<Row> {
        // The verdict stays in view.
        let Some((verdict, rest)) = self.head.split_first().filter(|_| height > 1) else { return Vec::new() };
        let mut rows: Vec<Row> = verdict.wrapped(width);
        rows.truncate(height / 2);
        let wrap = |text: &[Row]| -> Vec<Row> { text.iter().flat_map(|row| row.wrapped(width)).collect() };
        self.wrapped_body.take_if(|(known, _)| *known != width);
        let (_, body) = self.wrapped_body.get_or_insert_with(|| (width, wrap(&self.body)));
        rows.extend(self.pager.window(wrap(rest).iter().chain(&*body), "q quit", height - rows.len()));
        rows
    }

    fn take(&mut self, news: News) {
        match news {
            News::Page(page) => ((self.head, self.body), self.wrapped_body) = (page.rows(), None),
            News::Head(page) => (self.head, _) = page.rows(),
        }
    }

    fn press(&mut self, key: KeyCode) -> bool {
        self.pager.press(key);
        !matches!(key, KeyCode::Char('q') | KeyCode::Esc)
    }
}

pub(super) fn run(cluster: &Cluster<'_>) -> Result<(), Failure> {
    let (config, socket, output): (PathBuf, PathBuf, _) =
        (cluster.config.into(), cluster.socket.into(), cluster.output);
    Ok(terminal::run(|feed: Feed<News>| {
        feed.spawn(move |feed| follow(&Cluster { config: &config, socket: &socket, output }, &feed))?;
        Ok(MonScreen::default())
    })?)
}

/// Ends when the screen is closed.
fn follow(cluster: &Cluster<'_>, feed: &Feed<News>) -> Option<()> {
    let mut labels = AddressLabels::default();
    loop {
        let mut last_error = ClientError::Closed;
        match Client::connect(cluster.socket) {
            Ok(client) => {
                let mut shown: Option<ClusterSnapshot> = None;
                for update in client.follow_updates() {
                    match update {
                        Ok(SnapshotUpdate::Changed(snapshot)) => {
                            let snapshot: &ClusterSnapshot = shown.insert(labels.add(cluster, &snapshot));
                            feed.send(News::Page(Page::of(snapshot, None)))?;
                        }
                        Ok(SnapshotUpdate::Unchanged(readings)) => {
                            let Some(snapshot) = &mut shown else { continue };
                            readings.apply(snapshot);
                            feed.send(News::Head(Page::head(snapshot)))?;
                        }
                        Err(error) => last_error = error,
                    }
                }
            }
            Err(error) => last_error = error,
        }
        feed.send(News::Page(Page::unknown(&last_error.into()).reconnecting()))?;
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
        screen.take(News::Page(Page::of(&snapshot, None)));
        screen.take(News::Head(Page::head(&snapshot)));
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
