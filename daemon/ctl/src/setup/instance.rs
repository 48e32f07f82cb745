//! The daemon of a machine that belongs to this cluster: the machine's main one, or a further witness beside another cluster's.

use std::net::IpAddr;

use ringbeat_config::{CONFIG_PATH, Config};
use toml_edit::{DocumentMut, Item};

use super::error::{ErrorKind, SetupError};
use super::files::{self, STATE_PATH, shell_path};
use super::node_change::edit::set;
use super::shell::NodeShell;
use super::survey::ExistingConfig;

const CONFIG_DIRECTORY: &str = "/etc/ringbeat";

/// A daemon on a machine, with its files and its systemd unit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum DaemonInstance {
    #[default]
    Main,
    /// An instance of `ringbeatd-witness@.service`.
    SharedWitness { cluster: String },
}

impl DaemonInstance {
    pub(super) const fn is_shared(&self) -> bool {
        matches!(self, Self::SharedWitness { .. })
    }

    pub(super) fn unit(&self) -> String {
        match self {
            Self::Main => "ringbeatd".to_owned(),
            Self::SharedWitness { cluster } => format!("ringbeatd-witness@{cluster}"),
        }
    }

    pub(super) fn config_path(&self) -> String {
        match self {
            Self::Main => CONFIG_PATH.to_owned(),
            Self::SharedWitness { cluster } => format!("{CONFIG_DIRECTORY}/{cluster}.toml"),
        }
    }

    /// `usual` is the path on the other nodes.
    pub(super) fn key_path(&self, usual: impl AsRef<std::path::Path>) -> String {
        match self {
            Self::Main => usual.as_ref().display().to_string(),
            Self::SharedWitness { cluster } => format!("{CONFIG_DIRECTORY}/{cluster}.key"),
        }
    }

    /// The default state directory.
    pub(super) fn state_path(&self) -> String {
        match self {
            Self::Main => STATE_PATH.to_owned(),
            Self::SharedWitness { cluster } => format!("{STATE_PATH}-{cluster}"),
        }
    }

    /// `program` with the option that leads it to this daemon.
    pub(super) fn command(&self, program: &str) -> String {
        match self {
            Self::Main => program.to_owned(),
            Self::SharedWitness { .. } => {
                format!("{program} --config {}", ringbeat_admin::shell::quoted(&self.config_path()))
            }
        }
    }

    /// The cluster's file with the settings in which this daemon must differ from the others on its machine. Those of its `present` file stay.
    pub(super) fn adapt(&self, text: &str, present: Option<&str>) -> String {
        let (Self::SharedWitness { cluster }, Ok(mut file)) = (self, text.parse::<DocumentMut>()) else {
            return text.to_owned();
        };
        let present: DocumentMut = present.and_then(|text| text.parse().ok()).unwrap_or_default();
        // An interface takes only one XDP program.
        let settings: [(&str, String); 4] = [
            ("control", format!("/run/ringbeat-{cluster}/control.sock")),
            ("state", self.state_path()),
            ("authkey", self.key_path("")),
            ("datapath", "tc".to_owned()),
        ];
        if let Some(table) = file.get_mut("cluster").and_then(Item::as_table_like_mut) {
            for (key, usual) in settings {
                let own: Option<&str> = present.get("cluster").and_then(|table| table.get(key)?.as_str());
                set(table, key, own.unwrap_or(&usual).into());
            }
        }

        // The machine's main daemon may have the port of the metrics.
        file.remove("http");
        if let Some(http) = present.get("http") {
            file.insert("http", http.clone());
        }
        file.to_string()
    }
}

/// Leads the shell of a witness to the daemon of `cluster`, which need not exist yet. Returns the machine's other clusters.
pub(super) fn select(shell: &mut NodeShell, cluster: &str) -> Result<Vec<Config>, SetupError> {
    let hostname: String = shell.check("read the host name", "uname -n")?;
    let script: String =
        format!("cd {} 2>/dev/null && ls -d -- *.toml 2>/dev/null || :", shell_path(CONFIG_DIRECTORY));
    let names: String = shell.check("list the node configurations", &script)?;
    let shared = DaemonInstance::SharedWitness { cluster: cluster.to_owned() };
    let (mut others, mut main_cluster) = (Vec::new(), None::<String>);
    // An interrupted removal has renamed the file, and must not go on with the main daemon.
    let mut has_own_file: bool = files::read(shell, &(shared.config_path() + ".removed"))?.is_some();
    for path in names.lines().filter(|name| !name.is_empty()).map(|name| format!("{CONFIG_DIRECTORY}/{name}"))
    {
        let contents: Option<Vec<u8>> = files::read(shell, &path)?;
        let file: ExistingConfig = ExistingConfig::parse(contents.as_deref());
        let Some(name) = file.cluster_name() else { continue };
        if path == CONFIG_PATH {
            main_cluster = Some(name.to_owned());
        }
        has_own_file |= path == shared.config_path() && name == cluster;
        let config: Option<Config> = file.for_host(hostname.trim());
        others.extend(
            config.filter(|config| name != cluster && (path == CONFIG_PATH || config.own().witness())),
        );
    }
    if main_cluster.map_or(has_own_file, |name| name != cluster) && shared.config_path() != CONFIG_PATH {
        shell.instance = shared;
    }
    Ok(others)
}

