package taskrunner

// The metadata of a committed offset is a map of named numbers (entries). The first character of a
// name says what kind of entry it is, and no two kinds may share one. These are all the prefixes, besides
// "=" for checkpoints (offsetmeta.CheckpointPrefix) and "/" for the few entries with fixed names. A name
// without a prefix is that of an operator's clock, as in Kafka Streams.
const (
	watermarkEntryPrefix     = "!" // an operator's watermark, for tools
	namePrefix               = "#" // a generated name of a store or topic
	incompleteEntryPrefix    = "$" // a store that has missed input
	retimingEntryPrefix      = "%" // whether a processor keeps timestamps
	deletionTimeEntryPrefix  = "&" // the time up to which a store has deleted what has expired
	committedTimeEntryPrefix = "*" // a store's event time
	findingEntryPrefix       = "+" // the result of a check of keys
	lookupEntryPrefix        = "(" // a value that serves to count or to avoid wrong lookups
	settingEntryPrefix       = ":" // a setting that the rows of a store depend on
	legacyHoldPrefix         = "<" // what earlier versions committed in place of a sink's watermark
	sinkEntryPrefix          = ">" // a sink's watermark
	heldByEntryPrefix        = "?" // the partition that holds an operator's watermark back, for tools
	highEntryPrefix          = "^" // the highest timestamp that a clock has seen
	partitionEntryPrefix     = "~" // a property of one partition; all others describe the task
)
