//! Classic tc filters (cls_bpf below a clsact qdisc), for kernels without tcx: before Linux 6.6.
//!
//! Unlike a tcx link, a filter belongs to its interface: it stays until it is deleted, and `tc` can delete it.

use std::fmt;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::str::FromStr;

use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_ECHO, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::tc::{TcAttribute, TcBpfFlags, TcFilterBpfOption, TcHandle, TcMessage, TcOption};

use crate::netlink::{Netlink, NetlinkError, read};
use crate::sys::bpf::Hook;

/// The first priority: a filter in front could pass a packet by the gate.
const PRIORITY: u32 = 1;
pub(super) const CLSACT: &str = "clsact";

/// The place of one filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TcFilter {
    pub(super) ifindex: u32,
    pub(super) hook: Hook,
    /// Tells it from other filters of the same priority.
    pub(super) handle: u32,
}

impl TcFilter {
    /// Makes it run `program`, whose id is `id`, unless it does already. A replacement is atomic. `on_qdisc` is called if that adds the qdisc.
    pub(super) fn ensure(
        self,
        program: BorrowedFd<'_>,
        id: u32,
        name: &str,
        on_qdisc: impl FnOnce(),
    ) -> Result<(), String> {
        let mut netlink = Netlink::open().map_err(|error| error.to_string())?;
        if self.program_id(&mut netlink) == Some(id) {
            return Ok(());
        }
        self.ensure_qdisc(&mut netlink, on_qdisc)?;
        let options = [
            TcFilterBpfOption::ProgFd(program.as_raw_fd().cast_unsigned()),
            TcFilterBpfOption::ProgName(format!("ringbeat:{name}")),
            TcFilterBpfOption::Flags(TcBpfFlags::DirectAction),
        ];
        let mut message = self.message();
        message.attributes.push(TcAttribute::Options(options.map(TcOption::Bpf).to_vec()));
        let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE;
        match netlink.exchange(RouteNetlinkMessage::NewTrafficFilter(message), flags, |_| Ok(())) {
            Ok(_) => Ok(()),
            Err(error) if is_code(&error, libc::EINVAL) => {
                Err(format!("another tc filter has priority {PRIORITY}; give it a higher number ({error})"))
            }
            Err(error) => Err(format!("cannot add a tc filter (module cls_bpf): {error}")),
        }
    }

    /// Deletes it, if it is there. The qdisc stays.
    pub(super) fn remove(self) {
        let request = RouteNetlinkMessage::DelTrafficFilter(self.message());
        if let Err(error) = Netlink::open().and_then(|mut it| it.exchange(request, NLM_F_ACK, |_| Ok(()))) {
            tracing::debug!(filter = %self, %error, "cannot delete a tc filter");
        }
    }

    fn program_id(self, netlink: &mut Netlink) -> Option<u32> {
        let answer = ask(netlink, RouteNetlinkMessage::GetTrafficFilter(self.message())).ok()?;
        answer.iter().find_map(|attribute| {
            let TcAttribute::Options(options) = attribute else { return None };
            options.iter().find_map(|option| match option {
                TcOption::Bpf(TcFilterBpfOption::ProgId(id)) => Some(*id),
                _ => None,
            })
        })
    }

    /// The older `ingress` qdisc has the same place, and would take an egress filter for an ingress one.
    fn ensure_qdisc(self, netlink: &mut Netlink, on_qdisc: impl FnOnce()) -> Result<(), String> {
        let message = qdisc_message(self.ifindex);
        let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
        match netlink.exchange(RouteNetlinkMessage::NewQueueDiscipline(message.clone()), flags, |_| Ok(())) {
            Ok(_) => {
                on_qdisc();
                Ok(())
            }
            // A request that names a kind is refused if the qdisc is of another.
            Err(error) if is_code(&error, libc::EEXIST) => {
                ask(netlink, RouteNetlinkMessage::GetQueueDiscipline(message)).map(drop).map_err(|error| {
                    format!(
                        "the interface has an `ingress` qdisc; replace it with `clsact`, which covers both \
                     directions ({error})"
                    )
                })
            }
            Err(error) => Err(format!("cannot add a clsact qdisc (module sch_ingress): {error}")),
        }
    }

