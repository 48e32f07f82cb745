//! The same edit of ringbeat.toml on all nodes of a running cluster. This node's file is written first, so that a second run of
//! the command finds the edit there and completes it.

use ringbeat_config::{CONFIG_PATH, Config};

use super::super::error::{ErrorKind, SetupError};
use super::super::reservation;
use super::super::shell::NodeShell;
use super::login::{local_shell, log_in};
use super::member::Member;
use super::options::CommonOptions;
use super::plan::refusal;
use crate::output::Output;

/// All nodes in the order of their ids, and the position of this one. `may_differ` accepts the keys that the command changes.
pub(super) fn survey(
    output: Output,
    common: &CommonOptions,
    may_differ: fn(&str) -> bool,
) -> Result<(Vec<Member>, usize), SetupError> {
    survey_others(output, common, Member::survey_during(local_shell()?, may_differ)?, may_differ)
}

/// The same, where this node has been read already.
pub(super) fn survey_others(
    output: Output,
    common: &CommonOptions,
    own: Member,
    may_differ: fn(&str) -> bool,
) -> Result<(Vec<Member>, usize), SetupError> {
    let others = own.config.nodes().iter().filter(|node| node.id() != own.config.own().id()).map(|node| {
        let shell: NodeShell = log_in(
            output,
            common.user.as_deref(),
            own.config.cluster().name(),
            (node.name(), node.witness()),
        )?;
        let member: Member = Member::survey_during(shell, may_differ)?;
        let names = |config: &Config| {
            config.nodes().iter().map(|node| (node.id(), node.name().to_owned())).collect::<Vec<_>>()
        };
        if member.config.cluster().name() != own.config.cluster().name()
            || names(&member.config) != names(&own.config)
        {
            let message: String =
                format!("{}: the nodes in {CONFIG_PATH} differ from those on {}", member.name, own.name);
            return Err(refusal(message, "make the files agree, and run `ringbeat reload` on the nodes"));
        }
        Ok(member)
    });
    let mut members: Vec<Member> = SetupError::collect(others)?;
    let position: usize = own.config.me();
    members.insert(position, own);
    Ok((members, position))
}

/// A member's edited text with its meaning, if it is valid.
pub(super) fn checked(
    member: &Member,
    edited: Result<String, String>,
) -> Result<(String, Config), SetupError> {
    let text: String = edited.map_err(|why| {
        refusal(
            format!("{}: cannot edit {CONFIG_PATH}: {why}", member.name),
            "edit it by hand, and run `ringbeat reload`",
        )
    })?;
    let config: Config = Config::parse(&text, CONFIG_PATH, Some(&member.name)).map_err(|error| {
        SetupError::new(
            ErrorKind::Invalid,
            format!("{}: the new file would be invalid: {error}", member.name),
            error.help(),
        )
    })?;
    Ok((text, config))
}

/// Writes all files, takes them back if a daemon would refuse its own, and reloads.
pub(super) fn apply(
    output: Output,
    members: &mut [Member],
    own: usize,
    edits: &[(String, Config)],
) -> Result<(), SetupError> {
    SetupError::collect(members.iter_mut().map(Member::check_unchanged))?;
    output.narrate(|_| "Writing files\n".to_owned());
    let order: Vec<usize> =
        [own].into_iter().chain((0..members.len()).filter(|position| *position != own)).collect();
    for &position in &order {
        members[position].write(&edits[position].0)?;
    }
    if let Err(error) = SetupError::collect(members.iter_mut().map(|member| member.reload(true))) {
        for &position in order.iter().rev() {
            let before: String = members[position].text.clone();
            members[position].write(&before)?;
        }
        return Err(error);
    }
    for (member, (_, config)) in members.iter_mut().zip(edits) {
        let has_ports_changed: bool = member.runs_with_other_ports()?;
        if has_ports_changed && !config.own().ports().is_empty() {
            reservation::reserve(&mut member.shell, config, &member.name)?;
        } else if has_ports_changed {
            reservation::release(&mut member.shell)?;
        }
        output.narrate(|_| format!("Reloading {}\n", member.name));
        member.reload(false)?;
    }
    Ok(())
}
