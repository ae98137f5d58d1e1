package streams

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"iter"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// pendingUpdates holds, in one task, the updates of a table that a join must not see yet. The join
// reads the table through a view that hides them. The view has a store of its own. For each key of
// the table, it has a queue of updates in timestamp order. Each update is a row of its own,
// because a hot key can have more of them than fit in one record.
//
// A store key is a number of eight bytes, followed by the table's key. The row with number 0
// (rangeRow) has the range of the numbers in the queue, and a tag that identifies the table. Each
// other row is an update: it has the update's timestamp, and the encoded value that it replaced,
// which is never empty: its first byte says whether the key had a row. See pendingUpdate for the rest.
type pendingUpdates struct {
	task  *taskrunner.Task
	name  string // of the store
	cache *entryCache[string, string]
	tag   []byte
	key   []byte // scratch

	visibleTime  *moldau.Timestamp // the highest timestamp of an update that earlier lookups may see
	visibleByKey *keyTimes         // the same for each key, since the task was opened
}

// visibleTimesKey is the key under which a task holds the visibleByKey of a view.
type visibleTimesKey struct{ *storeSpec }

// updateRange has the numbers of the pending updates of a key.
type updateRange struct{ first, end uint64 }

const (
	rangeRow    = 0
	firstUpdate = 1
	numberBytes = 8
	rangeBytes  = 2 * numberBytes
)

func openPendingUpdates(t *taskrunner.Task, spec *storeSpec, reader *node) *pendingUpdates {
	cache := openEntryCache(t, spec, serde.String, serde.String, reader /* owner */)
	newTimes := func() *keyTimes { return newKeyTimes(moldau.NoTimestamp) }
	return &pendingUpdates{
		task:         t,
		name:         spec.name,
		cache:        cache,
		tag:          tagOfView(spec),
		visibleTime:  t.CommittedTime(spec.name),
		visibleByKey: taskrunner.Once(t, visibleTimesKey{spec}, newTimes),
	}
}

// initVisibleTime notes that a new view shows all updates that its table has had so far.
func (p *pendingUpdates) initVisibleTime(table tableOrder) {
	if *p.visibleTime != moldau.NoTimestamp {
		return
	}
	*p.visibleTime = 0 // the view is not new after a restart, even if all its updates are still pending
	for _, order := range table {
		*p.visibleTime = max(*p.visibleTime, order.restoredUpdate)
	}
}

// tagOfView returns a hash of the name of the store whose updates spec holds.
func tagOfView(spec *storeSpec) []byte {
	return binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE([]byte(spec.viewOf)))
}

// checkPendingUpdates returns an error if the first row of a view's store belongs to another table.
// The store is named after the join, which is reader. It therefore keeps its name if a new version
// of the topology joins another table.
func checkPendingUpdates(spec *storeSpec, reader *node, key, value []byte) error {
	isRange := len(key) >= numberBytes && binary.BigEndian.Uint64(key) == rangeRow
	if !isRange || len(value) < rangeBytes {
		return nil
	}
	tag := value[rangeBytes:]
	// Earlier versions wrote no tag, and always kept the updates of the table that was passed to
	// the join. If that is computed from others, as by MapTable, the views are now of those others.
	isUntaggedViewOfSameTable := len(tag) == 0 && !reader.readsDerivedTable
	if isUntaggedViewOfSameTable || bytes.Equal(tag, tagOfView(spec)) {
		return nil
	}
	return fmt.Errorf("it has pending updates of another table than %s; to keep them, pause the producers "+
		"and let the previous version process all input before you start this one", spec.viewOf)
}

// add appends an update of key. Earlier updates with the same or a higher timestamp are merged into
// it, because a reader that may see them may see this one too.
func (p *pendingUpdates) add(key []byte, at moldau.Timestamp, replaced string) error {
	queue, err := p.loadRange(key)
	if err != nil {
		return err
	}
	for ; queue.end > queue.first; queue.end-- {
		last, err := p.find(key, queue.end-1)
		if err != nil {
			return err
		}
		if !last.present { // after a partial commit of an earlier build
			continue
		}
		if last.time < at {
			break
		}
		if last.time > at { // it becomes visible before its own time
			taskLateReads(p.task).raiseBound(p.visibleTime, last.time)
			p.visibleByKey.raise(key, last.time)
		}
		update := decodePendingUpdate(last.value)
		if update.memberExpiry.ok { // its number identifies its member, so it cannot be merged
			if err := p.lowerTimes(key, queue, at); err != nil {
				return err
			}
			break
		}
		replaced = update.replaced
		p.set(last, "", at)
	}
	return p.push(key, queue, at, pendingUpdate{replaced: replaced})
}

// push appends an update to the queue of key.
func (p *pendingUpdates) push(key []byte, queue updateRange, at moldau.Timestamp, update pendingUpdate) error {
	row, err := p.find(key, queue.end)
	if err != nil {
		return err
	}
	update.step = p.task.StepOfViewUpdate(p.name)
	p.set(row, update.encode(), at)
	queue.end++
	return p.saveRange(key, queue, at)
}

