package taskrunner

import (
	"context"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// Records are processed in timestamp order, so a table that was loaded after its stream is empty for the
// stream's backlog. That is right for a replay and wrong for a backfill, and only the user knows which of
// the two a first run is. Unless the topology says so, the task stops when it makes a difference:
//  1. When the first lookup is due in a task that began without an offset for the table, the task notes
//     where the table's partition ends. It commits that end until it has read so far. Later records are
//     never examined, so a job that has caught up is not stopped.
//  2. If the table's topic is still empty, its load may be about to begin. A first run whose stream had
//     records at its start stops. Later nobody may be watching, so an inner join waits for the table, and
//     other lookups go on.
//  3. If a lookup is due before the table has reached that end, the task first scans the keys below it.
//  4. If a lookup finds nothing, and the key's first row is among the unread ones, the task stops.

// firstEndEntry names the entry with UnreadRows.end.
const firstEndEntry = partitionEntryPrefix + "u"

// UnreadRows knows which keys have rows that a table's partition had at the first lookup, and that the
// task has not read yet.
type UnreadRows struct {
	task     *Task
	topic    string // as in Source
	newKeyOf func(topic string) KeyFunc
	lookups  []*Flow // the sources whose records look the table up

	p *inputPartition // nil if nothing is to be checked
	// end is maxOffset until a lookup is due, and the writers of a repartition topic have passed on the input
	// that they had then.
	end      moldau.Offset
	upstream *cutTracker // that input

	keyOf KeyFunc          // nil until a lookup waits for the scan
	next  cluster.Position // of the scan
	seed  maphash.Seed
	rows  map[uint64]firstRow // by the hash of the key
	// hasTooManyKeys is set if the unread keys do not fit into memory. Any missing key may then have a row.
	hasTooManyKeys bool

	needsRow  bool // a lookup drops its record if it finds nothing
	hasWaited bool // for the first record of the table, so any missing key may be among the next
}

// KeyFunc returns the key of a record in a form that is equal for equal keys. The result is valid until
// the next call.
type KeyFunc func(*record.Record) ([]byte, error)

// firstRow describes the first record of a key that is no tombstone.
type firstRow struct {
	offset    moldau.Offset
	time      moldau.Timestamp
	isDeleted bool // the key's last record is a tombstone
}

// WatchUnreadRows is called by the operator node when it opens, for the source of a table that it looks up.
// needsRow is set for an inner join.
func (t *Task) WatchUnreadRows(node, topic string, needsRow bool, newKeyOf func(topic string) KeyFunc) *UnreadRows {
	type watchKey struct{ topic string }
	u := Once(t, watchKey{topic}, func() *UnreadRows {
		u := &UnreadRows{task: t, topic: topic, newKeyOf: newKeyOf}
		t.unreadRows = append(t.unreadRows, u)
		return u
	})
	u.needsRow = u.needsRow || needsRow
	operator := t.sub.Operators[node]
	for _, source := range operator.Sources {
		if !slices.Contains(operator.Tables, source) && !slices.Contains(u.lookups, source) {
			u.lookups = append(u.lookups, source)
		}
	}
	return u
}

// openUnreadRows starts or resumes the check of an input, given the offset that it has started from.
func (t *Task) openUnreadRows(p *inputPartition, committed cluster.Offset) {
	at := slices.IndexFunc(t.unreadRows, func(u *UnreadRows) bool { return u.topic == p.source.Topic })
	config := &t.worker.instance.config
	if at < 0 || config.ArrivalOrder || config.LiveInput {
		return
	}
	u := t.unreadRows[at]
	bounds := t.bounds[p.queue.TopicPartition]
	u.end = maxOffset
	if committed.Offset >= 0 && offsetmeta.IsValid(committed.Metadata) {
		u.end = moldau.Offset(decodeOffset(committed).entries.get(firstEndEntry))
	}
	u.p = p
	u.next = cluster.At(p.queue.TopicPartition, bounds.LogStart)
	p.unread = u
	hadRecords, isKnown := t.worker.instance.hadRecords[p.queue.Topic]
	if u.needsRow && isKnown && !hadRecords && t.ID.Partition == 0 {
		u.logWait()
	}
}

// IsActive reports whether the table has yet to read rows that it had at the first lookup.
func (u *UnreadRows) IsActive() bool { return u.p != nil && u.p.position < u.end }

// CheckMiss stops the task, and returns the reason, if a key has an unread first row. The operator node
// has found nothing for it at the given time. The key has the form of a KeyFunc.
func (u *UnreadRows) CheckMiss(node string, key []byte, at moldau.Timestamp) error {
	if u.hasTooManyKeys {
		return u.stop("%s: the table may have been loaded after its stream: a record of %s finds no row, and too "+
			"many keys of %v are processed after it to look for its own",
			node, formatTime(at), u.p.queue.TopicPartition)
	}
	if u.hasWaited {
		return u.stop("%s: the table seems to have been loaded after its stream: a record of %s finds no row, and "+
			"has been waiting for the first ones of topic %s", node, formatTime(at), u.p.queue.Topic)
	}
	if len(u.rows) == 0 {
		return nil
	}
	row, ok := u.rows[maphash.Bytes(u.seed, key)]
	// The position of a split partition is that of its slowest lane, and the others have been read up to at.
	isUnread := row.offset >= u.p.position && (u.p.split == nil || row.time > at)
	if !ok || row.isDeleted || !isUnread {
		return nil
	}
	return u.stop("%s: the table seems to have been loaded after its stream: a record of %s finds no row, because "+
		"the first one for its key, at offset %d of %v, is processed after it",
		node, formatTime(at), row.offset, u.p.queue.TopicPartition)
}

// stop stops the task, and returns an error with the cause and the choice.
func (u *UnreadRows) stop(format string, args ...any) error {
	err := public(fmt.Errorf("%s. Give the table the option streams.LoadFirst() to join with the latest rows, and "+
		"start again once it is loaded. Or give it streams.LoadByTime() to let each record find only the rows of "+
		"its own time. No such result has been committed", fmt.Sprintf(format, args...)))
	u.task.Stop(err)
	return err
}

// awaitedScan returns an input whose keys must be scanned before head is processed, or nil.
func (t *Task) awaitedScan(head *Input) *Input {
	for _, u := range t.unreadRows {
		if !u.IsActive() || u.next.Offset >= u.end || !slices.Contains(u.lookups, head.source.Flow) {
			continue
		}
		if u.keyOf == nil {
			u.keyOf = u.newKeyOf(u.p.queue.Topic)
			u.seed = maphash.MakeSeed()
			u.rows = make(map[uint64]firstRow)
			t.worker.progressed = true
		}
		return u.p.lanes[0]
	}
	return nil
}

// advance takes one step of the check, at the start of a round.
func (u *UnreadRows) advance() error {
	if !u.IsActive() {
		u.rows = nil
		return nil
	}
	if u.keyOf == nil {
		return nil
	}
	if u.end == maxOffset {
		return u.findEnd()
	}
	if u.next.Offset >= u.end {
		return nil
	}
	err := u.scan()
	if cluster.IsRetriable(err) { // the task waits, so the next poll wakes the worker
		return nil
	}
	return err
}

// findEnd sets the end, if it is known by now.
func (u *UnreadRows) findEnd() error {
	latest := u.task.worker.instance.poller.latest.Load()
	id := u.p.queue.TopicPartition
	if latest == nil || !latest.partitions[id].hasEnd() {
		return nil
	}
	end := max(latest.partitions[id].LastStable, u.p.queue.lastStableOffset())
	hasRecords := end > 0
	for p := range latest.partitionsOf([]*Flow{u.p.source.Flow}) {
		hasRecords = hasRecords || latest.partitions[p].LastStable > 0
	}
	needsOtherEnds := u.p.source.Internal || !hasRecords
	if needsOtherEnds && !latest.hasAllEnds() {
		return nil
	}
	if u.p.source.Internal {
		if u.upstream == nil {
			u.upstream = newCutTracker(latest, 0 /* sequence */)
		}
		u.upstream.evaluate(latest, 0 /* maxTaskIdle */)
		var isKnown bool
		end, isKnown = u.upstream.repartitionEnds[id]
		if !isKnown {
			return nil
		}
	}
	switch isEmpty := !hasRecords && end == 0; {
	case isEmpty && slices.ContainsFunc(u.lookups, u.task.worker.instance.hadBacklog):
		return u.stop("the table of topic %s may be loaded after its stream: it is still empty at the first lookup",
			id.Topic)
	case isEmpty && u.needsRow:
		if !u.hasWaited {
			u.logWait()
		}
		u.hasWaited = true
		u.upstream = nil // the next attempt needs a later end
		return nil
	}
	u.end = end
	u.task.commitNeeded = true // a later lookup must not count as the first
	u.task.worker.progressed = true
	return nil
}

func (u *UnreadRows) logWait() {
	u.task.worker.instance.log("the records of a join wait until its table has a row",
		fmt.Errorf("topic %s is empty. To drop the records instead, give the table the option streams.LoadByTime()",
			u.p.queue.Topic), "task", u.task.ID)
}

// noteBacklog sets i.hadRecords if the application has consumed nothing yet. A broker that does not respond
// must not hold up the tasks on the others, so every topic then counts as having records.
func (i *Instance) noteBacklog(ctx context.Context, offsets []cluster.Offset) {
	var topics []string
	hasTable := false
	for _, sub := range i.plan.Subs {
		for _, source := range sub.Sources {
			hasTable = hasTable || source.FeedsStoredTable
			if !source.Internal && source.Pattern == nil {
				topics = append(topics, source.Topic)
			}
		}
	}
	if !hasTable || slices.ContainsFunc(offsets, func(o cluster.Offset) bool { return o.Offset > 0 }) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, optionalRequestTimeout)
	defer cancel()
	bounds, err := i.boundsOfTopics(ctx, slices.Compact(slices.Sorted(slices.Values(topics))))
	i.hadRecords = make(map[string]bool)
	for _, topic := range topics {
		i.hadRecords[topic] = err != nil
	}
	for _, b := range bounds {
		i.hadRecords[b.Topic] = i.hadRecords[b.Topic] || b.HighWatermark > b.LogStart
	}
}

