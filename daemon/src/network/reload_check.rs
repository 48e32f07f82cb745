//! Refuses a reload that would cut this node off from a peer, because the cluster would then fence a healthy node.

use std::cmp::Reverse;

use ringbeat_config::{Config, LinkMode, Node};

use super::interfaces::Interfaces;
use super::mesh;

/// `heard_on` gives the links on which a slot is heard now, a bit for each id. Each such peer needs one that stays usable.
///
/// # Errors
/// Names the peer, the link and the change.
pub fn check_reload(
    running: &Config,
    new: &Config,
    interfaces: &Interfaces,
    heard_on: impl Fn(u8) -> u8,
) -> Result<(), String> {
    for node in new.nodes().iter().filter(|node| node.id() != new.own().id()) {
        let heard = heard_on(node.slot());
        let broken = |index| interruption(running, index, new, node, interfaces);
        if heard != 0 && running.ring().link_mode() == LinkMode::None {
            let (index, id) = ring_link(running);
            let moves = || (ring_link(new).1 != id).then(|| format!("link {id} is no longer the best"));
            if let Some(why) = broken(index).or_else(moves) {
                return Err(format!(
                    "with ring.link_mode = \"none\" the ring has only one link to {}, and {why}. Make this change \
                     with the cluster stopped, or first restart the nodes with another link mode",
                    node.name()
                ));
            }
        }
        let used = running.links().iter().enumerate().filter(|(_, link)| heard >> link.id() & 1 == 1);
        let breaks: Option<Vec<String>> = used.map(|(index, _)| broken(index)).collect();
        if let Some(breaks) = breaks.filter(|breaks| !breaks.is_empty()) {
            return Err(format!(
                "this node would lose its last working link to {}: {}. Add another link on all nodes first, and \
                 wait until `ringbeat link` shows it up",
                node.name(),
                breaks.join("; ")
            ));
        }
    }
    Ok(())
}

/// Position and id of the link that the ring prefers.
fn ring_link(config: &Config) -> (usize, u8) {
    let best =
        config.links().iter().enumerate().min_by_key(|(_, link)| (Reverse(link.priority()), link.id()));
    best.map_or((0, 0), |(index, link)| (index, link.id()))
}

/// Why the running link at `index` stops reaching `peer` with the new configuration, if it does.
fn interruption(
    running: &Config,
    index: usize,
    new: &Config,
    peer: &Node,
    interfaces: &Interfaces,
) -> Option<String> {
    let before = &running.links()[index];
    let id = before.id();
    let Some((at, after)) = new.links().iter().enumerate().find(|(_, link)| link.id() == id) else {
        return Some(format!("link {id} is removed"));
    };
    if (before.port(), running.ring().port_on(id)) != (after.port(), new.ring().port_on(id)) {
        return Some(format!("link {id} changes its port"));
    }
    // The ring's socket is bound to one address, so the two ends miss each other until both have reloaded.
    for node in [new.own(), peer] {
        let old = running.nodes().iter().find(|old| old.id() == node.id());
        if old.is_some_and(|old| old.address_on(index) != node.address_on(at)) {
            return Some(format!("the address of {} on link {id} changes", node.name()));
        }
    }
    // The daemon takes its address off a port that is no longer listed.
    if let Some(port) =
        running.own().ports().iter().find(|port| port.link == id && !new.own().ports().contains(port))
    {
        return Some(format!("the port {} of link {id} is changed or removed", port.interface));
    }
    let own = new.own().address_on(at);
    let name = after.interface().filter(|name| before.interface() != Some(name))?;
    let is_same = own.ip().is_none_or(|own| interfaces.holders(own).any(|(it, _)| it.name == name));
    let exists = interfaces.all.iter().any(|it| it.name == name);
    let is_other_port = own.ip().is_some_and(|own| {
        let ports = mesh::candidates(interfaces, own);
        let named = interfaces
            .all
            .iter()
            .find(|it| it.name == name && ports.len() > 1 && ports.contains(&it.ifindex));
        named.is_some_and(|it| mesh::routed_by(own, peer.address_on(at).ip()) != [it.ifindex])
    });
    (!is_same || !exists || is_other_port).then(|| format!("link {id} moves to the interface {name}"))
}

