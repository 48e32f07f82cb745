//! `ringbeat top`: all nodes, links, resources and events on a full screen.
//!
//! `feeds` asks the daemon, `model` keeps the answers and `keys` changes them; `draw` lays out the panes, each of which has a module.

mod draw;
mod feeds;
mod keys;
mod lists;
mod margins;
mod matrix;
mod model;
#[cfg(test)]
pub(crate) mod samples;
#[cfg(test)]
mod tests;

use ratatui::crossterm::event::KeyCode;
use ringbeat_control::admin::{AdminAction, Operation, OperationReport};
use ringbeat_control::{ClientError, ClusterSnapshot, code};

use self::feeds::Feeds;
use self::model::{News, TopModel};
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::terminal::{self, Abilities, FullScreen, Row};

struct TopScreen {
    model: TopModel,
    /// None in tests.
    feeds: Option<Feeds>,
}

impl FullScreen for TopScreen {
    type News = News;

    fn rows(&mut self, width: usize, height: usize) -> Vec<Row> {
        let rows: Vec<Row> = draw::rows(&mut self.model, width, height);
        if let Some(feeds) = &mut self.feeds {
            feeds.want_history(self.model.history_request());
            if let Some(job) = self.model.job.take() {
                feeds.run(job);
            }
        }
        rows
    }

    fn take(&mut self, news: News) {
        self.model.take(news);
    }

    fn press(&mut self, key: KeyCode) -> bool {
        keys::press(&mut self.model, key)
    }
}

/// Runs until `q` or a signal.
pub(crate) fn run(cluster: &Cluster<'_>) -> Result<Exit, Failure> {
    if !cluster.output.is_text() || !terminal::is_interactive() {
        return Err(Failure::Wish {
            what: "`top` needs a terminal and has no JSON output".to_owned(),
            help: "use `ringbeat mon` or `ringbeat metrics` in a script".to_owned(),
        });
    }
    let snapshot: ClusterSnapshot = cluster.client()?.snapshot()?;
    // A check changes nothing, and is refused to those who may only read.
    let check =
        cluster.client()?.admin::<OperationReport>(&AdminAction::Check { operation: Operation::AbortDrill });
    let may_change: bool = !matches!(check, Err(ClientError::Refused(reply)) if reply.code == code::DENIED);
    let model = TopModel::new(snapshot, may_change, Abilities::detect().has_unicode);
    terminal::run(|feed| Ok(TopScreen { model, feeds: Some(Feeds::start(cluster, feed)?) }))?;
    Ok(Exit::Fine)
}
