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
		oldText: "s.due = p.dueIn(a.Terms.DurationFor(s.member, &p.config))\n\tcase ackType == Reject:",
		newText: "case ackType == Reject:",
		tests:   simulatedShareGroup,
	},
	{
		name:    "share-letters-forgotten",
		bug:     "a new leader archives the records that await their dead letters",
		oldText: "case s.state == staterecord.Archiving && !p.config.HasDeadLetterTopic:\n\t\tp.giveUp(s, s.cause)",
		newText: "case s.state == staterecord.Archiving:\n\t\ts.finish(staterecord.Archived)",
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
		oldText: "s.cause = cause\n",
		newText: "s.cause = cause\n\ts.key = 0\n\ts.isBlocked = false\n",
		tests:   shareModel,
	},
	{
		name:    "share-update-loses-acceptance",
		bug:     "an update of the stored state leaves an accepted record available",
		oldText: "b.DeliveryCount = math.MaxInt16",
		newText: "b.DeliveryCount = math.MaxInt16\n\t\tb.State = staterecord.Available",
		tests:   shareModel,
	},
}