// hadBacklog reports whether an input of a source had records at the start of a first run.
func (i *Instance) hadBacklog(source *Flow) bool {
	seen := []*Flow{source}
	for n := 0; n < len(seen); n++ {
		if seen[n].Sink == nil && i.hadRecords[seen[n].Topic] {
			return true
		}
		for _, feeder := range seen[n].Feeders {
			if !slices.Contains(seen, feeder) {
				seen = append(seen, feeder)
			}
		}
	}
	return false
}

// scan notes the keys of one fetch.
func (u *UnreadRows) scan() error {
	w := u.task.worker
	ctx, cancel := context.WithTimeout(w.ctx, optionalRequestTimeout)
	defer cancel()
	fetched, err := w.instance.cluster.Fetch(ctx, []cluster.Position{u.next}, 0 /* wait */)
	if err != nil || len(fetched) == 0 {
		return err
	}
	f := &fetched[0]
	if f.Code == errcode.OffsetOutOfRange {
		if u.next.Offset < u.p.position { // the start of the log was deleted
			u.next.Offset = u.p.position
		} else {
			u.next.Offset = u.end // the task's own fetch deals with the loss
		}
		return nil
	}
	if err := cluster.ErrorFor(f.Code, "read %v", f.TopicPartition); err != nil {
		return err
	}
	batches, next, err := f.CommittedBatches(u.next)
	if err != nil {
		return err
	}
	for _, b := range batches {
		if err := u.addBatch(b); err != nil {
			return err
		}
	}
	w.progressed = w.progressed || next.Offset > u.next.Offset
	u.next.Offset = next.Offset
	if u.hasTooManyKeys {
		u.next.Offset = u.end
	}
	return nil
}

