# For `promtool test rules`. The query finds each critical alert that has fired so far.
rule_files:
  - ../../../config/monitoring/alerts.yml
evaluation_interval: 30s
tests:
  - name: the target of node c disappears at minute 2
    interval: 30s
    input_series:
      - series: troupemq_ready{instance="a"}
        values: 1x20
      - series: up{job="troupemq",instance="c"}
        values: 1x3 stale
      - series: troupemq_cluster_quorum_margin{instance="a"}
        values: 1x3 0x16
      - series: troupemq_cluster_unreachable_voters{instance="a"}
        values: 0x3 1x16
      - series: troupemq_peer_link_up{instance="a",peer="b"}
        values: 1x20
      - series: troupemq_peer_link_up{instance="a",peer="c"}
        values: 1x3 0x16
      - series: troupemq_cluster_quorum_margin{instance="c"}
        values: 1x3 stale
      - series: troupemq_cluster_unreachable_voters{instance="c"}
        values: 0x3 stale
      - series: troupemq_peer_link_up{instance="c",peer="a"}
        values: 1x3 stale
    promql_expr_test:
      - expr: &fired count by (alertname, peer) (count_over_time(ALERTS{severity="critical",alertstate="firing"}[1h]))
        eval_time: 3m30s
        exp_samples: []
      - expr: *fired
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="TroupeMQNoQuorumMargin",peer="c"}', value: 1}
  - name: a rolling restart takes 90 s for each node, and no scrape sees a margin in between
    interval: 30s
    input_series:
      - series: troupemq_ready{instance="a"}
        values: 1x7 stale _x2 1x9
      - series: troupemq_ready{instance="b"}
        values: 1x4 stale _x2 1x12
      - series: troupemq_cluster_quorum_margin{instance="a"}
        values: 1x1 0x5 stale _x2 1x9
      - series: troupemq_cluster_unreachable_voters{instance="a"}
        values: 0x1 1x5 stale _x2 0x9
      - series: troupemq_peer_link_up{instance="a",peer="b"}
        values: 1x4 0x2 stale _x2 1x9
      - series: troupemq_peer_link_up{instance="a",peer="c"}
        values: 1x1 0x2 1x2 stale _x2 1x9
      - series: troupemq_cluster_quorum_margin{instance="b"}
        values: 1x1 0x2 stale _x2 0x2 1x9
      - series: troupemq_cluster_unreachable_voters{instance="b"}
        values: 0x1 1x2 stale _x2 1x2 0x9
      - series: troupemq_peer_link_up{instance="b",peer="a"}
        values: 1x4 stale _x2 0x2 1x9
      - series: troupemq_peer_link_up{instance="b",peer="c"}
        values: 1x1 0x2 stale _x2 1x12
    promql_expr_test:
      - expr: *fired
        eval_time: 10m
        exp_samples: []
  - name: one of five nodes is cut off
    interval: 30s
    input_series:
      - series: troupemq_ready{instance="a"}
        values: 1x20
      - series: troupemq_cluster_quorum_margin{instance="a"}
        values: 1x20
      - series: troupemq_cluster_unreachable_voters{instance="a"}
        values: 1x20
      - series: troupemq_peer_link_up{instance="a",peer="e"}
        values: 0x20
      - series: troupemq_cluster_quorum_margin{instance="e"}
        values: -2x20
      - series: troupemq_cluster_unreachable_voters{instance="e"}
        values: 4x20
      - series: troupemq_peer_link_up{instance="e",peer="a"}
        values: 0x20
    promql_expr_test:
      - expr: *fired
        eval_time: 10m
        exp_samples: []
  - name: a cluster has shrunk to one node, which still dials a former member
    interval: 30s
    input_series:
      - series: troupemq_ready{instance="a"}
        values: 1x20
      - series: troupemq_cluster_quorum_margin{instance="a"}
        values: 0x20
      - series: troupemq_cluster_unreachable_voters{instance="a"}
        values: 0x20
      - series: troupemq_peer_link_up{instance="a",peer="b"}
        values: 0x20
    promql_expr_test:
      - expr: *fired
        eval_time: 10m
        exp_samples: []
