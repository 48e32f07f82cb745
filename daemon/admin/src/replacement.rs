//! The effects of replacing the whole cluster configuration on settings that were made at run time.

use ringbeat_policy::desired::{Desired, Location, Migration, Notes};

use crate::draft::Draft;
use crate::error::InvalidConfig;
use crate::inspection::Remark;
use crate::resource_index::ResourceIndex;
use crate::validate::parse;

/// Starts the names of the constraints of `ringbeat-drbd`.
const HANDLER_PREFIX: &str = "drbd-fence-";
const LIST: &str = "location";

/// The constraints by which DRBD's fence handler bans stale replicas.
pub fn handler_bans(desired: &Desired) -> impl Iterator<Item = &Location> {
    desired.locations.iter().filter(|it| it.name.starts_with(HANDLER_PREFIX))
}

/// `after` with the state that no file can change; none if it has that already.
///
/// # Errors
/// If `after` is malformed, or lacks the resource of a fence handler's ban.
pub fn keep_state(before: &str, after: &str) -> Result<Option<String>, InvalidConfig> {
    let kept = keep_handler_bans(before, after)?;
    Ok(keep_migration(Notes::split(before).0, Notes::split(kept.as_deref().unwrap_or(after)).0)?.or(kept))
}

/// A file neither ends a trial, nor begins one on a cluster that has resources. Either would change which engine runs them.
fn keep_migration(before: &str, after: &str) -> Result<Option<String>, InvalidConfig> {
    #[derive(Default, serde::Deserialize)]
    #[serde(default)]
    struct Stored {
        migration: Option<Migration>,
        resource: Vec<serde::de::IgnoredAny>,
    }
    if [before, after].iter().all(|it| !it.contains("migration") || !it.contains("phase")) {
        return Ok(None);
    }
    let read =
        |text: &str| toml::from_str::<Stored>(text).map_err(|error| InvalidConfig::new(error.message()));
    let (old, new) = (read(before)?, read(after)?);
    let wanted = match old.migration {
        None if old.resource.is_empty() => new.migration.as_ref().map(|_| Migration::default()),
        present => present,
    };
    let mut draft = Draft::parse(after)?;
    draft.set_migration(wanted.as_ref());
    Ok((wanted != new.migration).then(|| draft.text()))
}

/// `after` with the bans that a fence handler has in `before`; none if it has just those already. Such a ban is the only
/// record that a replica is stale. One that was lifted must not return, because its node may be the primary by now.
fn keep_handler_bans(before: &str, after: &str) -> Result<Option<String>, InvalidConfig> {
    let (before, after) = (Notes::split(before).0, Notes::split(after).0);
    if !before.contains(HANDLER_PREFIX) && !after.contains(HANDLER_PREFIX) {
        return Ok(None);
    }
    // Only the locations: the rest may have keys of a later release.
    #[derive(serde::Deserialize)]
    struct StoredLocations {
        #[serde(default)]
        location: Vec<Location>,
    }
    let stored: StoredLocations =
        toml::from_str(before).map_err(|error| InvalidConfig::new(error.message()))?;
    let (old, new) = (Desired { locations: stored.location, ..Desired::default() }, parse(after)?);
    let missing: Vec<&Location> = handler_bans(&old).filter(|ban| !new.locations.contains(ban)).collect();
    let (mut source, mut draft) = (Draft::parse(before)?, Draft::parse(after)?);
    // A cluster without the resource has lifted nothing, so a backup restored there keeps its bans.
    let is_lifted = |ban: &&Location| !old.locations.contains(ban) && source.list_of(&ban.resource).is_some();
    let lifted: Vec<&Location> = handler_bans(&new).filter(is_lifted).collect();
    if missing.is_empty() && lifted.is_empty() {
        return Ok(None);
    }
    for ban in lifted {
        draft.remove(LIST, &ban.name);
    }
    for Location { name, resource, .. } in missing {
        // The clone may only have been renamed.
        if draft.list_of(resource).is_none() {
            return Err(InvalidConfig::new(format!(
                "{resource} cannot be removed while {name} bans its stale replica; let DRBD resynchronise, or run \
                 `ringbeat constraint remove {name}`"
            )));
        }
        let fields = source.entry(LIST, name).into_iter().flat_map(|entry| entry.iter());
        draft.remove(LIST, name);
        draft.add(LIST, fields.filter_map(|(key, item)| Some((key, item.clone().into_value().ok()?))));
    }
    Ok(Some(draft.text()))
}

pub(crate) fn remark(what: String, hint: String) -> Remark {
    Remark { what, hint, nodes: vec!["all nodes".to_owned()], ..Remark::default() }
}

/// Names the bans that [`keep_state`] has removed from `proposed` to give `kept`.
pub fn lifted_bans(proposed: &str, kept: &str) -> Vec<Remark> {
    let [proposed, kept] = [proposed, kept].map(|it| parse(Notes::split(it).0).unwrap_or_default());
    let lifted = handler_bans(&proposed).filter(|ban| kept.locations.iter().all(|it| it.name != ban.name));
    lifted
        .map(|Location { name, .. }| {
            remark(
                format!(
                    "the constraint {name} of DRBD's fence handler is no longer in force, and is left out"
                ),
                "if that replica is still stale, ban it with `ringbeat constraint location`".to_owned(),
            )
        })
        .collect()
}

