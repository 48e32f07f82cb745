//! `cpg_membership_get` and the iteration calls: the groups of the whole cluster, as the ring knows them.

use std::collections::{BTreeMap, VecDeque};

use ringbeat_cluster::cpg::Name;

use super::events::{addresses, named, read_name};
use crate::channel::{Call, Listing, ServerEnd};
use crate::cluster::Cluster;
use crate::peers::is_peer_group;
use crate::wire::{CsError, Fields, Outcome, Request, Violation};

const NAMES_ONLY: u32 = 1;
const ONE_GROUP: u32 = 2;
const ITERATIONS_MAX: usize = 64;

fn groups(ring: &ServerEnd, only: Option<&Name>) -> Result<Listing, CsError> {
    let mut groups = ring.call(Call::List).ok_or(CsError::TryAgain)?;
    groups.retain(|(group, _)| !is_peer_group(group) && only.is_none_or(|only| only == group));
    Ok(groups)
}

pub(super) fn members(group: &Name, ring: &ServerEnd, cluster: &Cluster) -> Outcome {
    let members = groups(ring, Some(group))?.into_iter().flat_map(|(_, members)| members);
    let members = addresses(members.map(|member| (member, None)), cluster);
    Ok(Fields::new().count(24, members.len()).list(32, members.as_flattened()))
}

/// The open iterations of one client: what is left of each, as group, node id and pid.
#[derive(Debug, Default)]
pub(super) struct Iterations {
    open: BTreeMap<u64, VecDeque<(Name, u32, u32)>>,
    last_handle: u64,
}

impl Iterations {
    pub(super) fn begin(
        &mut self,
        request: &Request,
        ring: &ServerEnd,
        cluster: &Cluster,
    ) -> Result<Outcome, Violation> {
        let kind = request.u32(152)?;
        let only = (kind == ONE_GROUP).then(|| read_name(request, 16)).transpose()?;
        if self.open.len() >= ITERATIONS_MAX {
            return Ok(Err(CsError::NoResources));
        }
        Ok(only.transpose().and_then(|only| groups(ring, only.as_ref())).map(|groups| {
            let mut entries = VecDeque::new();
            for (group, members) in groups {
                if kind == NAMES_ONLY {
                    entries.push_back((group, 0, 0));
                } else {
                    entries.extend(members.iter().map(|it| (group.clone(), cluster.nodeid(it.slot), it.pid)));
                }
            }
            self.last_handle += 1;
            self.open.insert(self.last_handle, entries);
            Fields::new().u64(24, self.last_handle)
        }))
    }

    pub(super) fn next(&mut self, handle: u64) -> Outcome {
        let entries = self.open.get_mut(&handle).ok_or(CsError::BadHandle)?;
        let (group, nodeid, pid) = entries.pop_front().ok_or(CsError::NoSections)?;
        Ok(named(&group, 168).list(160, &[nodeid, pid]))
    }

    pub(super) fn end(&mut self, handle: u64) -> Result<(), CsError> {
        self.open.remove(&handle).map(drop).ok_or(CsError::BadHandle)
    }
}
