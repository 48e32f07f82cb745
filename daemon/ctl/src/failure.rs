//! What can go wrong, and which exit code it has.

use std::error::Error;
use std::io;
use std::time::Duration;

use ringbeat_admin::error::{EditError, fault_list};
use ringbeat_admin::view::ViewError;
use ringbeat_client::Error as Cpg;
use ringbeat_config::{ConfigError, KeyError};
use ringbeat_control::{ClientError, ErrorReply, FailoverPhase, code};
use ringbeat_import::ImportError;
use serde::Serialize;
use thiserror::Error;

use crate::desired::{STORED, invalid};
use crate::exit::Exit;
use crate::setup::SetupError;

/// Why the command did not do what was asked for.
#[derive(Debug, Error)]
pub(crate) enum Failure {
    /// The daemon did not answer, or said no.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// One of two nodes, alone, would have to change what both have.
    #[error("the daemon refused the request: {reply}")]
    Alone {
        /// What it says.
        reply: ErrorReply,
        /// The other one.
        away: String,
    },
    /// The daemon went away while its events were followed.
    #[error("the daemon closed the event stream")]
    StreamEnded,
    /// The daemon's process groups.
    #[error(transparent)]
    Cpg(#[from] ringbeat_client::Error),
    /// A message that was sent to a group.
    #[error("the message was not delivered within {} s", .0.as_secs())]
    NotBack(Duration),
    /// The configuration is refused.
    #[error(transparent)]
    Config(Box<ConfigError>),
    /// A file of another cluster engine is refused.
    #[error(transparent)]
    Import(#[from] ImportError),
    /// No key was made.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// `cluster setup` failed.
    #[error(transparent)]
    Setup(#[from] SetupError),
    /// A link that is not in the daemon's configuration.
    #[error("there is no link {name}")]
    NoSuchLink {
        /// The one that was asked for.
        name: String,
        /// Those that there are.
        known: Vec<String>,
    },
    /// A node that is not in the daemon's configuration.
    #[error("there is no node {name}")]
    NoSuchNode {
        /// The one that was asked for.
        name: String,
        /// Those that there are.
        known: Vec<String>,
    },
    /// A desired state that cannot be.
    #[error("{file}: {}", fault_list(faults))]
    Desired {
        /// Where it was read.
        file: String,
        /// All that is wrong.
        faults: Vec<String>,
    },
    /// A desired state that cannot work on the nodes.
    #[error("the configuration failed validation on the nodes:\n  {}", fault_list(errors))]
    Unfit {
        /// Why not, and where.
        errors: Vec<String>,
    },
    /// A resource that the desired state does not have.
    #[error("there is no resource {name}")]
    NoSuchResource {
        /// The one that was asked for.
        name: String,
        /// One that may have been meant.
        nearest: Option<String>,
    },
    /// What runs is wanted, and the members have still to say it.
    #[error("the resource status is not known yet (cluster state: {standing})")]
    NotKnownYet {
        /// As the daemon says it.
        standing: FailoverPhase,
    },
    /// What is asked for makes no sense as things are, or was not confirmed.
    #[error("{what}")]
    Wish {
        /// Why not.
        what: String,
        /// What to do about it.
        help: String,
    },
    /// Whoever read what is printed has gone, and that is their right.
    #[error("standard output was closed")]
    ReaderGone,
    /// It cannot be printed.
    #[error("cannot write to standard output")]
    Output(#[source] io::Error),
}

/// A failure as `-o json` prints it, under `error`. What is not known is null.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct FailureReport {
    pub(crate) code: String,
    pub(crate) message: String,
    pub(crate) file: Option<String>,
    pub(crate) line: Option<usize>,
    pub(crate) column: Option<usize>,
    pub(crate) help: Option<String>,
}

impl Failure {
    /// A name that no resource, group or clone has; `known` are those that they have.
    pub(crate) fn no_such_resource<'k>(name: &str, known: impl IntoIterator<Item = &'k String>) -> Self {
        EditError::no_such_resource(name, known).into()
    }

    pub(crate) fn exit(&self) -> Exit {
        match self {
            Self::Client(error) if error.is_unreachable() => Exit::Unreachable,
            Self::Client(ClientError::Refused(reply)) if reply.code == code::INVALID_CONFIG => {
                Exit::BadConfig
            }
            Self::StreamEnded | Self::Cpg(Cpg::Connect { .. } | Cpg::HungUp(_)) => Exit::Unreachable,
            Self::Cpg(_) | Self::NotBack(_) => Exit::Error,
            Self::Config(_) | Self::Import(_) | Self::Desired { .. } | Self::Unfit { .. } => Exit::BadConfig,
            Self::ReaderGone => Exit::Fine,
            Self::Setup(error) => error.exit(),
            Self::Client(_)
            | Self::Alone { .. }
            | Self::Key(_)
            | Self::NoSuchLink { .. }
            | Self::NoSuchNode { .. }
            | Self::NoSuchResource { .. }
            | Self::NotKnownYet { .. }
            | Self::Wish { .. }
            | Self::Output(_) => Exit::Error,
        }
    }

    pub(crate) fn report(&self) -> FailureReport {
        let place = match self {
            Self::Config(error) => error.place(),
            _ => None,
        };
        let (line, column) = place.map(|place| place.line_and_column()).unzip();
        let imported = if let Self::Import(error) = self { Some(&error.at) } else { None };
        FailureReport {
            code: self.code().to_owned(),
            message: self.message(),
            file: place.map(|place| place.file()).or(imported.map(|at| &*at.file)).map(str::to_owned),
            line: line.or(imported.and_then(|at| at.line)),
            column,
            help: self.help(),
        }
    }

    /// The error and its causes, in one sentence.
    pub(crate) fn message(&self) -> String {
        let mut message = self.to_string();
        let mut cause = self.source();
        while let Some(error) = cause {
            message.push_str(": ");
            message.push_str(&error.to_string());
            cause = error.source();
        }
        message
    }

    /// What to do about it.
    pub(crate) fn help(&self) -> Option<String> {
        match self {
            Self::Client(ClientError::Denied { .. }) => {
                Some("run this as root, or join the group ringbeat for read-only access".to_owned())
            }
            Self::Client(ClientError::NoSocket { path }) if crate::node_config::needs_setup(path) => {
                Some("this node has no cluster yet: run `ringbeat cluster setup NAME NODE...`".to_owned())
            }
            Self::Client(error) => error.hint().map(str::to_owned),
            Self::Alone { away, .. } => Some(format!(
                "{away} is unreachable, and may have changed the configuration too. Start it, or \
                 make sure that it is off and run `ringbeat fence {away} --reason WHY --confirm`"
            )),
            Self::StreamEnded => Some("it may have exited: see `journalctl -u ringbeatd`".to_owned()),
            Self::Cpg(Cpg::Connect { .. }) => {
                Some("is ringbeatd running? see `systemctl status ringbeatd`".to_owned())
            }
            Self::NotBack(_) => Some("check that the ring is operational with `ringbeat status`".to_owned()),
            Self::Cpg(_) => None,
            Self::Config(error) => Some(error.help()),
            Self::Import(error) => Some(error.help.clone()),
            Self::Key(error) => Some(error.help()),
            Self::Setup(error) => Some(error.help.clone()),
            Self::NoSuchLink { known, .. } => Some(format!("the links are: {}", known.join(", "))),
            Self::NoSuchNode { known, .. } => Some(format!("the nodes are: {}", known.join(", "))),
            Self::NoSuchResource { nearest: Some(nearest), .. } => Some(format!("did you mean {nearest}?")),
            Self::NoSuchResource { .. } => Some("`ringbeat resources` lists all resources".to_owned()),
            Self::NotKnownYet { standing } if *standing == FailoverPhase::Witness => {
                Some("this node is a witness: run the command on a node that runs resources".to_owned())
            }
            Self::NotKnownYet { .. } => {
                Some("try again in a moment; `ringbeat status` shows the state of the ring".to_owned())
            }
            Self::Wish { help, .. } => Some(help.clone()),
            Self::Unfit { .. } => {
                Some("nothing was changed; fix the errors, or add --force to apply it anyway".to_owned())
            }
            Self::Desired { .. } | Self::ReaderGone | Self::Output(_) => None,
        }
    }

    fn code(&self) -> &str {
        match self {
            Self::Client(error) => error.code(),
            Self::Alone { reply, .. } => &reply.code,
            Self::StreamEnded => "client.stream_ended",
            Self::Cpg(Cpg::Connect { .. }) => "cpg.unreachable",
            Self::Cpg(Cpg::HungUp(_)) => "cpg.hung_up",
            Self::Cpg(_) => "cpg.failed",
            Self::NotBack(_) => "cpg.not_back",
            Self::Config(error) => error.code(),
            Self::Import(error) => error.code,
            Self::Key(error) => error.code(),
            Self::Setup(error) => error.code(),
            Self::NoSuchLink { .. } => "link.unknown",
            Self::NoSuchNode { .. } => "node.unknown",
            Self::NoSuchResource { .. } => "resource.unknown",
            Self::Desired { .. } => "state.refused",
            Self::Unfit { .. } => "state.unfit",
            Self::NotKnownYet { .. } => "state.not_known_yet",
            Self::Wish { .. } => "wish.refused",
            Self::ReaderGone => "output.reader_gone",
            Self::Output(_) => "output.failed",
        }
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::Config(Box::new(error))
    }
}

impl From<EditError> for Failure {
    fn from(error: EditError) -> Self {
        match error {
            EditError::NoSuchResource { name, nearest } => Self::NoSuchResource { name, nearest },
            EditError::Refused { what, help } => Self::Wish { what, help },
        }
    }
}

impl From<ViewError> for Failure {
    fn from(error: ViewError) -> Self {
        match error {
            ViewError::Unreadable(error) => invalid(STORED)(error),
            ViewError::StatusUnknown { phase } => Self::NotKnownYet { standing: phase },
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::ReaderGone,
            _ => Self::Output(error),
        }
    }
}
