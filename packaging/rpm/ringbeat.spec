# Packages the tree that `cargo xtask dist` has staged. It uses no distribution's macros, so that one file suits RHEL
# and SLES, and builds on Debian. The scriptlets follow those in ../debian.

# The files are already stripped and compressed.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
# FIPS mode refuses MD5.
%global _binary_filedigest_algorithm 8

Name: ringbeat
Version: %{package_version}
Release: 1
Summary: High-availability cluster engine with XDP heartbeats
# The other licences are those of the scripts, styles and icons that mdBook adds to the manual.
License: (MIT OR Apache-2.0) AND MPL-2.0 AND BSD-3-Clause AND MIT AND CC-BY-4.0
# An older systemd ignores RestartKillSignal, and each restart would move the resources.
Requires: systemd >= 244
Requires: (iproute or iproute2)
Requires: (procps-ng or procps)
Requires: findutils, sed
Requires(post): /usr/sbin/groupadd, grep, systemd
Requires(preun): coreutils, systemd
OrderWithRequires: policycoreutils, selinux-policy-targeted
Suggests: resource-agents

%description
Ringbeat keeps floating IPs and services running on a cluster of Linux
machines. It provides heartbeats, membership, quorum, fencing and resource
management in one daemon, in place of Corosync with Pacemaker, or keepalived.
Heartbeats are answered in the kernel by XDP.

%install
mkdir -p "%{buildroot}/etc/ringbeat"
cp -a "%{staged_tree}/." "%{buildroot}"
chmod -R go=rX,g-s "%{buildroot}"

%post
# Its members may run the read-only commands.
grep -qs '^ringbeat:' /etc/group || groupadd --system ringbeat ||
    echo "ringbeat: cannot create the group ringbeat; only root can query the daemon" >&2
# The tarball leaves a file here, and `sed -i` replaces the link by one.
[ /etc/default/ringbeat -ef /etc/sysconfig/ringbeat ] ||
    echo "ringbeat: /etc/sysconfig/ringbeat has no effect, because /etc/default/ringbeat is not a link to it" >&2
# The labels must be in place before the restart below.
if selinuxenabled 2>/dev/null && command -v semodule >/dev/null; then
    semodule -X 200 -i /usr/share/ringbeat/ringbeat.cil &&
        restorecon -Ri /usr/bin/ringbeatd /var/lib/ringbeat /run/ringbeat ||
        echo "ringbeat: cannot set the SELinux labels; see /usr/share/doc/ringbeat/docs/install.md" >&2
fi
# START keeps an unconfigured node from starting. A preset would leave the unit disabled, and a node that was
# configured by hand would not return after a reboot.
[ "$1" -gt 1 ] || systemctl --quiet --no-reload enable ringbeatd.service
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload
if [ -e /etc/systemd/system/ringbeatd.service ] && [ ! -L /etc/systemd/system/ringbeatd.service ]; then
    echo "ringbeat: /etc/systemd/system/ringbeatd.service hides the packaged unit; remove that file" >&2
    exit 0
fi
[ "$1" -gt 1 ] || exit 0

# An upgrade restarts only the daemons that run. The restart is graceful: resources stay where they are.
unit=
kept="ringbeat: the old daemon keeps running"
if ringbeat status 2>/dev/null | grep -q '^version: 0\.[0-4]\.'; then
    echo "$kept, because a rolling upgrade needs 0.5.0; see the changelog" >&2
    exit 0
fi
# A daemon with Corosync clients has no graceful restart: Pacemaker would stop and move its resources.
if ringbeat-corosync status >/dev/null; then
    ! systemctl --quiet is-active corosync.service ||
        echo "$kept; run 'systemctl restart corosync' on one node at a time" >&2
elif systemctl --quiet is-active ringbeatd.service; then
    if ss -Hxlp | grep -q "@cpg@.*pid=$(systemctl show --value --property MainPID ringbeatd.service),"; then
        echo "$kept because it serves Corosync's libraries; restart it later" >&2
    # With START=no nothing would follow the restart, and the peers would take this node for failed.
    elif ! (START=yes; [ ! -e /etc/default/ringbeat ] || . /etc/default/ringbeat; [ "$START" = yes ]); then
        echo "$kept; set START=yes in $(readlink -f /etc/default/ringbeat) and restart it" >&2
    elif ! ringbeatd --check; then
        echo "$kept because the new one could not start; fix that and restart it" >&2
    else
        unit=ringbeatd.service
    fi
fi
systemctl try-restart $unit 'ringbeatd-witness@*.service' ringbeat-routes.service ||
    echo "ringbeat: a daemon did not restart; see journalctl -t ringbeatd" >&2

%preun
# An upgrade must not stop the daemon, because that would move its resources.
[ "$1" = 0 ] || exit 0
if ringbeat-corosync status >/dev/null; then
    # This stops Pacemaker first. Corosync is not started in its place, because it could not join the other nodes.
    [ ! -d /run/systemd/system ] || systemctl stop corosync.service
    ringbeat-corosync disable --force
    # At the next boot Corosync would run alone, and Pacemaker might fence the nodes that still run Ringbeat.
    for unit in corosync.service pacemaker.service; do
        systemctl --no-reload disable $unit >/dev/null 2>&1
    done
    echo "ringbeat: once no node runs Ringbeat, run 'systemctl enable --now corosync pacemaker'" >&2
fi
# Not ringbeat-sbd.service: after a new installation the daemon would run without sbd, and could not be fenced.
systemctl --quiet --no-reload disable ringbeatd.service ringbeatd-witness@.service ringbeat-routes.service
[ -d /run/systemd/system ] || exit 0
systemctl stop ringbeatd.service 'ringbeatd-witness@*.service' ringbeat-routes.service
# A clean shutdown leaves an idle XDP program attached. A witness instance has a state directory.
for config in /etc/ringbeat/*.toml; do
    name=$(basename "$config" .toml)
    if [ -f "$config" ] && { [ "$name" = ringbeat ] || [ -d "/var/lib/ringbeat-$name" ]; }; then
        ringbeatd --clear-pins --config "$config" ||
            echo "ringbeat: BPF programs of $config may stay attached until the next boot" >&2
    fi
done

%postun
[ "$1" = 0 ] || exit 0
# This also removes the module if SELinux has been disabled since the installation.
if semodule -l 2>/dev/null | grep -qx ringbeat; then
    semodule -X 200 -r ringbeat && restorecon -Ri /var/lib/ringbeat /run/ringbeat || true
fi
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true

%files
%defattr(-,root,root,-)
%dir /etc/ringbeat
%config(noreplace) /etc/sysconfig/ringbeat
%config(noreplace) /etc/default/ringbeat
/usr/bin/*
/usr/lib/firewalld/services/*
/usr/lib/systemd/system/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/site-functions/*
/usr/share/ringbeat
%doc /usr/share/doc/ringbeat
%doc /usr/share/man/man*/*
%license /usr/share/licenses/ringbeat
