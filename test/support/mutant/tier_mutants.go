package main

// tierMutants are bugs in the uploads and deletions of tiered storage. Only one cluster, the owner,
// may change a topic's objects, until another one takes the topic over
// (docs/internals/tiers-and-backups.md). A manifest is an object that lists a partition's remote
// segments. A sweep lists a partition's objects and deletes those that are not in its remote log.
var tierMutants = []mutant{
	{
		name:    "tier-verifies-newest-object",
		bug:     "local segments are deleted although only the newest of their objects was found",
		oldText: "i := segments.Find(log.Start());",
		newText: "i := segments.Find(last.Base);",
		tests:   []string{"TestTierKeepsLocalSegmentsIfTheStoreIsNotShared"},
	},
	{
		name:    "tier-ignores-foreign-manifest",
		bug:     "a leader changes objects that another cluster has restored",
		oldText: "manifests[0].Version > l.mu.ownVersion:",
		newText: "manifests[0].Version < 0:",
		tests:   []string{"TestTierOwnershipGuard"},
	},
	{
		name:    "tier-deletes-on-old-listing",
		bug:     "an owner that was suspended deletes segments before it notices a takeover",
		oldText: "var maxAge time.Duration",
		newText: "maxAge := g.interval",
		tests:   []string{"TestTierOwnerListsBeforeItDeletes"},
	},
	{
		name:    "tier-forgets-late-write",
		bug:     "a manifest that arrives after the deletion of its topic stays in the bucket",
		oldText: "g.m.watchLateWrite(k, owner)",
		newText: "_ = owner",
		tests:   []string{"TestTierManifestArrivesAfterTheSweep"},
	},
	{
		name:    "tier-deletes-before-manifest",
		bug:     "objects are deleted while the newest manifest refers to them",
		oldText: "if err := m.replaceManifests(l, im, d); err != nil {",
		newText: "_ = m.deleteObjects(l.ctx, p.Stats(), " +
			"segmentKeys(l.id, droppedSegments(cleaned, log, keptFrom))); " +
			"if err := m.replaceManifests(l, im, d); err != nil {",
		tests: []string{"TestTierRetention"},
	},
	{
		name:    "tier-keeps-orphans",
		bug:     "a sweep leaves the uncommitted objects of former leaders",
		oldText: "if k.Manifest || !tier.IsGarbage(",
		newText: "if k.Epoch < l.epoch || !tier.IsGarbage(",
		tests:   []string{"TestTierUnfinishedUploadsDoNotCountAsRetained"},
	},
}

// simulatedTiering names the test that runs the simulator's seeds with tiered storage.
var simulatedTiering = []string{"TestTieredSeeds"}

// simulatedTierMutants are bugs in tiered storage, which the simulator must catch.
var simulatedTierMutants = []mutant{
	{
		name:    "tier-leader-keeps-its-log",
		bug:     "a leader serves a log that does not continue the remote log",
		oldText: "!replica.ContinuesRemote(log, p.RemoteLog())",
		newText: "!replica.ContinuesRemote(log, nil)",
		tests:   simulatedTiering,
	},
	{
		name:    "tier-restart-drops-producers",
		bug:     "a replica restarts from the remote log without the producer snapshot",
		oldText: "snapshot = r.logRestart.snapshot",
		newText: "snapshot = nil",
		tests:   simulatedTiering,
	},
	{
		name:    "tier-deletes-before-upload",
		bug:     "local retention deletes segments that are not in the remote log",
		oldText: "log.DeleteSegments(now, end, p.Settings().localRetention())",
		newText: "log.DeleteSegments(now, max(end, p.HighWatermark()), p.Settings().localRetention())",
		tests:   simulatedTiering,
	},
	{
		name:    "tier-start-is-local",
		bug:     "the log start offset follows local deletions (KAFKA-15351)",
		oldText: "if remote.Len() > 0 {\n\t\treturn remote.Start()",
		newText: "if false {\n\t\treturn remote.Start()",
		tests:   simulatedTiering,
	},
	{
		name:    "tier-sweeps-pending-upload",
		bug:     "a sweep deletes an object whose commit is still possible",
		oldText: "s.Epoch == leaderEpoch && s.Base < remote.End()",
		newText: "s.Epoch == leaderEpoch",
		tests:   simulatedTiering,
	},
	{
		// A clone is a cluster that was started from copied disks. Heartbeats are objects with
		// which the owner shows that it is running, and the first to write the next one stays the
		// owner.
		name:    "tier-clone-does-not-wait",
		bug:     "a clone writes the next heartbeat before the running original does",
		oldText: "k.trustedAt = now.Add(startDelay(k.inherited))",
		newText: "k.trustedAt = now",
		tests:   simulatedTiering,
	},
	{
		name:    "tier-clone-has-no-grace",
		bug:     "the clone of a stopped cluster at once deletes objects that the original may still need",
		oldText: "isFirstSinceStart && k.inheritsObjects,",
		newText: "isFirstSinceStart && false,",
		tests:   simulatedTiering,
	},
	{
		name:    "tier-ignores-rival-claim",
		bug:     "two clusters that take a topic over at the same time both own it",
		oldText: "else if c.Generation >= own.Generation {",
		newText: "else if c.Generation > own.Generation {",
		tests:   simulatedTiering,
	},
	{
		name:    "tier-commit-unfenced",
		bug:     "the controller commits an upload from an earlier leader epoch",
		oldText: "case c.LeaderEpoch != t.Partitions[c.Partition].LeaderEpoch:",
		newText: "case false:",
		tests:   simulatedTiering,
	},
}
