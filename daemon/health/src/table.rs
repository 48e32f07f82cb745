//! The table of faults. The index in docs/how-to/troubleshooting.md is generated from it, so links are relative to that page.

crate::kind::fault_table! {
    // Quorum and the cluster configuration.
    NoQuorum = "no_quorum", Critical, View, "quorum";
        "no quorum: {detail}",
        "This node [has no quorum](#there-is-no-quorum).",
        "bring the absent nodes back; `ringbeat cluster recover --help` covers nodes that are gone for good";
    VotersUnconfirmed = "voters_unconfirmed" as "daemon_warning", Warning, View, "quorum";
        "no quorum until every node has been seen once with these nodes and votes{detail}",
        "A new cluster [waits for all its nodes](#there-is-no-quorum).",
        "start those nodes, or take them out of ringbeat.toml";
    SurvivorAwaited = "survivor_awaited" as "daemon_warning", Warning, View, "quorum";
        "no quorum without {subject}, which is the sole survivor and may serve alone; bring it back or, if it is off for good, \
         run `ringbeat cluster recover`",
        "The other node of a pair was the last to serve, and is absent.",
        "bring that node back";
    SoleSurvivor = "sole_survivor" as "daemon_warning", Warning, View, "quorum";
        "{detail}",
        "One node of a pair serves without the other.",
        "bring the other node back";
    NoMajority = "no_majority" as "daemon_warning", Warning, View, "quorum";
        "{detail}, but no majority: `[[address]]` entries cannot be assigned until the absent nodes are back or known to be off; \
         see `ringbeat cluster recover --help`",
        "The nodes have quorum without a majority, so `[[address]]` entries have no holder.",
        "bring the absent nodes back";
    VotersChanging = "voters_changing" as "daemon_warning", Warning, Host, "quorum", after 5;
        "nodes, votes, quorum options or timeouts {detail}: see `ringbeat quorum`",
        "A change of `ringbeat.toml` has not reached all nodes.",
        "copy the same file to all nodes, and run `ringbeat reload` on each";
    RingNotOperational = "ring_not_operational", Warning, View, "ring";
        "the ring is not operational, so resources cannot be managed",
        "The members [cannot exchange messages](#a-node-does-not-join).",
        "open the ring's UDP port on all nodes, and check that `cipher` is the same on all";
    RingUnreachable = "ring_unreachable" as "daemon_warning", Warning, View, "ring";
        "{detail}",
        "A node [is left out](#a-node-does-not-join), because it does not answer on the ring's port.",
        "open the ring's UDP port on all nodes, and check that `cipher` is the same on all";
    RingTimingDiffers = "ring_timing_differs" as "daemon_warning", Warning, Host, "ring", after 5;
        "the ring uses another node's timing {detail}: make [ring] the same on every node",
        "The nodes differ in `[ring]`.",
        "make [ring] the same on all nodes, and run `ringbeat reload --all`";
    RingUnencrypted = "ring_unencrypted" as "daemon_warning", Notice, Host, "ring";
        "ring traffic is neither encrypted nor authenticated ([ring] cipher = \"none\")",
        "`cipher` is `none`.",
        "remove `cipher` from [ring], unless only the nodes can reach the links";
    ProtocolOlder = "protocol_older" as "daemon_warning", Warning, View, "settings";
        "the ring uses protocol version {subject} because a member supports no newer one; this node supports {detail}: finish the \
         rolling upgrade",
        "A member runs an earlier release.",
        "upgrade the other nodes";
    ProtocolIncompatible = "protocol_incompatible" as "daemon_warning", Warning, View, "settings";
        "{subject} supports protocol versions {detail}, so they cannot form a cluster: install releases with a common version",
        "The releases of two nodes are too far apart.",
        "upgrade the older node";
    StoreUnavailable = "store_unavailable", Warning, Resources, "store";
        "the cluster configuration cannot be changed: the store is {detail}",
        "[Changes are refused](#configuration-changes-are-refused).",
        "run doctor again in a few seconds";
    StoreError = "store_error", Critical, View, "store";
        "cannot write the cluster configuration: {detail}",
        "This node cannot write the cluster configuration to its disk.",
        "free space in the state directory, or repair its disk";
    OperationPending = "operation_pending", Warning, Resources, "operations";
        "{detail}",
        "An operation, such as a key rotation or a trial, is unfinished.",
        "`ringbeat mon` shows its progress";

    // Nodes.
    NodeLost = "node_lost", Warning, View, "nodes";
        "node lost": "{subject}",
        "A node has [left without a clean shutdown](#a-node-does-not-join).",
        "check its power, its links and its daemon";
    NodeFenced = "node_fenced", Warning, View, "nodes";
        "node fenced": "{subject}",
        "A node was fenced, and has not returned.",
        "`ringbeat why NODE` shows the cause";
    NodeOffline = "node_offline", Warning, View, "nodes";
        "node offline": "{subject}",
        "A node was shut down, or [has not been seen yet](#a-node-does-not-join).",
        "run `systemctl start ringbeatd` there";
    NodeParted = "node_parted", Warning, View, "nodes";
        "node left out of the cluster until that port is repaired": "{subject}",
        "A node or the witness is no member while a node is cut off from the client network.",
        "repair the port of the node that is cut off";
    NodeKeptOff = "node_kept_off", Warning, Resources, "nodes";
        "{subject} stays off: {detail}. To repair it, run `ringbeat node maintenance {subject}`, and then \
         `ringbeat fence {subject} --on --reason TEXT`",
        "A node [was not powered on again](#a-node-stays-off), because a resource keeps having it fenced.",
        "after the repair, run `ringbeat resource cleanup` and `ringbeat node unmaintenance NODE`";
    NodeStandby = "node_standby", Warning, Resources, "nodes";
        "node in standby": "{subject}",
        "A node is in standby.",
        "when the work is done, run `ringbeat node unstandby NODE`";
    NodeMaintenance = "node_maintenance", Warning, Resources, "nodes";
        "node in maintenance mode": "{subject}",
        "A node is in maintenance.",
        "when the work is done, run `ringbeat node unmaintenance NODE`";
    NodeFlapping = "node_flapping", Warning, Resources, "nodes";
        "node flapping": "{subject}",
        "A node keeps leaving and joining.",
        "`ringbeat why NODE` shows why it keeps failing";
    NodeOutdated = "node_outdated", Warning, Resources, "nodes";
        "node cannot read the cluster configuration": "{subject}",
        "A node cannot read the cluster configuration.",
        "upgrade Ringbeat on that node";
    NodeUnreported = "node_unreported", Warning, View, "nodes";
        "node has not reported its health yet": "{subject}",
        "A member has sent no health report. That is normal for a moment after it has joined.",
        "run doctor again; if it lasts, read the log of that node";
    ReportUnreadable = "report_unreadable", Warning, View, "nodes";
        "cannot read all of the health report of": "{node} ({detail})",
        "The health report of a member cannot be read, so some of its faults may be missing.",
        "run `ringbeat mon -1` on that node, and upgrade this one";
    DuplicateNode = "duplicate_node", Critical, Host, "nodes";
        "duplicate node id: another machine runs with this node's id, as incarnation {detail}",
        "Two machines have one node id.",
        "stop the wrong machine, then restart the daemon on the right one";
    DiscoveryBlocked = "discovery_blocked" as "daemon_warning", Warning, Host, "nodes", after 5;
        "{detail}",
        "The list of discovered nodes is unconfirmed, or does not fit the nodes that are heard.",
        "`ringbeat cluster nodes` shows the nodes that are heard";

    // The daemon of one node.
    AnswerOutdated = "answer_outdated" as "daemon_warning", Warning, View, "daemon";
        "this daemon has just stalled, and its answer may be outdated; ask again",
        "The daemon that answers has just stalled for 3 s or more.",
        "ask again";
    RestartNeeded = "restart_needed" as "daemon_warning", Warning, Host, "daemon";
        "restart ringbeatd to apply these changes of the node configuration: {detail}",
        "A reload has found changes of `ringbeat.toml` that need a restart.",
        "run `systemctl restart ringbeatd` there";
    StartRefused = "start_refused", Warning, Host, "daemon", after 3;
        "ringbeatd would not start again: {detail}",
        "The host name, `ringbeat.toml` or the key has changed under the running daemon, and its next start would fail.",
        "undo the change; to keep a new host name, run `ringbeat cluster replace-node OLD NEW` on another node";
    RealtimeIncomplete = "realtime_incomplete" as "daemon_warning", Warning, Host, "daemon";
        "real-time setup is incomplete: {detail}",
        "The daemon lacks [real-time scheduling or locked memory](../reference/files.md#scheduling), so load can delay its heartbeats.",
        "allow both, and restart ringbeatd; or set `realtime = false`, with a timeout that covers the delays";
    RealtimeOff = "realtime_off" as "daemon_warning", Warning, Host, "daemon";
        "real-time scheduling was turned off because a thread exceeded its CPU budget",
        "The daemon [has given up real-time scheduling](../reference/files.md#scheduling).",
        "write a report with `ringbeat report`, and restart ringbeatd";
    ClockDrift = "clock_drift" as "daemon_warning", Warning, Host, "daemon";
        "cluster.clock_drift_percent is ignored: the clock rates of this node and {subject} differ by more; limit the time \
         daemon's slew rate or remove the key, then restart ringbeatd",
        "The clocks of two nodes drift by more than `clock_drift_percent`.",
        "limit the time daemon's slew rate, or remove the key";
    KeyRotationPending = "key_rotation_pending" as "daemon_warning", Warning, Host, "key", after 5;
        "the new key replaces the old one once all reachable nodes have the same key file and have reloaded; see \
         `ringbeat key status`. If a node has failed meanwhile, reload again",
        "A node has loaded a new key, and waits for the others.",
        "copy the key file to all nodes, and run `ringbeat reload` on each";
    KeyChanging = "key_changing" as "daemon_warning", Warning, Host, "key", after 5;
        "a key change is in progress: `ringbeat key status` shows the remaining steps",
        "A node accepts two keys.",
        "finish the change";
    StateReplaced = "state_replaced" as "daemon_warning", Warning, Host, "daemon";
        "{detail}",
        "The state directory belonged to another cluster, and was set aside.",
        "if that was intended, restart ringbeatd there to end this warning";
    HttpOff = "http_off" as "daemon_warning", Warning, Host, "daemon";
        "HTTP is off: cannot listen on {subject}: {detail}; fix http.listen and restart ringbeatd",
        "The daemon serves no metrics, because it cannot listen on its port.",
        "`ss -tlpn` shows which process has the port";
    ThreadFailed = "thread_failed", Warning, Host, "daemon";
        "cannot {subject} any more: {detail}",
        "A thread of the daemon has ended with an error.",
        "write a report with `ringbeat report`, and restart ringbeatd there";
    NameUnresolved = "name_unresolved", Notice, Host, "links";
        "the host name {subject} does not resolve, so its last address, if any, is used",
        "A node cannot look up a host name of `ringbeat.toml`, and would not notice a new address.",
        "check the name and the DNS servers with `getent hosts` there";
    AlertFailing = "alert_failing", Warning, Host, "alerts";
        "the script of alert {subject} fails: {detail}",
        "The last run of an alert's script has failed. This ends with its next success, or a change of the alert.",
        "repair the script on that node";
    AlertsDropped = "alerts_dropped", Warning, Host, "alerts";
        "events for alert {subject} are being dropped: {detail}",
        "An alert's script is too slow for the events.",
        "make the script faster, or select fewer events";
    WatchdogFailing = "watchdog_failing", Warning, Host, "fencing";
        "cannot arm the watchdog {subject}: {detail}",
        "The watchdog is not armed, so the other nodes cannot rely on it.",
        "load the watchdog's driver, and stop any other program that has the device open";
    DaemonWarning = "daemon_warning", Warning, Host, "warnings";
        "{detail}",
        "A node of another release reports a fault that this release does not know.",
        "run `ringbeat doctor` on that node";

    // Disks.
    DiskFull = "disk_full", Warning, Host, "disk space";
        "disk full": "{node} ({subject})",
        "The disk of the state or runtime directory [is full](#a-disk-is-full).",
        "free space there; `df` and `df -i` show whether blocks or inodes have run out";
    DiskFailing = "disk_failing", Warning, Host, "state disk";
        "the state directory cannot be written": "{node} ({detail})",
        "A write to the state directory fails or hangs.",
        "read `dmesg` there, and repair the disk or its file system";
    EventLogFailing = "event_log_failing", Notice, Host, "event log";
        "the event log in {subject} cannot be written: {detail}",
        "Events are kept in memory only.",
        "free space there";

    // Links.
    LinkDown = "link_down", Warning, Host, "links";
        "link {link} ({subject}) is down: {detail}",
        "A node [cannot send on a link](#a-link-is-down). On the other nodes its code is `link_degraded`.",
        "check the cable, the interface and outgoing firewall rules";
    LinkSilent = "link_degraded", Warning, Host, "links", after 1;
        "no heartbeats on link {link} between": "{path}",
        "A link [carries no heartbeats](#a-link-is-down) between two members.",
        "check the cables, the VLAN, and that the link's UDP port is open; `ringbeat cluster qualify` finds crossed cables";
    LinkFlapping = "link_flapping", Warning, Host, "links";
        "link {link} keeps failing": "{path}",
        "A link has had three outages within a minute. This ends when it has been stable for 10 s.",
        "check the cable, the switch port and the error counters of `ip -s link`";
    LinkLossy = "link_lossy", Warning, Host, "links";
        "link {link} loses heartbeats": "{node} to {subject} ({detail} %)",
        "A link has lost 1 % of its heartbeats or more, in three or more seconds of the last minute.",
        "check the cable, the switch port and the error counters of `ip -s link`";
    LinkOutages = "link_outages", Notice, Host, "links";
        "link {link} has had outages in the last hour": "{detail} on {node}",
        "A link was down, or has missed its timeout three times or more, since an hour ago or since the daemon's start.",
        "check the cable, the switch port and the error counters of `ip -s link`";
    FramesRejected = "frames_rejected", Notice, Host, "links";
        "link {link} drops frames that {detail}",
        "A link keeps receiving [frames that it cannot accept](#no-heartbeats-are-accepted).",
        "compare the cluster name and the key on all nodes; `ringbeat cluster qualify` finds crossed cables";
    RingPortBlocked = "ring_port_blocked", Warning, Host, "ring";
        "no answer on the ring's port of link {link} between": "{path}",
        "The ring's port [does not answer](#a-link-is-down) between two members.",
        "open the ring's UDP port on all nodes, and check that `cipher` is the same on all";
    RingPathBlocked = "ring_path_blocked", Notice, Host, "ring";
        "the ring's port answers on no link between": "{path}",
        "That holds for all their links, so the next failover may wait for the ring.",
        "open the ring's UDP port on all nodes, and check that `cipher` is the same on all";
    PortManaged = "port_managed", Warning, Host, "links";
        "link {link}: {detail} manages {subject}, and can remove its address",
        "NetworkManager or systemd-networkd also configures a [port of the daemon](../reference/nics.md#network-managers).",
        "run `ringbeatd --reserve-ports` on that node; each of its ports may go down in turn, so with one link stop its daemon first";
    LinkUnbound = "link_unbound" as "daemon_warning", Warning, Host, "links", after 1;
        "link {link}: {detail}",
        "A link's interface or address is missing, or a node's host name does not resolve.",
        "compare ringbeat.toml with `ip address` there";

    // The datapath and the gates.
    BpfUnavailable = "bpf_unavailable" as "daemon_warning", Warning, Host, "datapath";
        "heartbeats use plain sockets instead of BPF: {detail}",
        "The [kernel](../reference/kernel.md) refuses the BPF programs.",
        "use a kernel that runs them, or accept this with datapath = \"socket\" in ringbeat.toml";
    LinkOnSocket = "link_on_socket" as "daemon_warning", Warning, Host, "datapath";
        "link {link} uses a plain socket instead of XDP: {detail}",
        "One link has [fallen back to a socket](../reference/kernel.md#datapaths).",
        "use an Ethernet interface, or accept this with datapath = \"socket\" in ringbeat.toml";
    SocketDatapath = "socket_datapath" as "daemon_warning", Notice, Host, "datapath";
        "with plain sockets a daemon crash is detected by timeout, not at once",
        "All heartbeats of a node use sockets.",
        "use the BPF datapath where the kernel has it";
    JumboFramesDropped = "jumbo_frames_dropped" as "daemon_warning", Warning, Host, "datapath";
        "link {link} drops jumbo frames, because virtio has XDP attached: set the MTU to 1500, stop ringbeatd, raise the MTU, and \
         start it with datapath = \"auto\"",
        "The MTU of a virtio interface was raised under XDP.",
        "set the MTU to 1500 until ringbeatd can be stopped";
    PinsUnavailable = "pins_unavailable" as "daemon_warning", Warning, Host, "datapath";
        "{detail}; a daemon crash is detected only by timeout, and this node cannot hold floating IPs",
        "The daemon cannot [pin its BPF maps](../reference/files.md#pins).",
        "mount /sys/fs/bpf, and restart ringbeatd";
    GateUnavailable = "gate_unavailable" as "daemon_warning", Warning, Host, "gates";
        "the BPF gate is not available: this node votes, but cannot hold floating IPs",
        "The [kernel](../reference/kernel.md) refuses the gate.",
        "use a kernel that has it, or make the node a witness";
    GateMissing = "gate_missing" as "daemon_warning", Warning, Host, "gates";
        "{detail}",
        "An interface has no gate, so its node takes no more floating IPs.",
        "remove the cause; the daemon keeps trying to attach the gate";
    FreezerMissing = "freezer_missing" as "daemon_warning", Warning, Host, "gates";
        "cannot start the freezer, so services and units would keep running without a lease: {detail}; restart ringbeatd",
        "The process that freezes services without a lease does not run.",
        "read `journalctl -u ringbeatd` there";

    // Floating IPs and the clients' network.
    AddressDown = "address_down", Critical, Resources, "resources";
        "floating IP not running": "{subject}",
        "No node holds the [floating IP](#a-floating-ip-does-not-answer) of an `[[address]]` entry.",
        "`ringbeat status` on each node shows why it cannot hold the address";
    AddressConflict = "address_conflict" as "daemon_warning", Warning, Host, "floating IPs";
        "address conflict: the host with MAC address {detail} uses {subject} too",
        "Another host [answers for a floating IP](#a-floating-ip-does-not-answer).",
        "find that host by its MAC address, and remove the address there";
    PrefixTooShort = "prefix_too_short" as "daemon_warning", Warning, Host, "floating IPs";
        "{detail} in ringbeat.toml",
        "The prefix of an `[[address]]` entry hides another network of the node.",
        "change the prefix on all nodes";
    HotStandbyIneffective = "hot_standby_ineffective", Notice, Host, "floating IPs";
        "hot_standby has no effect for {subject}: the address is on lo, or the interface has no address of its own with the same \
         subnet and prefix length",
        "A node cannot keep a floating IP on standby, so a failover has to add it.",
        "give the interface an address in that subnet, or remove hot_standby";
    ResetsFailing = "resets_failing", Warning, Host, "floating IPs";
        "cannot list TCP connections for reset_connections: {detail}",
        "A failover from this node would not reset its clients' connections.",
        "load the kernel module tcp_diag";
    ClientProbesOff = "client_probes_off", Warning, Host, "client network";
        "cannot probe the client networks, so only a lost carrier moves a floating IP: {detail}",
        "A node would not notice that it is cut off from its clients.",
        "allow ringbeatd to open packet sockets, and restart it";
    HolderCutOff = "holder_cut_off", Critical, Resources, "client network";
        "cut off from the client network, and still holding a floating IP": "{subject} ({detail})",
        "A node is [cut off from the client network](#a-floating-ip-does-not-answer), and still holds a floating IP there.",
        "check that node's switch port, its VLAN and its cable; `ringbeat explain NAME` shows why the address has not moved";
    NodeCutOff = "node_cut_off", Warning, Resources, "client network";
        "cut off from the client network": "{subject} ({detail})",
        "A node is [cut off from the client network](../reference/floating-ips.md#a-node-that-is-cut-off).",
        "check that node's switch port, its VLAN and its cable";
    ClientNetworkSilent = "client_network_silent", Warning, Resources, "client network";
        "no gateway and no other node answers on the client network": "{subject} ({detail})",
        "A node gets no answers on the client network any more, and no node is known to be better off.",
        "check the switch, and the ports of these nodes";

    // Resources.
    ResourceDown = "resource_down", Critical, Resources, "resources";
        "resource not running": "{subject}",
        "An enabled, managed resource [runs nowhere](#a-resource-does-not-run).",
        "`ringbeat why NAME` shows the last change, and `ringbeat explain NAME` the scores";
    ResourceDegraded = "resource_degraded", Warning, Resources, "resources";
        "resource not in its intended state": "{subject}",
        "A resource is not in its intended state, for example while it moves.",
        "`ringbeat why NAME` shows the last change, and `ringbeat explain NAME` the scores";
    ResourceUnknown = "resource_unknown", Warning, Resources, "resources";
        "resource state unknown": "{subject}",
        "This node does not know the state of a resource, as of one on an absent node in maintenance.",
        "`ringbeat why NAME` shows the last change, and `ringbeat explain NAME` the scores";
    ResourceNotPromoted = "resource_not_promoted", Warning, Resources, "resources";
        "no promoted instance": "{subject}",
        "A promotable clone runs without a promoted instance.",
        "`ringbeat why NAME` shows the last change, and `ringbeat explain NAME` the scores";
    ReplicaDetached = "replica_detached", Warning, Resources, "resources";
        "replica does not replicate": "{subject} on {detail}",
        "The agent reports that a running replica [does not follow its primary](../reference/health.md#replicas).",
        "read the logs of the replica and of the primary; until it replicates, take no other replica down";
    ResourceFailures = "resource_failures", Warning, Resources, "resources";
        "resource has failures": "{subject}",
        "A resource has a [failed action](#it-has-failed) that was not cleared.",
        "`ringbeat resources` shows the failures; fix the cause, then run `ringbeat resource cleanup NAME`";
    StartBlocked = "start_blocked", Warning, Resources, "resources";
        "a start would fail again": "{subject} on {detail}",
        "A resource has failed on a node, and a start there would fail again.",
        "remove that cause before you clean up";
    ResourceRestarting = "resource_restarting", Warning, Host, "resources";
        "resource has died repeatedly in the last 10 minutes": "{subject} on {node}",
        "A service or a unit has been restarted on its node twice or more in ten minutes.",
        "read its log on that node; `ringbeat resource cleanup NAME` ends this warning";
    ResourceKilled = "resource_killed", Warning, Host, "resources";
        "resource did not stop in time, and was killed": "{subject} on {node}",
        "A service or a unit had to be killed at its stop, within the last ten minutes.",
        "check its data, and raise the timeout of its stop; `ringbeat resource cleanup NAME` ends this warning";
    AgentUnreliable = "agent_unreliable", Warning, Host, "resources";
        "the agent reports \"running\" after its stop, so one of the two actions is broken": "{subject} on {node}",
        "An agent reports its resource as running after its own stop.",
        "repair the agent, then run `ringbeat resource cleanup NAME`";
    SbdNotRunning = "sbd_not_running", Critical, Host, "fence devices";
        "sbd does not run, so a fencing may succeed without a reset": "{subject} on {node}",
        "A node has a fence device with the agent `fence_sbd`, and no sbd that would read its poison pill.",
        "run `systemctl enable --now ringbeat-sbd` on that node";
    DrbdHandlerForeign = "drbd_handler_foreign", Critical, Host, "resources";
        "DRBD's fence handler needs Pacemaker, so a stale replica can be promoted": "{subject} on {node} ({detail})",
        "DRBD's configuration still [has Pacemaker's handler](migrate-from-pacemaker.md#replace-drbds-handler).",
        "replace that handler with ringbeat-drbd, on both of DRBD's nodes";
    UnitUnordered = "unit_unordered", Warning, Host, "resources";
        "cannot order the unit before the daemon, so a reboot may stop it first": "{subject} on {node} ({detail})",
        "The daemon could not give a running unit its drop-in.",
        "put that node in standby before a reboot";
    CheckFailed = "check_failed", Warning, Resources, "checks";
        "{detail} fails on": "{subject}",
        "A track or a ping check fails on some node, even if that moves nothing.",
        "repair what the check tests; `ringbeat events` shows its error";
    MaintenanceMode = "maintenance_mode", Warning, Resources, "resources";
        "the cluster is in maintenance mode: resources are not managed",
        "The cluster is in maintenance.",
        "when the work is done, run `ringbeat property unset maintenance_mode`";
    ResourcesStopped = "resources_stopped", Warning, Resources, "resources";
        "stop_all_resources is set: no resource runs",
        "`stop_all_resources` is set.",
        "run `ringbeat property unset stop_all_resources`";
    ClusterStopped = "cluster_stopped" as "resources_stopped", Warning, Resources, "resources";
        "the cluster is stopped: no resource runs",
        "The cluster was stopped.",
        "run `ringbeat cluster start --all`";

    // Failover and fencing.
    FailoverBlocked = "failover_blocked", Critical, Resources, "fencing";
        "{detail}",
        "[Fencing has failed](#fencing-fails), or a node cannot read the cluster configuration.",
        "check the fence device; if the node is certainly off, run `ringbeat fence NODE --reason WHY --confirm`";
    FencingPending = "fencing_pending", Warning, Resources, "fencing";
        "fencing pending": "{subject}",
        "A node is about to be fenced.",
        "check the fence device; if the node is certainly off, run `ringbeat fence NODE --reason WHY --confirm`";
    FenceDeviceFailed = "fence_device_failed", Warning, Resources, "fence devices";
        "fence device fails its test": "{subject}",
        "A fence device fails its test.",
        "check the device, its address and its credentials";
    FailoverNotReady = "failover_not_ready", Warning, Resources, "readiness";
        "if {subject} fails, {detail}",
        "The loss of a node [would cause an outage](monitoring.md#check-readiness).",
        "run `ringbeat doctor` on a node that runs resources";

    // Other engines.
    FormerEngine = "former_engine", Critical, Resources, "takeover";
        "{detail} runs on {subject} beside Ringbeat; `ringbeat cluster takeover` stops it",
        "keepalived or Pacemaker runs again after a [takeover](takeover.md).",
        "to give the resources back to that engine, run `ringbeat cluster takeover --undo`";
    TakeoverUnfinished = "takeover_unfinished", Warning, Resources, "takeover";
        "the takeover's steps for {detail} are not finished on {subject}",
        "A daemon has not finished its steps of a takeover.",
        "wait; the daemon takes the steps by itself";
    TakeoverFailing = "takeover_failing" as "takeover_unfinished", Critical, Resources, "takeover";
        "{subject} cannot finish the takeover's steps for {detail}",
        "One of those steps fails.",
        "fix the cause; the daemon repeats the step by itself";
    PacemakerDown = "pacemaker_down" as "daemon_warning", Warning, Host, "pacemaker";
        "{detail}",
        "Pacemaker should run on this daemon, and has ended, cannot start, or is being stopped.",
        "read Pacemaker's log on that node";
    PacemakerOverlap = "pacemaker_overlap" as "daemon_warning", Warning, Host, "pacemaker";
        "{subject}",
        "Ringbeat and Pacemaker manage the same thing.",
        "keep it in one of the two";
}
