# For `promtool test rules`. Node a passes 80 % of its mark at minute 10, is full from minute 20,
# and has room again from minute 30. Node b has a larger mark.
rule_files:
  - ../../../config/monitoring/alerts.yml
tests:
  - interval: 1m
    input_series:
      - series: troupemq_memory_counted_bytes{instance="a",kind="sessions"}
        values: 49x9 50x9 70x9 10x9
      - series: troupemq_memory_counted_bytes{instance="a",kind="retained"}
        values: 30x39
      - series: troupemq_memory_mark_bytes{instance="a"}
        values: 100x39
      - series: troupemq_memory_full{instance="a"}
        values: 0x19 1x9 0x9
      - series: troupemq_memory_counted_bytes{instance="b",kind="sessions"}
        values: 100x39
      - series: troupemq_memory_mark_bytes{instance="b"}
        values: 200x39
    promql_expr_test:
      - expr: &firing count by (alertname, instance) (ALERTS{alertname=~"TroupeMQMemory.*",alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="TroupeMQMemoryLow",instance="a"}', value: 1}
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="TroupeMQMemoryLow",instance="a"}', value: 1}
          - {labels: '{alertname="TroupeMQMemoryFull",instance="a"}', value: 1}
      - expr: *firing
        eval_time: 30m
        exp_samples: []
