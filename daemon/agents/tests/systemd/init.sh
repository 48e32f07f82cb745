#!/bin/bash
# The first process of a systemd for one test, in namespaces and a control group of its own: it touches nothing outside.
# $1: the folder where its bus is to be found; $2: the folder of the units.
set -euo pipefail
mount --make-rprivate /
mount -t proc proc /proc
mount -t tmpfs tmpfs /run
mkdir -p /run/lock /run/dbus
mount --bind "$1" /run/dbus
mkdir -p /run/dbus/runtime /run/systemd/system
mount --bind /run/dbus/runtime /run/systemd/system
mkdir /run/units
mount --bind "$2" /run/units
# Whatever a unit of the machine's would tidy up or write is not the machine's.
for folder in /tmp /var/tmp /var/log /var/lib/systemd /etc/systemd/system; do
    mkdir -p "$folder"
    mount -t tmpfs tmpfs "$folder"
done
mount -t cgroup2 cgroup2 /sys/fs/cgroup
cp /run/units/*.service /run/units/*.target /etc/systemd/system/
for unit in dbus.socket dbus.service; do
    # Without what comes before a system's own units: that sets up a machine.
    mkdir "/etc/systemd/system/$unit.d"
    printf '[Unit]\nDefaultDependencies=no\n' > "/etc/systemd/system/$unit.d/test.conf"
done
export container=test
exec /lib/systemd/systemd --unit=ringbeat-test.target --log-target=console --show-status=no
