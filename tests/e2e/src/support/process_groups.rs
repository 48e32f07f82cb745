//! Clients of a process group, and the ring below them.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use ringbeat_client::{Client, Event, Member, Reason};
use ringbeat_control::RingState;
use ringbeat_lab::{Lab, LabSpec, Node};

use super::expect::{all_up, status, wait};
use crate::Ctx;

pub(crate) const NODES: [&str; 3] = ["n1", "n2", "n3"];
pub(crate) const GROUP: &[u8] = b"test";
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

pub(crate) fn lab(ctx: &Ctx) -> Result<Lab> {
    of(ctx, LabSpec { ..ctx.spec() })
}

pub(crate) fn of(ctx: &Ctx, spec: LabSpec) -> Result<Lab> {
    let lab = ctx.running(spec)?;
    all_up(&lab)?;
    turns(&lab, &NODES)?;
    Ok(lab)
}

/// Waits until the ring of just these turns.
pub(crate) fn turns(lab: &Lab, names: &[&str]) -> Result<()> {
    for name in names {
        wait(&format!("the ring of {name} turns with {names:?}"), || {
            let status = status(&lab.node(name)?)?;
            let view = status.view.map(|view| (view.epoch, view.members)).unwrap_or_default();
            Ok(status.ring.state == RingState::Operational && view.0 == status.ring.epoch && view.1 == names)
        })?;
    }
    Ok(())
}

pub(crate) fn joined(node: &Node<'_>) -> Result<Client> {
    let mut client = Client::connect(&node.groups()?)?;
    client.join(GROUP)?;
    Ok(client)
}

/// The next event that fits; what comes before it is passed over.
pub(crate) fn next<T>(client: &mut Client, what: &str, fits: impl Fn(&Event) -> Option<T>) -> Result<T> {
    let end = Instant::now() + PATIENCE;
    loop {
        let event = client.next(Some(end.saturating_duration_since(Instant::now())))?;
        let event = event.with_context(|| format!("{what} does not come"))?;
        if let Some(fitting) = fits(&event) {
            return Ok(fitting);
        }
    }
}

/// Waits until the group has so many members.
pub(crate) fn members(client: &mut Client, count: usize) -> Result<Vec<Member>> {
    next(client, &format!("a group of {count}"), |event| match event {
        Event::Configuration { members, .. } if members.len() == count => Some(members.clone()),
        _ => None,
    })
}

pub(crate) fn message(client: &mut Client) -> Result<(Member, Vec<u8>)> {
    next(client, "a message", |event| match event {
        Event::Message { from, bytes, .. } => Some((*from, bytes.to_vec())),
        _ => None,
    })
}

/// Why a member went.
pub(crate) fn left(client: &mut Client, member: Member) -> Result<Reason> {
    next(client, &format!("the leave of {member}"), |event| match event {
        Event::Configuration { left, .. } => {
            left.iter().find(|(gone, _)| *gone == member).map(|(_, reason)| *reason)
        }
        _ => None,
    })
}
