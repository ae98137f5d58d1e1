package operator

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cache"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/plan"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// delayedView lets a stream-table join read a plain table as it was before its latest updates.
//
// The records of some joins result from earlier records of the same task, and return through a
// repartition topic. If each update of the table waited for them, it would take a commit. With a view,
// the table does not wait:
//  1. For each update, a store keeps the value that it replaced. The update is then pending.
//  2. The task sends a marker with the key and the time of the update to itself, through a topic.
//  3. The task processes the markers and the join's records in timestamp order. A marker, or a
//     lookup of its key, makes the key's pending updates up to its timestamp visible.
//
// A view without pending updates equals its table, so an existing application can start with an empty
// store. Build decides which joins get a view; see docs/internals/tables.md.
type delayedView struct {
	table  *Table
	reader *plan.Node
	store  *plan.Store
}

// isPlain reports whether t is stored as it is read, and is not windowed, expiring or versioned.
func (t *Table) isPlain() bool {
	return t.supplier == nil && t.lookupSupplier == nil && t.versions == nil && !t.expires()
}

// addDelayedView adds the store and the nodes of a view of the plain table t for reader.
func addDelayedView(t *Table, reader *plan.Node) *delayedView {
	b := t.b
	t.enableOldValues(true /* force */)
	// An auxiliary store starts empty again after a version of the topology has run without it.
	spec := plan.NewAuxiliaryStore(reader.Name+"-"+t.store.Name+"-pending", t.out.node)
	v := &delayedView{table: t, reader: reader, store: spec}
	reader.View = spec
	b.AddStore(reader, spec)

	recorder := b.AddNamedNode(plan.ProcessorNode, spec.Name+"-recorder")
	recorder.View = spec
	b.AddStore(recorder, spec)
	markers := &nodeOutput[data.Value]{node: recorder}
	t.out.addChild(recorder, oncePerTask(recorder, func(task *taskrunner.Task) func(*data.Update) {
		return failOnError(task, recorder, v.openRecorder(task, markers.open(task)))
	}))
	addMarkerConsumer(b, markers, spec, reader, t.out.node)
	return v
}

// addMarkerConsumer adds the topic through which markers return to their task, and the node that
// applies them to spec, the store of the reader's view of table.
func addMarkerConsumer(b *plan.Builder, markers *nodeOutput[data.Value], spec *plan.Store, reader, table *plan.Node) {
	topic := spec.Name + "-topic"
	sink := b.AddNamedNode(plan.SinkNode, spec.Name+"-sink")
	sink.HasInternalTopic = true
	sink.Operator = routedSink[data.Value](routeToOwnPartition)
	// borrowedBytes is the serde for bytes that are already serialized.
	addSink(b, markers, sink, topic, borrowedBytes{}, borrowedBytes{})

	source := spec.Owner.AddNode(plan.SourceNode, spec.Name+"-source")
	source.HasInternalTopic = true
	returned := newSourceOutput[data.Value](b, source, topic, borrowedBytes{}, borrowedBytes{}, &Options{})
	source.Source.MustNotLoseRecords = true
	source.Source.IsRouted = true

	consumer := b.AddNamedNode(plan.ProcessorNode, spec.Name+"-consumer")
	consumer.View = spec
	consumer.JoinedWith = []*plan.Node{table} // the topic needs the table's partition count
	b.AddStore(consumer, spec)
	returned.addChild(consumer, func(task *taskrunner.Task) func(*data.Record) {
		pending := openPendingUpdates(task, spec, reader)
		return failOnError(task, consumer, func(marker *data.Record) error {
			_, err := pending.Advance(marker.Key.Bytes(), marker.Timestamp)
			return err
		})
	})
}

func routeToOwnPartition(t *taskrunner.Task) router[data.Value] {
	return func(_ *data.Record, to *taskrunner.Topic, raw *record.Record) error {
		return to.SendTo(int(t.ID.Partition), raw)
	}
}

// openRecorder returns a handler that makes each change pending, and passes its marker to send.
func (v *delayedView) openRecorder(task *taskrunner.Task, send func(*data.Record)) func(*data.Update) error {
	pending := openPendingUpdates(task, v.store, v.reader)
	keys := cache.BindKeys(pending.Store(), v.table.keys)
	values := cache.BindValues(pending.Store(), v.table.values)
	marker := new(data.Record)
	var key, replaced []byte
	return func(r *data.Update) (err error) {
		if key, err = keys.Append(key[:0], r.Key); err != nil {
			return err
		}
		replaced = append(replaced[:0], nullField)
		if row, ok := r.Value.Old.Get(); ok {
			replaced[0] = presentField
			if replaced, err = values.Append(replaced, row); err != nil {
				return err
			}
		}
		at := r.Timestamp
		if task.In != nil { // an aggregate has the highest timestamp of its records, which may be far ahead
			at = min(at, task.In.Time)
		}
		if err := pending.Add(key, at, string(replaced)); err != nil {
			return err
		}
		*marker = data.Record{Key: data.BytesValue(key), NullValue: true, Timestamp: at}
		send(marker)
		return nil
	}
}

// openLookup returns a lookup that ends the pending updates of its key up to its timestamp. If any
// remain, it finds the row that the first one replaced, and otherwise the current row.
func (v *delayedView) openLookup(task *taskrunner.Task) rowLookup {
	pending := openPendingUpdates(task, v.store, v.reader)
	keys := cache.BindKeys(pending.Store(), v.table.keys)
	values := cache.BindValues(pending.Store(), v.table.values)
	current := v.table.openRowLookup(task, v.reader)
	var rawKey []byte
	return func(key data.Value, ts moldau.Timestamp) (_ data.Optional, err error) {
		if rawKey, err = keys.Append(rawKey[:0], key); err != nil {
			return data.NoValue(), err
		}
		replaced, err := pending.Advance(rawKey, ts)
		switch {
		case err != nil:
			return data.NoValue(), err
		case replaced == "":
			return current(key, ts)
		case replaced[0] == nullField:
			return data.NoValue(), nil
		}
		row, err := values.Decode([]byte(replaced[1:]))
		if err != nil {
			return data.NoValue(), pending.Store().DecodeError(err)
		}
		return data.Some(row), nil
	}
}

func openPendingUpdates(t *taskrunner.Task, spec *plan.Store, reader *plan.Node) *cache.PendingUpdates {
	return cache.NewPendingUpdates(openEntryCache(t, spec, data.StringSerde, data.StringSerde, reader /* owner */))
}
