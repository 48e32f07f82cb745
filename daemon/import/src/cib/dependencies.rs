//! Resources that need Pacemaker, or a daemon that needs it. They convert like any other, but will not run.

use ringbeat_agents::parameters::flaws;
use ringbeat_policy::desired::{Kind, Resource, Value};

use super::Converter;
use super::drbd::{self, DrbdConf};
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

    /// Pacemaker passes any parameter to an agent, and the cluster refuses one that the agent's metadata contradicts.
    pub(super) fn check_parameters(&mut self, element: Element<'a>, resource: &Resource) {
        let Some(agent) = resource.agent.as_ref() else { return };
        if resource.kind != Some(Kind::Ocf) || self.local_node.is_none() {
            return;
        }
        let describe = self.scope.options.describe_agent;
        let Some(metadata) = self.agent_metadata.entry(agent.clone()).or_insert_with(|| describe(agent))
        else {
            return;
        };
        let parameters =
            resource.parameters.iter().map(|(name, value)| (name.clone(), value.to_string())).collect();
        for flaw in flaws(metadata, &parameters, &[]) {
            self.leave_open(element, format!("{}: {}", resource.name, flaw.what), &flaw.hint);
        }
    }

    fn check_agent_tools(&mut self, element: Element<'a>, resource: &Resource) {
        let agent: String = resource.agent.as_deref().unwrap_or_default().replace(':', "/");
        let help: &str = "keep Pacemaker and replace only Corosync, unless the agent works without that call";
        if let Some(call) = self.missing_tool(&format!("/usr/lib/ocf/resource.d/{agent}"), true) {
            self.leave_open(
                element,
                format!("{} needs Pacemaker or Corosync, because {call}", resource.name),
                help,
            );
        } else if self.local_node.is_none() && agent.ends_with("/storage-mon") {
            self.leave_open(
                element,
                format!("{} may call Pacemaker's own /usr/sbin/attrd_updater", resource.name),
                help,
            );
        }
    }

    fn check_drbd_handlers(&mut self, element: Element<'a>, path: &str, resource: &str) {
        let help: &str = "once Pacemaker has stopped, replace crm-fence-peer and the like with ringbeat-drbd";
        let path: &str = if path.is_empty() { drbd::CONF_PATH } else { path };
        let Some(node) = self.local_node else {
            return element.note(format!("DRBD's handlers are checked only by an import on a node; {help}"));
        };
        match self.drbd_confs.entry(path.to_owned()).or_insert_with(|| DrbdConf::read(&node.files, path)) {
            Err(error) => element.lost(format!("DRBD's handlers were not checked: {error}; {}", error.help)),
            Ok(conf) => {
                if let Some(at) = conf.pacemaker_handler(resource) {
                    element.lost(format!("DRBD's handler at {at} needs Pacemaker: {help}"));
                } else if !conf.has_resource(resource) {
                    element.note(format!("DRBD's handlers were not checked, because {path} on this node has no resource `{resource}`; {help}"));
                }
            }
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
            "drbd" if is_ocf => {
                return self.check_drbd_handlers(element, parameter("drbdconf"), parameter("drbd_resource"));
            }
            "azure-events" | "azure-events-az" => {
                ("it asks Pacemaker's scheduler for pending actions", KEEP_PACEMAKER)
            }
            "SAPHana" | "SAPHanaController" => {
                ("HANA's hook reports a stale replica through Pacemaker's own crm_attribute", KEEP_PACEMAKER)
            }
            _ if is_ocf => return self.check_agent_tools(element, resource),
            _ => return,
        };
        self.leave_open(element, format!("{} will not work, because {reason}", resource.name), help);
    }
}
