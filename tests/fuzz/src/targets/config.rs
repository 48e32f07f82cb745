//! The configuration file: whatever is in it, it is read, or refused with a report that can be shown.

use miette::{GraphicalReportHandler, GraphicalTheme};
use ringbeat_common::limits::{LINKS_MAX, NODES_MAX};
use ringbeat_config::Config;

pub(super) fn run(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    match Config::parse(text, "fuzz.toml", Some("n1")) {
        Ok(config) => {
            assert!((1..=NODES_MAX).contains(&config.nodes().len()));
            assert!((1..=LINKS_MAX).contains(&config.links().len()));
            assert!(config.nodes().iter().all(|node| node.addresses().len() == config.links().len()));
            serde_json::to_vec(&config).expect("a good configuration has its JSON");
        }
        Err(error) => {
            let mut shown = String::new();
            let handler = GraphicalReportHandler::new_themed(GraphicalTheme::unicode_nocolor());
            handler.render_report(&mut shown, &error).expect("a report that can be shown");
            assert!(!error.to_string().is_empty());
        }
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let example = Config::example();
    // Without the comments there is more to change in as many bytes.
    let bare: String = example
        .lines()
        .map(|line| line.split(" #").next().unwrap_or(line).trim_end())
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(|line| format!("{line}\n"))
        .collect();
    let with_address = format!("{bare}[[address]]\naddress = \"10.78.0.100/24\"\ninterface = \"svc0\"\n");
    vec![with_address.into_bytes(), bare.into_bytes()]
}
