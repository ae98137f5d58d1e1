package streams

import (
	"errors"
	"hash/crc64"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// GroupTable computes the value to subtract again from a row's previous value. If a function has
// changed since the row was added, that is another value or group. Storing what each row has added
// would double the state. Instead, a task commits hashes of what a few recently changed rows have
// added. Its next owner compares them with what it subtracts for those rows.

const (
	rowSamples = 8
	// One in resampleInterval changes replaces the sample of another row. Rows that have changed
	// recently are the most likely to change again.
	resampleInterval = 64
	// A sample has the hash of a row's group and value in its low digestBits, and the hash of its key
	// above them.
	digestBits = 16
	digestMask = 1<<digestBits - 1
)

// changedFunctionRemedy is the advice for an aggregate that subtracts what it has not added.
const changedFunctionRemedy = "reset the application if the function of GroupTable or one before it has changed, " +
	"if the aggregate was added later, or if a store without a changelog has lost its rows"

// sampledAggregate describes an aggregation of a GroupedTable.
type sampledAggregate[G, V any] struct {
	name   string // of its store; empty if there is no aggregation
	groups serde.Serde[G]
	values serde.Serde[V]
}

// subtractionCheck checks the changes of the rows with keys K that one task sends to an aggregate.
type subtractionCheck[K, G, V any] struct {
	sampledAggregate[G, V]
	task      *taskrunner.Task
	keys      serde.Serde[K]
	samples   [rowSamples]*moldau.Timestamp // by the hash of the key; they point into the offset metadata
	unchecked [rowSamples]moldau.Timestamp  // the samples of the previous owner whose rows have not changed since
	changes   int
	crcTable  *crc64.Table
	encoded   []byte // scratch
}

// openSubtractionCheck returns nil if there is no aggregation.
func openSubtractionCheck[K, G, V any](
	task *taskrunner.Task, keys serde.Serde[K], aggregate sampledAggregate[G, V],
) *subtractionCheck[K, G, V] {
	if aggregate.name == "" {
		return nil
	}
	aggregate.groups = bindForInProcessUse(aggregate.groups)
	aggregate.values = bindForInProcessUse(aggregate.values)
	c := &subtractionCheck[K, G, V]{
		sampledAggregate: aggregate,
		task:             task,
		keys:             bindForInProcessUse(keys),
		crcTable:         crc64.MakeTable(crc64.ECMA),
	}
	for n := range c.samples {
		c.samples[n] = task.RowSample(aggregate.name, n)
		c.unchecked[n] = *c.samples[n]
	}
	return c
}

// observe checks what a change of a row subtracts from oldGroup, and may sample what it adds to
// newGroup. It ignores the errors of serdes, which the stores and the repartition topic report.
func (c *subtractionCheck[K, G, V]) observe(key K, oldGroup, newGroup G, change Change[V]) {
	c.encoded, _ = c.keys.Append(c.encoded[:0], key)
	keyHash := c.hashEncoded()
	row := keyHash &^ digestMask
	n := keyHash % rowSamples
	isOfRow := func(sample moldau.Timestamp) bool { return sample&^digestMask == row }
	if isOfRow(c.unchecked[n]) {
		c.compare(c.unchecked[n]&digestMask, c.digest(oldGroup, change.Old))
		c.unchecked[n] = moldau.NoTimestamp
	}
	c.changes++
	sample := c.samples[n]
	mayReplace := *sample == moldau.NoTimestamp || c.changes%resampleInterval == 0
	switch {
	case change.New.ok && (mayReplace || isOfRow(*sample)):
		*sample = row | c.digest(newGroup, change.New)
	case isOfRow(*sample):
		*sample = moldau.NoTimestamp
	}
}

func (c *subtractionCheck[K, G, V]) compare(added, subtracted moldau.Timestamp) {
	if added == subtracted {
		return
	}
	remedy := errors.New(changedFunctionRemedy + "; the cause can also be a harmless change of their serialized " +
		"form, or a repeated update without exactly-once")
	c.task.Warn("an aggregate subtracts another value or group than it has added for a row, so it may stay wrong",
		remedy, "store", c.name)
}

// digest returns the hash of a row's group and value, or 0 for None.
func (c *subtractionCheck[K, G, V]) digest(group G, value Opt[V]) moldau.Timestamp {
	if !value.ok {
		return 0
	}
	c.encoded, _ = c.groups.Append(c.encoded[:0], group)
	c.encoded, _ = c.values.Append(c.encoded, value.value)
	return c.hashEncoded() & digestMask
}

// hashEncoded returns a hash of c.encoded that is not negative.
func (c *subtractionCheck[K, G, V]) hashEncoded() moldau.Timestamp {
	return moldau.Timestamp(crc64.Checksum(c.encoded, c.crcTable) >> 1)
}

// warnOfMissingGroup reports a subtraction from a group to which nothing was added.
func warnOfMissingGroup(s *taskrunner.Store) {
	s.Warn("store "+s.Spec().Name+" subtracts from a group that it does not have, so its aggregates may stay wrong",
		errors.New(changedFunctionRemedy))
}
