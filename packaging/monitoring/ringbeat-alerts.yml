# Prometheus alert rules for Ringbeat. They expect one scrape job per cluster, with every node as a target.
groups:
  - name: ringbeat
    rules:
      - alert: RingbeatDaemonDown
        expr: up == 0 and on (job) max_over_time(ringbeat_info[1d])
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "ringbeatd on {{ $labels.instance }} does not answer"
          description: "Run `systemctl status ringbeatd` on that node."
          runbook: /usr/share/doc/ringbeat/docs/how-to/troubleshooting.md#the-daemon-does-not-start
      - alert: RingbeatNoQuorum
        expr: max by (job) (ringbeat_quorate) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} has quorum"
          description: "Run `ringbeat quorum` to see which votes are missing."
          runbook: /usr/share/doc/ringbeat/docs/how-to/troubleshooting.md#there-is-no-quorum
      - alert: RingbeatNodeOffline
        expr: max by (job, node) (ringbeat_node_state{state="online"} and on (job, instance) ringbeat_quorate == 1) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.job }} is not online"
          description: "Run `ringbeat why {{ $labels.node }}` on another node."
          runbook: /usr/share/doc/ringbeat/docs/how-to/troubleshooting.md#a-node-does-not-join
      - alert: RingbeatResourceDown
        expr: max by (job, resource) (ringbeat_resource_running) == 0 and max by (job, resource) (ringbeat_resource_ok) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Resource {{ $labels.resource }} of {{ $labels.job }} is not running"
          description: "Run `ringbeat why {{ $labels.resource }}`."
          runbook: /usr/share/doc/ringbeat/docs/how-to/troubleshooting.md#a-resource-does-not-run
      - alert: RingbeatFloatingIPDown
        expr: max by (job, address) (ringbeat_address_held) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} holds {{ $labels.address }}"
          description: "Run `ringbeat status` on each node."
          runbook: /usr/share/doc/ringbeat/docs/how-to/troubleshooting.md#a-floating-ip-does-not-answer
      - alert: RingbeatFailoverBlocked
        expr: max by (job) (ringbeat_problem{code="failover_blocked"}) > 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} cannot recover resources"
          description: "Fencing has failed, or a node cannot read the cluster configuration. Run `ringbeat mon -1`."
          runbook: /usr/share/doc/ringbeat/docs/how-to/troubleshooting.md#fencing-fails
      - alert: RingbeatFailoverNotReady
        expr: >-
          min by (job, node) (ringbeat_failover_ready) == 0
          unless on (job) (ringbeat_fault{kind="failover_not_ready", level="acknowledged"} unless on (job) ringbeat_problem{code="failover_not_ready"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} would not survive the loss of {{ $labels.node }}"
          description: "Run `ringbeat doctor` for the resources and the cause."
          runbook: /usr/share/doc/ringbeat/docs/how-to/troubleshooting.md#problems-by-code
      - alert: RingbeatStoreError
        expr: ringbeat_problem{code="store_error"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write the cluster configuration"
          description: "Check the file system of /var/lib/ringbeat."
          runbook: /usr/share/doc/ringbeat/docs/how-to/troubleshooting.md#problems-by-code
      - alert: RingbeatDiskFull
        expr: >-
          max by (job) (ringbeat_problem{code="disk_full"}) > 0
          unless on (job) (ringbeat_fault{kind="disk_full", level="acknowledged"} unless on (job, instance) ringbeat_problem{code="disk_full"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A node of {{ $labels.job }} has a full disk"
          description: "`ringbeat mon -1` names the node and the directory."
          runbook: /usr/share/doc/ringbeat/docs/how-to/troubleshooting.md#a-disk-is-full
      - alert: RingbeatResourceFailures
        expr: >-
          max by (job, resource, node) (ringbeat_resource_failures) > 0
          unless on (job) (ringbeat_fault{kind="resource_failures", level="acknowledged"} unless on (job, instance) ringbeat_problem{code="resource_failures"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Resource {{ $labels.resource }} has failed on {{ $labels.node }}"
          description: "Fix the cause that `ringbeat mon -1` shows, then run `ringbeat resource cleanup {{ $labels.resource }}`."
          runbook: /usr/share/doc/ringbeat/docs/how-to/troubleshooting.md#it-has-failed
      - alert: RingbeatResourceFlapping
        expr: max by (job, resource) (increase(ringbeat_resource_failovers_total[30m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "Resource {{ $labels.resource }} moved more than 3 times in 30 minutes"
          description: "Run `ringbeat events --resource {{ $labels.resource }}`."
          runbook: /usr/share/doc/ringbeat/docs/how-to/troubleshooting.md#resources-move-without-a-fault
      - alert: RingbeatFenceDeviceFailed
        expr: >-
          min by (job, device) (ringbeat_fence_device_ok) == 0
          unless on (job) (ringbeat_fault{kind="fence_device_failed", level="acknowledged"} unless on (job, instance) ringbeat_problem{code="fence_device_failed"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Fence device {{ $labels.device }} of {{ $labels.job }} fails its test"
          description: "Check the device, its address and its credentials."
          runbook: /usr/share/doc/ringbeat/docs/how-to/troubleshooting.md#problems-by-code
      - alert: RingbeatLinkDown
        expr: >-
          ringbeat_peer_up == 0 and on (job, instance, peer) ringbeat_peer_up == 1
          unless on (job) (ringbeat_fault{kind="link_degraded", level="acknowledged"} unless on (job, instance) ringbeat_problem{code="link_degraded"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gets no heartbeats from {{ $labels.peer }} on link {{ $labels.link }}"
          description: "Another link still works. Check the cable, the switch and both interfaces."
          runbook: /usr/share/doc/ringbeat/docs/how-to/troubleshooting.md#a-link-is-down
      - alert: RingbeatHeartbeatLoss
        expr: >-
          1 - rate(ringbeat_heartbeats_answered_total[5m]) / rate(ringbeat_heartbeats_sent_total[5m]) > 0.01
          and min_over_time(ringbeat_peer_up[5m]) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Link {{ $labels.link }} from {{ $labels.instance }} to {{ $labels.peer }} loses over 1 % of its heartbeats"
          description: "Run `ringbeat link` and check that network."
          runbook: /usr/share/doc/ringbeat/docs/how-to/troubleshooting.md#a-link-is-down
      - alert: RingbeatLeaseLapses
        expr: increase(ringbeat_lease_lapses_total[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "The lease of {{ $labels.instance }} expires repeatedly"
          description: "Its floating IPs are silent during each lapse. Run `ringbeat tune` to choose a slower profile."
          runbook: /usr/share/doc/ringbeat/docs/how-to/troubleshooting.md#resources-move-without-a-fault
      # Every problem that no rule above covers, including those of later releases. A witness does not know which are acknowledged.
      - alert: RingbeatProblem
        expr: >-
          max by (job, code, severity) (ringbeat_problem{code!~"no_quorum|node_lost|node_fenced|node_offline|resource_down|address_down|failover_blocked|failover_not_ready|store_error|disk_full|resource_failures|fence_device_failed|link_down|link_degraded|link_lossy"}) > 0
          unless on (job) (ringbeat_health == 0 and on (job, instance) ringbeat_fault{level="acknowledged"})
        for: 5m
        annotations:
          summary: "{{ $labels.job }} has the problem {{ $labels.code }}"
          description: "Run `ringbeat doctor` on any node."
          runbook: /usr/share/doc/ringbeat/docs/how-to/troubleshooting.md#problems-by-code
