//! The state behind the screen of `ringbeat top`.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::rc::Rc;

use ringbeat_admin::measure::{NodeHearing, NodeHistory};
use ringbeat_control::{ClusterSnapshot, EventRecord, HistorySpan, LiveReadings, MeasureRequest};

use crate::terminal::{Pager, Row};

pub(super) const EVENTS_KEPT: usize = 500;
/// A snapshot that is so old has no verdict. The requests for the next one can take much longer to fail.
const STALE_SECONDS: u32 = 3;

#[derive(Debug)]
pub(super) struct ClusterNews {
    pub(super) snapshot: ClusterSnapshot,
    /// By resource.
    pub(super) addresses: BTreeMap<String, IpAddr>,
}

pub(super) enum News {
    /// Or why there is none.
    Cluster(Result<Box<ClusterNews>, String>),
    /// The last snapshot still holds.
    Readings(Box<LiveReadings>),
    /// A second has passed.
    Tick,
    /// A stream begins with the events that the daemon has kept.
    Event {
        event: Box<EventRecord>,
        is_first: bool,
    },
    /// By the node that hears.
    Matrix(BTreeMap<String, NodeHearing>),
    History(MeasureRequest, Option<NodeHistory>),
    JobEnded {
        job: Job,
        has_succeeded: bool,
        text: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pane {
    Nodes,
    Links,
    Resources,
    Events,
}

impl Pane {
    pub(super) const ALL: [Self; 4] = [Self::Nodes, Self::Links, Self::Resources, Self::Events];
}

/// What Enter and the actions apply to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Node(String),
    Resource(String),
}

/// A line that can be selected.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// The selection follows it when the lines change their order.
    pub(super) key: String,
    pub(super) subject: Option<Subject>,
    pub(super) row: Row,
    /// It goes first if not all lines fit.
    pub(super) needs_attention: bool,
}

/// What a pane would show if it had the room.
#[derive(Clone, Debug, Default)]
pub(super) struct PaneContent {
    pub(super) title: String,
    pub(super) head: Vec<Row>,
    pub(super) entries: Vec<Rc<Entry>>,
    pub(super) foot: Vec<Row>,
}

/// A pane as it was last drawn.
#[derive(Debug, Default)]
pub(super) struct PaneState {
    pub(super) entries: Vec<Rc<Entry>>,
    /// The key of the selected entry; none for the first.
    pub(super) selected: Option<String>,
    /// The first visible entry, and how many fit.
    pub(super) offset: usize,
    pub(super) room: usize,
}

impl PaneState {
    pub(super) fn position(&self) -> usize {
        self.entries.iter().position(|entry| Some(&entry.key) == self.selected.as_ref()).unwrap_or(0)
    }
}

/// A `ringbeat` command that a key runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Job {
    /// Its verbs and options.
    pub(super) words: Vec<&'static str>,
    pub(super) names: Vec<String>,
    /// It only shows what it would change, and the user is asked afterwards.
    pub(super) is_preview: bool,
}

impl Job {
    pub(super) fn arguments(&self) -> Vec<&str> {
        let options = self.is_preview.then_some("--check").into_iter().chain(["--"]);
        self.words.iter().copied().chain(options).chain(self.names.iter().map(String::as_str)).collect()
    }

    pub(super) fn text(&self) -> String {
        format!("ringbeat {} {}", self.words.join(" "), self.names.join(" "))
    }
}

/// What covers the panes, or takes the keys.
#[derive(Debug, Default)]
pub(super) enum Dialog {
    #[default]
    None,
    Filter,
    Help(Pager),
    /// The name of the node is being typed, or chosen with Tab.
    Move {
        job: Job,
        nodes: Vec<String>,
        typed: String,
    },
    /// `output` has whether it has succeeded.
    Job {
        job: Job,
        output: Option<(bool, String)>,
        pager: Pager,
    },
}

