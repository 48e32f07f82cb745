#!/bin/sh
# The programs that `ringbeat cluster setup` runs, chosen by the name of the symbolic link.
# Each node is a folder in $NODES; files in that folder set its behaviour.
root=${RINGBEAT_SETUP_ROOT:?}
program=${0##*/}
echo "${root##*/} $program $*" >>"$NODES/calls"

case "$program $*" in
ssh\ *)
    while [ "$1" != -- ]; do shift; done
    host=${2#*@}
    if [ ! -d "$NODES/$host" ]; then
        printf 'ssh: connect to host %s port 22: \033[31mNo route to host\r\n' "$host" >&2
        exit 255
    fi
    case $2 in *@*) export LOGIN_UID=1000 ;; esac
    export RINGBEAT_SETUP_ROOT="$NODES/$host" PATH="$NODES/$host/bin:$PATH"
    printf 'Text from a login script'
    exec sh -c "$3"
    ;;
"id -u") echo "${LOGIN_UID:-0}" ;;
"sudo -n sh")
    if [ -e "$root/no-sudo" ]; then echo 'sudo: a password is required' >&2; exit 1; fi
    exec sh
    ;;
"systemd-detect-virt --vm --quiet") [ -e "$root/guest" ] ;;
"uname -n") cat "$root/hostname" ;;
"ip -j address") cat "$root/addresses.json" ;;
"ip -d -j link") cat "$root/links.json" ;;
"ip route show default") echo 'default via 192.0.2.254 dev eth0' ;;
"ip -6 route show default" | getent\ *) ;;
"systemctl is-enabled --quiet ringbeatd") [ -e "$root/enabled" ] ;;
"systemctl is-active --quiet ringbeatd") [ -e "$root/running" ] ;;
"systemctl is-active ringbeatd") if [ -e "$root/running" ]; then echo active; else echo failed; exit 3; fi ;;
"systemctl reset-failed ringbeatd") ;;
"systemctl enable ringbeatd") : >"$root/enabled" ;;
"systemctl start ringbeatd")
    if [ -e "$root/broken" ]; then echo 'Job for ringbeatd.service failed.' >&2; exit 1; fi
    grep -qx START=yes "$root/etc/default/ringbeat" || exit 0
    mkdir -p "$root/var/lib/ringbeat"
    : >"$root/var/lib/ringbeat/incarnation"
    : >"$root/running"
    ;;
journalctl\ *) printf 'cannot bind port 5405\033[2J\n' ;;
"ringbeat -o json status")
    if [ -e "$root/crashes" ]; then rm "$root/running"; exit 3; fi
    members=
    for node in "$NODES"/*/; do
        if [ -e "$node/running" ] && [ ! -e "$node/firewall" ]; then members="$members,\"$(cat "$node/hostname")\""; fi
    done
    echo "{\"quorate\":true,\"view\":{\"members\":[${members#,}]},\"ring\":{\"state\":\"operational\"}}"
    ;;
"ringbeat -o json peers")
    peers=
    for node in "$NODES"/*/; do
        if [ -e "$node/firewall" ] && [ "$node" != "$root/" ]; then
            peers="$peers,{\"name\":\"$(cat "$node/hostname")\",\"state\":\"unknown\",\"own\":false}"
        fi
    done
    echo "[${peers#,}]"
    ;;
"ringbeat -o json doctor")
    if [ -e "$root/unhealthy" ]; then health=bad; else health=good; fi
    echo "[{\"check\":\"config\",\"health\":\"$health\",\"found\":\"checked\",\"advice\":\"\"}]"
    [ $health = good ]
    ;;
*) echo "unexpected call: $program $*" >&2; exit 127 ;;
esac
