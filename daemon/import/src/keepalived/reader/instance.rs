//! A `vrrp_instance`, and the settings that keepalived overrides once it has read the whole file.

use std::net::IpAddr;

use super::Reader;
use crate::error::{ImportError, Location};
use crate::keepalived::model::{Instance, OWNER_PRIORITY, Tracked};
use crate::keepalived::syntax::Statement;

const DEFAULT_PRIORITY: i64 = 100;

impl Reader<'_> {
    pub(super) fn instance(&mut self, section: &Statement) -> Result<(), ImportError> {
        let mut it =
            Instance { down_adverts: self.down_adverts, ..Instance::new(&section.at, section.argument()?) };
        for line in &section.block {
            it.lines.insert(line.keyword().to_owned(), line.at.clone());
            self.instance_line(line, &mut it)?;
        }
        let mut lists = section.block.iter().filter(|line| line.keyword() == "virtual_ipaddress");
        if let Some(list) = lists.find(|list| !list.block.is_empty() || list.words.len() > 1)
            && it.addresses.is_empty()
        {
            let message = format!("{} has no valid address", self.section);
            self.findings.open(&list.at, message, "correct the list, and import the file again");
        }
        self.config.instances.push(it);
        Ok(())
    }

    fn instance_line(&mut self, line: &Statement, it: &mut Instance) -> Result<(), ImportError> {
        let (at, keyword, value) = (&line.at, line.keyword(), line.words.get(1).map(String::as_str));
        match keyword {
            "interface" => it.interface = Some(line.argument()?.to_owned()),
            "dont_track_primary" => it.tracks_interface = false,
            "state" => match line.argument()? {
                "MASTER" => it.starts_as_master = true,
                "BACKUP" => {}
                _ => self.ignore(at, keyword, "the state is neither MASTER nor BACKUP"),
            },
            "priority" => {
                // Unlike other numbers, it may have no suffix.
                let priority = line.argument()?.parse().ok().filter(|it| (1..=OWNER_PRIORITY).contains(it));
                it.priority = priority.unwrap_or(DEFAULT_PRIORITY);
                if priority.is_none() {
                    self.note(
                        at,
                        keyword,
                        "100 applies, as in keepalived, because this is not a number from 1 to 255",
                    );
                }
            }
            "nopreempt" | "preempt" => it.preempts = keyword == "preempt",
            "preempt_delay" => it.preempt_delay_ms = self.milliseconds(line, 0.0..=1000.0)?.unwrap_or(0),
            "advert_int" => it.advert_ms = self.milliseconds(line, 0.01..=255.0)?.unwrap_or(it.advert_ms),
            "down_timer_adverts" => it.down_adverts = self.number(line, 1..=100)?.unwrap_or(it.down_adverts),
            "unicast_src_ip" | "mcast_src_ip" => {
                it.source = self.ip_of_family(line.argument()?, at, keyword, it)
            }
            "unicast_peer" => {
                for peer in self.entries(line)? {
                    let address = self.ip_of_family(peer.keyword(), &peer.at, keyword, it);
                    it.peers.extend(address.map(|address| (address, peer.at.clone())));
                }
            }
            "virtual_ipaddress" | "virtual_ipaddress_excluded" => {
                let is_advertised = keyword == "virtual_ipaddress";
                self.entries(line)?.iter().try_for_each(|line| self.address(line, is_advertised, it))?;
            }
            "virtual_routes" => self.entries(line)?.iter().for_each(|line| self.route(line, it)),
            "virtual_rules" => self.entries(line)?.iter().for_each(|line| self.rule(line, it)),
            "use_vmac" => it.use_vmac = Some(line.words[1..].to_vec()),
            "use_vmac_addr" => {}
            _ => {
                match keyword {
                    "virtual_router_id" => it.router_id = value.map(str::to_owned),
                    "version" => it.is_version_3 = Some(value == Some("3")),
                    "strict_mode" => it.is_strict = Some(!matches!(value, Some("false" | "off" | "no"))),
                    "native_ipv6" => _ = it.is_ipv6.get_or_insert(true),
                    "authentication" => {
                        let ah = line.block.iter().find(|line| line.words == ["auth_type", "AH"]);
                        it.ah_at = ah.map(|line| line.at.clone());
                    }
                    _ => {}
                }
                self.shared(line, &mut it.tracked, &mut it.scripts)?;
            }
        }
        Ok(())
    }

    /// An instance has the family of its first address.
    pub(super) fn ip_of_family(
        &mut self,
        word: &str,
        at: &Location,
        keyword: &str,
        instance: &mut Instance,
    ) -> Option<IpAddr> {
        let address = self.ip(word, at, keyword)?;
        if *instance.is_ipv6.get_or_insert(address.is_ipv6()) != address.is_ipv6() {
            self.ignore(at, keyword, "only virtual_ipaddress_excluded can mix IPv4 and IPv6");
            return None;
        }
        Some(address)
    }

    /// The flags are the defaults of `global_defs`.
    pub(super) fn complete(&mut self, it: &mut Instance, is_strict: bool, is_version_3: bool) {
        self.section = format!("vrrp_instance {}", it.name);
        let is_strict = *it.is_strict.get_or_insert(is_strict);
        let is_version_3 = it.is_version_3.unwrap_or(is_version_3 || it.is_ipv6 == Some(true));
        if it.priority == 0 {
            it.priority = if it.starts_as_master { OWNER_PRIORITY } else { DEFAULT_PRIORITY };
        }
        let is_owner = it.priority == OWNER_PRIORITY;
        if is_owner {
            let text = "255 marks the address owner of VRRP; a floating IP must not be one of the host's own addresses";
            self.note(it.line_of("priority"), "priority", text);
        }
        // Strict mode and AH authentication let only the owner start as master.
        let may_be_master = !is_strict && (it.ah_at.is_none() || is_version_3);
        let is_master = is_owner || it.starts_as_master && may_be_master;
        if !it.preempts && is_master {
            it.preempts = true;
            self.ignore(it.line_of("nopreempt"), "nopreempt", "of `state MASTER` or priority 255");
        }
        if it.preempt_delay_ms > 0 && (is_master || is_strict || !it.preempts) {
            it.preempt_delay_ms = 0;
            let why = "of `state MASTER`, priority 255, nopreempt or strict mode";
            self.ignore(it.line_of("preempt_delay"), "preempt_delay", why);
        }
        if is_strict {
            it.down_adverts = 3;
        }
        if !is_version_3 && !it.advert_ms.is_multiple_of(1000) {
            let seconds = ((it.advert_ms + 500) / 1000).max(1);
            it.advert_ms = seconds * 1000;
            let text = format!("rounded to {seconds} s, as in keepalived, because the VRRP version is 2");
            self.note(it.line_of("advert_int"), "advert_int", text);
        }
        self.track_interfaces(it);
    }

    /// An instance also faults with its own interface, and with those of its addresses.
    fn track_interfaces(&mut self, instance: &mut Instance) {
        let own = instance.interface.as_ref();
        for tracked in
            instance.tracked.extract_if(.., |it| own.is_some() && it.track.interface.as_ref() == own)
        {
            if tracked.weight != 0 || !instance.tracks_interface {
                self.ignore(&tracked.at, "track_interface", "it is the instance's own interface");
            }
        }
        let mut names: Vec<String> = own.filter(|_| instance.tracks_interface).cloned().into_iter().collect();
        for address in &mut instance.addresses {
            address.interface =
                address.interface.take().or_else(|| own.or(self.default_interface.as_ref()).cloned());
            let Some(name) = address.interface.as_ref().filter(|name| !names.contains(name)) else {
                continue;
            };
            if address.is_tracked && Some(name) != own {
                names.push(name.clone());
            } else {
                let text = format!(
                    "keepalived does not track {name}, but the address now leaves a node where it is down"
                );
                self.note(&address.at, "virtual_ipaddress", text);
            }
        }
        instance.tracked.extend(names.iter().map(|name| Tracked::interface(&instance.at, name)));
    }
}
