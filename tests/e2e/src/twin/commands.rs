//! The administrator's commands, as pcs and ringbeat spell them.

use super::daemons::Manager;

const SAME: &str = "";

/// The verb, and the arguments of pcs and of ringbeat. `$1` is the verb's first argument, and `$*` all of them.
const COMMANDS: &[[&str; 3]] = &[
    ["property", "property set $1", SAME],
    ["default", "resource defaults update $1", "resource defaults set $1"],
    ["standby", "node standby $1", SAME],
    ["unstandby", "node unstandby $1", SAME],
    ["maintenance", "node maintenance $1", SAME],
    ["unmaintenance", "node unmaintenance $1", SAME],
    ["device", "stonith update $1 does=$2 --force", "stonith set $1 does=$2"],
    ["fence", "stonith fence $1 --off", "fence $1 --off --yes --reason test --wait=30s"],
    ["confirm", "stonith confirm $1 --force", "fence $1 --confirm --yes --reason test"],
    [
        "add",
        "resource create $1 ocf:twin:Service",
        "resource add $1 ocf:twin:Service --op monitor:interval=1s",
    ],
    [
        "append",
        "resource create $1 ocf:twin:Service --group $2",
        "resource add $1 ocf:twin:Service --op monitor:interval=1s --group $2",
    ],
    ["remove", "resource delete $1", "resource remove $1 --recursive --wait=15s"],
    ["set", "resource update $*", "resource set $*"],
    ["meta", "resource meta $*", "resource set $1 meta.$2"],
    ["clone-max", "resource meta $1 clone-max=$2", "resource set $1 clone.clone_max=$2"],
    ["disable", "resource disable $1 --wait=15s", SAME],
    ["enable", "resource enable $1 --wait=15s", SAME],
    ["unmanage", "resource unmanage $1", SAME],
    ["manage", "resource manage $1", SAME],
    ["move", "resource move-with-constraint $* --wait=15s", "resource move $* --keep --wait=15s"],
    ["ban", "resource ban $* --wait=15s", SAME],
    ["clear", "resource clear $1", SAME],
    ["restart", "resource restart $* --wait=15s", SAME],
    ["cleanup", "resource cleanup $*", SAME],
    ["refresh", "resource refresh $*", SAME],
    ["insert", "resource group add $*", SAME],
    ["extract", "resource group remove $*", SAME],
    ["location", "constraint location add $* --force", "constraint location $2 $3 --score=$4 --name $1"],
    [
        "colocation",
        "constraint colocation add $2 with $3 $4 $5 id=$1 --force",
        "constraint colocation $2 $4 --with-role $3 --score=$5 --name $1",
    ],
    [
        "order",
        "constraint order $2 $3 then start $4 kind=$5 id=$1 --force",
        "constraint order $3 $4 --first-action $2 --kind $5 --name $1",
    ],
    ["unconstrain", "constraint remove $1", SAME],
];

/// The command line for an action, if that is a command.
pub(super) fn line(manager: Manager, action: &[&str]) -> Option<String> {
    let (verb, arguments) = action.split_first()?;
    let [_, pcs, ringbeat] = *COMMANDS.iter().find(|it| it[0] == *verb)?;
    let pattern = match manager {
        Manager::Pacemaker => format!("pcs {pcs}"),
        Manager::Ringbeat => format!("ringbeat {}", if ringbeat == SAME { pcs } else { ringbeat }),
    };
    let line = pattern.replace("$*", &arguments.join(" ")).trim_end().to_owned();
    Some(arguments.iter().zip(1..).fold(line, |line, (it, number)| line.replace(&format!("${number}"), it)))
}
