//! A fence device for the nodes of a lab.

use std::{
    fs,
    io::ErrorKind,
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use anyhow::Result;
use ringbeat_lab::Lab;

use super::{expect::wait, sheet::note};

/// Between two looks of the switch at what is ordered.
const LOOK: Duration = Duration::from_millis(5);

/// A switch that has power for all nodes of a lab, and its fence agent. Whoever is turned off ends, with all that runs there, and dies
/// on all sheets. One that has power again is booted by the test.
pub(crate) struct Fence {
    marks: Marks,
    is_over: Arc<AtomicBool>,
    /// Locked while the switch acts.
    acting: Arc<Mutex<()>>,
    switch: Option<thread::JoinHandle<()>>,
}

impl Fence {
    /// The agent does what its parameter `does` says: `fail`, `hang`, `lie`; else it does its work. Of the power it never lies.
    pub(crate) fn new(lab: &Lab) -> Result<Self> {
        Self::listing(lab, "")
    }

    /// The same with all actions of a power switch in its metadata, so that it is asked during a grace period.
    pub(crate) fn with_status(lab: &Lab) -> Result<Self> {
        Self::listing(
            lab,
            &["on", "off", "status", "monitor"].map(|it| format!("<action name=\"{it}\"/>")).concat(),
        )
    }

    fn listing(lab: &Lab, more_actions: &str) -> Result<Self> {
        let folder = lab.dir().join("fence");
        fs::create_dir_all(&folder)?;
        let script = format!(
            r#"#!/bin/sh
while IFS='=' read -r option value; do
    case "$option" in action) action=$value ;; plug) plug=$value ;; does) does=$value ;; esac
done
[ "$action" = metadata ] && exec echo '<resource-agent><parameters><parameter name="does"/></parameters>
    <actions><action name="reboot"/>{more_actions}</actions></resource-agent>'
cd "{}" || exit 1
echo "$does $action" >> asked
case "$action" in
off)
    touch "$plug.wanted"
    [ -e "$plug.broken" ] && exit 1
    case "$does" in
    fail) exit 1 ;;
    hang) trap '' TERM; while :; do sleep 1; done ;;
    lie) exit 0 ;;
    esac
    touch "$plug.ordered"
    while [ -e "$plug.ordered" ]; do sleep 0.01; done ;;
status) [ -e "$plug.off" ] && [ ! -e "$plug.on" ] && exit 2; exit 0 ;;
on) touch "$plug.on" ;;
esac
"#,
            folder.display()
        );
        let agent = folder.join("agent");
        fs::write(&agent, script)?;
        fs::set_permissions(&agent, fs::Permissions::from_mode(0o755))?;
        let (marks, is_over) = (Marks(folder), Arc::<AtomicBool>::default());
        let (own, its, ends) = (Lab::open(&lab.spec().name)?, marks.clone(), Arc::clone(&is_over));
        let acting: Arc<Mutex<()>> = Arc::default();
        let lock: Arc<Mutex<()>> = Arc::clone(&acting);
        let switch = thread::spawn(move || {
            while !ends.load(Ordering::Relaxed) {
                let guard = lock.lock().unwrap_or_else(PoisonError::into_inner);
                if let Err(error) = serve(&own, &its) {
                    return println!("- the power switch has failed: {error:#}");
                }
                drop(guard);
                thread::sleep(LOOK);
            }
        });
        Ok(Self { marks, is_over, acting, switch: Some(switch) })
    }

    pub(crate) fn agent(&self) -> PathBuf {
        self.marks.0.join("agent")
    }

    /// What the agent was asked for so far, each time after what it does.
    pub(crate) fn asked(&self) -> Result<Vec<String>> {
        match fs::read_to_string(self.marks.0.join("asked")) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            asked => Ok(asked?.lines().map(str::to_owned).collect()),
        }
    }

    /// Whether somebody wants this node to be off.
    pub(crate) fn wants(&self, node: &str) -> bool {
        self.marks.has(node, "wanted")
    }

    pub(crate) fn has_power(&self, node: &str) -> bool {
        !self.marks.has(node, "off") || self.marks.has(node, "on")
    }

    /// From now on the switch does not touch this node, and lets its agent wait. Whoever wants it to be off has to say so again.
    pub(crate) fn hold(&self, node: &str) -> Result<()> {
        self.marks.set(node, "held")?;
        self.marks.forget(node, &["wanted"])
    }

    /// Lets the switch do what it is asked for, and waits until the node is off.
    pub(crate) fn let_go(&self, node: &str) -> Result<()> {
        self.marks.forget(node, &["held"])?;
        wait(&format!("{node} is off"), || Ok(self.marks.has(node, "off")))
    }

    /// Delays the switch while the guard lives, so that it turns off no node that the test is changing.
    pub(crate) fn pause(&self) -> MutexGuard<'_, ()> {
        self.acting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The node loses its power without an order, and the switch sees that.
    pub(crate) fn lose_power(&self, lab: &Lab, node: &str) -> Result<u64> {
        self.marks.forget(node, &["on"])?;
        self.marks.set(node, "off")?;
        let stamp_ns: u64 = lab.turn_off(node)?;
        note(lab, &format!("{node} dies"))?;
        Ok(stamp_ns)
    }

    /// The node has power again. A pending order still turns it off.
    pub(crate) fn restore_power(&self, node: &str) -> Result<()> {
        self.marks.set(node, "on")
    }

    /// The agent does nothing for this node, and says so.
    pub(crate) fn is_broken(&self, node: &str) -> Result<()> {
        self.marks.set(node, "broken")
    }

    /// The node has power, its switch works, and nobody has wanted it to be off yet.
    pub(crate) fn begin_anew(&self, node: &str) -> Result<()> {
        self.marks.forget(node, &["ordered", "wanted", "held", "broken", "off", "on"])
    }
}

impl Drop for Fence {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        let _ = self.switch.take().map(thread::JoinHandle::join);
    }
}

/// Files by which agent, switch and test tell one another how it is with a node.
#[derive(Clone)]
struct Marks(PathBuf);

impl Marks {
    fn path(&self, node: &str, mark: &str) -> PathBuf {
        self.0.join(format!("{node}.{mark}"))
    }

    fn has(&self, node: &str, mark: &str) -> bool {
        self.path(node, mark).exists()
    }

    fn set(&self, node: &str, mark: &str) -> Result<()> {
        Ok(fs::write(self.path(node, mark), "")?)
    }

    fn forget(&self, node: &str, marks: &[&str]) -> Result<()> {
        for mark in marks {
            match fs::remove_file(self.path(node, mark)) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }
}

/// What the switch does at each look.
fn serve(lab: &Lab, marks: &Marks) -> Result<()> {
    for node in lab.nodes() {
        let name = node.name();
        // In this order: who begins anew takes back the order first.
        if marks.has(name, "held") || !marks.has(name, "ordered") {
            continue;
        }
        if !node.init()?.wait_left(Duration::ZERO) {
            lab.turn_off(name)?;
            note(lab, &format!("{name} dies"))?;
        }
        marks.forget(name, &["on"])?;
        marks.set(name, "off")?;
        // The agent waits for this.
        marks.forget(name, &["ordered"])?;
    }
    Ok(())
}
