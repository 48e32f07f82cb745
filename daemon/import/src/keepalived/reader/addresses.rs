//! The lines of `virtual_ipaddress`, `virtual_routes` and `virtual_rules`.

use ipnet::IpNet;
use ringbeat_policy::desired::{Route, RoutingRule};

use super::{ENTRIES_MAX, Reader, too_large};
use crate::error::ImportError;
use crate::keepalived::model::{Address, Instance, Tracked};
use crate::keepalived::syntax::Statement;

const KEYWORD: &str = "virtual_ipaddress";
/// keepalived numbers the rules that have no priority downwards from here.
const FIRST_RULE_PRIORITY: u32 = 16_384;
const LABEL_BYTES_MAX: usize = 15;

impl Reader<'_> {
    pub(super) fn address(
        &mut self,
        line: &Statement,
        is_advertised: bool,
        instance: &mut Instance,
    ) -> Result<(), ImportError> {
        let (at, text) = (&line.at, line.keyword());
        let (ip, prefix) = text.split_once('/').map_or((text, None), |(ip, prefix)| (ip, Some(prefix)));
        let ip = if is_advertised {
            self.ip_of_family(ip, at, KEYWORD, instance)
        } else {
            self.ip(ip, at, KEYWORD)
        };
        let Some(host) = ip.map(IpNet::from) else { return Ok(()) };
        let prefix = prefix.and_then(|it| self.number_in(it, &(0..=host.prefix_len()), at, "prefix length"));
        let network = prefix.and_then(|prefix| IpNet::new(host.addr(), prefix).ok()).unwrap_or(host);
        if instance.addresses.len() == ENTRIES_MAX {
            return Err(too_large(at, ENTRIES_MAX, "addresses"));
        }
        match self.address_options(line, network) {
            Err(why) => self.ignore(at, KEYWORD, &why),
            Ok(address) if instance.addresses.iter().any(|known| known.identity() == address.identity()) => {
                self.note(at, KEYWORD, format!("{} is listed twice; the first one counts", network.addr()));
            }
            Ok(address) => instance.addresses.push(address),
        }
        Ok(())
    }

    /// The error is the reason for which keepalived drops the address.
    fn address_options(&mut self, line: &Statement, network: IpNet) -> Result<Address, String> {
        let (at, mut words) = (&line.at, line.words[1..].iter());
        let mut address = Address::new(at, network);
        while let Some(word) = words.next() {
            let mut value = || words.next().cloned().ok_or_else(|| format!("`{word}` has no value"));
            match word.as_str() {
                "dev" if address.interface.is_some() => return Err("it has `dev` twice".to_owned()),
                "dev" => address.interface = Some(value()?),
                "label" => {
                    let label = value()?;
                    if label.len() > LABEL_BYTES_MAX {
                        return Err(format!("its label has more than {LABEL_BYTES_MAX} bytes"));
                    }
                    // The kernel has labels only for IPv4.
                    address.label = network.addr().is_ipv4().then_some(label);
                }
                "no_track" => address.is_tracked = false,
                "use_vmac" => address.wants_mac = true,
                "scope" | "brd" | "broadcast" | "peer" | "preferred_lft" | "metric" => {
                    let value = value()?;
                    let is_default = ["global", "+", "0"].contains(&value.as_str())
                        || value == "link" && address.is_link_local()
                        || value == network.broadcast().to_string();
                    if !is_default {
                        self.note(at, KEYWORD, format!("`{word} {value}` is not supported"));
                    }
                }
                _ => self.note(at, KEYWORD, format!("`{word}` is not supported")),
            }
        }
        Ok(address)
    }

    pub(super) fn route(&mut self, line: &Statement, instance: &mut Instance) {
        let is_ipv6 = line.words.iter().any(|word| word == "inet6");
        let words = self.ip_words(line);
        let words = words.iter().map(|word| match word.as_str() {
            "gw" => "via",
            "oif" => "dev",
            "priority" | "preference" => "metric",
            "default" | "any" | "all" if !is_ipv6 => "default",
            "default" | "any" | "all" | "default6" => "::/0",
            word => word,
        });
        let text = words.collect::<Vec<_>>().join(" ");
        match text.parse::<Route>() {
            Ok(route) => {
                let tracked = route.interface.filter(|_| !line.words.iter().any(|word| word == "no_track"));
                instance.tracked.extend(tracked.map(|name| Tracked::interface(&line.at, &name)));
                instance.routes.push((text, line.at.clone()));
            }
            Err(why) => {
                let text = format!("the route is left out, because {why}; add it from a [[notify]] script");
                self.lost(&line.at, "virtual_routes", text);
            }
        }
    }

    pub(super) fn rule(&mut self, line: &Statement, instance: &mut Instance) {
        let is_ipv6 = line.words.iter().any(|word| word == "inet6" || word.contains(':'));
        let words = self.ip_words(line);
        let everything = if is_ipv6 { "::/0" } else { "0.0.0.0/0" };
        let words = words.iter().map(|word| match word.as_str() {
            "dev" => "iif",
            "order" | "preference" => "priority",
            "all" | "any" | "default" => everything,
            word => word,
        });
        let mut words: Vec<&str> = words.collect();
        // keepalived does not take the rule's family from the instance.
        if !words.contains(&"from") && !words.contains(&"to") {
            words.extend(["from", everything]);
        }
        let mut text = words.join(" ");
        if !words.contains(&"priority") && !words.contains(&"pref") {
            let earlier = &mut self.unnumbered_rules[usize::from(is_ipv6)];
            text = format!("{text} priority {}", FIRST_RULE_PRIORITY.saturating_sub(*earlier));
            *earlier += 1;
        }
        match text.parse::<RoutingRule>() {
            Ok(_) => instance.rules.push((text, line.at.clone())),
            Err(why) => {
                let text = format!("the rule is left out, because {why}; add it from a [[notify]] script");
                self.lost(&line.at, "virtual_rules", text);
            }
        }
    }

    /// The words of a route or rule, with the number of its table, and without its family and `no_track`.
    fn ip_words(&self, line: &Statement) -> Vec<String> {
        let mut words = line.words.clone();
        words.retain(|word| !["no_track", "inet", "inet6"].contains(&word.as_str()));
        if let Some(table) = words.iter_mut().skip_while(|word| *word != "table" && *word != "lookup").nth(1)
        {
            let number = match table.as_str() {
                "default" => Some(253),
                "main" => Some(254),
                "local" => Some(255),
                name => self.facts.files.as_ref().and_then(|files| files.routing_table(name)),
            };
            if let Some(number) = number {
                *table = number.to_string();
            }
        }
        words
    }
}
