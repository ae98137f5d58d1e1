package streams

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// delayedView lets a join or a processor read a table as it was before its latest updates.
//
// The records of some joins result from earlier records of the same task, and return through a
// repartition topic. If each update of the table waited for them, it would take a commit. With a view,
// the table does not wait:
//  1. For each update, a store keeps the value that it replaced. The update is then pending.
//  2. The task sends a marker with the key and the time of the update to itself, through a topic.
//  3. The task processes the markers and the join's records in timestamp order. A marker, or a
//     lookup of its key, makes the key's pending updates up to its timestamp visible.
//
// If the table has a time to live, an expired row is deleted before its key is updated again, so
// that deletion is an update of its own. It stays pending for the grace period of the time to live.
// Meanwhile a lookup finds the row only if its timestamp is before the expiry.
//
// A view without pending updates equals its table, so an existing application can start with an empty
// store. Build decides which joins get a view; see docs/adr/0055.
type delayedView[K, V any] struct {
	table  Table[K, V]
	reader *node
	store  *storeSpec
	// markers emits each marker when it has returned from its topic and the view has applied it. A
	// foreign-key join then sends the updated right row to its subscribers.
	markers *nodeOutput[[]byte, []byte]
}

// addDelayedView adds the store and the nodes of a view of t for reader. Each change of t must have the
// value last emitted as its old value.
func (t Table[K, V]) addDelayedView(reader *node) *delayedView[K, V] {
	b := t.b
	name := b.nextViewName(reader)
	t.enableOldValues(true /* force */)
	// An auxiliary store starts empty again after a version of the topology has run without it.
	spec := newAuxiliaryStore(name, t.out.node)
	spec.viewOf = t.store.name
	// At startup, this rejects a store that has the pending updates of another table.
	spec.format.CheckRow = func(_ *taskrunner.Store, key, value []byte) error {
		return checkPendingUpdates(spec, reader, key, value)
	}
	v := &delayedView[K, V]{table: t, reader: reader, store: spec}
	reader.viewStores = append(reader.viewStores, spec)
	b.addStore(reader, spec)

	recorder := b.addNamedNode(processorNode, name+"-recorder")
	recorder.recordsViewUpdates = true
	b.addStore(recorder, spec)
	markers := &nodeOutput[[]byte, []byte]{node: recorder}
	// With EmitFinal, lookups see the updates of open windows, which the table does not emit.
	changes := cmp.Or(t.withheldUpdates, t.out)
	changes.addChild(recorder, oncePerTask(recorder, func(task *taskrunner.Task) func(*Record[K, Change[V]]) {
		view := v.open(task)
		view.pending.initVisibleTime(t.openOrder(task))
		// failOnError passes the handler's errors to the task.
		return failOnError(task, recorder, view.recordTo(markers.open(task)))
	}))
	v.markers = addMarkerConsumer(b, markers, spec, reader, t.out.node)
	return v
}

// nextViewName returns the first name for a view of reader that no store has. Besides the earlier
// views, a processor may have a store of its own with such a name.
func (b *Builder) nextViewName(reader *node) string {
	name := reader.name + "-pending"
	for number := 2; b.stores[name] != nil; number++ {
		name = fmt.Sprintf("%s-%d-pending", reader.name, number)
	}
	return name
}

// addMarkerConsumer adds the topic through which markers return to their task, and the node that
// applies them to spec, the store of the reader's view of table. It returns the output of the topic.
func addMarkerConsumer(
	b *Builder, markers *nodeOutput[[]byte, []byte], spec *storeSpec, reader, table *node,
) *nodeOutput[[]byte, []byte] {
	topic := spec.name + "-topic"
	if reader.emitsForMarkers {
		// A foreign-key join sends responses for these markers, so none may be lost. An instance
		// refuses to start if a topic with this suffix has unprocessed records and is no longer in
		// its topology.
		topic = reader.name + taskrunner.DetourTopicSuffix
	}
	sink := b.addNamedNode(sinkNode, spec.name+"-sink")
	sink.hasInternalTopic = true
	sink.openRouter = routeToOwnPartition
	// borrowedBytes is the serde for bytes that are already serialized.
	addSink(b, markers, sink, topic, borrowedBytes{}, borrowedBytes{})

	source := b.addNamedNode(sourceNode, spec.name+"-source")
	source.hasInternalTopic = true
	returned := newSourceOutput[[]byte, []byte](b, source, topic, borrowedBytes{}, borrowedBytes{}, &options{})
	source.sourceSettings.mustNotLoseRecords = true

	consumer := b.addNamedNode(processorNode, spec.name+"-consumer")
	consumer.appliesViewMarkers = true
	consumer.joinedWith = []*node{table} // the topic needs the table's partition count
	b.addStore(consumer, spec)
	returned.addChild(consumer, func(task *taskrunner.Task) func(*Record[[]byte, []byte]) {
		pending := openPendingUpdates(task, spec, reader)
		return failOnError(task, consumer, func(marker *Record[[]byte, []byte]) error {
			_, err := pending.advance(marker.Key, marker.Timestamp)
			return err
		})
	})
	return returned
}

