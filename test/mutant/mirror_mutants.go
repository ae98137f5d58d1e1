package main

// mirrorMutants are bugs in the copying of mirrored partitions.
var mirrorMutants = []mutant{
	{
		name:    "mirror-keeps-producer-ids",
		bug:     "a local producer gets the ID of a copied one, and its writes count as duplicates",
		oldText: "b.ProducerID() ^ ident.ProducerID(c.ProducerMask)",
		newText: "b.ProducerID()",
		tests:   []string{"TestChainOfMirrorsAndFailover"},
	},
	{
		name:    "mirror-forgets-source-epoch",
		bug:     "a new leader continues after records that the source has replaced and compacted",
		oldText: "if needsEpoch && recorded <= c.using.epoch {",
		newText: "if needsEpoch && recorded < 0 {",
		tests:   []string{"TestReplacedAndCompactedRecordsStop"},
	},
	{
		name:    "mirror-appends-after-promotion",
		bug:     "a response that was in flight during a promotion is appended",
		oldText: "case !p.copiesLocked(epoch):",
		newText: "case !p.Serving():",
		tests:   []string{"TestFailoverOfAMirroredPartition"},
	},
}
