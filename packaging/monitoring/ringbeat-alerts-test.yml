# For `promtool test rules`. The end-to-end test monitoring/rules runs it.
rule_files: [ringbeat-alerts.yml]
tests:
  - name: a node is cut off, and the others carry on
    interval: 1m
    input_series:
      - {series: 'ringbeat_quorate{job="shop", instance="n1"}', values: 1x10}
      - {series: 'ringbeat_quorate{job="shop", instance="n3"}', values: 0x10}
      - {series: 'ringbeat_node_state{job="shop", instance="n1", node="n1", state="online"}', values: 1x10}
      - {series: 'ringbeat_node_state{job="shop", instance="n1", node="n3", state="online"}', values: 0x10}
      - {series: 'ringbeat_node_state{job="shop", instance="n3", node="n1", state="online"}', values: 0x10}
      - {series: 'ringbeat_node_state{job="shop", instance="n3", node="n3", state="online"}', values: 1x10}
      - {series: 'ringbeat_peer_up{job="shop", instance="n1", link="0", peer="n3"}', values: 0x10}
      - {series: 'ringbeat_peer_up{job="shop", instance="n1", link="1", peer="n3"}', values: 0x10}
      - {series: 'ringbeat_peer_up{job="shop", instance="n1", link="0", peer="n2"}', values: 1x10}
      - {series: 'ringbeat_peer_up{job="shop", instance="n1", link="1", peer="n2"}', values: 0x10}
    promql_expr_test:
      - expr: count by (alertname, node, peer, link) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RingbeatNodeOffline", node="n3"}', value: 1}
          - {labels: '{alertname="RingbeatLinkDown", peer="n2", link="1"}', value: 1}
  - name: a failed resource alerts, and a disabled one does not
    interval: 1m
    input_series:
      - {series: 'ringbeat_resource_running{job="shop", instance="n1", resource="web"}', values: 0x10}
      - {series: 'ringbeat_resource_ok{job="shop", instance="n1", resource="web"}', values: 0x10}
      - {series: 'ringbeat_resource_running{job="shop", instance="n1", resource="old"}', values: 0x10}
      - {series: 'ringbeat_resource_ok{job="shop", instance="n1", resource="old"}', values: 1x10}
    promql_expr_test:
      - expr: count by (alertname, resource) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RingbeatResourceDown", resource="web"}', value: 1}
  - name: a dead daemon alerts, and a target of another job does not
    interval: 1m
    input_series:
      - {series: 'ringbeat_info{job="shop", instance="n1"}', values: 1 1 stale}
      - {series: 'up{job="shop", instance="n1"}', values: 1 1 0x20}
      - {series: 'ringbeat_quorate{job="shop", instance="n2"}', values: 1 1 0x20}
      - {series: 'up{job="mail", instance="m1"}', values: 0x22}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="RingbeatDaemonDown", job="shop"}', value: 1}
          - {labels: '{alertname="RingbeatNoQuorum", job="shop"}', value: 1}
  - name: a node without a standby alerts once
    interval: 1m
    input_series:
      - {series: 'ringbeat_failover_ready{job="shop", instance="n1", node="n1"}', values: 0x10}
      - {series: 'ringbeat_failover_ready{job="shop", instance="n2", node="n1"}', values: 0x10}
      - {series: 'ringbeat_failover_ready{job="shop", instance="n1", node="n2"}', values: 1x10}
    promql_expr_test:
      - expr: count by (alertname, node) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RingbeatFailoverNotReady", node="n1"}', value: 1}
  - name: an acknowledged forecast does not alert, and a problem without a rule of its own does
    interval: 1m
    input_series:
      - {series: 'ringbeat_failover_ready{job="shop", instance="n1", node="n1"}', values: 0x10}
      - {series: 'ringbeat_fault{job="shop", instance="n1", kind="failover_not_ready", level="acknowledged"}', values: 1x10}
      - {series: 'ringbeat_problem{job="shop", instance="n1", code="former_engine", severity="critical"}', values: 1x10}
      - {series: 'ringbeat_problem{job="shop", instance="n2", code="former_engine", severity="critical"}', values: 1x10}
    promql_expr_test:
      - expr: count by (alertname, code, severity) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="RingbeatProblem", code="former_engine", severity="critical"}', value: 1}
  - name: a witness does not alert of what the members have acknowledged
    interval: 1m
    input_series:
      - {series: 'ringbeat_health{job="shop", instance="n1"}', values: 0x10}
      - {series: 'ringbeat_fault{job="shop", instance="n1", kind="disk_full", level="acknowledged"}', values: 1x10}
      - {series: 'ringbeat_problem{job="shop", instance="w", code="disk_full", severity="warning"}', values: 1x10}
      - {series: 'ringbeat_problem{job="shop", instance="w", code="daemon_warning", severity="warning"}', values: 1x10}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples: []
