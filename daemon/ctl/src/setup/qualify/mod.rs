//! `ringbeat cluster qualify`: checks the cables and NICs of all links on all nodes, and measures the timeout that they support.
//!
//! It uses ssh, because a cluster with crossed cables may have no ring. It changes no setting, and moves no resource.

mod findings;
mod report;
mod timing;

use clap::Args;
use ringbeat_admin::doctor::Health;
use ringbeat_admin::ports::{HostPorts, ProbedPort};
use ringbeat_admin::span::Span;
use ringbeat_config::Config;
use ringbeat_control::LinkReport;

use self::report::QualifyReport;
use self::timing::Measurement;
use super::error::{ErrorKind, SetupError};
use super::lifecycle::{SelectedNodes, refuse_other_cluster};
use super::shell::{NodeShell, on_all};
use super::verify::ask;
use super::wiring::{self, SHORT_PROBE};
use crate::arguments::Arguments;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

#[derive(Debug, Args)]
pub(crate) struct QualifyOptions {
    /// How long to measure, as in 30s or 10m. Twice that if faster profiles are worth a test; each peer gets at least a second.
    #[arg(long, value_name = "TIME", default_value = "10s")]
    duration: Span,
    /// Log in as this user, who needs passwordless sudo [default: as ssh does].
    #[arg(long)]
    user: Option<String>,
}

/// All that is known of one node.
#[derive(Debug, Default)]
struct NodeSurvey {
    name: String,
    links: Vec<LinkReport>,
    host: HostPorts,
    /// What the interfaces of its links hear. The numbers are positions in the list of surveys.
    probed: Vec<ProbedPort>,
    /// None if it has no peer to measure with.
    measured: Option<Measurement>,
}

impl NodeSurvey {
    /// The link that an interface belongs to.
    fn link_of(&self, interface: &str) -> Option<&LinkReport> {
        self.links.iter().find(|link| interfaces(link).any(|name| name == interface))
    }
}

/// Several only in a mesh.
fn interfaces(link: &LinkReport) -> impl Iterator<Item = &str> {
    link.interface.split(',')
}

pub(crate) fn run(output: Output, arguments: &Arguments, options: &QualifyOptions) -> Result<Exit, Failure> {
    refuse_other_cluster(arguments)?;
    let SelectedNodes { names, mut shells, config } = SelectedNodes::all(output, options.user.clone())?;
    let Some(config): Option<Config> = config else { return Ok(Exit::Error) };
    let mut shells: Vec<&mut NodeShell> = shells.iter_mut().collect();
    output.narrate(|_| "Reading the NICs' settings\n".to_owned());
    let mut nodes: Vec<NodeSurvey> = on_all(&mut shells, |position, shell| {
        let host: HostPorts = wiring::list_ports(shell)?.ok_or_else(|| {
            SetupError::new(
                ErrorKind::Node,
                format!("{}: ringbeatd cannot list the ports", names[position]),
                "upgrade the package there",
            )
        })?;
        Ok(NodeSurvey {
            name: names[position].clone(),
            links: ask(shell, "link")?,
            host,
            ..NodeSurvey::default()
        })
    })?;

    output.narrate(|_| "Following the cables\n".to_owned());
    let usable = |node: &NodeSurvey| {
        let names = node
            .links
            .iter()
            .flat_map(interfaces)
            .filter(|name| node.host.port(name).is_some_and(|port| port.is_up));
        names.map(str::to_owned).collect::<Vec<String>>()
    };
    let ports: Vec<Vec<String>> = nodes.iter().map(usable).collect();
    for (node, probed) in nodes.iter_mut().zip(wiring::probe(&mut shells, &ports, SHORT_PROBE)?) {
        node.probed = probed;
    }

    let measured: Vec<Option<Measurement>> =
        timing::measure(output, &mut shells, &nodes, options.duration.0)?;
    // A link may have failed meanwhile, and the round trips have more samples now.
    let links: Vec<Vec<LinkReport>> = on_all(&mut shells, |_, shell| ask(shell, "link"))?;
    for ((node, measured), links) in nodes.iter_mut().zip(measured).zip(links) {
        (node.measured, node.links) = (measured, links);
    }
    let report: QualifyReport = QualifyReport::new(&config, &nodes, options.duration.0);
    output.value(&report, QualifyReport::render)?;
    Ok(if report.findings.iter().any(|finding| finding.health == Health::Bad) {
        Exit::NotAsWanted
    } else {
        Exit::Fine
    })
}
