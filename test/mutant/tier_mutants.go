package main

// tierMutants are bugs in the uploads and deletions of tiered storage.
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
		name:    "tier-deletes-before-manifest",
		bug:     "objects are deleted while the newest manifest refers to them",
		oldText: "if err := m.replaceManifests(l, im, d); err != nil {",
		newText: "_ = m.deleteObjects(l.ctx, p.Stats(), droppedKeys(l.keys, cleaned, log)); if err := m.replaceManifests(l, im, d); err != nil {",
		tests:   []string{"TestTierRetention"},
	},
	{
		name:    "tier-keeps-orphans",
		bug:     "a sweep leaves the uncommitted objects of former leaders",
		oldText: "if k.Manifest || !tier.IsGarbage(",
		newText: "if k.Epoch < l.epoch || !tier.IsGarbage(",
		tests:   []string{"TestTierUnfinishedUploadsDoNotCountAsRetained"},
	},
}
