//! `ringbeat top` and `ringbeat mon` in tmux, during real faults.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringbeat_admin::measure::{Hearing, NodeHearing};
use ringbeat_control::{DatapathHook, MeasureRequest, StoreState};
use ringbeat_lab::{Cut, Direction, Lab, LabSpec, Node, bench::failover::services::apply, web::ADDRESS};

use crate::{
    ALL, Ctx, Test,
    support::{
        commands::{output, shell},
        expect::{all_up, client, link, wait},
        resources::{LONG, runs_on},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "screens/top_on_xdp", needs: ALL, timeout: LONG, run: |ctx| faults(ctx, "auto") },
    Test { name: "screens/top_on_sockets", needs: ALL, timeout: LONG, run: |ctx| faults(ctx, "socket") },
    Test { name: "screens/actions", needs: ALL, timeout: LONG, run: actions },
];

const TMUX: &str = "LC_ALL=C SHELL=/bin/sh tmux -f /dev/null -S /run/tmux";

/// A plain ASCII terminal of 80 by 24 in a node.
struct Screen<'a>(Node<'a>);

impl<'a> Screen<'a> {
    fn open(lab: &'a Lab, node: &str, words: &str) -> Result<Self> {
        let node = lab.node(node)?;
        shell(
            &node,
            &format!(
                "{TMUX} new-session -d -x 80 -y 24 'TERM=vt100 ringbeat {words}; echo ended $?; sleep 999' >/dev/null 2>&1"
            ),
        )?;
        Ok(Self(node))
    }

    fn press(&self, keys: &str) -> Result<()> {
        shell(&self.0, &format!("{TMUX} send-keys {keys}"))
    }

    /// Waits until it has all `parts`, in which a blank stands for any number.
    fn shows(&self, parts: &[&str]) -> Result<String> {
        let text = || output(&self.0, &format!("{TMUX} capture-pane -p"));
        let squeezed =
            |text: &str| text.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
        wait(&format!("the screen has {parts:?}"), || {
            text().map(|text| parts.iter().all(|part| squeezed(&text).contains(part)))
        })
        .with_context(|| text().unwrap_or_default())?;
        let text = text()?;
        ensure!(text.is_ascii(), "{text}");
        Ok(text)
    }
}

/// The timeout is 1 s.
fn start(ctx: &Ctx, datapath: &str) -> Result<Lab> {
    let mut spec = LabSpec { addresses: Vec::new(), datapath: Some(datapath.to_owned()), ..ctx.spec() };
    spec.link_extra.insert("count".to_owned(), "200".to_owned());
    let lab = ctx.running(spec)?;
    all_up(&lab)?;
    wait("the store is settled", || {
        Ok(client(&lab.node("n1")?)?.state(None)?.standing == StoreState::Settled)
    })?;
    Ok(lab)
}

fn faults(ctx: &mut Ctx, datapath: &str) -> Result<()> {
    let lab = start(ctx, datapath)?;
    let hook = link(&lab.node("n1")?, 0)?.datapath.hook;
    ensure!((hook == DatapathHook::Socket) == (datapath == "socket"), "{hook:?}");
    ctx.step("a near miss is there when the screen opens");
    let recorded = MeasureRequest::Links { is_local: true };
    wait("n1 records its links", || {
        let links = recorded.ask::<NodeHearing>(&mut client(&lab.node("n1")?)?)?.into_values().flatten();
        Ok(links.flat_map(|link| link.peers).filter(|peer| peer.state == Hearing::Up).count() == 4)
    })?;
    lab.cut(&Cut::node("n3").link(0).peer("n1"))?;
    std::thread::sleep(Duration::from_millis(600));
    lab.heal(None)?;
    std::thread::sleep(Duration::from_secs(2));
    let top = Screen::open(&lab, "n1", "top")?;
    let text = top.shows(&["margin to the timeout of 1.0s", "hb1 n3"])?;
    let least_margin_ms = |edge: &str| {
        let row = text.lines().find_map(|line| line.strip_prefix(edge))?;
        row.split_whitespace().nth(1)?.strip_suffix("ms")?.parse::<u32>().ok()
    };
    let (cut_ms, other_ms) =
        least_margin_ms(" hb0 n3").zip(least_margin_ms(" hb1 n3")).with_context(|| text.clone())?;
    ensure!(cut_ms <= 400 && other_ms > 400, "{text}");

    ctx.step("a one-way cut between two other nodes");
    lab.cut(&Cut::node("n3").link(1).peer("n2").direction(Direction::Out))?;
    ctx.step(&top.shows(&["hb1: n3 -> n2 is cut one way", "1-WAY", "DOWN"])?);
    top.press("Down")?;
    top.shows(&["Links of n2: margin", "1 n3 DOWN"])?;
    lab.heal(None)?;

    ctx.step("a node crashes");
    lab.crash("n3")?;
    top.shows(&["WARNING", "2 of 3 nodes online"])?;
    top.press("End Enter")?;
    ctx.step(&top.shows(&["ringbeat why --node n3", "n3 was lost"])?);
    top.press("x q")?;
    top.shows(&["ended 0"])?;
    drop(top);
    lab.down()
}

fn actions(ctx: &mut Ctx) -> Result<()> {
    let lab = start(ctx, "auto")?;
    let n1 = lab.node("n1")?;
    let mut text = format!(
        "location = [{{ name = 'home', resource = 'ip', node = 'n1', score = 10 }}]\n\
         [[resource]]\nname = 'ip'\nkind = 'address'\nparameters = {{ address = '{ADDRESS}/24' }}\n"
    );
    for number in 10..32 {
        text += &format!(
            "[[resource]]\nname = 'job{number}'\nkind = 'service'\nparameters = {{ command = ['/bin/sleep', '999'] }}\n"
        );
    }
    apply(&n1, &text)?;
    let top = Screen::open(&lab, "n2", "top")?;
    top.shows(&["23 of 23 resources running"])?;
    top.press(&format!("3 / {ADDRESS} Enter"))?;
    top.shows(&[&format!(">ip {ADDRESS} started on n1")])?;
    top.press("m Tab Enter")?;
    ctx.step(&top.shows(&["ringbeat resource move ip n3", "Make this change?"])?);
    ensure!(runs_on(&n1, "ip")? == ["n1"]);
    top.press("y")?;
    wait("the address has moved", || Ok(runs_on(&n1, "ip")? == ["n3"]))?;

    ctx.step("mon scrolls and quits");
    let mon = Screen::open(&lab, "n1", "mon")?;
    ensure!(!mon.shows(&["job10", "lines 1-"])?.contains("job31"));
    mon.press("End")?;
    mon.shows(&["job31", "23 of 23 resources running"])?;
    mon.press("q")?;
    mon.shows(&["ended 0"])?;
    drop((top, mon, n1));
    lab.down()
}
