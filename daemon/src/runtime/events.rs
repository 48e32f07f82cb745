//! Writes the events of the machines to the journal.

use ringbeat_cluster::detector::{Detector, LinkTimes};
use ringbeat_cluster::told::Told;
use ringbeat_common::view::View;
use ringbeat_config::Config;
use ringbeat_control::{Event, EventRecord, ScriptEvent, ViewReport};
use ringbeat_core::failover;
use ringbeat_failover_node::events::EventNames;
use ringbeat_failover_node::scripts::ScriptNotice;
use ringbeat_health::{Fault, FaultKind};

use crate::frontend::journal::Journal;
use crate::plane::PlaneLink;
use crate::sys::clock::boot_ns;

/// A record without subjects, for something that happened at `stamp_ns`.
pub(super) fn record(details: Event, stamp_ns: u64) -> EventRecord {
    EventRecord { stamp_ns, told_ns: boot_ns(), details, ..EventRecord::default() }
}

/// The journal, and the names for its events.
pub(super) struct EventWriter {
    pub(super) journal: Journal,
    own: u8,
    pub(super) names: EventNames,
    /// The keys that the last reload could not apply.
    needs_restart: Vec<String>,
}

impl EventWriter {
    /// `outgoing` has the names of nodes that are being removed.
    pub(super) fn new(journal: Journal, config: &Config, outgoing: Option<&Config>) -> Self {
        let mut writer = Self {
            journal,
            own: config.own().slot(),
            names: EventNames::default(),
            needs_restart: Vec::new(),
        };
        outgoing.into_iter().chain([config]).for_each(|config| writer.learn_names(config));
        writer
    }

    pub(super) fn learn_names(&mut self, config: &Config) {
        self.names.0.extend(config.nodes().iter().map(|node| (node.slot(), node.name().to_owned())));
    }

    pub(super) fn tell_reload(&mut self, event: Event) {
        if let Event::Reloaded { needs_restart, .. } = &event {
            self.needs_restart.clone_from(needs_restart);
        }
        self.tell_own(event);
    }

    pub(super) fn restart_fault(&self) -> Option<Fault> {
        let keys = Some(self.needs_restart.join(", ")).filter(|keys| !keys.is_empty())?;
        Some(Fault::new(FaultKind::RestartNeeded).with(keys))
    }

    /// The name of a slot.
    pub(super) fn name_of(&self, slot: u8) -> String {
        self.names.name_of(slot)
    }

    /// A view with its nodes' names.
    pub(super) fn view_report(&self, view: &View) -> ViewReport {
        self.names.view_report(view)
    }

    /// An event of this node under a view, perhaps about an address.
    pub(super) fn tell_view(&mut self, event: Event, view: &View, address: Option<String>, stamp_ns: u64) {
        let view = Some(self.view_report(view).to_string());
        self.journal.tell(EventRecord { view, address, ..self.own_record(event, stamp_ns) });
    }

    fn append(&mut self, record: EventRecord) {
        self.journal.tell(EventRecord { told_ns: boot_ns(), ..record });
    }

    pub(super) fn tell_script(&mut self, notice: ScriptNotice) {
        self.append(self.names.of_script(notice, boot_ns()));
    }

    /// Its stamp is the begin of the silence, from which the benchmark measures.
    pub(super) fn tell_silence(&mut self, from_ns: u64, until_ns: u64) {
        let text: String = format!(
            "a benchmark silences {} for {} ms",
            self.name_of(self.own),
            (until_ns - from_ns) / 1_000_000
        );
        let notice =
            ScriptNotice { event: ScriptEvent::Silenced, slot: self.own, resource: None, check: None, text };
        self.append(self.names.of_script(notice, from_ns));
    }

    pub(super) fn tell_failover(&mut self, told: failover::Told, exit_code: Option<i32>) {
        match &told {
            failover::Told::Coordinates { .. } => tracing::info!("this node is the coordinator"),
            failover::Told::Planned { steps, remarks } => {
                tracing::info!(steps, ?remarks, "new transition planned")
            }
            _ => {}
        }
        if let Some(record) = self.names.of_failover(told, exit_code, boot_ns()) {
            self.append(record);
        }
    }

    /// A record about the node in `slot`.
    pub(super) fn record_of(&self, slot: u8, details: Event, stamp_ns: u64) -> EventRecord {
        EventRecord { node: Some(self.name_of(slot)), node_id: Some(slot + 1), ..record(details, stamp_ns) }
    }

    /// A record about this node.
    pub(super) fn own_record(&self, details: Event, stamp_ns: u64) -> EventRecord {
        self.record_of(self.own, details, stamp_ns)
    }

    /// Records something that happens to this node now.
    pub(super) fn tell_own(&mut self, details: Event) {
        self.journal.tell(self.own_record(details, boot_ns()));
    }

    pub(super) fn tell(&mut self, told: &Told, links: &[PlaneLink], detector: &Detector) {
        let shared =
            links.iter().filter(|link| told.slot.is_none_or(|slot| detector.shares_link(link.id, slot)));
        let times = shared.map(PlaneLink::times);
        self.append(self.names.of_detector(told, &times.collect::<Vec<LinkTimes>>()));
    }
}
