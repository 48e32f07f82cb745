//! `alerts` to `[[alert]]`.

use ringbeat_policy::desired::{Alert, AlertClass};

use super::Converter;
use super::pairs::Pairs;
use super::properties::timeout_ms;
use super::values::boolean;
use super::xml::Element;

impl<'a> Converter<'a> {
    pub(super) fn convert_alerts(&mut self, configuration: Element<'a>) {
        for element in configuration.within("alerts", "alert") {
            let mut shared = Alert {
                path: element.get("path").unwrap_or_default().to_owned(),
                user: Some("hacluster".to_owned()),
                ..Alert::default()
            };
            if let Some(select) = element.child("select") {
                let classes = [
                    ("select_nodes", AlertClass::Nodes),
                    ("select_resources", AlertClass::Resources),
                    ("select_fencing", AlertClass::Fencing),
                ];
                shared.select = classes
                    .into_iter()
                    .filter(|(tag, _)| select.child(tag).is_some())
                    .map(|it| it.1)
                    .collect();
            }
            if shared.select.is_empty() {
                element.skip("alerts on changes of attributes are not supported");
                continue;
            }
            let Some(mut shared) = self.with_settings(shared, element) else { continue };
            let recipients = element.all("recipient");
            let mut separate = Vec::new();
            for recipient in &recipients {
                let value = recipient.get("value").unwrap_or_default().to_owned();
                // A recipient with settings of its own needs an alert of its own.
                match self.with_settings(shared.clone(), *recipient) {
                    Some(own) if own == shared => shared.recipients.push(value),
                    Some(own) => separate.push(Alert {
                        name: self.name(*recipient, "alert"),
                        recipients: vec![value],
                        ..own
                    }),
                    None => {}
                }
            }
            if recipients.is_empty() || !shared.recipients.is_empty() {
                shared.name = self.name(element, "alert");
                self.desired.alerts.push(shared);
            }
            self.desired.alerts.extend(separate);
        }
    }

    /// None if it is disabled.
    fn with_settings(&self, mut alert: Alert, element: Element<'a>) -> Option<Alert> {
        let meta = Pairs::of(&[element], "meta_attributes", &self.scope);
        if meta.get("enabled", boolean) == Some(false) {
            element.skip("it is disabled");
            return None;
        }
        meta.set(&mut alert.timeout_ms, "timeout", timeout_ms);
        meta.set(&mut alert.timestamp_format, "timestamp-format", |format| Some(format.to_owned()));
        alert.parameters.extend(Pairs::of(&[element], "instance_attributes", &self.scope).values(|_| true));
        Some(alert)
    }
}
