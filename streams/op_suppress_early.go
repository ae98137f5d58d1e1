package streams

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau"
)

// EmitEarly makes SuppressUntilWindowCloses also emit a window's result so far at each multiple of
// interval, counted from 1970, at which the row has changed. What has changed after the last such
// time is emitted when the window closes, so the last result of a row is always the final one.
//
// The interval is in event time. For tumbling and hopping windows over ordered input, an early
// result has exactly the records before its multiple, live and in a replay. A record that is out of
// order counts in a later result. For that, all upstream tables emit each update, as with EmitEach.
//
// A later version of the topology may add or remove EmitEarly or change the interval. That also applies
// to the rows that are buffered, from the next multiple after the highest timestamp so far.
func EmitEarly(interval time.Duration) SuppressWindowsOption {
	return optionFunc(func(o *options) { o.earlyInterval = Some(interval) })
}

// earlyResults says when a suppression emits windows that are still open. The zero value means
// never.
type earlyResults struct {
	interval moldau.Timestamp
	grace    moldau.Timestamp // from the end of a window until it closes
}

// dueTime returns when to emit a row that changed at time ts, in a window with the given end. That
// is the next multiple of the interval, or the close of the window if that comes first. e must not
// be the zero value. Build rejects an interval below 1 ms.
func (e earlyResults) dueTime(ts, end moldau.Timestamp) moldau.Timestamp {
	return min(ts-floorMod(ts, e.interval)+e.interval, end+e.grace)
}

// adoptInterval gives the buffered changes new buffer times if EmitEarly was added, removed or given
// another interval. Their previous expiry keys become stale, and emitExpired ignores those.
func (s *suppressBuffer[K, V]) adoptInterval() error {
	hasChanged, wasEverOn := s.task.ReplaceSetting(s.cache.store.Spec().Name, s.early.interval)
	s.hasEarlyRows = wasEverOn
	if !hasChanged || s.windowEnd == nil {
		return nil
	}
	return s.cache.store.Each(nil /* low */, nil /* high */, func(key, value []byte, _ moldau.Timestamp) (bool, error) {
		return true, s.reschedule(bytes.Clone(key), value) // the decoded key may refer to these bytes
	})
}

// reschedule gives a stored change the buffer time for the current interval. It loads the change into
// the cache only if that time differs.
func (s *suppressBuffer[K, V]) reschedule(rawKey, value []byte) error {
	key, keyErr := s.cache.keys.Decode(rawKey)
	buffered, valueErr := s.cache.values.Decode(value)
	if err := errors.Join(keyErr, valueErr); err != nil {
		return s.cache.store.DecodeError(fmt.Errorf("key %.100q: %w", rawKey, err))
	}
	// The result must not be due before any of its updates, but only the time of the last one is
	// stored. The others were before the buffer time, which thus stays if the interval is the same.
	highest := max(buffered.time, min(s.streamTime.High(), buffered.bufferTime-1))
	bufferTime := s.bufferTimeOf(key, highest)
	if bufferTime == buffered.bufferTime {
		return nil
	}
	row, err := s.cache.lookupBytes(rawKey)
	if err != nil {
		return err
	}
	s.cache.markDirty(row)
	row.value.bufferTime = bufferTime
	row.time = row.value.time
	s.expiry.add(expiryPrefix(bufferTime) + row.rawKey)
	return nil
}