/// Names the bans that stay, and each standby and maintenance that ends.
pub fn remarks(before: &Desired, after: &Desired) -> Vec<Remark> {
    let mut ended: Vec<(String, &str)> = Vec::new();
    if before.cluster.maintenance_mode && !after.cluster.maintenance_mode {
        ended.push(("the cluster's maintenance".to_owned(), "maintenance_mode"));
    }
    for old in &before.nodes {
        let new = after.nodes.iter().find(|it| it.name == old.name).cloned().unwrap_or_default();
        for (key, was, is) in
            [("standby", old.standby, new.standby), ("maintenance", old.maintenance, new.maintenance)]
        {
            ended.extend((was && !is).then(|| (format!("the {key} of {}", old.name), key)));
        }
    }
    let mut managed = Vec::new();
    let indexes = [before, after].map(ResourceIndex::new);
    for name in after.resources.iter().map(|it| &it.name).filter(|it| indexes[0].resource(it).is_some()) {
        let [was, is] = indexes.each_ref().map(|index| index.meta(name).maintenance == Some(true));
        ended.extend((was && !is).then(|| (format!("the maintenance of {name}"), "meta.maintenance")));
        let [was, is] = indexes.each_ref().map(|index| index.meta(name).is_managed == Some(false));
        managed.extend((was && !is).then(|| {
            remark(
                format!("this manages {name} again"),
                "to leave it alone, set meta.is_managed = false".to_owned(),
            )
        }));
    }
    let ended = ended
        .into_iter()
        .map(|(what, key)| remark(format!("this ends {what}"), format!("to keep it, set {key} = true")));
    let kept = handler_bans(before).map(|Location { name, .. }| {
        remark(
            format!("the constraint {name} of DRBD's fence handler is kept"),
            format!("it ends when DRBD has resynchronised, or with `ringbeat constraint remove {name}`"),
        )
    });
    ended.chain(managed).chain(kept).collect()
}

/// The remark on any change during a trial.
pub fn trial_remark(before: &Desired, after: &Desired) -> Option<Remark> {
    (before.is_trial() && after.is_trial()).then(|| {
        remark(
            "this is a trial, so no action is carried out".to_owned(),
            "the other engine runs the resources; see `ringbeat cluster trial`".to_owned(),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "# mine\nclone = [{ name = 'mirror', of = 'drbd' }]\n";

    fn banning(node: &str) -> String {
        format!(
            "{FILE}\n[[location]]\nname = 'drbd-fence-r0'\nresource = 'mirror'\nnode = '{node}'\nscore = '-INFINITY'\n"
        )
    }

    #[test]
    fn a_ban_outlives_a_file_without_it_and_a_rollback_to_another() {
        let before = banning("n2");
        assert_eq!(keep_handler_bans(&before, FILE).unwrap().as_ref(), Some(&before));
        for after in [banning("n1"), format!("{FILE}location = []\n")] {
            let kept = keep_handler_bans(&before, &after).unwrap().unwrap();
            assert_eq!(parse(&kept).unwrap(), parse(&before).unwrap());
        }
        assert_eq!(keep_handler_bans(&before, &before).unwrap(), None);
        assert_eq!(keep_handler_bans(&before.replace("drbd-fence", "ban"), FILE).unwrap(), None);
        let error = keep_handler_bans(&before, &FILE.replace("mirror", "renamed")).unwrap_err();
        assert!(error.to_string().contains("constraint remove drbd-fence-r0"), "{error}");
    }

    #[test]
    fn a_lifted_ban_returns_only_together_with_its_resource() {
        let old = banning("n2");
        let kept = keep_handler_bans(FILE, &old).unwrap().unwrap();
        assert_eq!(parse(&kept).unwrap(), parse(FILE).unwrap());
        assert!(lifted_bans(&old, &kept)[0].what.contains("drbd-fence-r0"));
        assert_eq!(keep_handler_bans("", &old).unwrap(), None);
    }

    #[test]
    fn no_file_changes_which_engine_runs_the_resources() {
        let (own, trial) = (
            "resource = [{ name = 'db' }]\n",
            "resource = [{ name = 'db' }]\n[migration]\nphase = 'trial'\n",
        );
        let is_trial = |before, after| {
            parse(keep_state(before, after).unwrap().as_deref().unwrap_or(after)).unwrap().is_trial()
        };
        assert!(is_trial(trial, own) && is_trial("", trial) && !is_trial(own, trial) && !is_trial("", own));
    }

    #[test]
    fn the_end_of_a_standby_or_maintenance_is_named() {
        let before = parse(
            "cluster.maintenance_mode = true\nnode = [{ name = 'n1', standby = true, maintenance = true }]\n\
             resource = [{ name = 'db', meta.maintenance = true }]",
        );
        let (before, after) = (before.unwrap(), parse("resource = [{ name = 'db' }]").unwrap());
        let ended = [
            "the cluster's maintenance",
            "the standby of n1",
            "the maintenance of n1",
            "the maintenance of db",
        ];
        let named: Vec<String> = remarks(&before, &after).into_iter().map(|it| it.what).collect();
        assert_eq!(named, ended.map(|it| format!("this ends {it}")));
        assert!(remarks(&before, &before).is_empty() && remarks(&after, &before).is_empty());
    }
}
