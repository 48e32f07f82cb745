//! Refuses a reload that would cut this node off from a peer, because the cluster would then fence a healthy node.

use ringbeat_config::Config;

use super::interfaces::Interfaces;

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
        let used = running.links().iter().enumerate().filter(|(_, link)| heard >> link.id() & 1 == 1);
        let breaks: Option<Vec<String>> =
            used.map(|(index, _)| interruption(running, index, new, interfaces)).collect();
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

/// Why the running link at `index` stops working with the new configuration, if it does.
fn interruption(running: &Config, index: usize, new: &Config, interfaces: &Interfaces) -> Option<String> {
    let before = &running.links()[index];
    let id = before.id();
    let Some((at, after)) = new.links().iter().enumerate().find(|(_, link)| link.id() == id) else {
        return Some(format!("link {id} is removed"));
    };
    if (before.port(), running.ring().port_on(id)) != (after.port(), new.ring().port_on(id)) {
        return Some(format!("link {id} changes its port"));
    }
    let (old, own) = (running.own().address_on(index), new.own().address_on(at));
    if own != old
        && let Some(own) = own.ip()
    {
        let holders = |address| interfaces.holders(address).map(|(it, _)| it.ifindex).collect::<Vec<_>>();
        if holders(own).is_empty() {
            return Some(format!("no interface has {own}, the new address on link {id}"));
        }
        let stays = |old| holders(old).is_empty() || holders(old).iter().any(|it| holders(own).contains(it));
        if old.ip().is_some_and(|old| old.is_ipv4() != own.is_ipv4() || !stays(old)) {
            return Some(format!("link {id} moves to another interface or IP version"));
        }
    }
    let name = after.interface().filter(|name| before.interface() != Some(name))?;
    let is_same = own.ip().is_none_or(|own| interfaces.holders(own).any(|(it, _)| it.name == name));
    let exists = interfaces.all.iter().any(|it| it.name == name);
    (!is_same || !exists).then(|| format!("link {id} moves to the interface {name}"))
}

#[cfg(test)]
mod tests {
    use super::super::interfaces::Interface;
    use super::*;

    /// Each link is its id, further keys, and the last byte of this node's address.
    fn config(links: &[(u8, &str, u8)]) -> Config {
        let mut text = "[cluster]\nname = \"t\"\n".to_owned();
        for (id, keys, _) in links {
            text += &format!("[[link]]\nid = {id}\n{keys}\n");
        }
        for node in 1..=2 {
            let address =
                |(id, _, own): &(u8, &str, u8)| format!("10.0.{id}.{}", if node == 1 { *own } else { 2 });
            let addresses: Vec<String> = links.iter().map(address).collect();
            text += &format!("[[node]]\nid = {node}\nname = \"n{node}\"\naddresses = {addresses:?}\n");
        }
        Config::parse(&text, "t.toml", Some("n1")).expect("a good file")
    }

    #[test]
    fn a_peer_keeps_one_link_on_which_it_is_heard() {
        let interface =
            |ifindex, name: &str| Interface { ifindex, name: name.to_owned(), ..Interface::default() };
        let addresses = [("10.0.0.1/24", 2), ("10.0.0.9/24", 2), ("10.0.1.1/24", 3), ("10.0.0.7/32", 3)];
        let interfaces = Interfaces {
            all: vec![interface(2, "eth0"), interface(3, "eth1")],
            addresses: addresses.map(|(net, ifindex)| (net.parse().expect("a network"), ifindex)).to_vec(),
            ..Interfaces::default()
        };
        let running = config(&[(0, "", 1), (1, "", 1)]);
        let check = |new, heard| check_reload(&running, &config(new), &interfaces, |_| heard);
        let breaking: [(&[_], _); 5] = [
            (&[(1, "", 1)], "link 0 is removed"),
            (&[(0, "port = 7000", 1), (1, "", 1)], "link 0 changes its port"),
            (&[(0, "", 8), (1, "", 1)], "no interface has 10.0.0.8"),
            (&[(0, "", 7), (1, "", 1)], "link 0 moves to another interface"),
            (&[(0, "interface = \"eht0\"", 1), (1, "", 1)], "link 0 moves to the interface eht0"),
        ];
        for (new, why) in breaking {
            let refusal = check(new, 0b01).expect_err(why);
            assert!(refusal.contains(why) && refusal.contains("to n2"), "{refusal}");
            assert_eq!((check(new, 0b11), check(new, 0)), (Ok(()), Ok(())), "{why}");
        }
        assert_eq!(check(&[(0, "interface = \"eth0\"", 9)], 0b01), Ok(()));
    }
}
