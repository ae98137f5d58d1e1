package main

var (
	simulatedShareGroup = []string{"TestShareGroupSeeds"}
	shareModel          = []string{"TestDeliveryRandomized"}
)

// shareDeliveryMutants are bugs in the delivery of records to a share group.
var shareDeliveryMutants = []mutant{
	{
		name:    "share-accepts-early",
		bug:     "an acceptance is confirmed before it is stored",
		oldText: "the write of the first.\n\treturn p.version,",
		newText: "the write of the first.\n\treturn p.written,",
		tests:   simulatedShareGroup,
	},
	{
		name:    "share-deposed-delivers",
		bug:     "records are delivered without a write, which would fence a deposed leader",
		oldText: "p.markUnwritten()\n\ta.Version = p.version",
		newText: "a.Version = p.written",
		tests:   simulatedShareGroup,
	},
	{
		name:    "share-renewal-ignored",
		bug:     "a renewal succeeds, but the lock ends at its old time",
		oldText: "case ackType == Renew:\n\t\ts.due = p.dueIn(p.config.LockDuration)",
		newText: "case ackType == Renew:",
		tests:   simulatedShareGroup,
	},
	{
		name:    "share-letters-forgotten",
		bug:     "a new leader archives the records that await their dead letters",
		oldText: "case s.state == schema.Archiving && !p.config.HasDeadLetterTopic:\n\t\tp.giveUp(s, s.cause)",
		newText: "case s.state == schema.Archiving:\n\t\ts.finish(schema.Archived)",
		tests:   simulatedShareGroup,
	},
	{
		name:    "share-markers-delivered",
		bug:     "transaction markers are acquired like records",
		oldText: "if header.IsControl() || header.Count() <= 0 {",
		newText: "if header.Count() <= 0 {",
		tests:   simulatedShareGroup,
	},
	{
		name:    "share-ignores-truncation",
		bug:     "after an unclean election, new records inherit the state of those that were lost",
		oldText: "log.commonEnd(stored.LogEpochs)",
		newText: "log.commonEnd(nil)",
		tests:   shareModel,
	},
	{
		name:    "share-letter-frees-key",
		bug:     "a record that awaits its dead letter does not hold back the next one with its key",
		oldText: "case s.isFinished():\n\t\tcase !s.isExamined:",
		newText: "case s.isFinished(), s.state == schema.Archiving:\n\t\tcase !s.isExamined:",
		tests:   shareModel,
	},
}
