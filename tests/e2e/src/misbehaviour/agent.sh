# An OCF agent and an init script in one, behind the variables SERVER and STOPPED. Like most, it only looks for its process.
runs() { grep -qs '^State:.[^Z]' "/proc/$(cat /run/server.pid 2>/dev/null || echo 0)/status"; }
case $1 in
meta-data)
    echo '<resource-agent name="scripted"><parameters/><actions>
        <action name="start" timeout="20s"/><action name="stop" timeout="120s"/><action name="monitor" timeout="20s" interval="30s"/>
    </actions></resource-agent>' ;;
start)
    rm -f /run/server.ready
    setsid $SERVER </dev/null >/dev/null 2>&1 &
    echo $! >/run/server.pid
    until [ -e /run/server.ready ]; do runs || exit 1; sleep 0.1; done ;;
stop)
    ! runs || kill "$(cat /run/server.pid)"
    while runs; do sleep 0.1; done ;;
status | monitor) runs || exit $STOPPED ;;
esac
exit 0
