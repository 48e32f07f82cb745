#!/bin/sh
# Installs, upgrades or removes Ringbeat from an unpacked tarball. Run it as root.
#
#   ./install.sh           install or upgrade below /usr/local
#   ./install.sh remove    stop the daemons and remove those files; configuration and state are kept
set -eu

prefix=/usr/local
cd "$(dirname "$0")"

systemd() {
    [ ! -d /run/systemd/system ] || systemctl "$@"
}

# The files of the tarball, relative to the prefix.
files() {
    (cd usr && find . -type f)
}

serves_corosync_clients() {
    "$prefix/bin/ringbeat-corosync" status >/dev/null ||
        ss -Hxlp | grep -q "@cpg@.*pid=$(systemd show --value --property MainPID ringbeatd.service),"
}

install_files() {
    files | while read -r file; do
        case $file in ./bin/*) mode=0755 ;; *) mode=0644 ;; esac
        install -D -m "$mode" "usr/$file" "$prefix/$file"
        # Units and drop-ins name the package's paths. ringbeat-corosync finds its prefix by itself.
        case $file in
        */systemd/*) sed -E -i "s#/usr/(bin|lib|share|share/doc)/ringbeat#$prefix/\\1/ringbeat#g" "$prefix/$file" ;;
        esac
    done
    mkdir -p /etc/ringbeat
    grep -qs '^ringbeat:' /etc/group || groupadd --system ringbeat ||
        echo "Cannot create the group ringbeat. Only root can query the daemon." >&2
    [ -e /etc/default/ringbeat ] || install -D -m 0644 etc/default/ringbeat /etc/default/ringbeat
    systemd daemon-reload
    systemd try-restart 'ringbeatd-witness@*.service' ringbeat-routes.service
    if "$prefix/bin/ringbeat" status 2>/dev/null | grep -q '^version: 0\.[0-4]\.'; then
        echo "ringbeatd is not restarted, because a rolling upgrade needs 0.5.0. See the changelog."
    elif serves_corosync_clients; then
        echo "ringbeatd is not restarted, because that would stop Pacemaker. Restart it on one node at a time."
    elif systemctl --quiet is-active ringbeatd.service 2>/dev/null && ! "$prefix/bin/ringbeatd" --check; then
        echo "ringbeatd is not restarted, because the new daemon could not start. Fix that, then restart it."
    # With START=no nothing would follow the restart, and the peers would take this node for failed.
    elif (START=yes; . /etc/default/ringbeat; [ "$START" = yes ]); then
        systemd try-restart ringbeatd.service
    else
        echo "No daemon starts or restarts until /etc/default/ringbeat has START=yes."
    fi
    echo "Ringbeat is installed below $prefix. Next: $prefix/share/doc/ringbeat/docs/tutorial.md"
}

remove_files() {
    # An older version has no such command.
    if "$prefix/bin/ringbeat-corosync" status >/dev/null 2>&1; then
        systemd stop corosync.service
        "$prefix/bin/ringbeat-corosync" disable
        # At the next boot Corosync would run alone, and Pacemaker might fence the nodes that still run Ringbeat.
        systemd disable corosync.service pacemaker.service || true
        echo "Once no node runs Ringbeat, run 'systemctl enable --now corosync pacemaker'." >&2
    fi
    systemd stop ringbeatd.service 'ringbeatd-witness@*.service' ringbeat-routes.service
    systemd disable ringbeatd.service ringbeatd-witness@.service ringbeat-routes.service
    # A clean shutdown leaves an idle XDP program attached. A witness instance has a state directory.
    for config in /etc/ringbeat/*.toml; do
        name=$(basename "$config" .toml)
        if [ -f "$config" ] && { [ "$name" = ringbeat ] || [ -d "/var/lib/ringbeat-$name" ]; }; then
            "$prefix/bin/ringbeatd" --clear-pins --config "$config" ||
                echo "BPF programs of $config may stay attached until the next boot" >&2
        fi
    done
    files | while read -r file; do rm -f "$prefix/$file"; done
    find "$prefix/share/doc/ringbeat" "$prefix/share/ringbeat" -type d -empty -delete
    systemd daemon-reload
    echo "Ringbeat is removed. /etc/ringbeat, /etc/default/ringbeat and /var/lib/ringbeat are kept."
}

case "$*" in
"" | remove) ;;
*) echo "usage: $0 [remove]" >&2; exit 64 ;;
esac
if [ "$(id -u)" != 0 ]; then
    echo "$0: run this as root" >&2
    exit 1
fi
if [ $# = 0 ]; then
    if [ -e /usr/bin/ringbeatd ]; then
        echo "$0: /usr/bin/ringbeatd exists: remove the ringbeat package, or an installation by hand, first" >&2
        exit 1
    fi
    install_files
elif [ -e "$prefix/bin/ringbeatd" ]; then
    remove_files
else
    echo "$0: Ringbeat is not installed below $prefix" >&2
    exit 1
fi
