//! What the keys of `ringbeat top` do.

use ratatui::crossterm::event::KeyCode;
use ringbeat_control::HistorySpan;

use super::model::{Dialog, Job, Pane, PaneState, Subject, TopModel};
use crate::terminal::{Pager, scrolled_lines};

pub(super) const HELP: &str = "\
Keys
  Tab, 1-4   choose a pane        z  show only that pane
  Up, Down   select a line        /  filter all panes; Esc clears it
  Enter      why: the last change of the selected node or resource
  l          one link, or all     t  2 minutes, 2 hours or 24 hours
  s          standby of the selected node, or its end
  m, c       move the selected resource; clear its moves and bans
Each change is shown first, and made only after y.

Nodes: each line shows how that node hears the others
  .  52us    fine; the median round trip
  l  loss    it loses 1 % of its heartbeats or more
  s  slow    the round trip is a quarter of the timeout, or far above others
  m  margin  a recent silence took 3/4 of the timeout      M  missed  all of it
  <  1-WAY   heartbeats arrive, but the other node does not hear this one
  X  DOWN    no heartbeat arrives          ?  this node has not reported

Links of the selected node. The margin is the timeout less the longest silence.
  MARGIN     in the last second    LEAST, AGO  the nearest miss, and its age
  OVER       silences that reached the timeout; X in the plot
  RTT        the median round trip of the last second; BEST and WORST of all
  plot       the longest silence as a share of the timeout: _.-=+*#@ in ASCII";

const READ_ONLY: &str = "You may only read; changes need root.";

/// Returns false to quit.
pub(super) fn press(model: &mut TopModel, key: KeyCode) -> bool {
    model.hint = None;
    match std::mem::take(&mut model.dialog) {
        Dialog::None => return press_in_pane(model, key),
        Dialog::Filter if key == KeyCode::Esc => model.filter.clear(),
        Dialog::Filter if key == KeyCode::Enter => {}
        Dialog::Filter => {
            edit(&mut model.filter, key);
            model.dialog = Dialog::Filter;
        }
        Dialog::Help(mut pager) => {
            if pager.press(key) {
                model.dialog = Dialog::Help(pager);
            }
        }
        Dialog::Move { .. } if key == KeyCode::Esc => {}
        Dialog::Move { mut job, typed, .. } if key == KeyCode::Enter && !typed.is_empty() => {
            job.names.push(typed);
            model.begin(job);
        }
        Dialog::Move { job, nodes, mut typed } => {
            if matches!(key, KeyCode::Tab | KeyCode::Down) {
                typed = next_after(&nodes, Some(&typed)).or(nodes.first()).cloned().unwrap_or(typed);
            } else {
                edit(&mut typed, key);
            }
            model.dialog = Dialog::Move { job, nodes, typed };
        }
        // Only a preview that is on the screen can be confirmed.
        Dialog::Job { job, output: Some((true, _)), .. } if job.is_preview && key == KeyCode::Char('y') => {
            model.begin(Job { is_preview: false, ..job });
        }
        Dialog::Job { job, output, mut pager } => {
            if pager.press(key) {
                model.dialog = Dialog::Job { job, output, pager };
            }
        }
    }
    true
}

fn edit(text: &mut String, key: KeyCode) {
    match key {
        KeyCode::Char(character) => text.push(character),
        KeyCode::Backspace => _ = text.pop(),
        _ => {}
    }
}

/// The first after none, and none after the last.
fn next_after<'a, T: PartialEq>(all: &'a [T], present: Option<&T>) -> Option<&'a T> {
    all.get(all.iter().position(|item| Some(item) == present).map_or(0, |position| position + 1))
}

