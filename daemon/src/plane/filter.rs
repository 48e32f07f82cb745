//! Classic tc filters (cls_bpf below a clsact qdisc), for kernels without tcx: before Linux 6.6.
//!
//! Unlike a tcx link, a filter belongs to its interface: it stays until it is deleted, and `tc` can delete it.

use std::fmt;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::str::FromStr;

use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_ECHO, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::tc::{TcAttribute, TcBpfFlags, TcFilterBpfOption, TcHandle, TcMessage, TcOption};

use crate::netstack::netlink::{Attributes, Netlink, NetlinkError, read};
use crate::sys::bpf::Hook;

/// The first priority: a filter in front could pass a packet by the gate.
const PRIORITY: u32 = 1;
pub(super) const CLSACT: &str = "clsact";
const NAME_PREFIX: &str = "ringbeat:";
/// The netlink header and `struct tcmsg`, and where that has the handle.
const HEADER_BYTES: usize = 16 + 20;
const HANDLE_AT: usize = 16 + 8;
/// Attributes of linux/rtnetlink.h and linux/pkt_cls.h.
const TCA_OPTIONS: u16 = 2;
const TCA_BPF_NAME: u16 = 7;
const TCA_BPF_ID: u16 = 11;

/// The place of one filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TcFilter {
    pub(super) ifindex: u32,
    pub(super) hook: Hook,
    /// Tells it from other filters of the same priority.
    pub(super) handle: u32,
}

/// A filter of the first priority, as a dump lists it.
struct ListedFilter {
    handle: u32,
    program_id: Option<u32>,
    /// Ringbeat's programs pass on each packet that they do not drop or answer, so their order does not matter.
    is_ours: bool,
}

impl TcFilter {
    /// Makes it run `program`, whose id is `id`, before all filters of others. No packet passes unseen meanwhile. `on_qdisc` is
    /// called if that adds the qdisc.
    pub(super) fn ensure(
        self,
        program: BorrowedFd<'_>,
        id: u32,
        name: &str,
        on_qdisc: impl FnOnce(),
    ) -> Result<(), String> {
        let mut netlink = Netlink::open().map_err(|error| error.to_string())?;
        let listed: Vec<ListedFilter> =
            self.list(&mut netlink).map_err(|error| format!("cannot list tc filters: {error}"))?;
        let place: Option<usize> = listed.iter().position(|filter| filter.handle == self.handle);
        let is_overtaken: bool =
            place.is_some_and(|place| listed[..place].iter().any(|filter| !filter.is_ours));
        let stand_in: Self = self.stand_in();
        if is_overtaken {
            // Within one priority the newest filter runs first, and its verdict may be final. A replaced one keeps its place.
            tracing::warn!(
                name,
                ifindex = self.ifindex,
                "another tc filter was added in front of Ringbeat's; moving it behind"
            );
            stand_in.delete();
            stand_in.add(&mut netlink, program, name)?;
            self.delete();
            self.add(&mut netlink, program, name)?;
        } else if place.is_none_or(|place| listed[place].program_id != Some(id)) {
            self.ensure_qdisc(&mut netlink, on_qdisc)?;
            self.add(&mut netlink, program, name)?;
        }
        if is_overtaken || listed.iter().any(|filter| filter.handle == stand_in.handle) {
            stand_in.delete();
        }
        Ok(())
    }

    /// The filter that does its work while it moves to the front.
    const fn stand_in(self) -> Self {
        Self { handle: if self.handle == u32::MAX { 1 } else { self.handle + 1 }, ..self }
    }

    /// Adds it, or replaces its program atomically.
    fn add(self, netlink: &mut Netlink, program: BorrowedFd<'_>, name: &str) -> Result<(), String> {
        let options = [
            TcFilterBpfOption::ProgFd(program.as_raw_fd().cast_unsigned()),
            TcFilterBpfOption::ProgName(format!("{NAME_PREFIX}{name}")),
            TcFilterBpfOption::Flags(TcBpfFlags::DirectAction),
        ];
        let mut message = self.message();
        message.attributes.push(TcAttribute::Options(options.map(TcOption::Bpf).to_vec()));
        let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE;
        match netlink.exchange(RouteNetlinkMessage::NewFilter(message), flags, |_| Ok(())) {
            Ok(_) => Ok(()),
            Err(error) if is_code(&error, libc::EINVAL) => {
                Err(format!("another tc filter has priority {PRIORITY}; give it a higher number ({error})"))
            }
            Err(error) => Err(format!("cannot add a tc filter (module cls_bpf): {error}")),
        }
    }

