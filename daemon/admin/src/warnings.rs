//! Warnings about a cluster configuration that is valid, but unlikely to work as intended.

use ringbeat_core::policy::desired::{Action, Desired, Role};

use crate::inspection::Remark;

/// All warnings about `desired`.
pub fn warnings(desired: &Desired) -> Vec<Remark> {
    let mut warnings = Vec::new();
    for clone in desired.clones.iter().filter(|clone| clone.promotable) {
        let group = desired.groups.iter().find(|group| group.name == clone.of);
        let members = group.map_or(std::slice::from_ref(&clone.of), |group| &group.members);
        for resource in desired.resources.iter().filter(|resource| members.contains(&resource.name)) {
            let whole = desired.whole(resource);
            let is_monitored = |role: Role| {
                let mut monitors =
                    whole.operations.iter().filter(|it| it.action == Action::Monitor && it.interval_ms != 0);
                monitors.any(|it| it.role.is_none_or(|of| of == role || of == Role::Started))
            };
            let missing = match (is_monitored(Role::Promoted), is_monitored(Role::Unpromoted)) {
                (true, true) => continue,
                (false, true) => " for the promoted role",
                (true, false) => " for the unpromoted role",
                (false, false) => "",
            };
            warnings.push(Remark {
                is_error: false,
                of: Some(resource.name.clone()),
                what: format!(
                    "it is promotable and has no monitor{missing}, so failures go undetected and its agent may \
                     never set a promotion score"
                ),
                hint: "add monitor operations with role = \"promoted\" and role = \"unpromoted\", at different intervals"
                    .to_owned(),
                nodes: vec!["all nodes".to_owned()],
            });
        }
    }
    warnings
}