fn press_in_pane(model: &mut TopModel, key: KeyCode) -> bool {
    let pane: &mut PaneState = &mut model.panes[model.focus as usize];
    if let Some(lines) = scrolled_lines(key, pane.room) {
        let position: usize =
            pane.position().saturating_add_signed(lines).min(pane.entries.len().saturating_sub(1));
        // At the top, the list of events follows the newest.
        let follows: bool = model.focus == Pane::Events && position == 0;
        pane.selected = pane.entries.get(position).filter(|_| !follows).map(|entry| entry.key.clone());
        return true;
    }
    let subject: Option<Subject> = pane.entries.get(pane.position()).and_then(|entry| entry.subject.clone());
    match key {
        KeyCode::Esc if !model.filter.is_empty() => model.filter.clear(),
        KeyCode::Esc if model.is_zoomed => model.is_zoomed = false,
        KeyCode::Char('q') | KeyCode::Esc => return false,
        KeyCode::Tab => model.focus = Pane::ALL[(model.focus as usize + 1) % Pane::ALL.len()],
        KeyCode::BackTab => {
            model.focus = Pane::ALL[(model.focus as usize + Pane::ALL.len() - 1) % Pane::ALL.len()]
        }
        KeyCode::Char(digit @ '1'..='4') => model.focus = Pane::ALL[digit as usize - '1' as usize],
        KeyCode::Char('z') => model.is_zoomed = !model.is_zoomed,
        KeyCode::Char('/') => model.dialog = Dialog::Filter,
        KeyCode::Char('?' | 'h') | KeyCode::F(1) => model.dialog = Dialog::Help(Pager::default()),
        KeyCode::Char('l') => model.link = next_after(&model.link_ids(), model.link.as_ref()).copied(),
        KeyCode::Char('t') => {
            let shown: Option<HistorySpan> =
                model.span.or(model.history.as_ref().and_then(|(_, history)| Some(history.as_ref()?.span)));
            model.span = Some(next_after(&HistorySpan::ALL, shown.as_ref()).copied().unwrap_or_default());
        }
        KeyCode::Char('s' | 'm' | 'c') if !model.may_change => model.hint = Some(READ_ONLY),
        KeyCode::Enter | KeyCode::Char('s' | 'm' | 'c') => act(model, key, subject),
        _ => {}
    }
    true
}

fn act(model: &mut TopModel, key: KeyCode, subject: Option<Subject>) {
    let snapshot = &model.cluster.snapshot;
    let job = |words: &[&'static str], name: &str| Job {
        words: words.into(),
        names: vec![name.to_owned()],
        is_preview: key != KeyCode::Enter,
    };
    match (key, subject) {
        (KeyCode::Enter, Some(Subject::Node(name))) => model.begin(job(&["why", "--node"], &name)),
        (KeyCode::Enter, Some(Subject::Resource(name))) => model.begin(job(&["why"], &name)),
        (KeyCode::Char('s'), Some(Subject::Node(name))) if model.focus == Pane::Nodes => {
            let is_standby: bool = snapshot.nodes.iter().any(|node| node.name == name && node.standby);
            model.begin(job(&["node", if is_standby { "unstandby" } else { "standby" }], &name));
        }
        (KeyCode::Char(letter @ ('m' | 'c')), Some(Subject::Resource(name)))
            if model.focus == Pane::Resources =>
        {
            let Some(resource) = snapshot.failover.resources.iter().find(|resource| resource.name == name)
            else {
                model.hint = Some("An [[address]] cannot be moved by hand.");
                return;
            };
            let whole: &String = resource.clone.as_ref().or(resource.group.as_ref()).unwrap_or(&name);
            if letter == 'c' {
                return model.begin(job(&["resource", "clear"], whole));
            }
            let words: &[&str] =
                if resource.promotable { &["resource", "move", "--promoted"] } else { &["resource", "move"] };
            let is_there = |node: &String| {
                let mut serving = resource.instances.iter().filter(|instance| instance.state.is_running());
                serving.any(|instance| {
                    instance.node.as_ref() == Some(node)
                        && instance.state != ringbeat_control::InstanceState::Unpromoted
                })
            };
            let able =
                snapshot.nodes.iter().filter(|node| node.state.is_member() && !node.witness && !node.standby);
            let nodes: Vec<String> =
                able.map(|node| node.name.clone()).filter(|node| !is_there(node)).collect();
            model.dialog = Dialog::Move {
                job: job(words, whole),
                typed: nodes.first().cloned().unwrap_or_default(),
                nodes,
            };
        }
        (KeyCode::Char('s'), _) => model.hint = Some("Select a node first: press 1."),
        (KeyCode::Char(_), _) => model.hint = Some("Select a resource first: press 3."),
        _ => model.hint = Some("This line is about no node or resource."),
    }
}
