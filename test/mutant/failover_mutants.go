package main

var simulatedFailovers = []string{"TestConsistentFailovers"}

// failoverMutants break the consistent failover of a mirror.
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
}
