package operator

import (
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/plan"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// missCheck stops a first run whose lookups find nothing because the table was loaded after its stream;
// see taskrunner.UnreadRows.
type missCheck struct {
	reader  *plan.Node
	sources []watchedSource
	key     []byte // scratch
}

type watchedSource struct {
	rows *taskrunner.UnreadRows
	keys data.Serde
}

// openMissCheck returns the check for the lookups of reader in t.
// It has no effect unless the task is opening.
func (t *Table) openMissCheck(task *taskrunner.Task, reader *plan.Node) *missCheck {
	c := &missCheck{reader: reader}
	for _, source := range plan.UpstreamSourcesInTask(t.out.node) {
		if !slices.Contains(reader.MayLoadLate, source) || !data.SameType(source.Source.Keys, t.keys) {
			continue
		}
		newKeyOf := func(topic string) taskrunner.KeyFunc { return canonicalKeys(source, topic) }
		c.sources = append(c.sources, watchedSource{
			rows: task.WatchUnreadRows(reader.Name, source.Topic, reader.NeedsRow, newKeyOf),
			keys: data.BindForInProcessUse(source.Source.Keys),
		})
	}
	return c
}

// canonicalKeys encodes each key of a topic again, because its bytes may have a schema ID or spaces.
func canonicalKeys(source *plan.Node, topic string) taskrunner.KeyFunc {
	var headers []moldau.Header
	var encoded []byte
	keys := source.Source.Keys
	ofTopic, _ := data.TopicSerdes(topic, source.HasInternalTopic, &headers, keys, keys)
	canonical := data.BindForInProcessUse(keys)
	return func(r *record.Record) ([]byte, error) {
		headers = r.Headers
		key, err := ofTopic.Decode(r.Key)
		if err != nil {
			return nil, err
		}
		encoded, err = canonical.Append(encoded[:0], key)
		return encoded, err
	}
}

// check is called when a lookup at ts has found no row.
func (c *missCheck) check(key data.Value, ts moldau.Timestamp) (err error) {
	for _, source := range c.sources {
		if !source.rows.IsActive() {
			continue
		}
		c.key, err = source.keys.Append(c.key[:0], key)
		if err != nil {
			return err
		}
		if err := source.rows.CheckMiss(c.reader.Name, c.key, ts); err != nil {
			return err
		}
	}
	return nil
}
