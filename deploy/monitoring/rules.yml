# Prometheus recording and alerting rules for Moldau. Each cluster is one job whose name starts with
# "moldau". docs/operate/runbook.md has a section for each alert.
groups:
  - name: moldau-lag
    rules:
      # Two brokers can report the same series for a moment after a failover, hence the max.
      - record: kafka_consumergroup_deleted_unread
        expr: |
          clamp_min(
              max by (job, topic, partition) (kafka_topic_partition_oldest_offset{job=~"moldau.*"})
            - on (job, topic, partition) group_right
              max by (job, consumergroup, topic, partition) (kafka_consumergroup_current_offset{job=~"moldau.*"}),
            0)
      # Only the records that are waiting. Those that were deleted unread do not count.
      - record: kafka_consumergroup_lag
        expr: |
          clamp_min(
              max by (job, topic, partition) (moldau_partition_records_end_offset{job=~"moldau.*"})
            - on (job, topic, partition) group_right ()
              (
                  max by (job, consumergroup, topic, partition) (kafka_consumergroup_current_offset{job=~"moldau.*"})
                + kafka_consumergroup_deleted_unread{job=~"moldau.*"}
              ),
            0)
      # A pipe that has reached its --until copies its offsets to a second group. Neither is expected to advance.
      - record: moldau_pipe_finished_offset
        expr: |
          max by (job, consumergroup, topic, partition) (
            kafka_consumergroup_current_offset{job=~"moldau.*", consumergroup=~"moldau-pipe-.*[.]finished"})
          or
              max by (job, consumergroup, topic, partition) (kafka_consumergroup_current_offset{job=~"moldau.*"})
            ==
              max by (job, consumergroup, topic, partition) (label_replace(
                kafka_consumergroup_current_offset{job=~"moldau.*", consumergroup=~"moldau-pipe-.*[.]finished"},
                "consumergroup", "$1", "consumergroup", "(.*)[.]finished"))
      # The end of a partition when it was first seen assigned and without a commit. The rule keeps its own value.
      # A partition has no series before its first record, and for a moment while its leader changes.
      - record: moldau_group_uncommitted_since_offset
        expr: |
          moldau_group_uncommitted_since_offset{job=~"moldau.*"}
            and on (job, consumergroup, topic, partition) moldau_group_uncommitted_partition
          or
              max by (job, topic, partition) (last_over_time(moldau_partition_records_end_offset{job=~"moldau.*"}[1h]))
            * on (job, topic, partition) group_right ()
              max by (job, consumergroup, topic, partition) (moldau_group_uncommitted_partition{job=~"moldau.*"})
          or
            0 * max by (job, consumergroup, topic, partition) (moldau_group_uncommitted_partition{job=~"moldau.*"})
      # From a queue's oldest unfinished record to the end. It is known also while no consumer runs.
      - record: moldau_queue_offset_lag
        expr: |
          clamp_min(
              max by (job, topic, partition) (moldau_partition_records_end_offset{job=~"moldau.*"})
            - on (job, topic, partition) group_right
              max by (job, group, topic, partition) (moldau_queue_oldest_offset{job=~"moldau.*"}),
            0)
      # The unfinished records. Only a plain share group without members has no counts, and gets an upper bound.
      - record: moldau_queue_backlog
        expr: |
          sum by (job, group, topic) (
            moldau_queue_ready_records{job=~"moldau.*"} + moldau_queue_in_flight_records + moldau_queue_delayed_records)
          or
          sum by (job, group, topic) (moldau_queue_offset_lag{job=~"moldau.*"})

  - name: moldau-alerts
    rules:
      - alert: MoldauNotScraped
        expr: absent(up{job=~"moldau.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No job whose name starts with moldau has targets, so no other alert can fire"
          runbook: docs/operate/runbook.md#moldaunotscraped
      - alert: MoldauNodeDown
        expr: up{job=~"moldau.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          runbook: docs/operate/runbook.md#moldaunodedown
      - alert: MoldauBrokerFenced
        expr: sum by (job) (kafka_controller_kafkacontroller_fencedbrokercount{job=~"moldau.*"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} brokers of {{ $labels.job }} are down"
          runbook: docs/operate/runbook.md#moldaubrokerfenced
      - alert: MoldauNoActiveController
        expr: sum by (job) (kafka_controller_kafkacontroller_activecontrollercount{job=~"moldau.*"}) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} active controllers"
          runbook: docs/operate/runbook.md#moldaunoactivecontroller
      - alert: MoldauPartitionsOffline
        expr: sum by (job, cause) (moldau_partitions_offline{job=~"moldau.*"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} are offline ({{ $labels.cause }})"
          runbook: docs/operate/runbook.md#moldaupartitionsoffline
      - alert: MoldauPartitionsUnderMinISR
        expr: sum by (job) (kafka_server_replicamanager_underminisrpartitioncount{job=~"moldau.*"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} reject writes with acks=all"
          runbook: docs/operate/runbook.md#moldaupartitionsunderminisr
      - alert: MoldauPartitionsUnderReplicated
        expr: sum by (job, cause) (moldau_partitions_under_replicated{job=~"moldau.*"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} lack a copy ({{ $labels.cause }})"
          runbook: docs/operate/runbook.md#moldaupartitionsunderreplicated
      - alert: MoldauUncleanElection
        expr: sum by (job) (increase(kafka_controller_controllerstats_uncleanleaderelections_total{job=~"moldau.*"}[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} elected a leader that may lack acknowledged records"
          runbook: docs/operate/runbook.md#moldauuncleanelection
      - alert: MoldauVoterSilent
        # A removed node is reported for five more minutes, which must not be enough.
        expr: moldau_quorum_replica_silence_seconds{job=~"moldau.*"} > 90
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.job }} does not replicate the metadata"
          runbook: docs/operate/runbook.md#moldauvotersilent
      - alert: MoldauQuorumAtRisk
        # A single node has nothing to repair.
        expr: moldau_quorum_failures_tolerated{job=~"moldau.*"} == 0 and on (job, instance) kafka_server_raft_metrics_number_of_voters > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The metadata quorum of {{ $labels.job }} cannot take the failure of another voter"
          runbook: docs/operate/runbook.md#moldauquorumatrisk
      - alert: MoldauDiskHung
        expr: moldau_disk_blocked_seconds{job=~"moldau.*"} > 4
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A disk of {{ $labels.instance }} hangs"
          runbook: docs/operate/runbook.md#moldaudiskhung
      - alert: MoldauBrokerSuspected
        expr: moldau_broker_suspected{job=~"moldau.*"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The controller keeps work away from {{ $labels.instance }}"
          runbook: docs/operate/runbook.md#moldaubrokersuspected
      - alert: MoldauClockSkewed
        expr: abs(moldau_clock_skew_seconds{job=~"moldau.*"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the cluster's time"
          runbook: docs/operate/runbook.md#moldauclockskewed
      - alert: MoldauUpgradeUnfinished
        expr: max by (job) (moldau_upgrade_unfinished{job=~"moldau.*"}) > 0
        for: 7d
        labels: {severity: warning}
        annotations:
          summary: "The upgrade of {{ $labels.job }} has not been finalized"
          runbook: docs/operate/runbook.md#moldauupgradeunfinished
      - alert: MoldauMemoryNearlyFull
        expr: go_gc_heap_live_bytes{job=~"moldau.*"} / go_gc_gomemlimit_bytes > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The live heap of {{ $labels.instance }} takes {{ $value | humanizePercentage }} of its memory limit"
          runbook: docs/operate/runbook.md#moldaumemorynearlyfull
      # A crash or a new disk causes a single burst, which is harmless.
      - alert: MoldauProducersForgotten
        expr: rate(moldau_producers_forgotten_total{job=~"moldau.*"}[10m]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps forgetting producers to save memory, and may store their retries twice"
          runbook: docs/operate/runbook.md#moldauproducersforgotten
      - alert: MoldauDiskFillingUp
        expr: moldau_log_directory_free_bytes{job=~"moldau.*"} / moldau_log_directory_total_bytes < 0.15
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.directory }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} free"
          runbook: docs/operate/runbook.md#moldaudiskfillingup
      - alert: MoldauDiskFull
        expr: moldau_log_directory_space_level{job=~"moldau.*"} >= 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.directory }} on {{ $labels.instance }} throttles or rejects producers"
          runbook: docs/operate/runbook.md#moldaudiskfull
      - alert: MoldauLogDirectoryOffline
        expr: kafka_log_logmanager_offlinelogdirectorycount{job=~"moldau.*"} > 0
        labels: {severity: critical}
        annotations:
          summary: "A log directory on {{ $labels.instance }} has failed"
          runbook: docs/operate/runbook.md#moldaulogdirectoryoffline
      - alert: MoldauCorruptLog
        expr: moldau_partitions_corrupt{job=~"moldau.*"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} are corrupt"
          runbook: docs/operate/runbook.md#moldaucorruptlog
      - alert: MoldauReplicaRepaired
        expr: increase(moldau_replica_repairs_total{job=~"moldau.*"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} replaced a faulty replica"
          runbook: docs/operate/runbook.md#moldaureplicarepaired
      - alert: MoldauRecordsSetAside
        expr: moldau_set_aside_logs{job=~"moldau.*"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has set aside records that the cluster no longer has"
          runbook: docs/operate/runbook.md#moldaurecordssetaside
      - alert: MoldauJournalDamaged
        expr: moldau_damaged_journals{job=~"moldau.*"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has started with a damaged journal, and may have lost records"
          runbook: docs/operate/runbook.md#moldaujournaldamaged
      - alert: MoldauCompactionFailing
        expr: kafka_log_logcleanermanager_uncleanable_partitions_count{job=~"moldau.*"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} cannot be compacted"
          runbook: docs/operate/runbook.md#moldaucompactionfailing
      - alert: MoldauMaintenanceFailing
        expr: moldau_log_maintenance_failing_tasks{job=~"moldau.*"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Retention or a checkpoint keeps failing on {{ $labels.instance }}"
          runbook: docs/operate/runbook.md#moldaumaintenancefailing
      - alert: MoldauRemoteStoreDown
        expr: moldau_tier_store_up{job=~"moldau.*"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use the remote store"
          runbook: docs/operate/runbook.md#moldauremotestoredown
      - alert: MoldauRemoteUploadsBehind
        # At the recent rate, the backlog takes more than 30 minutes to upload.
        expr: |
          sum by (job, topic) (moldau_tier_due_bytes{job=~"moldau.*"})
          > sum by (job, topic) (increase(kafka_server_brokertopicmetrics_remotecopybytes_total{job=~"moldau.*"}[30m]))
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize1024 }}B of {{ $labels.topic }} wait for their upload"
          runbook: docs/operate/runbook.md#moldauremoteuploadsbehind
      - alert: MoldauRemoteTasksFailing
        expr: moldau_tier_failing_partitions{job=~"moldau.*"} > 0 and moldau_tier_store_up == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Tiered storage keeps failing for {{ $value }} partitions on {{ $labels.instance }}"
          runbook: docs/operate/runbook.md#moldauremotetasksfailing
      - alert: MoldauRemoteObjectUnreadable
        expr: moldau_tier_unreadable_objects{job=~"moldau.*"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found {{ $value }} remote segments missing or corrupt"
          runbook: docs/operate/runbook.md#moldauremoteobjectunreadable
      - alert: MoldauRemoteLogHasAnotherOwner
        # A fenced broker that still runs mistakes the manifests of its successors for foreign ones.
        expr: |
          sum by (job) (moldau_tier_foreign_partitions{job=~"moldau.*"}) > 0
          unless sum by (job) (kafka_controller_kafkacontroller_fencedbrokercount{job=~"moldau.*"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Another cluster owns the objects of {{ $value }} partitions of {{ $labels.job }}"
          runbook: docs/operate/runbook.md#moldauremoteloghasanotherowner
      - alert: MoldauHangingTransaction
        expr: kafka_server_replicamanager_partitionswithlatetransactionscount{job=~"moldau.*"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A transaction on {{ $labels.instance }} is open beyond its timeout"
          runbook: docs/operate/runbook.md#moldauhangingtransaction
      - alert: MoldauConsumerGroupStalled
        # By partition: one can be stuck while the others advance.
        expr: |
          sum by (job, consumergroup, topic) (
            kafka_consumergroup_lag{job=~"moldau.*", consumergroup!~".*[.]moldau-redrive"} > 100
            unless moldau_pipe_finished_offset
            and
            sum by (job, consumergroup, topic, partition) (changes(kafka_consumergroup_current_offset{job=~"moldau.*"}[10m])) == 0
            or
                max by (job, topic, partition) (moldau_partition_records_end_offset{job=~"moldau.*"})
              - on (job, topic, partition) group_right ()
                moldau_group_uncommitted_since_offset{job=~"moldau.*"} > 100)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} is {{ $value }} records behind in partitions of {{ $labels.topic }} that do not advance"
          runbook: docs/operate/runbook.md#moldauconsumergroupstalled
      - alert: MoldauRecordsDeletedUnread
        # A single offset is usually a transaction marker. The two offsets are scraped at different times,
        # and streams applications delete what they have committed, so the deletion must be a minute old.
        expr: |
          sum by (job, consumergroup, topic) (
            kafka_consumergroup_deleted_unread{job=~"moldau.*"} > 1
            unless moldau_pipe_finished_offset
            and
              max by (job, topic, partition) (kafka_topic_partition_oldest_offset{job=~"moldau.*"} offset 1m)
            - on (job, topic, partition) group_right
              max by (job, consumergroup, topic, partition) (kafka_consumergroup_current_offset{job=~"moldau.*"}) > 1)
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} records of {{ $labels.topic }} were deleted before group {{ $labels.consumergroup }} read them"
          runbook: docs/operate/runbook.md#moldaurecordsdeletedunread
      - alert: MoldauQueueStalled
        # A delay or a pause also keeps the oldest record in place. So does a job within its lock duration, which
        # is no cause for alarm if other jobs succeed, or if the queue was given more than the default time.
        expr: |
          sum by (job, group, topic) (
            moldau_queue_offset_lag{job=~"moldau.*"} > 0
            and
            sum by (job, group, topic, partition) (changes(moldau_queue_oldest_offset{job=~"moldau.*"}[10m])) == 0)
          unless
            sum by (job, group, topic) (moldau_queue_ready_records{job=~"moldau.*"} + moldau_queue_in_flight_records) == 0
          unless
            max by (job, group, topic) (moldau_queue_paused{job=~"moldau.*"}) == 1
          unless (
            max by (job, group, topic) (
              moldau_queue_oldest_lock_age_seconds{job=~"moldau.*"} / moldau_queue_lock_duration_seconds) > 0 < 1
            and (
              sum by (job, group, topic) (changes(moldau_queue_accepted_records{job=~"moldau.*"}[10m])) > 0
              or
              max by (job, group, topic) (moldau_queue_lock_duration_seconds{job=~"moldau.*"}) > 1800))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.group }} has up to {{ $value }} records in {{ $labels.topic }} and does not advance"
          runbook: docs/operate/runbook.md#moldauqueuestalled
      - alert: MoldauQueueRecordsExpired
        # A leader counts them only for a queue in use. For the others, the offsets show the deletion.
        expr: |
          sum by (job) (increase(moldau_share_records_expired_total{job=~"moldau.*"}[15m])) > 0
          or
          sum by (job, group, topic) (
              max by (job, topic, partition) (kafka_topic_partition_oldest_offset{job=~"moldau.*"} offset 1m)
            - on (job, topic, partition) group_right
              max by (job, group, topic, partition) (moldau_queue_oldest_offset{job=~"moldau.*"}) > 0)
        labels: {severity: critical}
        annotations:
          summary: "Records of {{ $labels.job }} were deleted before a queue had finished them"
          runbook: docs/operate/runbook.md#moldauqueuerecordsexpired
      - alert: MoldauQueueRecordsFailing
        expr: |
          sum by (job) (increase(moldau_share_records_dead_lettered_total{job=~"moldau.*"}[15m]))
          + sum by (job) (increase(moldau_share_records_discarded_total{job=~"moldau.*"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The queues of {{ $labels.job }} gave up on {{ $value | humanize }} records in 15 minutes"
          runbook: docs/operate/runbook.md#moldauqueuerecordsfailing
      - alert: MoldauQueueRecordsStuck
        expr: sum by (job, group, topic) (moldau_queue_stuck_records{job=~"moldau.*"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The consumers of queue {{ $labels.group }} keep failing to finish {{ $value }} records"
          runbook: docs/operate/runbook.md#moldauqueuerecordsstuck
      - alert: MoldauDeadLettersBlocked
        expr: moldau_dead_letters_blocked_partitions{job=~"moldau.*"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write the dead letters of {{ $value }} partitions"
          runbook: docs/operate/runbook.md#moldaudeadlettersblocked
      - alert: MoldauQueueStateNotStored
        # A failed write takes the timeout of its retries, hence the wide range.
        expr: increase(moldau_share_partition_failed_writes_total{job=~"moldau.*"}[2m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot store the state of some queues, which deliver nothing"
          runbook: docs/operate/runbook.md#moldauqueuestatenotstored
      - alert: MoldauProduceLatencyHigh
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(moldau_request_duration_seconds_bucket{job=~"moldau.*", request="Produce"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1% of the produce requests on {{ $labels.instance }} take over {{ $value | humanizeDuration }}"
          runbook: docs/operate/runbook.md#moldauproducelatencyhigh
      - alert: MoldauRecordsRefused
        expr: sum by (job) (increase(moldau_refusals_total{job=~"moldau.*", kind="records"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Brokers have refused records for a reason that no retry cures"
          runbook: docs/operate/runbook.md#moldaurecordsrefused
      - alert: MoldauCertificateExpiring
        expr: moldau_tls_certificate_expiry_timestamp_seconds{job=~"moldau.*"} - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          runbook: docs/operate/runbook.md#moldaucertificateexpiring
      - alert: MoldauMirrorStopped
        expr: sum by (job, mirror) (moldau_mirror_stopped_partitions{job=~"moldau.*"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "Mirror {{ $labels.mirror }} has stopped copying {{ $value }} partitions"
          runbook: docs/operate/runbook.md#moldaumirrorstopped
      - alert: MoldauMirrorLagging
        expr: max by (job, mirror) (moldau_mirror_lag_seconds{job=~"moldau.*"}) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind its source"
          runbook: docs/operate/runbook.md#moldaumirrorlagging
      - alert: MoldauMirrorSkippedRecords
        expr: sum by (job, mirror) (moldau_mirror_skipped_offsets{job=~"moldau.*"}) > sum by (job, mirror) (moldau_mirror_skipped_offsets{job=~"moldau.*"} offset 1h)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The source of mirror {{ $labels.mirror }} has deleted records before they were copied"
          runbook: docs/operate/runbook.md#moldaumirrorskippedrecords
      - alert: MoldauMirrorSnapshotStale
        # Each broker reports the age from its own metadata, which may be behind.
        expr: min by (job, mirror) (moldau_mirror_snapshot_age_seconds{job=~"moldau.*"}) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A failover of mirror {{ $labels.mirror }} would lose the last {{ $value | humanizeDuration }}"
          runbook: docs/operate/runbook.md#moldaumirrorsnapshotstale
      - alert: MoldauMirrorSnapshotMissing
        expr: max by (job, mirror) (moldau_mirror_snapshot_missing_seconds{job=~"moldau.*"}) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} has no snapshot after {{ $value | humanizeDuration }}, so a failover may split transactions"
          runbook: docs/operate/runbook.md#moldaumirrorsnapshotmissing
      - alert: MoldauMirrorIncomplete
        expr: max by (job, mirror) (moldau_mirror_task_problems{job=~"moldau.*"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} cannot copy some topics, configs or group offsets"
          runbook: docs/operate/runbook.md#moldaumirrorincomplete
      - alert: MoldauMirrorSourceInUse
        expr: max by (job, mirror) (moldau_mirror_late_changes{job=~"moldau.*"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "The source of mirror {{ $labels.mirror }} has records or offsets that the promoted topics lack"
          runbook: docs/operate/runbook.md#moldaumirrorsourceinuse
      # The connectors are not brokers, so the name of their job must not start with "moldau".
      - alert: MoldauConnectorStopped
        expr: |
          max by (kind, connector) (moldau_pg_stopped_tables) > 0
          or (
            max by (kind, connector) (max_over_time(moldau_pg_active[7d]))
            unless max by (kind, connector) (moldau_pg_running) == 1
          )
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The PostgreSQL {{ $labels.kind }} {{ $labels.connector }}, or one of its tables, is not working"
          runbook: docs/operate/runbook.md#moldauconnectorstopped
      - alert: MoldauConnectorOutdatedTable
        expr: max by (connector) (moldau_pg_outdated_tables) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A migration has changed old rows without records, so topics of the source {{ $labels.connector }} differ from their tables"
          runbook: docs/operate/runbook.md#moldauconnectoroutdatedtable
      - alert: MoldauConnectorRetainsWAL
        expr: max by (connector) (moldau_pg_retained_wal_bytes) > 2 * 1024^3
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "PostgreSQL keeps {{ $value | humanize1024 }}B of WAL for the source {{ $labels.connector }}"
          runbook: docs/operate/runbook.md#moldauconnectorretainswal
      - alert: MoldauConnectorDeadLetters
        expr: sum by (connector, topic) (increase(moldau_pg_sink_dead_letters_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The sink {{ $labels.connector }} could not apply records of {{ $labels.topic }}"
          runbook: docs/operate/runbook.md#moldauconnectordeadletters
      - alert: MoldauIcebergStopped
        expr: |
          max by (connector) (moldau_iceberg_stopped_tables) > 0
          or (
            max by (connector) (max_over_time(moldau_iceberg_active[7d]))
            unless max by (connector) (moldau_iceberg_running) == 1
          )
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The Iceberg sink {{ $labels.connector }}, or one of its tables, is not working"
          runbook: docs/operate/runbook.md#moldauicebergstopped
      - alert: MoldauIcebergLag
        expr: max by (connector, topic) (moldau_iceberg_sink_delay_seconds) > 1800
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The Iceberg table of {{ $labels.topic }} is {{ $value | humanizeDuration }} behind"
          runbook: docs/operate/runbook.md#moldauiceberglag
      - alert: MoldauPipeStopped
        expr: |
          max by (connector) (max_over_time(moldau_pipe_active[7d]))
          unless min by (connector) (moldau_pipe_running) == 1
          unless (
            min by (connector) (last_over_time(moldau_pipe_has_range[7d])) == 1
            unless max by (connector) (moldau_pipe_active))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The pipe {{ $labels.connector }} is not working"
          runbook: docs/operate/runbook.md#moldaupipestopped
      - alert: MoldauPipeRejects
        expr: sum by (connector, topic) (increase(moldau_pipe_rejects_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The pipe {{ $labels.connector }} has rejected records of {{ $labels.topic }}"
          runbook: docs/operate/runbook.md#moldaupiperejects
      - alert: MoldauHookStopped
        expr: |
          max by (connector) (max_over_time(moldau_hook_active[7d]))
          unless min by (connector) (moldau_hook_running) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The hook {{ $labels.connector }} cannot store webhooks"
          runbook: docs/operate/runbook.md#moldauhookstopped
      - alert: MoldauHookRefusals
        # Anybody can send a wrong signature, so those count only while nothing is stored.
        expr: |
          sum by (connector) (increase(moldau_hook_requests_total{outcome="invalid"}[1h])) > 0
          or (
            sum by (connector) (increase(moldau_hook_requests_total{outcome=~"refused|unreadable"}[1h])) > 2
            unless sum by (connector) (increase(moldau_hook_requests_total{outcome="stored"}[1h])) > 0
          )
        labels: {severity: warning}
        annotations:
          summary: "The hook {{ $labels.connector }} refuses requests that seem to come from its sender"
          runbook: docs/operate/runbook.md#moldauhookrefusals
      - alert: MoldauDeliveryStopped
        expr: |
          max by (connector) (max_over_time(moldau_delivery_active[7d]))
          unless min by (connector) (moldau_delivery_running) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The delivery {{ $labels.connector }} is not working"
          runbook: docs/operate/runbook.md#moldaudeliverystopped
      - alert: MoldauQueueEndpointFailing
        # A worker that is only held to a rate still delivers.
        expr: |
          max by (group) (moldau_queue_worker_endpoint_failing) == 1
          unless sum by (group) (increase(moldau_queue_worker_deliveries_total{outcome="accepted"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The endpoint of the queue {{ $labels.group }} accepts no records"
          runbook: docs/operate/runbook.md#moldauqueueendpointfailing
      - alert: MoldauPanic
        expr: increase(moldau_panics_total{job=~"moldau.*"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A request handler on {{ $labels.instance }} panicked"
          runbook: docs/operate/runbook.md#moldaupanic