    fn message(self) -> TcMessage {
        let minor = if self.hook == Hook::Ingress { TcHandle::MIN_INGRESS } else { TcHandle::MIN_EGRESS };
        let mut message = TcMessage::with_index(self.ifindex.cast_signed());
        message.header.parent = TcHandle { major: u16::MAX, minor };
        message.header.handle = self.handle.into();
        message.header.info = PRIORITY << 16 | u32::from((libc::ETH_P_ALL as u16).to_be());
        message.attributes.push(TcAttribute::Kind("bpf".to_owned()));
        message
    }
}

fn qdisc_message(ifindex: u32) -> TcMessage {
    let mut message = TcMessage::with_index(ifindex.cast_signed());
    (message.header.parent, message.header.handle) =
        (TcHandle::CLSACT, TcHandle { major: u16::MAX, minor: 0 });
    message.attributes.push(TcAttribute::Kind(CLSACT.to_owned()));
    message
}

/// Deletes an interface's clsact qdisc, unless it has a filter.
pub(super) fn remove_unused_qdisc(ifindex: u32) -> Result<(), NetlinkError> {
    let (mut netlink, mut is_used) = (Netlink::open()?, false);
    for minor in [TcHandle::MIN_INGRESS, TcHandle::MIN_EGRESS] {
        let mut request = TcMessage::with_index(ifindex.cast_signed());
        request.header.parent = TcHandle { major: u16::MAX, minor };
        netlink.exchange(RouteNetlinkMessage::GetTrafficFilter(request), NLM_F_DUMP, |_| {
            is_used = true;
            Ok(())
        })?;
    }
    if !is_used {
        netlink.exchange(
            RouteNetlinkMessage::DelQueueDiscipline(qdisc_message(ifindex)),
            NLM_F_ACK,
            |_| Ok(()),
        )?;
    }
    Ok(())
}

/// The attributes of the one filter or qdisc that a request names.
fn ask(netlink: &mut Netlink, request: RouteNetlinkMessage) -> Result<Vec<TcAttribute>, NetlinkError> {
    let mut attributes = Vec::new();
    netlink.exchange(request, NLM_F_ACK | NLM_F_ECHO, |bytes| {
        if let Ok(RouteNetlinkMessage::NewTrafficFilter(message)) = read(bytes) {
            attributes = message.attributes;
        }
        Ok(())
    })?;
    Ok(attributes)
}

fn is_code(error: &NetlinkError, code: i32) -> bool {
    matches!(error, NetlinkError::Refused(error) if error.raw_os_error() == Some(code))
}

/// `tc:IFINDEX:in|out:HANDLE`, the target of the symbolic link that stands for the filter among the pins.
impl fmt::Display for TcFilter {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let direction = if self.hook == Hook::Ingress { "in" } else { "out" };
        write!(out, "tc:{}:{direction}:{}", self.ifindex, self.handle)
    }
}

impl FromStr for TcFilter {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let ["tc", ifindex, direction, handle] = text.split(':').collect::<Vec<_>>()[..] else {
            return Err(());
        };
        let hook = if direction == "in" { Hook::Ingress } else { Hook::Egress };
        // Handle 0 would mean all filters of the priority.
        let handle = handle.parse().ok().filter(|handle| *handle != 0).ok_or(())?;
        Ok(Self { ifindex: ifindex.parse().map_err(drop)?, hook, handle })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_is_found_again_by_its_text() {
        for hook in [Hook::Ingress, Hook::Egress] {
            let filter = TcFilter { ifindex: 7, hook, handle: 4711 };
            assert_eq!(filter.to_string().parse(), Ok(filter));
        }
        assert_eq!(["tc:7:in:0", "tc:7:in", "xdp:7:in:1"].map(str::parse::<TcFilter>), [Err(()); 3]);
    }
}
