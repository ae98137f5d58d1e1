package config

import (
	"math"
)

const (
	// UndeleteRetentionKey is the broker config that says how long deleted records can be restored.
	UndeleteRetentionKey = "moldau.undelete.retention.ms"
	// UndeleteSourceKey and UndeleteProducerKey are set on a topic while `moldau topic undelete`
	// copies records into it (docs/internals/set-aside.md).
	UndeleteSourceKey   = "moldau.undelete.source"
	UndeleteProducerKey = "moldau.undelete.producer.id"
)

// SuspendForUndelete turns off whatever would reject, change or remove the records that an undelete
// copies. They were accepted once, possibly under other configs.
func (t *Topic) SuspendForUndelete() {
	t.CleanupPolicy = 0
	t.TimestampType = CreateTime
	t.TimestampBeforeMaxMs = math.MaxInt64
	t.TimestampAfterMaxMs = math.MaxInt64
	t.MaxMessageBytes = math.MaxInt32
	t.MaxDecompressedBytes = math.MaxInt32
	t.Schemas = SchemaValidation{}
}