/// The UDP ports of each link that the own node of `config` is on, with its address there.
fn endpoints(config: &Config, node: &str) -> Vec<(IpAddr, u16)> {
    let Some(node) = config.nodes().iter().find(|known| known.name() == node) else { return Vec::new() };
    let links = config.links().iter().enumerate();
    let of_links = links.filter_map(|(index, link)| {
        let address: IpAddr = node.address_on(index).ip()?;
        Some([(address, link.port()), (address, config.ring().port_on(link.id()))])
    });
    of_links.flatten().collect()
}

/// The name of the cluster among `others` that uses one of the ports on this address.
pub(super) fn user_of<'c>(others: &'c [Config], address: IpAddr, ports: &[u16]) -> Option<&'c str> {
    let uses = |other: &&Config| {
        endpoints(other, other.own().name()).iter().any(|(ip, port)| *ip == address && ports.contains(port))
    };
    others.iter().find(uses).map(|other| other.cluster().name())
}

/// Refuses a witness whose daemon could not bind its sockets beside those of the machine's other clusters.
pub(super) fn check_endpoints(others: &[Config], config: &Config, node: &str) -> Result<(), SetupError> {
    for (address, port) in endpoints(config, node) {
        if let Some(other) = user_of(others, address, &[port]) {
            return Err(SetupError::new(
                ErrorKind::Links,
                format!(
                    "{node}: the cluster {other} uses {address} with UDP port {port} there; nothing was changed"
                ),
                format!(
                    "give {node} a further permanent address in that network, and repeat this command; if {node} is a \
                     server of another cluster, name that address with --address"
                ),
            ));
        }
    }
    Ok(())
}

/// For the plan.
pub(super) fn sharing_note(instance: &DaemonInstance, node: &str) -> Option<String> {
    instance.is_shared().then(|| {
        format!(
            "{node} serves another cluster too, so its daemon for this one is {}, with {}",
            instance.unit(),
            instance.config_path()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_witness_keeps_its_own_settings() {
        let shared = DaemonInstance::SharedWitness { cluster: "east".to_owned() };
        let text = Config::example().to_owned() + "\n[http]\nlisten = '127.0.0.1:9664'\n";
        let first = shared.adapt(&text, None);
        let config = Config::parse(&first, "test", Some("n3")).unwrap();
        assert_eq!(config.cluster().state().to_str(), Some("/var/lib/ringbeat-east"));
        assert!(!first.contains("\n[http]"), "{first}");

        let edited = first.replace("\"tc\"", "\"socket\"") + "\n[http]\nlisten = '127.0.0.1:9665'\n";
        let second = shared.adapt(&text, Some(&edited));
        assert!(
            second.contains("datapath = \"socket\"")
                && second.contains(":9665")
                && !second.contains("\nlisten = '127.0.0.1:9664")
        );
        assert_eq!(DaemonInstance::Main.adapt(&text, Some(&edited)), text);
    }

    #[test]
    fn two_clusters_need_another_address_or_other_ports() {
        let parse = |text: &str| Config::parse(text, "test", Some("n1")).unwrap();
        let file = |port: u16, host: u8| {
            parse(&format!(
                "[cluster]\nname = 'c{host}'\n[[link]]\nid = 0\nport = {port}\nring_port = {}\n\
                 [[node]]\nid = 1\nname = 'n1'\naddresses = ['10.0.0.{host}']",
                port + 16
            ))
        };
        let check = |port, host| check_endpoints(&[file(5405, 1)], &file(port, host), "n1");
        assert!(check(5405, 2).is_ok() && check(5437, 1).is_ok());
        for port in [5405, 5421] {
            assert!(
                check(port, 1)
                    .unwrap_err()
                    .to_string()
                    .contains(&format!("c1 uses 10.0.0.1 with UDP port {port}"))
            );
        }
    }
}
