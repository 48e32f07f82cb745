//! The screens as golden files, and the keys.

use ratatui::crossterm::event::KeyCode;
use ringbeat_control::{HealthLevel, MemberState, Problem};

use super::model::{ClusterNews, News, TopModel};
use super::{TopScreen, samples};
use crate::render::assert_golden;
use crate::terminal::{FullScreen as _, capture};

fn screen(nodes: u8, width: usize, may_change: bool) -> TopScreen {
    let snapshot = samples::cluster(nodes, 3);
    let mut screen = TopScreen { model: TopModel::new(snapshot.clone(), may_change, false), feeds: None };
    let addresses = [("vip".to_owned(), "192.0.2.100".parse().unwrap())].into();
    screen.take(News::Cluster(Ok(Box::new(ClusterNews { snapshot, addresses }))));
    screen.take(News::Matrix(samples::matrix(nodes)));
    for event in crate::render::samples::events() {
        screen.take(News::Event { event: Box::new(event), is_first: false });
    }
    screen.rows(width, 24);
    screen.take(News::History(
        screen.model.history_request(),
        Some(samples::history(nodes, screen.model.plot_columns)),
    ));
    screen
}

/// A frame is drawn after each key.
fn type_keys(screen: &mut TopScreen, keys: &str) -> String {
    for key in keys.chars() {
        let special = [('\n', KeyCode::Enter), ('\t', KeyCode::Tab), ('\x1b', KeyCode::Esc)];
        assert!(screen.press(
            special.iter().find(|(known, _)| *known == key).map_or(KeyCode::Char(key), |(_, code)| *code)
        ));
        screen.rows(80, 24);
    }
    capture(screen, 80, 24)
}

fn take_job(screen: &mut TopScreen) -> Option<String> {
    let job = screen.model.job.take()?;
    let arguments = job.arguments().join(" ");
    screen.take(News::JobEnded {
        job,
        has_succeeded: true,
        text: "stop vip on n1\nstart vip on n3\n".to_owned(),
    });
    Some(arguments)
}

#[test]
fn three_links_of_three_nodes_need_no_legend() {
    let mut screen = screen(3, 80, true);
    let links = &mut screen.model.cluster.snapshot.links;
    links.push(ringbeat_control::LinkReport {
        id: 2,
        interface: "enp129s0f1".to_owned(),
        ..links[0].clone()
    });
    for links in screen.model.matrix.values_mut() {
        links.push(ringbeat_admin::measure::LinkHearing { link: 2, ..links[0].clone() });
    }
    assert_golden("top_3_links.txt", &capture(&mut screen, 80, 24));
}

#[test]
fn golden() {
    assert_golden("top_3.txt", &capture(&mut screen(3, 80, true), 80, 24));
    assert_golden("top_3_wide.txt", &capture(&mut screen(3, 132, true), 132, 30));
    assert_golden("top_64.txt", &capture(&mut screen(64, 80, true), 80, 24));
    assert_golden("top_64_zoomed.txt", &type_keys(&mut screen(64, 80, true), "zll"));
    assert_golden("top_help.txt", &type_keys(&mut screen(3, 80, true), "?"));
}

#[test]
fn a_lost_node_hides_no_other_fault() {
    let mut screen = screen(32, 80, false);
    let snapshot = &mut screen.model.cluster.snapshot;
    (snapshot.nodes[19].state, snapshot.health) = (MemberState::Lost, HealthLevel::Warning);
    snapshot.problems.push(Problem {
        severity: HealthLevel::Warning,
        text: "node lost: n20".to_owned(),
        ..Problem::default()
    });
    screen.model.matrix.remove("n20");
    for peer in screen
        .model
        .matrix
        .values_mut()
        .flatten()
        .flat_map(|link| &mut link.peers)
        .filter(|peer| peer.id == 20)
    {
        peer.state = ringbeat_admin::measure::Hearing::Down;
    }
    let text = capture(&mut screen, 80, 24);
    assert!(text.contains("hb1: n32 -> n2 is cut one way; hb0: n1 - n3 is slow"), "{text}");
    assert_golden("top_32.txt", &text);
}

#[test]
fn a_change_runs_only_after_its_preview_and_a_y() {
    let mut screen = screen(3, 80, true);
    type_keys(&mut screen, "3jm\t\n");
    assert_eq!(take_job(&mut screen).as_deref(), Some("resource move --check -- web n3"));
    assert_golden("top_confirm.txt", &type_keys(&mut screen, ""));
    type_keys(&mut screen, "y");
    assert_eq!(take_job(&mut screen).as_deref(), Some("resource move -- web n3"));
    type_keys(&mut screen, "y1js");
    assert_eq!(take_job(&mut screen).as_deref(), Some("node standby --check -- n2"));
    type_keys(&mut screen, "\n");
    assert_eq!(take_job(&mut screen), None);
    type_keys(&mut screen, "sy");
    assert_eq!(
        take_job(&mut screen).as_deref(),
        Some("node standby --check -- n2"),
        "y came before the preview"
    );
}

#[test]
fn a_reader_can_filter_and_ask_why_but_change_nothing() {
    let mut screen = screen(3, 80, false);
    let text = type_keys(&mut screen, "3/NGINX\nm");
    assert!(
        text.contains("web/nginx") && !text.contains("web/vip") && text.contains("changes need root"),
        "{text}"
    );
    assert_eq!(take_job(&mut screen), None);
    type_keys(&mut screen, "\n");
    assert_eq!(take_job(&mut screen).as_deref(), Some("why -- nginx"));
    assert!(type_keys(&mut screen, "x\x1b").contains("web/vip"));
}

#[test]
fn no_size_and_no_name_breaks_the_screen() {
    for nodes in [2, 3, 9, 64] {
        let mut screen = screen(nodes, 80, true);
        screen.model.cluster.snapshot.nodes[1].name =
            "ünï\x1b[2Jcode.a-very-long-name.example.org".to_owned();
        for (width, height) in [(0, 0), (1, 1), (20, 5), (40, 12), (79, 23), (300, 100)] {
            let text = capture(&mut screen, width, height);
            assert!(text.is_ascii() && !text.contains('\x1b'), "{text}");
        }
    }
}

#[test]
fn an_old_snapshot_gives_no_verdict() {
    let mut screen = screen(3, 80, true);
    let verdicts = [(); 3].map(|()| {
        screen.take(News::Tick);
        capture(&mut screen, 80, 24).starts_with("NO DATA")
    });
    assert_eq!(verdicts, [false, false, true]);
}