// advance removes the updates of key up to a time. It returns the value that the first remaining one
// replaced, or "" if there is none.
func (p *pendingUpdates) advance(key []byte, to moldau.Timestamp) (replaced string, err error) {
	queue, err := p.loadRange(key)
	if err != nil {
		return "", err
	}
	remaining := queue
	for ; remaining.first < remaining.end; remaining.first++ {
		row, err := p.find(key, remaining.first)
		if err != nil {
			return "", err
		}
		update := decodePendingUpdate(row.value)
		isHidden := row.time > to || p.task.HidesViewUpdate(p.name, update.step)
		// A row is absent only after a partial commit of an earlier build.
		if row.present && isHidden {
			replaced = update.replaced
			break
		}
		if row.present {
			*p.visibleTime = max(*p.visibleTime, row.time)
			p.visibleByKey.raise(key, row.time)
		}
		p.set(row, "", to)
		if expiry, ok := update.memberExpiry.Get(); ok {
			if _, err := p.cache.replace(memberKey(key, expiry, remaining.first), None[string](), to); err != nil {
				return "", err
			}
		}
	}
	if remaining == queue {
		return replaced, nil
	}
	return replaced, p.saveRange(key, remaining, to)
}

// scanReplaced calls advance for the keys in a range. It yields those that still have pending
// updates, each with the value that the first one replaced.
func (p *pendingUpdates) scanReplaced(keys rawRange, to moldau.Timestamp) iter.Seq2[KeyValue[string, string], error] {
	rangeRows := keys.withPrefix(binary.BigEndian.AppendUint64(nil, rangeRow))
	return func(yield func(KeyValue[string, string], error) bool) {
		p.cache.scan(rangeRows, func(row KeyValue[string, string], err error) bool {
			if err != nil {
				return yield(row, err)
			}
			key := row.Key[numberBytes:]
			replaced, err := p.advance([]byte(key), to)
			if replaced == "" && err == nil {
				return true
			}
			return yield(KeyValue[string, string]{key, replaced}, err)
		})
	}
}

// pendingUpdate is the value of an update's row.
type pendingUpdate struct {
	step         int64                 // unless 0, it stays pending while this step's record is in a detour
	memberExpiry Opt[moldau.Timestamp] // of the member that it has removed; see addExpiry
	replaced     string
}

// These start the optional fields of a pendingUpdate. A number follows each.
const (
	stepField = expiringField + 1 + iota
	memberField
)

func (u pendingUpdate) encode() string {
	var fields []byte
	if u.step != 0 {
		fields = append(fields, stepField)
		fields = binary.BigEndian.AppendUint64(fields, uint64(u.step))
	}
	if expiry, ok := u.memberExpiry.Get(); ok {
		fields = append(fields, memberField)
		fields = binary.BigEndian.AppendUint64(fields, uint64(expiry))
	}
	return string(fields) + u.replaced
}

func decodePendingUpdate(encoded string) (u pendingUpdate) {
	step, rest := cutNumberField(encoded, stepField)
	u.step = int64(step.value)
	u.memberExpiry, u.replaced = cutNumberField(rest, memberField)
	return u
}

func cutNumberField(encoded string, field byte) (number Opt[moldau.Timestamp], rest string) {
	const end = 1 + numberBytes
	if len(encoded) <= end || encoded[0] != field {
		return number, encoded
	}
	return Some(moldau.Timestamp(binary.BigEndian.Uint64([]byte(encoded[1:end])))), encoded[end:]
}

func (p *pendingUpdates) loadRange(key []byte) (updateRange, error) {
	row, err := p.find(key, rangeRow)
	if err != nil {
		return updateRange{}, err
	}
	if !row.present {
		return updateRange{first: firstUpdate, end: firstUpdate}, nil
	}
	if len(row.value) < rangeBytes {
		return updateRange{}, p.cache.store.DecodeError(errors.New("invalid range of pending updates"))
	}
	encoded := []byte(row.value)
	return updateRange{binary.BigEndian.Uint64(encoded), binary.BigEndian.Uint64(encoded[numberBytes:])}, nil
}

func (p *pendingUpdates) saveRange(key []byte, queue updateRange, at moldau.Timestamp) error {
	row, err := p.find(key, rangeRow)
	if err != nil {
		return err
	}
	var encoded []byte
	if queue.first < queue.end {
		encoded = binary.BigEndian.AppendUint64(encoded, queue.first)
		encoded = binary.BigEndian.AppendUint64(encoded, queue.end)
		encoded = append(encoded, p.tag...)
	}
	p.set(row, string(encoded), at)
	return nil
}

// find returns a row, which is valid until the next call.
func (p *pendingUpdates) find(key []byte, number uint64) (*cacheEntry[string, string], error) {
	p.key = binary.BigEndian.AppendUint64(p.key[:0], number)
	p.key = append(p.key, key...)
	return p.cache.lookupBytes(p.key)
}

// set writes a row, or deletes it if value is empty.
func (p *pendingUpdates) set(row *cacheEntry[string, string], value string, at moldau.Timestamp) {
	p.cache.markDirty(row)
	row.value = value
	row.present = value != ""
	row.time = at
}
