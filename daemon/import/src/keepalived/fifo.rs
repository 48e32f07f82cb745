//! `notify_fifo`: a notify script writes keepalived's lines, and a cloned service keeps the FIFO open and runs its reader.

use std::collections::BTreeSet;

use ringbeat_policy::desired::{self, Fence, Kind, NotifyScript, NotifyState, Resource, Value};
use ringbeat_policy::score::Score;

use super::model::{NodeConfig, Notify, NotifyFifo};
use crate::draft::Draft;

/// Its arguments are the path, the owner, and those of `notify`.
const WRITER: &str = r#"mkfifo -m 600 "$0" && chown -h "$1" "$0"; [ -p "$0" ] && printf '%s "%s" %s %s\n' "$2" "$3" "$4" "$5" | dd of="$0" conv=nocreat,notrunc oflag=nofollow"#;
/// The reader gets a second for the line STOP.
const HOLDER: &str = r#"until [ -p "$0" ] && [ -w "$0" ]; do sleep 0.1; done; exec 9<>"$0"; trap 'sleep 1; kill $!; wait' TERM; "$@" & wait $!"#;
/// A line waits so long for the service.
const TIMEOUT_MS: u64 = 10_000;

pub(super) fn add_writers(config: &mut NodeConfig) {
    for (NotifyFifo { path, account, .. }, at) in config.fifos.clone() {
        let command = ["/bin/sh", "-c", WRITER, &path, account.0.as_deref().unwrap_or("root")]
            .map(str::to_owned)
            .into();
        let script = NotifyScript {
            on: NotifyState::ALL.into(),
            command,
            timeout_ms: TIMEOUT_MS,
            ..NotifyScript::default()
        };
        let writer = Notify { at, key: "notify_fifo".to_owned(), script, is_generic: true };
        config.lists_mut().for_each(|(_, scripts)| scripts.push(writer.clone()));
    }
}

/// `units` names the resources and groups that have the addresses.
pub(super) fn add_readers(configs: &[NodeConfig], units: &[String], draft: &mut Draft) {
    for fifo in configs.iter().flat_map(|it| &it.fifos).map(|it| &it.0).collect::<BTreeSet<&NotifyFifo>>() {
        let (of, name) = (draft.resource_names.unique("fifo-reader"), draft.resource_names.unique("fifo"));
        draft.desired.resources.push(Resource { name: of.clone(), ..service(fifo) });
        let lacking = configs
            .iter()
            .zip(&draft.nodes)
            .filter(|(config, _)| config.fifos.iter().all(|it| it.0 != *fifo));
        let lacking: Vec<String> = lacking.map(|(_, node)| node.name.clone()).collect();
        lacking.iter().for_each(|node| draft.add_preference(&name, node, Score::MINUS_INFINITY));
        for unit in units {
            draft.add_optional_order(&name, unit);
        }
        let clone_max = u32::try_from(configs.len() - lacking.len()).ok();
        draft.desired.clones.push(desired::Clone { name, of, clone_max, ..Default::default() });
    }
}

fn service(NotifyFifo { path, reader, account: (user, group) }: &NotifyFifo) -> Resource {
    let mut command: Vec<&str> = vec!["/bin/sh", "-c", HOLDER, path];
    if reader.is_empty() {
        command.extend(["sleep", "infinity"]);
    } else {
        command.extend(reader.iter().chain([path]).map(String::as_str));
    }
    let mut service = Resource { kind: Some(Kind::Service), ..Resource::default() };
    service
        .parameters
        .insert("command".to_owned(), Value::List(command.into_iter().map(str::to_owned).collect()));
    for (key, value) in [("user", user), ("group", group)] {
        service.parameters.extend(value.clone().map(|it| (key.to_owned(), Value::Text(it))));
    }
    // It has to act on a node that has lost its lease, too.
    service.meta.fence = Some(Fence::None);
    service
}
