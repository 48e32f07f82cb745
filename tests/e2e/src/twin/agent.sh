#!/bin/sh
# The OCF agent of the twin test. Its service is a file in /run, so it ends with the node's power.
# The files RESOURCE.ACTION.once and RESOURCE.ACTION.always on the node's disk hold the exit code of a fault.
case $1 in
validate-all) exit 0 ;;
meta-data)
    texts='<longdesc lang="en">Test</longdesc><shortdesc lang="en">Test</shortdesc>'
    echo "<?xml version='1.0'?>
<resource-agent name='Service' version='1'><version>1.1</version>$texts<parameters>
<parameter name='config'>$texts<content type='string'/></parameter>
<parameter name='tuning' reloadable='1'>$texts<content type='string'/></parameter>
</parameters><actions>
<action name='start' timeout='20s'/><action name='stop' timeout='20s'/><action name='reload-agent' timeout='20s'/>
<action name='monitor' timeout='20s' interval='1s'/><action name='notify' timeout='20s'/>
<action name='promote' timeout='20s'/><action name='demote' timeout='20s'/><action name='meta-data' timeout='5s'/>
</actions></resource-agent>"
    exit 0 ;;
esac

disk=/etc/ringbeat name=${OCF_RESOURCE_INSTANCE%:*} action=$1 role=stopped
read -r node </proc/sys/kernel/hostname
[ ! -e "/run/twin/$name" ] || read -r role <"/run/twin/$name"
[ "$action/${OCF_RESKEY_CRM_meta_interval:-0}" != monitor/0 ] || action=probe

log() { echo "$node $name $*" >>$disk/actions; }
fail() { log "$action" failed with "$1"; exit "$1"; }
enter() { echo "$1" >"/run/twin/$name"; log "$action" "$role" "$1"; }
score() { [ "$name" != db ] || "${HA_SBIN_DIR:-/usr/sbin}/crm_attribute" -p "$@"; }

if [ -e "$disk/$name.$action.once" ]; then
    read -r code <"$disk/$name.$action.once"
    rm "$disk/$name.$action.once"
    fail "$code"
elif [ -e "$disk/$name.$action.always" ]; then
    fail "$(cat "$disk/$name.$action.always")"
fi
case $action/$OCF_RESKEY_config in start/bad*) fail "${OCF_RESKEY_config#bad}" ;; esac
case $action in probe | reload-agent) log "$action" ;; esac

case $action/$role in
notify/*) ;;
start/*)
    # Locations are worth less than the difference between two of these scores.
    score -v "${node#n}00000"
    if [ "$role" = promoted ]; then enter promoted; else enter started; fi ;;
stop/*) score -D; enter stopped ;;
*/stopped) exit 7 ;;
promote/*) enter promoted ;;
demote/*) enter started ;;
monitor/promoted | probe/promoted) exit 8 ;;
esac