#[cfg(test)]
mod tests {
    use super::super::interface::Interface;
    use super::*;

    /// Each link is its id, further keys, and the last bytes of the addresses of n1 and n2.
    type TestLink = (u8, &'static str, [u8; 2]);
    const FIRST: TestLink = (0, "", [1, 2]);
    const SECOND: TestLink = (1, "", [1, 2]);

    fn config(mode: &str, links: &[TestLink]) -> Config {
        let mut text = format!("[cluster]\nname = \"t\"\n[ring]\nlink_mode = \"{mode}\"\n");
        for (id, keys, _) in links {
            text += &format!("[[link]]\nid = {id}\n{keys}\n");
        }
        for node in 1..=2 {
            let addresses: Vec<String> =
                links.iter().map(|(id, _, hosts)| format!("10.0.{id}.{}", hosts[node - 1])).collect();
            text += &format!("[[node]]\nid = {node}\nname = \"n{node}\"\naddresses = {addresses:?}\n");
        }
        Config::parse(&text, "t.toml", Some("n1")).expect("a good file")
    }

    fn check(mode: &str, new: &[TestLink], heard: u8) -> Result<(), String> {
        let interfaces = Interfaces {
            all: vec![Interface { ifindex: 2, name: "eth0".to_owned(), ..Interface::default() }],
            addresses: vec![("10.0.0.1/24".parse().expect("a network"), 2)],
            ..Interfaces::default()
        };
        check_reload(&config(mode, &[FIRST, SECOND]), &config(mode, new), &interfaces, |_| heard)
    }

    #[test]
    fn a_peer_keeps_one_link_on_which_it_is_heard() {
        let breaking: [(&[_], _); 5] = [
            (&[SECOND], "link 0 is removed"),
            (&[(0, "port = 7000", [1, 2]), SECOND], "link 0 changes its port"),
            (&[(0, "", [9, 2]), SECOND], "the address of n1 on link 0 changes"),
            (&[(0, "", [1, 9]), SECOND], "the address of n2 on link 0 changes"),
            (&[(0, "interface = \"eht0\"", [1, 2]), SECOND], "link 0 moves to the interface eht0"),
        ];
        for (new, why) in breaking {
            let refusal = check("passive", new, 0b01).expect_err(why);
            assert!(refusal.contains(why) && refusal.contains("to n2"), "{refusal}");
            assert_eq!((check("passive", new, 0b11), check("passive", new, 0)), (Ok(()), Ok(())), "{why}");
            assert!(check("none", new, 0b11).expect_err(why).contains(why));
        }
        assert_eq!(check("passive", &[(0, "interface = \"eth0\"", [1, 2])], 0b01), Ok(()));
    }

    #[test]
    fn the_port_of_the_last_link_stays() {
        let with = |interface: &str| {
            let text = format!(
                "[cluster]\nname = 't'\n[[link]]\nid = 0\nnetwork = '10.0.0.0/24'\n[[node]]\nid = 2\nname = 'n2'\naddresses = ['10.0.0.2']\n\
                 [[node]]\nid = 1\nname = 'n1'\naddresses = ['10.0.0.1']\nports = [{{ link = 0, interface = '{interface}' }}]"
            );
            Config::parse(&text, "t.toml", Some("n1")).expect("a good file")
        };
        let check = |interface| check_reload(&with("eth0"), &with(interface), &Interfaces::default(), |_| 1);
        assert_eq!(check("eth0"), Ok(()));
        assert!(check("eht0").expect_err("a typo").contains("the port eth0 of link 0"));
    }

    #[test]
    fn a_ring_with_one_link_stays_on_it() {
        let better = [FIRST, (1, "priority = 9", [1, 2])];
        assert!(check("none", &better, 0b11).expect_err("the ring moves").contains("no longer the best"));
        assert_eq!((check("none", &better, 0), check("passive", &better, 0b11)), (Ok(()), Ok(())));
        assert_eq!(check("none", &[FIRST], 0b11), Ok(()));
    }
}
