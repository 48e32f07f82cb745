//! Why a driver refuses native XDP, and the command after which it would accept it. `README.md` of `network` has the sources.

use std::io;

use super::super::driver::ONE_PAGE_MTU;
use crate::netstack::netlink::{Ethtool, Queues};
use crate::plane::link::XdpRefusal;
use crate::sys::socket::{interface_driver, interface_name};

pub(in crate::network) fn explain_refusal(ifindex: u32, mtu: u32, error: &io::Error) -> XdpRefusal {
    let (Some(name), Ok(mut ethtool)) = (interface_name(ifindex), Ethtool::open()) else {
        return XdpRefusal::default();
    };
    let driver: String = interface_driver(&name).unwrap_or_default();
    let is_unsupported: bool = error.raw_os_error() == Some(libc::EOPNOTSUPP);
    let settings = NicSettings {
        name: &name,
        driver: &driver,
        mtu,
        has_lro: ethtool.has_lro(ifindex),
        queues: ethtool.queues(ifindex),
    };
    settings.explain(is_unsupported)
}

struct NicSettings<'a> {
    name: &'a str,
    driver: &'a str,
    mtu: u32,
    has_lro: bool,
    queues: Option<Queues>,
}

impl NicSettings<'_> {
    fn explain(&self, is_unsupported: bool) -> XdpRefusal {
        // These answer as a driver without XDP does, also where a setting is in the way.
        let has_xdp: bool = !is_unsupported
            || matches!(self.driver, "hv_netvsc" | "gve" | "virtio_net" | "bnxt_en" | "vmxnet3");
        if !has_xdp {
            return XdpRefusal { remedy: None, lacks_xdp: true };
        }
        let name: String = ringbeat_admin::shell::quoted(self.name);
        let mut commands: Vec<String> = Vec::new();
        if self.has_lro {
            commands.push(format!("ethtool -K {name} lro off"));
        }
        // XDP takes a send queue of its own for each receive queue.
        let halved = self.queues.filter(|queues| {
            matches!(self.driver, "ena" | "gve") && queues.used > queues.most / 2 && queues.most > 1
        });
        if let Some(Queues { most, are_combined, .. }) = halved {
            let half: u32 = most / 2;
            let counts: String =
                if are_combined { format!("combined {half}") } else { format!("rx {half} tx {half}") };
            commands.push(format!("ethtool -L {name} {counts}"));
        }
        if self.mtu > ONE_PAGE_MTU {
            commands.push(format!("ip link set dev {name} mtu 1500"));
        }
        XdpRefusal { remedy: (!commands.is_empty()).then(|| commands.join(" && ")), lacks_xdp: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_setting_in_the_way_has_its_command() {
        let explain = |driver, mtu, has_lro, are_combined, is_unsupported| {
            let queues = Some(Queues { used: 8, most: 8, are_combined });
            NicSettings { name: "eth1", driver, mtu, has_lro, queues }.explain(is_unsupported)
        };
        let remedy = |refusal: XdpRefusal| refusal.remedy.unwrap_or_default();
        assert_eq!(
            remedy(explain("ena", 9001, false, true, false)),
            "ethtool -L eth1 combined 4 && ip link set dev eth1 mtu 1500"
        );
        assert_eq!(remedy(explain("hv_netvsc", 1500, true, true, true)), "ethtool -K eth1 lro off");
        assert_eq!(
            remedy(explain("gve", 1460, true, false, true)),
            "ethtool -K eth1 lro off && ethtool -L eth1 rx 4 tx 4"
        );
        assert_eq!(explain("ixgbe", 1500, false, true, false), XdpRefusal::default());
        assert_eq!(explain("bnx2x", 9000, true, true, true), XdpRefusal { remedy: None, lacks_xdp: true });
    }
}
