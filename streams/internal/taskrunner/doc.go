// Package taskrunner is the runtime of package streams. It consumes a topology's inputs, runs its
// tasks and commits their results atomically. It handles only bytes; package streams supplies the
// typed operators through a [Plan].
//
// An [Instance] is one member of the application's consumer group. It has one goroutine for the
// group membership, one [Fetcher] that fills a queue per input partition, one poller that reads the
// progress of all tasks from the group's committed offsets (see [Flow]), and several workers. A
// [Worker] is a goroutine with its own transactional producer and a set of tasks. A [Task] is one
// partition of a sub-topology. Only its worker touches it, so operators need no locks.
//
// Everything that a task writes, including its changelogs, goes into the worker's transaction. The
// state engine, which is the local key-value database, is updated only after that transaction
// commits. There is therefore a single recovery path for all failures: discard the tasks and reopen
// them from the last commit. Worker.commit describes the protocol.
//
// Because the engine holds only committed data, standby tasks and interactive queries need no
// worker. A standby writes changelog records to the engine, and a query reads a [Snapshot] of it.
//
// Packages producer, membership and store hold the parts that need to know nothing of an Instance.
//
// # Files
//
// The files share too many private names to be separate packages. These are their subjects, without
// the suffix .go. Start with instance, worker, task and commit. For event time, read
// docs/internals/event-time.md first.
//
//   - The instance and its group: plan, instance, identity, member, handover, stop_reason,
//     retry (of requests), manual (for tests).
//   - Workers and tasks: worker, idle_worker, task, open, suspended_record, timer, alarm.
//   - Reading input: fetcher, queue, input, latest_start, pattern*, partition_expansion.
//   - Topics: topic (output), internal_topics, topic_config, topic_watch, copartition, key_check,
//     purge, output_retention, unused_topics.
//   - Commits: commit, commit_pacer, early_commit, steady_pace, backlog_commit, committed_state.
//   - The metadata of committed offsets: offset_metadata, entry_prefix, metadata_budget, finding.
//   - Stores: stores, restore, retention, unlogged_store, unused_stores, trimmed_changelog, refill,
//     query.
//   - Checks of the input of tables: unread_rows, missed_tombstones.
//   - Global tables: global*.
//   - Checks that state still fits the offsets and the topology: checkpoint, offset_check,
//     incomplete_store, renamed_store, repartition_change, store_setting, store_partitioning,
//     key_format, field_names, table_fields.
//   - Failed records: failure, failed_record, record_retry, poison_record, half_applied_update,
//     rejected_records, sent_dead_letters, lossless_topic.
//   - The order of records: flow, merge, lane*, writer_header, wait.
//   - The progress of other tasks: progress*, offset_cache, bounded_run.
//   - The time of input topics: source_*, extracted_time, producer_time, backlog_time.
//   - Idle input: idleness, idle_lookup, observation, write_outage, quiet_input.
//   - The time of operators: watermark, watermark_jump, clock, processor_clock, backlog,
//     next_record, retiming.
//   - Watermarks between applications: output_watermark, upstream_progress, topic_writers,
//     committed_producers, holding_writer, replaced_sink, topology_version.
//   - Sorted input: sorted_*, sort_buffer.
//   - Monitoring: status, watermark_status, stats, metrics, record_counts, dropped_records,
//     late_cause, topology_summary, watchdog, stuck.
package taskrunner