func routeToOwnPartition(t *taskrunner.Task) router[[]byte, []byte] {
	return func(_ *Record[[]byte, []byte], to *taskrunner.Topic, raw *record.Record) error {
		return to.SendTo(int(t.ID.Partition), raw)
	}
}

// openLookup returns a lookup that uses current for the keys that have no pending updates. If v is
// nil, it returns current.
func (v *delayedView[K, V]) openLookup(task *taskrunner.Task, current rowLookup[K, V]) rowLookup[K, V] {
	if v == nil {
		return current
	}
	view := v.open(task)
	// These count the late reads: those that may have missed a row that has expired since their
	// timestamp.
	late := taskLateReads(task)
	deletions := taskRowDeletions(task, v.table.store.timeToLive)
	order := v.table.openOrder(task)
	checkOrder := v.table.openViewOrderCheck(task)
	var subtractExpired expiredSubtraction[K, V]
	if v.table.openSubtraction != nil {
		subtractExpired = v.table.openSubtraction(task)
	}
	return func(key K, ts moldau.Timestamp) (Opt[V], error) {
		// A read normally counts as late if it is behind the watermark by which the table deletes
		// rows. This view hides the deletions after visibleTime, the latest update that it shows,
		// so during the lookup that time replaces the watermark. The previous viewTime is restored
		// afterwards, because this lookup may be nested in one through another view.
		enclosingViewTime := late.viewTime
		defer func() { late.viewTime = enclosingViewTime }()
		late.viewTime = Some(*view.pending.visibleTime)
		row, hasPending, err := view.replacedRow(key, ts)
		if err != nil {
			return row, err
		}
		precedesView := ts < *view.pending.visibleTime
		if !hasPending || (precedesView && order.hasReplacedRows()) {
			return current(key, ts)
		}
		if !row.ok { // the row may have been deleted before the pending update
			deletions.countIfLateRead(ts)
		}
		if err := checkOrder(key, view.pending.visibleByKey.get(view.key)); err != nil {
			return None[V](), err
		}
		if subtractExpired == nil || !row.ok {
			return row, nil
		}
		removed, err := view.pending.removedMembers(view.key, ts)
		if err != nil {
			return None[V](), err
		}
		return subtractExpired(key, row.value, ts, removed)
	}
}

// openUpdateLookup is like openLookup for a table's update, which is never late because the join converges.
func (v *delayedView[K, V]) openUpdateLookup(task *taskrunner.Task, current rowLookup[K, V]) rowLookup[K, V] {
	if v == nil {
		return current
	}
	view := v.open(task)
	return func(key K, ts moldau.Timestamp) (Opt[V], error) {
		row, hasPending, err := view.replacedRow(key, ts)
		if hasPending || err != nil {
			return row, err
		}
		return current(key, ts)
	}
}

// replacedRow ends the pending updates of key up to ts. If any remain, it returns the row that the
// first one replaced.
func (v *taskView[K, V]) replacedRow(key K, ts moldau.Timestamp) (row Opt[V], hasPending bool, err error) {
	if v.key, err = v.keys.Append(v.key[:0], key); err != nil {
		return row, false, err
	}
	encoded, err := v.pending.advance(v.key, ts)
	if err != nil || encoded == "" {
		return row, false, err
	}
	row, err = v.decodeRow(encoded, ts)
	return row, true, err
}

// taskView is a delayedView in one task.
type taskView[K, V any] struct {
	task     *taskrunner.Task
	pending  *pendingUpdates
	keys     serde.Serde[K]
	values   serde.Serde[V]
	sessions bool // the table has session windows
	// keepsHeaders is set if a marker causes output, which must have the headers of the update.
	keepsHeaders bool
	// effectiveTime returns a change's timestamp or, for the tombstone of an expired row, the time
	// at which the row is deleted.
	effectiveTime func(*Record[K, Change[V]]) moldau.Timestamp
	dueTime       *moldau.Timestamp // at which a suppression emits the current change, or NoTimestamp
	memberChange  *memberChange     // the cause of the current change
	key, value    []byte            // scratch
}

