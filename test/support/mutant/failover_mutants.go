package main

var simulatedFailovers = []string{"TestConsistentFailovers"}

// failoverMutants break the consistent failover to a mirror, a standby cluster that copies topics
// from a source cluster (docs/internals/mirrors.md). The source periodically takes a snapshot: end offsets and group
// offsets that split no transaction. The mirror commits a snapshot to its metadata once it has
// copied that far, and keeps read_committed consumers and compaction below it. A failover truncates
// the copies to the committed snapshot.
var failoverMutants = []mutant{
	{
		name:    "failover-keeps-tail",
		bug:     "a leader serves the records after the snapshot",
		oldText: "return end, s.FailoverEpoch > 0 && log.End() > end",
		newText: "return end, s.FailoverEpoch < 0 && log.End() > end",
		tests:   simulatedFailovers,
	},
	{
		name:    "snapshot-with-partial-markers",
		bug:     "a snapshot ignores a transaction that has only some of its markers",
		oldText: "isPartial := tx.isPreparing() && (tx.attempts > 0 || tx.inherited)",
		newText: "isPartial := false",
		tests:   []string{"TestPartlyMarked"},
	},
	{
		name:    "snapshot-committed-early",
		bug:     "a mirror commits a snapshot that it has not copied",
		oldText: "(p.HighWatermark < s.End || !isCompared)",
		newText: "!isCompared",
		tests:   []string{"TestCandidateWaitsOrIsDiscarded"},
	},
	{
		name:    "snapshot-ignores-gap",
		bug:     "a mirror commits a snapshot whose records the source has compacted",
		oldText: "case !p.LastGap.Equal(c.before[name].LastGap) &&",
		newText: "case false &&",
		tests:   []string{"TestCandidateWaitsOrIsDiscarded"},
	},
	{
		name:    "failover-ignores-lost-records",
		bug:     "a failover counts as consistent although the standby has lost records of the snapshot",
		oldText: "case p.CopiedEnd < s.End:",
		newText: "case p.CopiedEnd < 0:",
		tests:   []string{"TestCheckFindsDamage"},
	},
	{
		name:    "snapshot-does-not-limit-stable",
		bug:     "consumers and compaction see records that a failover removes",
		oldText: "return s.FailoverEpoch == 0 || awaitsTruncation",
		newText: "return awaitsTruncation",
		tests:   simulatedFailovers,
	},
	{
		name:    "snapshot-ignores-new-source-leader",
		bug:     "a mirror commits a snapshot whose records a new leader of the source may have replaced",
		oldText: "i >= len(current) || current[i] != p.Epoch",
		newText: "i >= len(current) || current[i] < p.Epoch",
		tests:   []string{"TestCandidateNeedsEveryTopicAndTheSameLeaders"},
	},
	{
		name:    "snapshot-from-deposed-leader",
		bug:     "a snapshot has the offsets of a deposed leader",
		oldText: "if !ok || l.Epoch != p.LeaderEpoch {",
		newText: "if !ok || p.LeaderEpoch < 0 {",
		tests:   []string{"TestMirrorPassesOnItsOwnSnapshot"},
	},
	{
		name:    "snapshot-passes-on-newer-offsets",
		bug:     "the mirror of a mirror gets group offsets that were committed after the snapshot",
		oldText: "return o, !isLimited(o)",
		newText: "return o, !isLimited(o) || o.Offset > 0",
		tests:   []string{"TestMirrorPassesOnItsOwnSnapshot"},
	},
	{
		name:    "snapshot-mixes-two-snapshots",
		bug:     "the changed groups of a snapshot are applied to another one than they were compared with",
		oldText: "if c.Snapshot.Number != im.NextSnapshotNumber(c.Mirror) {",
		newText: "if c.Snapshot.Number > im.NextSnapshotNumber(c.Mirror) {",
		tests:   []string{"TestChangesApplyOnlyToTheirOwnSnapshot"},
	},
	{
		name:    "failover-to-first-snapshot",
		bug:     "a failover uses the first snapshot, which compaction may already have passed",
		oldText: "if s == nil || s.Provisional {",
		newText: "if s == nil {",
		tests:   []string{"TestFirstSnapshotOnlySetsLimits"},
	},
	{
		name:    "failover-of-some-topics",
		bug:     "a failover of only some topics counts as consistent",
		oldText: "if t.Mirror.ReadOnly() && !slices.Contains(topics, t.Name) {",
		newText: "if t.Mirror.ReadOnly() && len(topics) == 0 {",
		tests:   []string{"TestCheckFindsDamage"},
	},
	{
		name:    "failover-ignores-second-copy",
		bug:     "a failover counts as consistent although its records were lost, compacted and copied again",
		oldText: "wasCopiedAgain := p.IntactEnd < s.End",
		newText: "wasCopiedAgain := p.CopiedEnd < s.End",
		tests:   []string{"TestCheckFindsRecordsThatWereCopiedAgain"},
	},
	{
		name:    "failover-keeps-local-offsets",
		bug:     "a group of the standby skips the records at the offsets that a failover has freed",
		oldText: "ok && local[tp].Offset > end {",
		newText: "ok && local[tp].Offset < 0 {",
		tests:   []string{"TestPlanRewind"},
	},
	{
		name:    "failover-drops-queue-offsets",
		bug:     "a queue loses the start offsets of a topic that got a partition after the snapshot",
		oldText: "if slices.ContainsFunc(p.Delete, isOfTopic) && !slices.Contains(p.Delete, tp) {",
		newText: "if slices.ContainsFunc(p.Delete, isOfTopic) && len(p.Delete) == 0 {",
		tests:   []string{"TestQueueKeepsTheOtherPartitionsOfADeletedOffset"},
	},
}
