//! The node configuration for a daemon that runs beside Corosync.

use toml_edit::{DocumentMut, Item, value};

/// Between the default ports of heartbeats, which Corosync has, and those of the ring.
const FIRST_PORT: i64 = 5413;
const DEVICE_MARK: &str =
    "# FILL IN: corosync-qdevice stops with Corosync; replace [quorum.device] by a witness node.\n";

/// Changes the import of a corosync.conf.
pub(crate) fn beside_corosync(text: String) -> String {
    let Ok(mut document) = text.parse::<DocumentMut>() else { return text };
    document.remove("corosync");
    for link in document
        .get_mut("link")
        .and_then(Item::as_array_of_tables_mut)
        .into_iter()
        .flat_map(|it| it.iter_mut())
    {
        link["port"] = value(FIRST_PORT + link.get("id").and_then(Item::as_integer).unwrap_or(0));
        link.remove("ring_port");
    }
    if let Some(logging) = document.get_mut("logging").and_then(Item::as_table_mut) {
        logging.remove("file");
    }
    if let Some(cluster) =
        document.get_mut("cluster").and_then(Item::as_table_mut).filter(|it| !it.contains_key("datapath"))
    {
        cluster["datapath"] =
            value(toml_edit::Value::from("tc").decorated(" ", " # XDP may reset a NIC that Corosync uses."));
    }
    let has_device = document.get("quorum").is_some_and(|it| it.get("device").is_some());
    format!("{}{document}", if has_device { DEVICE_MARK } else { "" })
}