    /// Deletes it, if it is there. The qdisc stays.
    pub(super) fn remove(self) {
        // A daemon may have died while it moved the filter.
        self.stand_in().delete();
        self.delete();
    }

    fn delete(self) {
        let request = RouteNetlinkMessage::DelFilter(self.message());
        if let Err(error) = Netlink::open().and_then(|mut it| it.exchange(request, NLM_F_ACK, |_| Ok(()))) {
            tracing::debug!(filter = %self, %error, "cannot delete a tc filter");
        }
    }

    /// The filters of its hook and priority, in the order in which they run.
    fn list(self, netlink: &mut Netlink) -> Result<Vec<ListedFilter>, NetlinkError> {
        let (mut request, mut listed): (TcMessage, Vec<ListedFilter>) = (self.message(), Vec::new());
        (request.header.handle, request.attributes) = (TcHandle::UNSPEC, vec![TcAttribute::Chain(0)]);
        netlink.exchange(RouteNetlinkMessage::GetFilter(request), NLM_F_DUMP, |bytes| {
            let handle: u32 = bytes
                .get(HANDLE_AT..)
                .and_then(<[u8]>::first_chunk)
                .map_or(0, |bytes| u32::from_ne_bytes(*bytes));
            let options = Attributes(bytes.get(HEADER_BYTES..).unwrap_or_default()).nested(TCA_OPTIONS);
            // The first message describes the priority itself.
            if handle != 0 {
                let is_ours: bool = options.text(TCA_BPF_NAME).starts_with(NAME_PREFIX);
                listed.push(ListedFilter { handle, program_id: options.number(TCA_BPF_ID), is_ours });
            }
            Ok(())
        })?;
        Ok(listed)
    }

    /// The older `ingress` qdisc has the same place, and would take an egress filter for an ingress one.
    fn ensure_qdisc(self, netlink: &mut Netlink, on_qdisc: impl FnOnce()) -> Result<(), String> {
        let message = qdisc_message(self.ifindex);
        let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
        match netlink.exchange(RouteNetlinkMessage::NewQdisc(message.clone()), flags, |_| Ok(())) {
            Ok(_) => {
                on_qdisc();
                Ok(())
            }
            // A request that names a kind is refused if the qdisc is of another.
            Err(error) if is_code(&error, libc::EEXIST) => {
                ask(netlink, RouteNetlinkMessage::GetQdisc(message)).map(drop).map_err(|error| {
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
        message.header.parent = TcHandle::new(u16::MAX, minor);
        message.header.handle = self.handle.into();
        message.header.info = PRIORITY << 16 | u32::from((libc::ETH_P_ALL as u16).to_be());
        message.attributes.push(TcAttribute::Kind("bpf".to_owned()));
        message
    }
}

fn qdisc_message(ifindex: u32) -> TcMessage {
    let mut message = TcMessage::with_index(ifindex.cast_signed());
    (message.header.parent, message.header.handle) = (TcHandle::CLSACT, TcHandle::new(u16::MAX, 0));
    message.attributes.push(TcAttribute::Kind(CLSACT.to_owned()));
    message
}

/// Deletes an interface's clsact qdisc, unless it has a filter.
pub(super) fn remove_unused_qdisc(ifindex: u32) -> Result<(), NetlinkError> {
    let (mut netlink, mut is_used) = (Netlink::open()?, false);
    for minor in [TcHandle::MIN_INGRESS, TcHandle::MIN_EGRESS] {
        let mut request = TcMessage::with_index(ifindex.cast_signed());
        request.header.parent = TcHandle::new(u16::MAX, minor);
        netlink.exchange(RouteNetlinkMessage::GetFilter(request), NLM_F_DUMP, |_| {
            is_used = true;
            Ok(())
        })?;
    }
    if !is_used {
        netlink.exchange(RouteNetlinkMessage::DelQdisc(qdisc_message(ifindex)), NLM_F_ACK, |_| Ok(()))?;
    }
    Ok(())
}

/// The attributes of the one filter or qdisc that a request names.
fn ask(netlink: &mut Netlink, request: RouteNetlinkMessage) -> Result<Vec<TcAttribute>, NetlinkError> {
    let mut attributes = Vec::new();
    netlink.exchange(request, NLM_F_ACK | NLM_F_ECHO, |bytes| {
        if let Ok(RouteNetlinkMessage::NewFilter(message)) = read(bytes) {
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
