//! Faults of `colocated = false` and `clone_min`, which depend on other parts of the configuration.

use super::Check;

impl Check<'_> {
    pub(super) fn uncolocated_groups(&mut self) {
        let desired = self.desired;
        for group in desired.groups.iter().filter(|group| !group.colocated) {
            if let Some(clone) = desired.clones.iter().find(|clone| clone.of == group.name) {
                let what = format!("group `{}` has colocated = false, and cannot be cloned", group.name);
                self.fault(&format!("clone {}", clone.name), what, "clone each member instead");
            }
            let tags = desired.tags.iter().filter(|tag| tag.members.contains(&group.name));
            let names: Vec<&String> = tags.map(|tag| &tag.name).chain([&group.name]).collect();
            for colocation in desired.colocations.iter().filter(|it| it.score.is_always()) {
                let in_sets = colocation.sets.iter().flat_map(|set| &set.resources);
                let mut named = colocation.resource.iter().chain(&colocation.with).chain(in_sets);
                if named.any(|name| names.contains(&name)) {
                    let what =
                        format!("group `{}` has colocated = false, so it has no single node", group.name);
                    let hint = "name one of its members, or use a finite score";
                    self.fault(&format!("colocation {}", colocation.name), what, hint);
                }
            }
        }
    }

    pub(super) fn clone_minimums(&mut self) {
        for clone in &self.desired.clones {
            if let Some((min, max)) = clone.clone_min.zip(clone.clone_max).filter(|(min, max)| min > max) {
                let what = format!("clone_min = {min} is more than clone_max = {max}");
                self.fault(&format!("clone {}", clone.name), what, "lower clone_min");
            }
        }
    }
}
