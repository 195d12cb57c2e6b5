apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: troupemq
  labels:
    app.kubernetes.io/name: troupemq
    app.kubernetes.io/instance: troupemq
spec:
  groups:
    - name: troupemq
      rules:
        - alert: TroupeMQNobodyAnswers
          expr: absent(troupemq_ready{namespace="mqtt",service="troupemq-peers"})
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: "No node is reporting metrics"
            description: "All nodes are down, or the Prometheus targets are wrong."
        - alert: TroupeMQDown
          expr: up{namespace="mqtt",service="troupemq-peers"} == 0
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.pod }} is unreachable"
            description: "Its clients can resume their sessions on the other nodes. Restart the node; it resumes from its data."
        - alert: TroupeMQNoQuorumMargin
          expr: max by (peer) (troupemq_peer_link_up{namespace="mqtt",service="troupemq-peers"}) == 0 and on () max(troupemq_cluster_quorum_margin{namespace="mqtt",service="troupemq-peers"}) < 1 and on () max(troupemq_cluster_unreachable_voters{namespace="mqtt",service="troupemq-peers"}) > 0
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.peer }} is missing, and the cluster cannot survive another failure"
            description: "No node reaches it. Start it, or add a node and run troupemq cluster forget. On Kubernetes, look for a pod that is Pending."
        - alert: TroupeMQNotReady
          expr: troupemq_ready{namespace="mqtt",service="troupemq-peers"} == 0 and troupemq_draining{namespace="mqtt",service="troupemq-peers"} == 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.pod }} is not ready for clients"
            description: "/api/v1/health/readiness shows what the node is waiting for, and since when."
        - alert: TroupeMQNoLeader
          expr: max by (group) (troupemq_raft_has_leader{namespace="mqtt",service="troupemq-peers"}) == 0
          for: 30s
          labels: {severity: critical}
          annotations:
            summary: "Raft group {{ $labels.group }} has no leader"
            description: "A majority of its voters is unavailable. The group acknowledges no writes until they return."
        - alert: TroupeMQElectionsOften
          expr: max by (group) (increase(troupemq_raft_term{namespace="mqtt",service="troupemq-peers"}[10m])) > 5
          labels: {severity: warning}
          annotations:
            summary: "Raft group {{ $labels.group }} holds frequent elections"
            description: "Check for CPU starvation, slow disks and packet loss. Compare the flush times of the nodes."
        - alert: TroupeMQFailoverSlow
          expr: increase(troupemq_raft_failover_seconds_sum{namespace="mqtt",service="troupemq-peers"}[15m]) / increase(troupemq_raft_failover_seconds_count{namespace="mqtt",service="troupemq-peers"}[15m]) > 5
          labels: {severity: warning}
          annotations:
            summary: "Failovers on {{ $labels.pod }} average more than 5 s"
            description: "Clients wait during a failover. Check for a network partition, which takes time to detect, or CPU starvation."
        - alert: TroupeMQReplicaBehind
          expr: troupemq_raft_last_log_index{namespace="mqtt",service="troupemq-peers"} - troupemq_raft_applied_index{namespace="mqtt",service="troupemq-peers"} > 10000
          for: 1m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.pod }} is lagging in Raft group {{ $labels.group }}"
            description: "The node applies entries more slowly than the cluster writes them, so its clients receive messages late."
        - alert: TroupeMQPeerLinkDown
          expr: troupemq_peer_link_up{namespace="mqtt",service="troupemq-peers"} == 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.pod }} has no connection to {{ $labels.peer }}"
            description: "The peer is down, or the network is blocked in this direction. Check the logs of both nodes."
        - alert: TroupeMQStorageFailed
          expr: troupemq_storage_poisoned{namespace="mqtt",service="troupemq-peers"} > 0
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.pod }} cannot write to its data directory"
            description: "The node has stopped acknowledging writes. Its log gives the file and the cause, such as a full or failing disk."
        - alert: TroupeMQStorageDamaged
          expr: troupemq_storage_damaged{namespace="mqtt",service="troupemq-peers"} > 0 or increase(troupemq_storage_repaired_total{namespace="mqtt",service="troupemq-peers"}[1h]) > 0 or increase(troupemq_storage_lost_messages_total{namespace="mqtt",service="troupemq-peers"}[1h]) > 0 or increase(troupemq_storage_refills_total{namespace="mqtt",service="troupemq-peers"}[1h]) > 0
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.pod }} has found damaged data on its disk"
            description: "The node repairs it from its peers if it can. Its log names the file and any lost messages. Check the disk, and replace it if this recurs."
        - alert: TroupeMQDiskLow
          expr: troupemq_disk_low{namespace="mqtt",service="troupemq-peers"} > 0
          for: 1m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.pod }} is running out of disk space"
            description: "troupemq_disk_available_bytes is the space left for stored messages. Drain the queues or enlarge the volume."
        - alert: TroupeMQDiskFull
          expr: troupemq_disk_full{namespace="mqtt",service="troupemq-peers"} > 0
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.pod }} has reached its disk reserve"
            description: "All nodes refuse new queued and retained messages with Quota exceeded (0x97). They resume once consumers have drained their queues or the volume is larger."
        - alert: TroupeMQMemoryLow
          expr: sum without (kind) (troupemq_memory_counted_bytes{namespace="mqtt",service="troupemq-peers"}) / troupemq_memory_mark_bytes{namespace="mqtt",service="troupemq-peers"} >= 0.8
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.pod }} has reached 80 % of its memory mark"
            description: "At the mark, the cluster refuses new sessions, retained topics and users. troupemq cluster status says what fills the memory. Delete unused sessions with troupemq client abandoned, or give the nodes more memory."
        - alert: TroupeMQMemoryFull
          expr: troupemq_memory_full{namespace="mqtt",service="troupemq-peers"} > 0
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.pod }} has no memory for new sessions, retained topics and users"
            description: "All nodes refuse them with Quota exceeded (0x97) until there is room. troupemq cluster status says what fills the memory. Delete unused sessions with troupemq client abandoned, or give the nodes more memory."
        - alert: TroupeMQFlushSlow
          expr: rate(troupemq_storage_flush_seconds_total{namespace="mqtt",service="troupemq-peers"}[5m]) / rate(troupemq_storage_flushes_total{namespace="mqtt",service="troupemq-peers"}[5m]) > 0.05
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "Disk flushes on {{ $labels.pod }} average more than 50 ms"
            description: "Acknowledgements of stored messages wait for a flush. The disk is slow or overloaded."
        - alert: TroupeMQQueueFullInDays
          expr: min by (kind, queue, command) (troupemq_queue_full_in_seconds{namespace="mqtt",service="troupemq-peers"}) <= 7 * 24 * 3600
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "The queue of {{ $labels.queue }} will be full in {{ $value | humanizeDuration }}"
            description: "Its publishers then wait or are refused. Let its receiver catch up, add space, or delete its messages with: {{ $labels.command }}"
        - alert: TroupeMQQueueFullInHours
          expr: min by (kind, queue, command) (troupemq_queue_full_in_seconds{namespace="mqtt",service="troupemq-peers"}) <= 6 * 3600
          labels: {severity: critical}
          annotations:
            summary: "The queue of {{ $labels.queue }} is full, or will be in {{ $value | humanizeDuration }}"
            description: "The publishers of a full queue wait or are refused. Let its receiver catch up, add space, or delete its messages with: {{ $labels.command }}"
        - alert: TroupeMQQueuesNearlyFull
          expr: sum(troupemq_queues_nearly_full{namespace="mqtt",service="troupemq-peers"}) > 0
          labels: {severity: warning}
          annotations:
            summary: "Queues have reached 80% of their limits"
            description: "`troupemq queues` lists them. A full queue drops messages according to its strategy and reports them on $dropped."
        - alert: TroupeMQMessagesDropped
          expr: sum(increase(com_hivemq_messages_dropped_count{namespace="mqtt",service="troupemq-peers"}[10m])) > 0
          labels: {severity: warning}
          annotations:
            summary: "Messages were dropped in the last ten minutes"
            description: "The com_hivemq_messages_dropped_* counters give the reason, and $dropped/# gives the messages."
        - alert: TroupeMQOverloaded
          expr: com_hivemq_overload_protection_level{namespace="mqtt",service="troupemq-peers"} >= 6
          for: 2m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.pod }} is at overload level 6 or higher"
            description: "The log and /api/v1/health/overload-protection name the resource. At level 9, reads pause or messages are dropped."
        - alert: TroupeMQEventLoopLate
          expr: rate(troupemq_event_loop_lag_seconds_sum{namespace="mqtt",service="troupemq-peers"}[5m]) / rate(troupemq_event_loop_lag_seconds_count{namespace="mqtt",service="troupemq-peers"}[5m]) > 0.1
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "Thread {{ $labels.arbiter }} on {{ $labels.pod }} lags by more than 100 ms on average"
            description: "Its clients see the same delay. Check CPU limits, other workloads on the machine, and the load on the node."
        - alert: TroupeMQClientsHeldBack
          expr: com_hivemq_overload_protection_clients_backpressure_active{namespace="mqtt",service="troupemq-peers"} > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.pod }} is applying backpressure to publishers"
            description: "A subscriber is slow, or the cluster is at capacity. Check troupemq queues, add nodes or reduce the message rate."
        - alert: TroupeMQPeerMessagesLost
          expr: increase(troupemq_peer_messages_lost_total{namespace="mqtt",service="troupemq-peers"}[10m]) > 0
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.pod }} lost non-replicated messages sent to another node"
            description: "A peer link was down or full. This affects QoS 0 messages and messages for clean sessions."
        - alert: TroupeMQEventsLost
          expr: increase(troupemq_addon_signals_lost_total{namespace="mqtt",service="troupemq-peers"}[10m]) > 0 or increase(troupemq_addon_messages_not_stored_total{namespace="mqtt",service="troupemq-peers"}[10m]) > 0
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.pod }} could not publish all add-on events"
            description: "A subscriber is too slow, or events occur faster than they can be published. The counters remain exact."
        - alert: TroupeMQLoginsFail
          expr: sum(rate(troupemq_login_failures_total{namespace="mqtt",service="troupemq-peers"}[5m])) > 1
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "More than one login per second is failing"
            description: "Query sum by (cause) (rate(troupemq_login_failures_total[5m])) for the causes. log/event.log has the addresses."
        - alert: TroupeMQConnectorFailing
          expr: max by (connector) (troupemq_connector_failing{namespace="mqtt",service="troupemq-peers"}) == 1
          for: 2m
          labels: {severity: warning}
          annotations:
            summary: "The connector {{ $labels.connector }} is failing"
            description: "Its messages are queued meanwhile. The log and /api/v1/health/connectors have the last error."
        - alert: TroupeMQConnectorBehind
          expr: max by (connector) (troupemq_connector_oldest_message_age_seconds{namespace="mqtt",service="troupemq-peers"}) > 300
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "The connector {{ $labels.connector }} is more than five minutes behind"
            description: "The other system is away, or slower than the publishers."
        - alert: TroupeMQConnectorQueueNearlyFull
          expr: max by (connector) (troupemq_connector_backlog_messages{namespace="mqtt",service="troupemq-peers"} / (troupemq_connector_backlog_limit_messages{namespace="mqtt",service="troupemq-peers"} > 0)) > 0.8
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "The queue of the connector {{ $labels.connector }} is at least 80% full"
            description: "A full queue drops messages and reports them on $dropped. Restore the other system, or raise the limit."
        - alert: TroupeMQSseDropsMessages
          expr: sum by (reason) (increase(troupemq_sse_dropped_total{namespace="mqtt",service="troupemq-peers"}[10m])) > 0
          labels: {severity: warning}
          annotations:
            summary: "SSE streams are missing messages ({{ $labels.reason }})"
            description: "A client reads too slowly, or a limit of the SSE service is too low."
        - alert: TroupeMQConnectorRejects
          expr: sum by (connector) (increase(troupemq_connector_rejected_total{namespace="mqtt",service="troupemq-peers"}[10m])) > 0
          labels: {severity: warning}
          annotations:
            summary: "The connector {{ $labels.connector }} could not pass on some messages"
            description: "The log has the cause. Correct it, and run troupemq connector replay for the dead letters."
        - alert: TroupeMQCertificateExpiring
          expr: troupemq_tls_expiry_timestamp_seconds{namespace="mqtt",service="troupemq-peers"} and troupemq_tls_expiry_warning_timestamp_seconds{namespace="mqtt",service="troupemq-peers"} < time()
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.file }} on {{ $labels.pod }} is valid until {{ $value | humanizeTimestamp }}"
            description: "Renew the certificate or revocation list. The log names it."
        - alert: TroupeMQReloadRefused
          expr: troupemq_refused_reloads{namespace="mqtt",service="troupemq-peers"} > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.pod }} refused a changed file, and uses its previous content"
            description: "Correct the file before the node restarts. troupemq cluster status says which, and the log has the cause."
        - alert: TroupeMQBackupOverdue
          expr: max(troupemq_backup_age_seconds{namespace="mqtt",service="troupemq-peers"} / troupemq_backup_interval_seconds{namespace="mqtt",service="troupemq-peers"}) > 1.5
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "No scheduled backup has succeeded for one and a half intervals"
            description: "The console's page Backups and the log have the last error."
