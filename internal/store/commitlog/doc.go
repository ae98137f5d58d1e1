// Package commitlog stores the log of one partition on disk in Apache Kafka's format. Package
// logdir manages the directories that hold such logs.
//
// # Files
//
// A [Log] is a sequence of segments, each named after its base offset. Only the last one, the
// active segment, accepts appends. A partition directory contains:
//
//	<base>.log               record batches
//	<base>.index             sparse index from offset to file position
//	<base>.timeindex         sparse index from timestamp to offset
//	<base>.txnindex          transactions aborted in the segment
//	<offset>.snapshot        producer state at that offset
//	leader-epoch-checkpoint  start offset of each leader epoch
//	partition.metadata       topic ID
//	moldau.resume            saved scan state, which shortens recovery of the active segment
//	moldau.txnsizes          sizes of the transaction indexes
//	moldau.untrimmed         present until the first segment is deleted, so that its loss is noticed
//	moldau.damaged           present while the log is known to be corrupt
//	moldau.repaired          present once an offline repair has discarded records
//
// # Concurrency
//
// The package is synchronous. It starts no goroutines, takes its clock from the caller and accesses
// files only through env.FS. The caller serializes the methods that modify a log, normally with the
// partition lock. Readers take no lock: they load the view that each change publishes atomically,
// and hold a reference to every segment they read. A [Region] therefore stays valid if its segment
// is truncated, compacted or deleted. [Log.Flush] runs concurrently with appends.
//
// # Durability
//
// An append only writes to the page cache. Flush syncs the files and advances the recovery point,
// the offset below which all records are durable. The caller checkpoints that offset and passes it
// to [Open]. After an unclean shutdown, Open validates the batches from the recovery point onward.
// It truncates a torn write, but never corrupt data: a corrupt log becomes read-only until an
// operator repairs it. See recover.go for recovery and [Compaction] for log compaction.
//
// A journal can make records durable before a flush, by keeping a copy of them: see [Extent].
//
// # Errors
//
// A failed write or sync poisons the log, because the kernel may discard the unwritten pages and
// report success on the next sync. A poisoned log rejects all changes until it is reopened and
// recovered. A write that fails for lack of disk space or file descriptors is different: it is
// rolled back, and the caller may retry (see [IsTransient]).
package commitlog
