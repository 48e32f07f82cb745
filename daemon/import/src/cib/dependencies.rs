//! Resources that need Pacemaker, or a daemon that needs it. They convert like any other, but will not run.

use ringbeat_core::policy::desired::{Kind, Resource, Value};

use super::Converter;
use super::xml::Element;

const KEEP_PACEMAKER: &str =
    "keep Pacemaker and replace only Corosync, or remove the resource and those that depend on it";
const NEEDS_DLM: (&str, &str) = ("DLM needs Pacemaker's fencer", KEEP_PACEMAKER);

impl<'a> Converter<'a> {
    /// DRBD's handler for Pacemaker bans an outdated peer by a constraint, and only that handler removes it.
    pub(super) fn check_drbd_bans(&mut self, configuration: Element<'a>) {
        let locations = configuration.descendants().filter(|it| it.tag() == "rsc_location");
        for ban in locations.filter(|it| it.id().starts_with("drbd-fence-by-handler")) {
            let message = format!("{} is from crm-fence-peer, and will never be lifted", ban.id());
            self.leave_open(ban, message, "save the CIB again when DRBD's disks are up to date");
        }
    }

    /// The provider is ignored, because distributions and sites ship these agents under their own.
    pub(super) fn check_dependencies(&mut self, element: Element<'a>, resource: &Resource) {
        let agent = resource.agent.as_deref().and_then(|agent| agent.rsplit([':', '/']).next());
        let agent = agent.unwrap_or_default().trim_end_matches(".service");
        let is_ocf = resource.kind == Some(Kind::Ocf);
        let parameter = |name: &str| resource.parameters.get(name).and_then(Value::text).unwrap_or_default();
        let (reason, help) = match agent.split('@').next().unwrap_or_default() {
            "controld" | "dlm" | "clvm" | "clvmd" | "cmirrord" | "gfs2" => NEEDS_DLM,
            // The system services of these names can use other lock managers.
            "o2cb" | "lvmlockd" if is_ocf => NEEDS_DLM,
            "LVM-activate" if ["lvmlockd", "clvmd"].contains(&parameter("vg_access_mode")) => NEEDS_DLM,
            "Filesystem" if parameter("options").contains("lockproto=lock_nolock") => return,
            "Filesystem" if ["gfs", "gfs2"].contains(&parameter("fstype")) => NEEDS_DLM,
            "Filesystem" if parameter("fstype") == "ocfs2" => {
                let message =
                    format!("{} is OCFS2, whose cluster stack `pcmk` needs Pacemaker", resource.name);
                let help = "keep Pacemaker, unless `mounted.ocfs2 -d` shows the stack `o2cb`";
                return self.leave_open(element, message, help);
            }
            "booth" | "booth-site" => ("booth keeps its tickets in the CIB", KEEP_PACEMAKER),
            "ClusterMon" | "crm_mon" => {
                ("it watches Pacemaker", "use [[alert]] or `ringbeat events` instead")
            }
            "drbd" if resource.agent.as_deref() == Some("linbit:drbd") => {
                return element.lost(
                    "DRBD's handler crm-fence-peer needs Pacemaker: once Pacemaker has stopped, replace it with ringbeat-drbd in DRBD's configuration",
                );
            }
            _ => return,
        };
        self.leave_open(element, format!("{} will not work, because {reason}", resource.name), help);
    }
}