func (v *delayedView[K, V]) open(task *taskrunner.Task) *taskView[K, V] {
	store := task.Store(v.store.name)
	hasSessionKeys, _ := isSessionSerde(v.table.keys).Get()
	// Only a table without a key-value store has a supplier, through which it is read. ToTable has
	// such a store even if its keys are sessions.
	hasKeyValueStore := v.table.supplier == nil
	keyStore := store
	if v.reader.isUserProcessor { // a scan compares the keys of both stores, so they need the same bytes
		keyStore = task.Store(v.table.store.name)
	}
	return &taskView[K, V]{
		task:          task,
		pending:       openPendingUpdates(task, v.store, v.reader),
		keys:          bindForStoreKeys(keyStore, v.table.keys),
		values:        bindForStoreValues(store, *v.table.values),
		sessions:      hasSessionKeys && !hasKeyValueStore,
		keepsHeaders:  v.reader.emitsForMarkers,
		effectiveTime: v.table.openEffectiveTime(task),
		dueTime:       taskDueTime(task),
		memberChange:  taskMemberChange(task, v.table.store),
	}
}

// recordTo returns a handler that makes each change pending, and passes its marker to send.
func (v *taskView[K, V]) recordTo(send func(*Record[[]byte, []byte])) func(*Record[K, Change[V]]) error {
	marker := new(Record[[]byte, []byte])
	return func(r *Record[K, Change[V]]) (err error) {
		if v.key, err = v.keys.Append(v.key[:0], r.Key); err != nil {
			return err
		}
		if err := v.encodeReplacedRow(r); err != nil {
			return err
		}
		at := max(v.timeOf(r), *v.dueTime)
		if v.memberChange.isExpiry {
			at, err = v.pending.addExpiry(v.key, at, string(v.value), v.memberChange.removed)
		} else {
			err = v.pending.add(v.key, at, string(v.value))
		}
		if err != nil {
			return err
		}
		*marker = Record[[]byte, []byte]{Key: v.key, NullValue: true, Timestamp: at}
		if v.keepsHeaders {
			marker.Headers = r.Headers
		}
		send(marker)
		return nil
	}
}

// timeOf returns the time from which a change is visible, unless a suppression has delayed it.
func (v *taskView[K, V]) timeOf(r *Record[K, Change[V]]) moldau.Timestamp {
	in := v.task.In // the current input record; nil in a timer or a commit
	switch {
	case in == nil:
		return v.effectiveTime(r)
	case v.sessions: // the tombstone of a session that a record extends has the session's earlier end
		return in.Time
	}
	// An aggregate keeps the highest timestamp of its records, which may be far ahead of the task.
	return min(v.effectiveTime(r), in.Time)
}

// expiringField starts a replaced row in place of nullField (0) or presentField (1), if the row
// expires before its deletion takes effect. The time of the expiry follows, and then the value.
const expiringField = 2

// encodeReplacedRow sets v.value to a byte that says whether a change has an old value, and that value.
func (v *taskView[K, V]) encodeReplacedRow(r *Record[K, Change[V]]) (err error) {
	row, ok := r.Value.Old.Get()
	switch {
	case !ok:
		v.value = append(v.value[:0], nullField)
		return nil
	case v.effectiveTime(r) > r.Timestamp:
		v.value = append(v.value[:0], expiringField)
		v.value = binary.BigEndian.AppendUint64(v.value, uint64(r.Timestamp))
	default:
		v.value = append(v.value[:0], presentField)
	}
	v.value, err = v.values.Append(v.value, row)
	return err
}

// decodeRow returns the replaced row in field as a lookup with the timestamp ts sees it.
func (v *taskView[K, V]) decodeRow(field string, ts moldau.Timestamp) (Opt[V], error) {
	encoded := []byte(field[1:])
	switch field[0] {
	case nullField:
		return None[V](), nil
	case expiringField:
		if len(encoded) < timestampBytes {
			return None[V](), v.pending.cache.store.DecodeError(errors.New("a pending deletion lacks its expiry"))
		}
		if expiry := moldau.Timestamp(binary.BigEndian.Uint64(encoded)); expiry <= ts {
			return None[V](), nil
		}
		encoded = encoded[timestampBytes:]
	}
	value, err := v.values.Decode(encoded)
	if err != nil {
		return None[V](), v.pending.cache.store.DecodeError(err)
	}
	return Some(value), nil
}
