// Package logdir manages one of a broker's log directories (log.dirs). It owns the files at the top
// of the directory and the names of the partition directories. Package commitlog owns the content
// of each partition directory. docs/internals/format/directory.md describes the formats.
//
// # Files
//
//	.lock                 held by the process that uses the directory
//	meta.properties       cluster, node and directory IDs ([Identity])
//	.kafka_cleanshutdown  present only after a clean shutdown
//	*-checkpoint          one offset per partition ([Checkpoint])
//	moldau.manifest       the partitions that have files, to detect a lost partition directory
//	moldau.boot           boot IDs, to distinguish a killed process from a power loss
//	moldau.epoch          the broker epoch of the running broker
//	moldau.history        the newest metadata on which the logs depend ([HistoryMark])
//	moldau.synced         the topics whose acknowledged records are all on disk
//	moldau.journal*       the latest small writes, until their logs are flushed ([ReplayJournal])
//	moldau.moves          the partitions being moved to another log directory ([Move])
//	moldau.unfinished     present until a restore completes
//
// # Life cycle
//
// A broker locks the directory with [Open] and formats or checks it with [Directory.Claim]. Before
// it opens any log, it calls [ReplayJournal], and then [Directory.TakeCleanMarker] and
// [Directory.BeginBoot], which determine how much the recovery of each log may trust its files.
// [Directory.WriteCleanMarker] is the last write of a clean shutdown.
//
// A restore uses [BeginPopulate] instead of Open. Tools that only read use [Inspect],
// which also accepts a directory of Apache Kafka.
//
// Like commitlog, the package is synchronous and accesses files only through env.FS. Writes that
// may be retried fail with commitlog's transient errors (see [commitlog.IsTransient]).
package logdir
