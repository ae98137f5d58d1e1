package streams

import (
	"bytes"
	"errors"
	"hash/crc32"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// schemaIDPrefixer is a schema registry serde of one record type.
type schemaIDPrefixer interface{ SchemaIDPrefix(key []byte) []byte }

// keySchemaCheck warns if the keys of an input partition have several schema IDs. A producer that
// hashes their bytes then sends equal keys to different tasks, and each has a part of their state.
// It does not stop the task, because the producer may choose partitions in another way.
type keySchemaCheck struct {
	task   *taskrunner.Task
	topic  string
	keys   schemaIDPrefixer
	prefix []byte // of the previous key
	hasKey bool
	isDone bool // the warning has been logged
}

// newKeySchemaCheck returns nil if no state depends on the schema IDs. keys is bound to topic.
func newKeySchemaCheck(t *taskrunner.Task, source *node, topic string, keys any) *keySchemaCheck {
	prefixer, hasSchemaIDs := keys.(schemaIDPrefixer)
	if !hasSchemaIDs || !trustsHashOfProducers(t, source, topic) {
		return nil
	}
	return &keySchemaCheck{task: t, topic: topic, keys: prefixer}
}

// check compares the schema ID of a valid key with the first one that the partition has had.
func (c *keySchemaCheck) check(key []byte) {
	prefix := c.keys.SchemaIDPrefix(key)
	if c.isDone || (c.hasKey && bytes.Equal(prefix, c.prefix)) {
		return
	}
	c.hasKey = true
	c.prefix = bytes.Clone(prefix)
	name := "schema ID of the keys of " + c.topic
	hash := int64(crc32.ChecksumIEEE(prefix))
	first, isKnown := c.task.Finding(name)
	switch {
	case !isKnown:
		c.task.SetFinding(name, hash)
	case first != hash:
		c.isDone = true
		c.task.Warn("keys have several schema IDs, so equal keys may be in different partitions",
			errors.New("aggregates and tables then have several rows for one key; "+repartitionRemedy+"; "+
				resetRemedy+" (exception: if the producers do not hash the ID, give the source SkipKeyCheck)"),
			"topic", c.topic)
	}
}