#[derive(Debug)]
pub(super) struct TopModel {
    pub(super) cluster: ClusterNews,
    /// Why `cluster` is no longer updated.
    pub(super) error: Option<String>,
    /// Since its last update.
    age_seconds: u32,
    pub(super) matrix: BTreeMap<String, NodeHearing>,
    /// With its request. It is none if that node has not answered.
    pub(super) history: Option<(MeasureRequest, Option<NodeHistory>)>,
    /// Newest first.
    pub(super) events: VecDeque<EventRecord>,
    /// The two long panes, until their source changes. That of the events is made for a width, or for none during a filter.
    pub(super) resource_pane: Option<PaneContent>,
    pub(super) event_pane: Option<(Option<usize>, PaneContent)>,
    pub(super) focus: Pane,
    pub(super) panes: [PaneState; 4],
    /// Only the pane with the focus is shown.
    pub(super) is_zoomed: bool,
    pub(super) filter: String,
    /// The only link that is shown.
    pub(super) link: Option<u8>,
    pub(super) span: Option<HistorySpan>,
    /// The width of the plots when they were last drawn.
    pub(super) plot_columns: u16,
    pub(super) dialog: Dialog,
    /// Why the last key has done nothing.
    pub(super) hint: Option<&'static str>,
    /// A command that is to be run.
    pub(super) job: Option<Job>,
    pub(super) may_change: bool,
    pub(super) has_unicode: bool,
}

impl TopModel {
    pub(super) fn new(snapshot: ClusterSnapshot, may_change: bool, has_unicode: bool) -> Self {
        let mut panes: [PaneState; 4] = Default::default();
        panes[Pane::Nodes as usize].selected = Some(snapshot.status.node_name.clone());
        Self {
            cluster: ClusterNews { snapshot, addresses: BTreeMap::new() },
            error: None,
            age_seconds: 0,
            matrix: BTreeMap::new(),
            history: None,
            events: VecDeque::new(),
            resource_pane: None,
            event_pane: None,
            focus: Pane::Nodes,
            panes,
            is_zoomed: false,
            filter: String::new(),
            link: None,
            span: None,
            plot_columns: 0,
            dialog: Dialog::None,
            hint: None,
            job: None,
            may_change,
            has_unicode,
        }
    }

    pub(super) fn take(&mut self, news: News) {
        match news {
            News::Cluster(Ok(cluster)) => {
                (self.cluster, self.resource_pane) = (*cluster, None);
                (self.error, self.age_seconds) = (None, 0);
            }
            News::Readings(readings) => {
                readings.apply(&mut self.cluster.snapshot);
                (self.error, self.age_seconds) = (None, 0);
            }
            News::Tick => {
                self.age_seconds = self.age_seconds.saturating_add(1);
                if self.age_seconds >= STALE_SECONDS {
                    self.error.get_or_insert_with(|| "waiting for the daemon".to_owned());
                }
            }
            News::Cluster(Err(error)) => self.error = Some(error),
            News::Event { event, is_first } => {
                self.events.truncate(if is_first { 0 } else { EVENTS_KEPT - 1 });
                self.events.push_front(*event);
                self.event_pane = None;
            }
            News::Matrix(matrix) => self.matrix = matrix,
            News::History(request, history) => self.history = Some((request, history)),
            News::JobEnded { job: ended, has_succeeded, text } => {
                if let Dialog::Job { job, output, .. } = &mut self.dialog
                    && *job == ended
                {
                    *output = Some((has_succeeded, text));
                }
            }
        }
    }

    /// The node whose links are shown: the selected one.
    pub(super) fn listener(&self) -> &str {
        self.panes[Pane::Nodes as usize]
            .selected
            .as_deref()
            .unwrap_or(&self.cluster.snapshot.status.node_name)
    }

    pub(super) fn history_request(&self) -> MeasureRequest {
        let node: Option<String> =
            Some(self.listener().to_owned()).filter(|node| *node != self.cluster.snapshot.status.node_name);
        MeasureRequest::History { node, span: self.span, columns: self.plot_columns }
    }

    /// A link's interface on this node, or else its id.
    pub(super) fn link_name(&self, id: u8) -> String {
        let link = self.cluster.snapshot.links.iter().find(|link| link.id == id && link.interface != "-");
        link.map_or_else(|| format!("link {id}"), |link| link.interface.clone())
    }

    /// All links that any node is on.
    pub(super) fn link_ids(&self) -> Vec<u8> {
        let heard = self.matrix.values().flatten().map(|link| link.link);
        let ids: std::collections::BTreeSet<u8> =
            self.cluster.snapshot.links.iter().map(|link| link.id).chain(heard).collect();
        ids.into_iter().collect()
    }

    pub(super) fn begin(&mut self, job: Job) {
        self.job = Some(job.clone());
        self.dialog = Dialog::Job { job, output: None, pager: Pager::default() };
    }
}
