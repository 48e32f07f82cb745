//! Advice works: an administrator who repairs only what `doctor` names, and types only its commands, gets an OK on every node.

use ringbeat_admin::doctor::{Finding, Health};
use ringbeat_cluster::membership::choice::bits;

use super::IncidentHistory;
use super::causes::TrueCause;
use super::incidents::{Incident, IncidentKind};
use crate::world::administrator::Command;
use crate::world::controller::Job;
use crate::world::plan::{Fault, MS};
use crate::world::statements::defects::SLOW_DELAY_NS;

const STEPS_MAX: usize = 20;
const COMMANDS: [&str; 6] = [
    "cluster start",
    "property unset stop_all_resources",
    "node unstandby",
    "node unmaintenance",
    "resource cleanup",
    "fence NODE",
];

impl Incident {
    /// Whether a finding leads its reader to this fault.
    fn is_located_by(self, finding: &Finding, is_pair: bool) -> bool {
        use IncidentKind::*;
        let text: String = format!("{}; {}", finding.found, finding.advice);
        let names_node: bool = finding.found.contains(&format!("n{}", self.slot));
        let has = |words: &str| text.contains(words);
        match self.kind {
            Isolation => (names_node || is_pair) && (has("its links") || has("cables")),
            BrokenPath | FlappingLink | LossyLink => names_node && has("link 1") && has("cable"),
            BlockedRingPort => names_node && has("open the ring's UDP port"),
            FailingTrack | NoCarrier => names_node && has("track proxy fails"),
            FailingTrackEverywhere => has("track proxy fails"),
            TakenPort => names_node && has("its port"),
            FamilyOff => names_node && has("IPv6 is off"),
            FullDisk => names_node && has("free space"),
            FailingDisk | HangingDisk => names_node && has("repair the disk"),
            FailingDevice => has("check the device") || has("check the fence device"),
            _ => false,
        }
    }
}

impl IncidentHistory {
    pub(super) fn follow_advice(&mut self) {
        let mut acted_ns: u64 = self.world.now_ns;
        let mut steps: usize = 0;
        while self.world.statements.false_ones.is_empty() {
            let askers: Vec<u8> = bits(self.world.answering()).collect();
            let problem: Option<String> = askers
                .iter()
                .find_map(|slot| self.world.mon(*slot).problems.first().map(|problem| problem.text.clone()));
            let is_healthy: bool = self.world.defects().is_empty();
            if problem.is_none() && is_healthy {
                return;
            }
            let began_ns: u64 = self.world.now_ns;
            if steps < STEPS_MAX && self.take_step() {
                self.judge_causes(began_ns);
                steps += 1;
                acted_ns = self.world.now_ns;
            } else if self.world.now_ns < acted_ns + SLOW_DELAY_NS {
                self.world.run_for_statements(2000 * MS);
            } else {
                let promise: &str =
                    if is_healthy && self.standing.is_empty() { "ok_again" } else { "advice_works" };
                self.refute(
                    promise,
                    format!(
                        "no advice ends {problem:?}; left are {:?} and {:?}",
                        self.standing,
                        self.world.defects()
                    ),
                );
            }
        }
    }

    fn findings(&mut self) -> Vec<Finding> {
        let mut all: Vec<Finding> = Vec::new();
        for slot in bits(self.world.answering()) {
            for mut finding in self.world.doctor(slot) {
                // The reader knows on which node the command has run.
                finding.found =
                    finding.found.replace("this node hears", &format!("this node, n{slot}, hears"));
                if finding.health != Health::Good {
                    all.push(finding);
                }
            }
        }
        all
    }

    /// Repairs one fault, or else types one command. False if there is no advice to follow.
    fn take_step(&mut self) -> bool {
        let findings: Vec<Finding> = self.findings();
        if self.repair(&findings) || self.revive(&findings) {
            self.settle();
            return true;
        }
        let Some(slot) = bits(self.quorate()).next() else { return false };
        let advised = |finding: &Finding| {
            COMMANDS.into_iter().find(|command| finding.advice.contains(&format!("`ringbeat {command}")))
        };
        let Some((finding, command)) =
            findings.iter().find_map(|finding| advised(finding).map(|command| (finding, command)))
        else {
            return false;
        };
        if !self.accepts_changes() || !self.type_command(slot, command) {
            return false;
        }
        self.world.note(|| format!("COMMAND {command}, for: {}", finding.found));
        self.settle();
        if self.findings().contains(finding) {
            self.refute("advice_works", format!("`{command}` has not ended: {}", finding.found));
        }
        true
    }

    fn repair(&mut self, findings: &[Finding]) -> bool {
        // A daemon that cannot write says so when it is started.
        let is_found = |incident: &Incident| {
            let blocks_start: bool =
                matches!(incident.kind, IncidentKind::FailingDisk | IncidentKind::HangingDisk)
                    && !self.world.nodes[usize::from(incident.slot)].is_alive;
            blocks_start
                || findings.iter().any(|finding| incident.is_located_by(finding, self.world.plan.nodes == 2))
        };
        let Some(position) = self.standing.iter().position(is_found) else { return false };
        let incident: Incident = self.standing.remove(position);
        self.world.note(|| format!("REPAIR {incident:?}"));
        self.causes.push(TrueCause::Repair(incident));
        self.set_present(incident, false);
        true
    }

    /// Starts a daemon, powers a machine on, or relieves a stalled one.
    fn revive(&mut self, findings: &[Finding]) -> bool {
        for fault in self.world.faults().collect::<Vec<Fault>>() {
            let (slot, remedy): (u8, &str) = match fault {
                Fault::Crash(slot) => (slot, "power"),
                Fault::Kill(slot) | Fault::Leave(slot) => (slot, "systemctl start"),
                Fault::Pause(slot) => (slot, "CPU"),
                _ => continue,
            };
            let is_advised = |finding: &Finding| {
                finding.found.starts_with(&format!("n{slot} ")) && finding.advice.contains(remedy)
            };
            if self.world.answering() == 0 || findings.iter().any(is_advised) {
                self.world.note(|| format!("REVIVE {slot}"));
                self.causes.push(TrueCause::Return(slot));
                self.end_fault(fault);
                return true;
            }
        }
        false
    }

    /// False if the condition of the advice does not hold.
    fn type_command(&mut self, slot: u8, command: &str) -> bool {
        match command {
            "cluster start" => {
                self.causes.push(TrueCause::ClusterStart);
                self.world.command(slot, Command::Start);
            }
            "property unset stop_all_resources" => {
                self.edit(|desired| desired.cluster.stop_all_resources = false)
            }
            "node unstandby" => self.edit(|desired| desired.nodes.retain(|node| !node.standby)),
            "node unmaintenance" => self.edit(|desired| desired.nodes.retain(|node| !node.maintenance)),
            "resource cleanup" => {
                self.causes.push(TrueCause::Cleanup);
                self.world.clean_up();
            }
            _ => {
                let Some(off) =
                    (0..self.world.plan.nodes).find(|node| !self.world.nodes[usize::from(*node)].is_up)
                else {
                    return false;
                };
                self.causes.push(TrueCause::Confirmation(off));
                self.world.tell_failover(slot, Job::Confirm(off));
            }
        }
        true
    }
}