// addBatch returns only the errors that may pass. The task reports a bad record when it gets there.
func (u *UnreadRows) addBatch(b record.Batch) error {
	limit := u.maxKeys()
	for r, err := range b.Records(u.p.codecs) {
		if err != nil || r.Offset >= u.end || u.hasTooManyKeys {
			return nil
		}
		if r.Key == nil {
			continue
		}
		err := Try(func() error { return u.add(&r) })
		if isTemporary(err) {
			return err
		}
		if len(u.rows) > limit { // the rows that were read only excuse a miss, for example after a deletion
			maps.DeleteFunc(u.rows, func(_ uint64, row firstRow) bool { return row.offset < u.p.position })
			u.hasTooManyKeys = len(u.rows) > limit/2
		}
	}
	return nil
}

func (u *UnreadRows) add(r *record.Record) error {
	key, err := u.keyOf(r)
	if err != nil {
		return err
	}
	hash := maphash.Bytes(u.seed, key)
	row, isKnown := u.rows[hash]
	if !isKnown && r.Value == nil {
		return nil
	}
	if !isKnown {
		row = firstRow{offset: r.Offset, time: r.Timestamp}
	}
	row.isDeleted = r.Value == nil
	u.rows[hash] = row
	return nil
}

// maxKeys returns the limit for rows, with which all partitions of the table take about Config.CacheBytes.
func (u *UnreadRows) maxKeys() int {
	const bytesPerKey, minKeys = 64, 1024
	i := u.task.worker.instance
	partitions, _ := i.cachedPartitionCount(u.p.queue.Topic)
	return max(minKeys, int(i.config.CacheBytes/bytesPerKey/int64(max(1, partitions))))
}
