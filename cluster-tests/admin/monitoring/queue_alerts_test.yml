# For `promtool test rules`.
rule_files:
  - ../../../config/monitoring/alerts.yml
tests:
  # The forecast is eight days, six days from minute 10, and five hours from minute 20. The queue is
  # deleted in minute 30. Node b is down for a while.
  - interval: 1m
    input_series:
      - series: troupemq_queue_full_in_seconds{instance="a",kind="session",queue="old",command="troupemq client delete old"}
        values: 691200x9 518400x9 18000x9 stale
      - series: troupemq_queue_full_in_seconds{instance="b",kind="session",queue="old",command="troupemq client delete old"}
        values: 691300x9 518500 stale _x7 18100x9 stale
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertname=~"TroupeMQ.*(Queue|Drop).*",alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="TroupeMQQueueFullInDays"}', value: 1}
      - expr: *firing
        eval_time: 30m
        exp_samples: []
    alert_rule_test:
      - alertname: TroupeMQQueueFullInHours
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, kind: session, queue: old, command: troupemq client delete old}
            exp_annotations:
              summary: "The queue of old is full, or will be in 5h 0m 0s"
              description: "The publishers of a full queue wait or are refused. Let its receiver catch up, add space, or delete its messages with: troupemq client delete old"
  # One burst of drops between two scrapes, in minute 10.
  - interval: 1m
    input_series:
      - series: com_hivemq_messages_dropped_count{instance="a"}
        values: 0x9 50000x20
      - series: troupemq_sse_dropped_total{instance="a",reason="slow"}
        values: 0x9 3x20
      - series: troupemq_queues_nearly_full{instance="a"}
        values: 0x8 1 1 0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="TroupeMQMessagesDropped"}', value: 1}
          - {labels: '{alertname="TroupeMQSseDropsMessages"}', value: 1}
          - {labels: '{alertname="TroupeMQQueuesNearlyFull"}', value: 1}
      - expr: *firing
        eval_time: 21m
        exp_samples: []
  # A connector without a limit is never nearly full.
  - interval: 1m
    input_series:
      - series: troupemq_connector_backlog_messages{connector="limited"}
        values: 90x5
      - series: troupemq_connector_backlog_limit_messages{connector="limited"}
        values: 100x5
      - series: troupemq_connector_backlog_messages{connector="unlimited"}
        values: 90x5
      - series: troupemq_connector_backlog_limit_messages{connector="unlimited"}
        values: 0x5
    promql_expr_test:
      - expr: count by (connector) (ALERTS{alertname="TroupeMQConnectorQueueNearlyFull",alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{connector="limited"}', value: 1}
