# Unit tests of the alerts that a healthy test cluster cannot exercise, for "promtool test rules".
rule_files: [../../../../deploy/monitoring/rules.yml]
tests:
  - name: a connector has exited, one retries, one has a stopped table, one an outdated one, and one has a standby
    interval: 1m
    input_series:
      - {series: 'moldau_pg_active{kind="sink", connector="exited"}', values: 1x2}
      - {series: 'moldau_pg_running{kind="sink", connector="exited"}', values: 1x2}
      - {series: 'moldau_pg_active{kind="sink", connector="retries"}', values: 1x30}
      - {series: 'moldau_pg_running{kind="sink", connector="retries"}', values: 0x30}
      - {series: 'moldau_pg_stopped_tables{kind="source", connector="table"}', values: 1x30}
      - {series: 'moldau_pg_outdated_tables{kind="source", connector="migrated"}', values: 1x30}
      - {series: 'moldau_pg_outdated_tables{kind="source", connector="table"}', values: 0x30}
      - {series: 'moldau_pg_retained_wal_bytes{kind="source", connector="table"}', values: 3000000000x30}
      - {series: 'moldau_pg_active{kind="sink", connector="fine", instance="a"}', values: 1x30}
      - {series: 'moldau_pg_running{kind="sink", connector="fine", instance="a"}', values: 1x30}
      - {series: 'moldau_pg_active{kind="sink", connector="fine", instance="b"}', values: 0x30}
      - {series: 'moldau_pg_running{kind="sink", connector="fine", instance="b"}', values: 0x30}
    promql_expr_test:
      - expr: count by (connector) (ALERTS{alertname=~"MoldauConnector.*", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{connector="exited"}', value: 1}
          - {labels: '{connector="migrated"}', value: 1}
          - {labels: '{connector="retries"}', value: 1}
          - {labels: '{connector="table"}', value: 2}
  - name: the endpoint of one queue is down, and that of another limits the rate
    interval: 1m
    input_series:
      - {series: 'moldau_queue_worker_endpoint_failing{group="down"}', values: 1x15}
      - {series: 'moldau_queue_worker_deliveries_total{group="down", outcome="accepted"}', values: 7x15}
      - {series: 'moldau_queue_worker_endpoint_failing{group="limited"}', values: 1x15}
      - {series: 'moldau_queue_worker_deliveries_total{group="limited", outcome="accepted"}', values: 0+10x15}
    promql_expr_test:
      - expr: count by (group) (ALERTS{alertname="MoldauQueueEndpointFailing", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{group="down"}', value: 1}
  - name: a pipe has finished its range, one has exited, and one has stopped after an earlier range
    interval: 1m
    input_series:
      - {series: 'moldau_pipe_active{connector="finished"}', values: 1x2}
      - {series: 'moldau_pipe_has_range{connector="finished"}', values: 1x2}
      - {series: 'moldau_pipe_active{connector="exited"}', values: 1x2}
      - {series: 'moldau_pipe_has_range{connector="exited"}', values: 0x2}
      - {series: 'moldau_partition_records_end_offset{job="moldau", topic="t", partition="0"}', values: 900x30}
      - {series: 'kafka_topic_partition_oldest_offset{job="moldau", topic="t", partition="0"}', values: 0x30}
      - {series: 'kafka_consumergroup_current_offset{job="moldau", consumergroup="moldau-pipe-a", topic="t", partition="0"}', values: 200x30}
      - {series: 'kafka_consumergroup_current_offset{job="moldau", consumergroup="moldau-pipe-a.finished", topic="t", partition="0"}', values: 200x30}
      - {series: 'kafka_consumergroup_current_offset{job="moldau", consumergroup="moldau-pipe-b", topic="t", partition="0"}', values: 300x30}
      - {series: 'kafka_consumergroup_current_offset{job="moldau", consumergroup="moldau-pipe-b.finished", topic="t", partition="0"}', values: 200x30}
    promql_expr_test:
      - expr: count by (connector, consumergroup) (ALERTS{alertname=~"MoldauPipeStopped|MoldauConsumer.*", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{connector="exited"}', value: 1}
          - {labels: '{consumergroup="moldau-pipe-b"}', value: 1}
  - name: an Iceberg sink has exited, one falls behind, and one keeps up
    interval: 1m
    input_series:
      - {series: 'moldau_iceberg_active{connector="exited"}', values: 1x2}
      - {series: 'moldau_iceberg_sink_delay_seconds{connector="behind"}', values: 0+60x40}
      - {series: 'moldau_iceberg_active{connector="fine"}', values: 1x40}
      - {series: 'moldau_iceberg_running{connector="fine"}', values: 1x40}
      - {series: 'moldau_iceberg_sink_delay_seconds{connector="fine"}', values: 120x40}
    promql_expr_test:
      - expr: count by (connector) (ALERTS{alertname=~"MoldauIceberg.*", alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{connector="exited"}', value: 1}
          - {labels: '{connector="behind"}', value: 1}
  - name: a pipe has exited, one has a copy that fails, one rejects records, and one works
    interval: 1m
    input_series:
      - {series: 'moldau_pipe_active{connector="exited"}', values: 1x2}
      - {series: 'moldau_pipe_active{connector="fails"}', values: 1x20}
      - {series: 'moldau_pipe_running{connector="fails", instance="a"}', values: 1x20}
      - {series: 'moldau_pipe_running{connector="fails", instance="b"}', values: 0x20}
      - {series: 'moldau_pipe_rejects_total{connector="rejects"}', values: 0+1x20}
      - {series: 'moldau_pipe_active{connector="fine"}', values: 1x20}
      - {series: 'moldau_pipe_running{connector="fine"}', values: 1x20}
      - {series: 'moldau_pipe_rejects_total{connector="fine"}', values: 0x20}
    promql_expr_test:
      - expr: count by (connector) (ALERTS{alertname=~"MoldauPipe.*", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{connector="exited"}', value: 1}
          - {labels: '{connector="fails"}', value: 1}
          - {labels: '{connector="rejects"}', value: 1}
  - name: a hook has exited, one has a wrong secret, one lacks keys, and one works while a stranger guesses; a delivery has stopped
    interval: 1m
    input_series:
      - {series: 'moldau_hook_active{connector="exited"}', values: 1x2}
      - {series: 'moldau_hook_requests_total{connector="secret", outcome="refused"}', values: 0+1x20}
      - {series: 'moldau_hook_requests_total{connector="keys", outcome="invalid"}', values: 0+1x20}
      - {series: 'moldau_delivery_active{connector="delivery"}', values: 0x20}
      - {series: 'moldau_delivery_running{connector="delivery"}', values: 0x20}
      - {series: 'moldau_hook_active{connector="fine"}', values: 1x20}
      - {series: 'moldau_hook_running{connector="fine"}', values: 1x20}
      - {series: 'moldau_hook_requests_total{connector="fine", outcome="refused"}', values: 0+9x20}
      - {series: 'moldau_hook_requests_total{connector="fine", outcome="stored"}', values: 0+1x20}
    promql_expr_test:
      - expr: count by (connector) (ALERTS{alertname=~"Moldau(Hook|Delivery).*", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{connector="exited"}', value: 1}
          - {labels: '{connector="secret"}', value: 1}
          - {labels: '{connector="keys"}', value: 1}
          - {labels: '{connector="delivery"}', value: 1}
  - name: one heap stays near its limit, one has a burst, and one has no limit
    interval: 1m
    input_series:
      - {series: 'go_gc_heap_live_bytes{job="moldau", instance="full"}', values: 170x20}
      - {series: 'go_gc_gomemlimit_bytes{job="moldau", instance="full"}', values: 192x20}
      - {series: 'go_gc_heap_live_bytes{job="moldau", instance="burst"}', values: 50x17 180x2}
      - {series: 'go_gc_gomemlimit_bytes{job="moldau", instance="burst"}', values: 192x20}
      - {series: 'go_gc_heap_live_bytes{job="moldau", instance="unlimited"}', values: 170x20}
      - {series: 'go_gc_gomemlimit_bytes{job="moldau", instance="unlimited"}', values: 9.2e18x20}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="MoldauMemoryNearlyFull", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{instance="full"}', value: 1}
  - name: one broker keeps forgetting producers, and one did so after a crash
    interval: 1m
    input_series:
      - {series: 'moldau_producers_forgotten_total{job="moldau", instance="short"}', values: 0+1000x90}
      - {series: 'moldau_producers_forgotten_total{job="moldau", instance="crashed"}', values: 0x20 900000x70}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="MoldauProducersForgotten", alertstate="firing"})
        eval_time: 90m
        exp_samples:
          - {labels: '{instance="short"}', value: 1}
  - name: only a job with another name
    interval: 1m
    input_series:
      - {series: 'up{job="default/moldau"}', values: 1x10}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="MoldauNotScraped", alertstate="firing"})', eval_time: 10m, exp_samples: [{value: 1}]}
  - name: only a transaction marker remains
    interval: 1m
    input_series:
      - {series: 'kafka_topic_partition_current_offset{job="moldau", topic="t", partition="0"}', values: 8x5}
      - {series: 'moldau_partition_records_end_offset{job="moldau", topic="t", partition="0"}', values: 7x5}
      - {series: 'kafka_topic_partition_oldest_offset{job="moldau", topic="t", partition="0"}', values: 0x5}
      - {series: 'kafka_consumergroup_current_offset{job="moldau", consumergroup="g", topic="t", partition="0"}', values: 7x5}
    promql_expr_test:
      - {expr: sum(kafka_consumergroup_lag), eval_time: 5m, exp_samples: [{value: 0}]}
  - name: one partition is stuck while another advances
    interval: 1m
    input_series:
      - {series: 'moldau_partition_records_end_offset{job="moldau", topic="t", partition="0"}', values: 0+100x30}
      - {series: 'kafka_topic_partition_oldest_offset{job="moldau", topic="t", partition="0"}', values: 0x30}
      - {series: 'moldau_partition_records_end_offset{job="moldau", topic="t", partition="1"}', values: 0+100x30}
      - {series: 'kafka_topic_partition_oldest_offset{job="moldau", topic="t", partition="1"}', values: 0x30}
      - {series: 'kafka_consumergroup_current_offset{job="moldau", consumergroup="stuck", topic="t", partition="0"}', values: 0+0x30}
      - {series: 'kafka_consumergroup_current_offset{job="moldau", consumergroup="stuck", topic="t", partition="1"}', values: 0+100x30}
      - {series: 'kafka_consumergroup_current_offset{job="moldau", consumergroup="slow", topic="t", partition="0"}', values: 0+10x30}
    promql_expr_test:
      - expr: count by (consumergroup) (ALERTS{alertname="MoldauConsumerGroupStalled", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{consumergroup="stuck"}', value: 1}]
  - name: without a commit, only the records after the assignment count
    interval: 1m
    input_series:
      - {series: 'moldau_partition_records_end_offset{job="moldau", topic="t", partition="0"}', values: 500x3 900x27}
      - {series: 'moldau_partition_records_end_offset{job="moldau", topic="new", partition="0"}', values: _x3 400x27}
      - {series: 'moldau_group_uncommitted_partition{job="moldau", consumergroup="hangs", topic="t", partition="0"}', values: 1x30}
      - {series: 'moldau_group_uncommitted_partition{job="moldau", consumergroup="first", topic="new", partition="0"}', values: 1x30}
      - {series: 'moldau_group_uncommitted_partition{job="moldau", consumergroup="latest", topic="t", partition="0"}', values: _x6 1x24}
      - {series: 'moldau_group_uncommitted_partition{job="moldau", consumergroup="commits", topic="t", partition="0"}', values: 1x5 stale}
    promql_expr_test:
      - expr: count by (consumergroup) (ALERTS{alertname="MoldauConsumerGroupStalled", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{consumergroup="hangs"}', value: 1}, {labels: '{consumergroup="first"}', value: 1}]
  - name: uploads are stuck, too slow, busy but keeping up, and idle
    interval: 1m
    input_series:
      - {series: 'moldau_tier_due_bytes{job="moldau", topic="stuck"}', values: 100x70}
      - {series: 'kafka_server_brokertopicmetrics_remotecopybytes_total{job="moldau", topic="stuck"}', values: 0x70}
      - {series: 'moldau_tier_due_bytes{job="moldau", topic="slow"}', values: 0+100x70}
      - {series: 'kafka_server_brokertopicmetrics_remotecopybytes_total{job="moldau", topic="slow"}', values: 0+100x70}
      - {series: 'moldau_tier_due_bytes{job="moldau", topic="busy"}', values: 500x70}
      - {series: 'kafka_server_brokertopicmetrics_remotecopybytes_total{job="moldau", topic="busy"}', values: 0+100x70}
      - {series: 'moldau_tier_due_bytes{job="moldau", topic="idle"}', values: 0x70}
      - {series: 'kafka_server_brokertopicmetrics_remotecopybytes_total{job="moldau", topic="idle"}', values: 0x70}
    promql_expr_test:
      - expr: count by (topic) (ALERTS{alertname="MoldauRemoteUploadsBehind", alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {labels: '{topic="slow"}', value: 1}
          - {labels: '{topic="stuck"}', value: 1}
  - name: an outage of the store explains the failing tasks, and a short one is not reported
    interval: 1m
    input_series:
      - {series: 'moldau_tier_store_up{job="moldau", instance="down"}', values: 0x20}
      - {series: 'moldau_tier_failing_partitions{job="moldau", instance="down"}', values: 3x20}
      - {series: 'moldau_tier_store_up{job="moldau", instance="denied"}', values: 1x20}
      - {series: 'moldau_tier_failing_partitions{job="moldau", instance="denied"}', values: 3x20}
      - {series: 'moldau_tier_store_up{job="moldau", instance="brief"}', values: 1x17 0x2}
      - {series: 'moldau_tier_failing_partitions{job="moldau", instance="brief"}', values: 0x17 3x2}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertname=~"MoldauRemote.*", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="MoldauRemoteStoreDown", instance="down"}', value: 1}
          - {labels: '{alertname="MoldauRemoteTasksFailing", instance="denied"}', value: 1}
  - name: one cluster has taken over the bucket of another
    interval: 1m
    input_series:
      - {series: 'moldau_tier_foreign_partitions{job="moldau-old", instance="a"}', values: 2x5}
      - {series: 'moldau_tier_foreign_partitions{job="moldau-old", instance="b"}', values: 1x5}
      - {series: 'moldau_tier_foreign_partitions{job="moldau-new", instance="c"}', values: 0x5}
      - {series: 'moldau_tier_foreign_partitions{job="moldau-split", instance="d"}', values: 1x5}
      - {series: 'kafka_controller_kafkacontroller_fencedbrokercount{job="moldau-split", instance="e"}', values: 1x5}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="MoldauRemoteLogHasAnotherOwner", alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{job="moldau-old"}', value: 1}
  - name: queues that are abandoned, stuck, busy with a long job, hung, retrying, paused, delayed, advancing and empty
    interval: 1m
    input_series:
      - {series: 'moldau_partition_records_end_offset{job="moldau", topic="t", partition="0"}', values: 500x30}
      - {series: 'kafka_topic_partition_oldest_offset{job="moldau", topic="t", partition="0"}', values: 0x30}
      - {series: 'moldau_queue_oldest_offset{job="moldau", group="abandoned", topic="t", partition="0"}', values: 499x30}
      - {series: 'moldau_queue_oldest_offset{job="moldau", group="stuck", topic="t", partition="0"}', values: 0x30}
      - {series: 'moldau_queue_ready_records{job="moldau", group="stuck", topic="t"}', values: 500x30}
      - {series: 'moldau_queue_in_flight_records{job="moldau", group="stuck", topic="t"}', values: 0x30}
      - {series: 'moldau_queue_oldest_offset{job="moldau", group="busy", topic="t", partition="0"}', values: 0x30}
      - {series: 'moldau_queue_ready_records{job="moldau", group="busy", topic="t"}', values: 499x30}
      - {series: 'moldau_queue_in_flight_records{job="moldau", group="busy", topic="t"}', values: 1x30}
      - {series: 'moldau_queue_oldest_lock_age_seconds{job="moldau", group="busy", topic="t"}', values: 1+60x30}
      - {series: 'moldau_queue_lock_duration_seconds{job="moldau", group="busy", topic="t"}', values: 7200x30}
      - {series: 'moldau_queue_oldest_offset{job="moldau", group="hung", topic="t", partition="0"}', values: 0x30}
      - {series: 'moldau_queue_ready_records{job="moldau", group="hung", topic="t"}', values: 9x30}
      - {series: 'moldau_queue_in_flight_records{job="moldau", group="hung", topic="t"}', values: 1x30}
      - {series: 'moldau_queue_lock_duration_seconds{job="moldau", group="hung", topic="t"}', values: 1800x30}
      - {series: 'moldau_queue_oldest_lock_age_seconds{job="moldau", group="hung", topic="t"}', values: 1+59x30}
      - {series: 'moldau_queue_delayed_records{job="moldau", group="hung", topic="t"}', values: 0x30}
      - {series: 'moldau_queue_oldest_offset{job="moldau", group="retrying", topic="t", partition="0"}', values: 0x30}
      - {series: 'moldau_queue_ready_records{job="moldau", group="retrying", topic="t"}', values: 9x30}
      - {series: 'moldau_queue_in_flight_records{job="moldau", group="retrying", topic="t"}', values: 1x30}
      - {series: 'moldau_queue_lock_duration_seconds{job="moldau", group="retrying", topic="t"}', values: 1800x30}
      - {series: 'moldau_queue_oldest_lock_age_seconds{job="moldau", group="retrying", topic="t"}', values: 1x30}
      - {series: 'moldau_queue_accepted_records{job="moldau", group="retrying", topic="t"}', values: 0+5x30}
      - {series: 'moldau_queue_oldest_offset{job="moldau", group="paused", topic="t", partition="0"}', values: 0x30}
      - {series: 'moldau_queue_paused{job="moldau", group="paused", topic="t"}', values: 1x30}
      - {series: 'moldau_queue_in_flight_records{job="moldau", group="delayed", topic="t"}', values: 0x30}
      - {series: 'moldau_queue_oldest_offset{job="moldau", group="delayed", topic="t", partition="0"}', values: 0x30}
      - {series: 'moldau_queue_ready_records{job="moldau", group="delayed", topic="t"}', values: 0x30}
      - {series: 'moldau_queue_oldest_offset{job="moldau", group="advancing", topic="t", partition="0"}', values: 0+1x30}
      - {series: 'moldau_queue_oldest_offset{job="moldau", group="empty", topic="t", partition="0"}', values: 500x30}
      - {series: 'kafka_consumergroup_current_offset{job="moldau", consumergroup="q.moldau-redrive", topic="t", partition="0"}', values: 0x30}
    promql_expr_test:
      - expr: count by (alertname, group) (ALERTS{alertname=~".*Stalled", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="MoldauQueueStalled", group="abandoned"}', value: 1}
          - {labels: '{alertname="MoldauQueueStalled", group="stuck"}', value: 1}
          - {labels: '{alertname="MoldauQueueStalled", group="hung"}', value: 1}
      - expr: sum(moldau_queue_backlog{group="hung"})
        eval_time: 30m
        exp_samples:
          - {labels: '{}', value: 10}
  - name: records expire in a queue in use and in an abandoned one, and after they were finished
    interval: 1m
    input_series:
      - {series: 'moldau_share_records_expired_total{job="moldau-used", instance="a"}', values: 0x5 7x5}
      - {series: 'moldau_share_records_expired_total{job="moldau-earlier", instance="a"}', values: 7x10}
      - {series: 'kafka_topic_partition_oldest_offset{job="moldau", topic="t", partition="0"}', values: 0+10x10}
      - {series: 'moldau_queue_oldest_offset{job="moldau", group="abandoned", topic="t", partition="0"}', values: 5x10}
      - {series: 'moldau_queue_oldest_offset{job="moldau", group="finished", topic="t", partition="0"}', values: 0+10x10}
    promql_expr_test:
      - expr: count by (job, group) (ALERTS{alertname="MoldauQueueRecordsExpired", alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{job="moldau-used"}', value: 1}
          - {labels: '{job="moldau", group="abandoned"}', value: 1}
  - name: records fail, and dead letters and state cannot be written, briefly or for long
    interval: 1m
    input_series:
      - {series: 'moldau_share_records_dead_lettered_total{job="moldau-dead"}', values: 0x5 1x5}
      - {series: 'moldau_share_records_discarded_total{job="moldau-dead"}', values: 0x10}
      - {series: 'moldau_share_records_dead_lettered_total{job="moldau-dropped"}', values: 0x10}
      - {series: 'moldau_share_records_discarded_total{job="moldau-dropped"}', values: 0x5 1x5}
      - {series: 'moldau_share_records_dead_lettered_total{job="moldau-brief"}', values: 3x10}
      - {series: 'moldau_share_records_discarded_total{job="moldau-brief"}', values: 3x10}
      - {series: 'moldau_queue_stuck_records{job="moldau-long", group="g", topic="t"}', values: 1x10}
      - {series: 'moldau_queue_stuck_records{job="moldau-brief", group="g", topic="t"}', values: 0x8 1x1}
      - {series: 'moldau_dead_letters_blocked_partitions{job="moldau-long"}', values: 1x10}
      - {series: 'moldau_dead_letters_blocked_partitions{job="moldau-brief"}', values: 0x8 1x1}
      - {series: 'moldau_share_partition_failed_writes_total{job="moldau-long"}', values: 0+6x10}
      - {series: 'moldau_share_partition_failed_writes_total{job="moldau-brief"}', values: 0x8 6x1}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertname=~"MoldauQueue.*|MoldauDead.*", alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="MoldauQueueRecordsFailing", job="moldau-dead"}', value: 1}
          - {labels: '{alertname="MoldauQueueRecordsFailing", job="moldau-dropped"}', value: 1}
          - {labels: '{alertname="MoldauQueueRecordsStuck", job="moldau-long"}', value: 1}
          - {labels: '{alertname="MoldauDeadLettersBlocked", job="moldau-long"}', value: 1}
          - {labels: '{alertname="MoldauQueueStateNotStored", job="moldau-long"}', value: 1}
  - name: a mirror stops, lags briefly or for long, skips records, and has other problems
    interval: 1m
    input_series:
      - {series: 'moldau_mirror_stopped_partitions{job="moldau", mirror="stopped"}', values: 0x65 1x5}
      - {series: 'moldau_mirror_lag_seconds{job="moldau", mirror="long"}', values: 0x60 90x10}
      - {series: 'moldau_mirror_lag_seconds{job="moldau", mirror="brief"}', values: 0x68 90x1}
      - {series: 'moldau_mirror_skipped_offsets{job="moldau", mirror="recent"}', values: 0x60 7x10}
      - {series: 'moldau_mirror_skipped_offsets{job="moldau", mirror="old"}', values: 7x70}
      - {series: 'moldau_mirror_snapshot_age_seconds{job="moldau", mirror="stale"}', values: 5x64 65+60x5}
      - {series: 'moldau_mirror_snapshot_age_seconds{job="moldau", mirror="fresh", instance="a"}', values: 5x70}
      - {series: 'moldau_mirror_snapshot_age_seconds{job="moldau", mirror="fresh", instance="b"}', values: 5x64 65+60x5}
      - {series: 'moldau_mirror_snapshot_missing_seconds{job="moldau", mirror="long"}', values: 0x60 60+60x10}
      - {series: 'moldau_mirror_snapshot_missing_seconds{job="moldau", mirror="brief"}', values: 0x67 30 90 0}
      - {series: 'moldau_mirror_task_problems{job="moldau", mirror="long"}', values: 0x60 1x10}
      - {series: 'moldau_mirror_task_problems{job="moldau", mirror="brief"}', values: 0x68 1x1}
      - {series: 'moldau_mirror_late_changes{job="moldau", mirror="recent"}', values: 0x68 1x1}
    promql_expr_test:
      - expr: count by (alertname, mirror) (ALERTS{alertname=~"MoldauMirror.*", alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="MoldauMirrorStopped", mirror="stopped"}', value: 1}
          - {labels: '{alertname="MoldauMirrorLagging", mirror="long"}', value: 1}
          - {labels: '{alertname="MoldauMirrorSkippedRecords", mirror="recent"}', value: 1}
          - {labels: '{alertname="MoldauMirrorSnapshotStale", mirror="stale"}', value: 1}
          - {labels: '{alertname="MoldauMirrorSnapshotMissing", mirror="long"}', value: 1}
          - {labels: '{alertname="MoldauMirrorIncomplete", mirror="long"}', value: 1}
          - {labels: '{alertname="MoldauMirrorSourceInUse", mirror="recent"}', value: 1}
