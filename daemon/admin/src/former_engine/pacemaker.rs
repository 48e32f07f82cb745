//! The scripts for Pacemaker. It stops and starts in maintenance mode, which leaves its resources running.

use ringbeat_policy::desired::Desired;

pub(super) const UNITS: &str = "pacemaker corosync corosync-qdevice corosync-notifyd";
pub(super) const RUNS: &str = "systemctl is-active --quiet pacemaker && command -v cibadmin >/dev/null";
/// Changes to the directory of the CIB.
pub const IN_CIB_DIRECTORY: &str = "cd /var/lib/pacemaker/cib";
const MAINTENANCE: &str = "crm_attribute --name maintenance-mode";
/// It marks the maintenance as the takeover's. A node that returns late must not end one that an administrator has begun.
const MARK: &str = "crm_attribute --name ringbeat-takeover";
/// Stops it on one node.
pub const STOP: &str = "systemctl stop pacemaker";
/// pcs starts the quorum device without enabling it. A takeover by release 0.4.0 has left no list of active units.
pub const START: &str = r#"others=$(grep -hs corosync- "$former" "$former.active" || :)
    if [ -e "$former" ] && [ ! -e "$former.active" ] && corosync-cmapctl -g quorum.device.model 2>/dev/null | grep -q ' = '; then
        others="$others corosync-qdevice"
    fi
    for unit in $others; do systemctl start $unit || :; done; systemctl start pacemaker"#;
pub(super) const DISABLE_SBD: &str = "if systemctl is-enabled --quiet ringbeat-sbd; then systemctl disable ringbeat-sbd; sync --file-system /etc; fi";

pub(super) fn has_sbd(desired: &Desired) -> bool {
    desired.fence_devices.iter().any(|device| device.agent.ends_with("sbd"))
}

/// Begins the maintenance of the whole cluster. Another node's daemon may delete the mark at any time, so it is set again.
pub fn suspend() -> String {
    format!(
        r#"[ "$({MAINTENANCE} --query --quiet)" != true ] || {{ {MARK} --update true; exit; }}
        crm_resource --wait; {MARK} --update true; {MAINTENANCE} --update true; {MARK} --update true; crm_resource --wait"#
    )
}

/// Marks a maintenance that release 0.4.0 has begun.
pub fn mark() -> String {
    format!("{MARK} --update true")
}

/// Ends the maintenance if it is the takeover's. The last deletion is for a [`suspend`] that has run in between.
pub fn resume() -> String {
    format!(
        r#"settings=$(cibadmin --query --scope crm_config)
        case $settings in *'"ringbeat-takeover"'*) {MAINTENANCE} --delete; {MARK} --delete; {MAINTENANCE} --delete ;; esac"#
    )
}

/// Stops Corosync, and sets the CIB aside. Without cib.xml, Pacemaker would load an archive from before maintenance mode.
pub fn stop_corosync(desired: &Desired) -> String {
    // A cib.xml beside retired.xml is the empty one of a Pacemaker that was started by mistake.
    format!(
        r#"systemctl stop corosync; {IN_CIB_DIRECTORY}
        for archive in cib-*.raw*; do [ ! -e "$archive" ] || mv "$archive" "retired-$archive"; done
        if [ -e retired.xml ] && ! grep -qs '<primitive' cib.xml; then rm -f cib.xml; fi
        [ ! -e cib.xml ] || mv --backup=numbered cib.xml retired.xml; rm -f cib.xml.sig; sync .
        {}"#,
        if has_sbd(desired) { "systemctl enable --now ringbeat-sbd" } else { "" }
    )
}

/// Restores the CIB, and starts Corosync. ringbeat-sbd refuses a manual stop, and sbd.service needs its watchdog.
pub fn start_corosync() -> String {
    format!(
        "{IN_CIB_DIRECTORY}; [ ! -e retired.xml ] || {{ {STOP}; rm -f cib.xml.sig; mv retired.xml cib.xml; sync .; }}
        if systemctl is-active --quiet ringbeat-sbd; then
            kill $(cat /run/sbd.pid)
            while systemctl is-active --quiet ringbeat-sbd; do sleep 0.2; done
        fi
        systemctl start corosync"
    )
}

/// All of the stop on one node. The lone node of a pair may have ended the maintenance.
///
/// Corosync stays until Pacemaker has stopped on the other nodes too, because sbd may reset one that loses quorum.
pub(super) fn retire(desired: &Desired) -> String {
    format!(
        r#"if runs && [ "$({MAINTENANCE} --query --quiet)" != true ]; then {MAINTENANCE} --update true; fi
        {STOP}
        for _ in $(seq 120); do corosync-cpgtool 2>/dev/null | grep -q '^crmd' || break; sleep 1; done
        {}"#,
        stop_corosync(desired)
    )
}

/// All of the start on one node. Until the node has joined, its CIB may be out of date.
pub(super) fn recover() -> String {
    format!(
        r#"{}
        {START}
        until cibadmin --query --xpath "//node_state[@uname='$(crm_node --name)'][@join='member']" >/dev/null 2>&1; do
            runs || {{ echo 'Pacemaker has exited' >&2; exit 1; }}; sleep 1
        done
        {}"#,
        start_corosync(),
        resume()
    )
}
