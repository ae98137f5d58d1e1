package main

import "slices"

// mutant is a deliberate bug, made by replacing one piece of production code.
type mutant struct {
	name string
	bug  string // the incorrect behavior
	// oldText must occur exactly once in the production code. That occurrence identifies the file.
	oldText, newText string
	// tests are the tests of which at least one must fail. They are in the package of the mutated
	// file or, if that has no such test, in the only package that does.
	tests []string
}

var mutants = slices.Concat(
	brokerMutants,
	journalMutants,
	clockMutants,
	failoverMutants,
	replicationMutants,
	tierMutants,
	mirrorMutants,
	simulatedTierMutants,
	shareStateMutants,
	shareGroupMutants,
	shareDeliveryMutants,
	deadLetterMutants,
	registryMutants,
	shareFetchMutants,
)

// brokerMutants are bugs that a single broker can show.
var brokerMutants = []mutant{
	{
		name:    "aborted-offsets-count",
		bug:     "offsets committed in an aborted transaction take effect",
		oldText: "e.Commit && (!ok || before.recordOffset",
		newText: "(!ok || before.recordOffset",
		tests:   []string{"TestExactlyOnceSimulation"},
	},
	{
		name:    "load-ignores-missing-records",
		bug:     "a coordinator that lacks the record of an abort lets an undelete commit the transaction",
		oldText: "previousOffset(v) != tx.lastOffset {",
		newText: "previousOffset(v) != tx.lastOffset && false {",
		tests:   []string{"TestCoordinatorHasMissedAnAbort"},
	},
	{
		name:    "ack-before-sync",
		bug:     "a durable topic acknowledges and serves records before they are synced",
		oldText: "Durable:         s.durable(),",
		newText: "Durable: false,",
		tests:   []string{"TestDurableAcknowledgement"},
	},
	{
		name:    "clean-marker-kept",
		bug:     "the clean shutdown marker is not removed before the logs are opened",
		oldText: "if err = d.fsys.Remove(path); err == nil {",
		newText: "if err == nil {",
		tests:   []string{"TestCleanMarkerRemovalIsDurable"},
	},
	{
		name:    "coordinator-replies-early",
		bug:     "a coordinator replies before its records are committed",
		oldText: "if out.end <= s.committed {",
		newText: "if out.end <= s.committed || true {",
		tests:   []string{"TestRepliesWaitForTheCommit", "TestEffectsWaitForTheCommit"},
	},
	{
		name:    "coordinator-unfenced",
		bug:     "a coordinator appends in a leader epoch other than the one in which it was loaded",
		oldText: "\topts.ExpectedEpoch = &s.epoch",
		newText: "\topts.ExpectedEpoch = nil",
		tests:   []string{"TestAppendsAreFencedByEpoch"},
	},
	{
		name:    "crc-unchecked",
		bug:     "recovery accepts batches without checking their CRC",
		oldText: "return h, nil\n\t}\n\tb, err := sc.readBatch(h)\n\tif err == nil && !b.CRCValid() {",
		newText: "return h, nil\n\t}\n\tb, err := sc.readBatch(h)\n\tif false {",
		tests:   []string{"TestCrashAtEveryChange"},
	},
	{
		name:    "deleted-by-old-name",
		bug:     "an obsolete file keeps its name until it is deleted",
		oldText: `to := fmt.Sprintf("%s%s.%d%s", s.path, ext, q.renameCount, deletedExt)`,
		newText: `to := fmt.Sprintf("%s%s", s.path, ext)`,
		tests:   []string{"TestCrashAtEveryChange", "TestModel"},
	},
	{
		name:    "directory-unsynced",
		bug:     "a flush does not sync the directory entries of new segments",
		oldText: "if dirDirty {\n\t\tif err := l.fsys.SyncDir",
		newText: "if false {\n\t\tif err := l.fsys.SyncDir",
		tests:   []string{"TestCrashAtEveryChange"},
	},
	{
		name:    "epochs-unsaved",
		bug:     "a flush does not update the leader epoch checkpoint",
		oldText: "if t == l.epochsSaved {",
		newText: "if t == l.epochsSaved || l.epochsSaved != nil {",
		tests:   []string{"TestCrashAtEveryChange"},
	},
	{
		name:    "failed-sync-ignored",
		bug:     "a log stays writable after a failed sync",
		oldText: `return l.poisonUnlessTransient(fmt.Errorf("flush log %v: %w", l.partition, err))`,
		newText: `return fmt.Errorf("flush log %v: %w", l.partition, err)`,
		tests:   []string{"TestPoison"},
	},
	{
		name:    "follower-accepts-gap",
		bug:     "a follower that has missed a removed tombstone or marker keeps its log",
		oldText: "case contiguous, acceptsGaps && run.Base >= end:",
		newText: "case contiguous, run.Base >= end:",
		tests:   []string{"TestAbsentFollowerDoesNotKeepDeletedRecords"},
	},
	{
		name:    "follower-skips-crc",
		bug:     "a follower copies a corrupt batch",
		oldText: "case !b.CRCValid():\n\t\t\treturn run,",
		newText: "case false:\n\t\t\treturn run,",
		tests:   []string{"TestFollowerFindsCorruptLeader"},
	},
	{
		name:    "guard-outlives-marker",
		bug:     "a verification guard stays valid after its transaction has ended",
		oldText: "if !b.IsTransactional() || p.mu.verifications[id] == nil {",
		newText: "if true {",
		tests:   []string{"TestTransactionsNeedVerification"},
	},
	{
		name:    "index-off-by-one",
		bug:     "an offset index entry points to the following batch",
		oldText: ".add(indexEntry{rel: rel, pos: int32(pos)})",
		newText: ".add(indexEntry{rel: rel, pos: int32(pos) + int32(b.Size())})",
		tests:   []string{"TestCrashAtEveryChange", "TestModel"},
	},
	{
		name:    "last-copy-given-up",
		bug:     "a damaged replica is given up although no other one is complete",
		oldText: "online && (hasOtherCompleteReplica(im, p, self) ||",
		newText: "online && (true ||",
		tests:   []string{"TestPlanRepair"},
	},
	{
		name:    "long-poll-not-woken",
		bug:     "a partition that is ready waits for the end of its fetcher's long poll",
		oldText: "s.wokenEpoch.Store(epoch)",
		newText: "",
		tests:   []string{"TestFollowersDoNotWaitForLongPolls"},
	},
	{
		name:    "marker-removed-early",
		bug:     "compaction removes the marker of a transaction that still has data",
		oldText: "if !noDataLeft {",
		newText: "if !noDataLeft && false {",
		tests:   []string{"TestCompactionModel"},
	},
	{
		name:    "producer-forgotten",
		bug:     "compaction removes the last batch of a producer",
		oldText: "case !live || !b.HasProducer():",
		newText: "case !live || true:",
		tests:   []string{"TestCompactionModel"},
	},
	{
		name:    "producers-before-write",
		bug:     "producer state is updated before a write that may fail",
		oldText: "if err := l.writeBatches(v.active(), batches[:n], end.pos); err != nil {",
		newText: "if b.HasProducer() { l.producers.apply(b, now) }; " +
			"if err := l.writeBatches(v.active(), batches[:n], end.pos); err != nil {",
		tests: []string{"TestNoSpaceAtEveryCall"},
	},
	{
		name:    "reads-uncommitted",
		bug:     "a fetch returns records above the high watermark",
		oldText: "res.End = res.HighWatermark",
		newText: "res.End = log.End()",
		tests:   []string{"TestDurableAcknowledgement"},
	},
	{
		name:    "recovery-point-too-far",
		bug:     "the recovery point covers records appended during the sync",
		oldText: "if f.end >= l.RecoveryPoint() {",
		newText: "if f.end = l.End(); f.end >= l.RecoveryPoint() {",
		tests:   []string{"TestAppendDuringSync"},
	},
	{
		name:    "resume-points-kept",
		bug:     "the saved byte positions to which recovery skips survive a truncation",
		oldText: "func (l *Log) removeResumePoints() error {",
		newText: "func (l *Log) removeResumePoints() error { return nil;",
		tests:   []string{"TestResumePointAfterTruncation"},
	},
	{
		name:    "retention-above-watermark",
		bug:     "retention deletes records above the high watermark",
		oldText: "if end.next > limit || (end.pos == 0",
		newText: "if (end.pos == 0",
		tests:   []string{"TestKAFKA5634RetentionStopsAtTheHighWatermark"},
	},
	{
		name:    "snapshot-unsynced",
		bug:     "segments are deleted before the producer snapshot is durable",
		oldText: "func (l *Log) syncSnapshotFile(at moldau.Offset) error {",
		newText: "func (l *Log) syncSnapshotFile(at moldau.Offset) error { return nil;",
		tests:   []string{"TestPowerLossAfterRetentionKeepsProducers"},
	},
	{
		name:    "stale-marker-result",
		bug:     "a late marker result of one transaction is applied to the next",
		oldText: "if t.inFlight != m {",
		newText: "if !t.isPreparing() {",
		tests:   []string{"TestExactlyOnceSimulation", "TestKAFKA16352StaleMarkerResultIsIgnored"},
	},
	{
		name:    "store-before-commit",
		bug:     "state stores are updated before the transaction commits",
		oldText: "if err := w.producer.Commit(w.committingMember, offsets); err != nil {",
		newText: "_ = w.instance.stores.Apply(w.ctx, &w.pending); " +
			"if err := w.producer.Commit(w.committingMember, offsets); err != nil {",
		tests: []string{"TestFailures"},
	},
	{
		name:    "swap-unsynced",
		bug:     "the renames that swap in a compacted segment are not synced",
		oldText: "c.log.fsys.SyncDir(c.log.dir); err != nil {",
		newText: "error(nil); err != nil {",
		tests:   []string{"TestCrashInCompaction"},
	},
	{
		name:    "timestamp-off-by-one",
		bug:     "a timestamp lookup starts after the matching batch",
		oldText: "func(e indexEntry) bool { return e.ts < ts }",
		newText: "func(e indexEntry) bool { return e.ts <= ts }",
		tests:   []string{"TestCrashAtEveryChange", "TestModel"},
	},
	{
		name:    "tombstone-removed-early",
		bug:     "compaction ignores the delete horizon of a tombstone",
		oldText: "return int64(b.BaseTimestamp()) <= c.opt.Now.UnixMilli()",
		newText: "return true",
		tests:   []string{"TestKAFKA4529TombstoneKeptUntilDeleteHorizon"},
	},
	{
		name:    "truncate-before-checkpoint",
		bug:     "a log is truncated below its checkpointed recovery point",
		oldText: "l.recoveryPoint.Store(int64(to))\n\tif checkpoint == nil {",
		newText: "l.recoveryPoint.Store(int64(to))\n\tif true {",
		tests:   []string{"TestCrashInTruncation"},
	},
	{
		name:    "truncation-before-checkpoint",
		bug:     "a follower truncates its log below the checkpointed offsets",
		oldText: "return c.limit(checkpointFiles[c].value(p, log), request)",
		newText: "_ = request; return checkpointFiles[c].value(p, log)",
		tests:   []string{"TestTruncationSurvivesPowerLoss"},
	},
	{
		name:    "truncation-keeps-producers",
		bug:     "producer state still reflects truncated batches",
		oldText: "if err := l.loadProducers(new(scanner), segs, s.base, s.next, nil",
		newText: "if true { return l.syncTruncation(s.next) }; " +
			"if err := l.loadProducers(new(scanner), segs, s.base, s.next, nil",
		tests: []string{"TestCrashAtEveryChange", "TestModel"},
	},
	{
		name:    "unreadable-is-absent",
		bug:     "an unreadable checkpoint is treated as missing",
		oldText: "m, err := ReadOffsets(d.fsys, d.path, c)\n\tif errors.Is(err, fs.ErrNotExist) {",
		newText: "m, err := ReadOffsets(d.fsys, d.path, c)\n\tif errors.Is(err, fs.ErrNotExist) || true {",
		tests:   []string{"TestCheckpoints"},
	},
	{
		name:    "unsynced-markers-trusted",
		bug:     "compaction relies on markers that a power loss can remove",
		oldText: "limit = min(limit, moldau.Offset(l.durableTxnEnd.Load()))",
		newText: "",
		tests:   []string{"TestCompactionWaitsForDurableMarkers"},
	},
	{
		name:    "unclean-replica-eligible",
		bug:     "a replica stays eligible for a clean election after a power loss",
		oldText: "lostWrites := !keptAllWrites && !synced[c.topic.ID]",
		newText: "lostWrites := !keptAllWrites && len(synced) < 0",
		tests:   []string{"TestRandomFailures"},
	},
	{
		name:    "shortest-log-elected",
		bug:     "recovery elects the shortest log",
		oldText: "r.isBetterThan(bestLog)",
		newText: "bestLog.isBetterThan(r)",
		tests:   []string{"TestRandomFailures", "TestScripts"}, // the first finds it only with some seeds
	},
}
