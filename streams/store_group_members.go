package streams

import (
	"encoding/binary"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// rowKeyHeader is a header of the changes of a GroupedTable that has a groupMembers store. Its
// value is the serialized key of the row that has changed.
var rowKeyHeader = []byte("__row")

// groupMembers holds, in one task, the rows of an expiring table that have been added to an aggregate.
// A lookup subtracts those that have expired by its timestamp and still wait for their tombstone.
//
// Each row has two entries. Their keys start with a kind, the group's length and the group:
//   - byRowKey is followed by the row's key. The entry has only the row's timestamp.
//   - byTimestamp is followed by that timestamp and the row's key. The entry has the row's value.
type groupMembers[K, V any] struct {
	spec   *storeSpec
	cache  *entryCache[string, string]
	groups serde.Serde[K]
	values serde.Serde[V]
	ttl    timeToLive
}

// The kinds of entries in a groupMembers store.
const (
	byRowKey    = 'k'
	byTimestamp = 't'
)

func openGroupMembers[K, V any](
	task *taskrunner.Task, n *node, spec *storeSpec, groups serde.Serde[K], values serde.Serde[V], ttl timeToLive,
) *groupMembers[K, V] {
	cache := openEntryCache(task, spec, serde.String, serde.String, n /* owner */)
	return &groupMembers[K, V]{
		spec:   spec,
		cache:  cache,
		groups: bindForStoreKeys(cache.store, groups),
		values: bindForStoreValues(cache.store, values),
		ttl:    ttl,
	}
}

// prefixes returns what the keys of a group's entries start with, for each kind.
func (m *groupMembers[K, V]) prefixes(group K) (rowKeys, timestamps string, err error) {
	encoded, err := m.groups.Append(nil, group)
	withLength := string(binary.AppendUvarint(nil, uint64(len(encoded)))) + string(encoded)
	return string(byRowKey) + withLength, string(byTimestamp) + withLength, err
}

// apply adds, replaces or removes the row of a change. rowKey is the value of its rowKeyHeader. It
// returns the member that the row has been so far.
func (m *groupMembers[K, V]) apply(rowKey string, r *Record[K, Change[V]]) (removed Opt[groupMember], err error) {
	rowKeys, timestamps, err := m.prefixes(r.Key)
	if err != nil {
		return removed, err
	}
	var value []byte
	row, isMember := r.Value.New.Get()
	if isMember {
		if value, err = m.values.Append(nil, row); err != nil {
			return removed, err
		}
	}
	// currentValue includes the writes since the last commit.
	previous, previousTime, err := m.cache.get(rowKeys+rowKey, currentValue)
	if err != nil {
		return removed, err
	}
	if previous.ok {
		// expiryPrefix encodes a timestamp so that byte order is time order.
		previousKey := timestamps + expiryPrefix(previousTime) + rowKey
		old, err := m.cache.replace(previousKey, None[string](), r.Timestamp)
		if err != nil {
			return removed, err
		}
		if old.ok {
			removed = Some(groupMember{value: old.value, expiry: m.ttl.expiryOf(previousTime)})
		}
	}
	if _, err := m.cache.replace(rowKeys+rowKey, Opt[string]{ok: isMember}, r.Timestamp); err != nil {
		return removed, err
	}
	if isMember {
		_, err = m.cache.replace(timestamps+expiryPrefix(r.Timestamp)+rowKey, Some(string(value)), r.Timestamp)
	}
	return removed, err
}

// nextExpiry returns the first expiry in a group after the start of a range, or the end of the range.
func (m *groupMembers[K, V]) nextExpiry(group K, within timeRange) (moldau.Timestamp, error) {
	_, prefix, err := m.prefixes(group)
	if err != nil {
		return 0, err
	}
	keys := rawRange{
		low:  []byte(prefix + expiryPrefix(within.from-m.ttl.length+1)),
		high: []byte(prefix + expiryPrefix(within.end-m.ttl.length)),
	}
	next := within.end
	m.cache.scanAt(moldau.NoTimestamp, keys, func(_ KeyValue[string, string], ts moldau.Timestamp, scanErr error) bool {
		next = m.ttl.expiryOf(ts)
		err = scanErr
		return false
	})
	return next, err
}

// expiredBetween returns the encoded values of a group's rows whose expiry is in (after, last], the
// oldest first. prefix is that of the group's byTimestamp entries.
func (m *groupMembers[K, V]) expiredBetween(prefix string, after, last moldau.Timestamp) ([]string, error) {
	return valuesBetween(m.cache, prefix, after-m.ttl.length+1, last-m.ttl.length)
}

// valuesBetween returns the values whose keys start with prefix and the expiryPrefix of a time in
// [first, last].
func valuesBetween(
	cache *entryCache[string, string], prefix string, first, last moldau.Timestamp,
) (values []string, err error) {
	keys := rawRange{
		low:  []byte(prefix + expiryPrefix(first)),
		high: []byte(prefix + expiryPrefix(saturate.Add(last, 1))),
	}
	cache.scan(keys, func(entry KeyValue[string, string], scanErr error) bool {
		err = scanErr
		values = append(values, entry.Value)
		return err == nil
	})
	return values, err
}

// groupMember is a row in a groupMembers store.
type groupMember struct {
	value  string // encoded
	expiry moldau.Timestamp
}

// memberChange tells the views of an aggregate why it changes.
type memberChange struct {
	isExpiry bool // the tombstone of an expired row has arrived
	removed  Opt[groupMember]
}

// memberChangeKey is the key under which a task holds the taskMemberChange of a store.
type memberChangeKey struct{ *storeSpec }

// taskMemberChange returns the cause of the last write to s. It is zero unless s aggregates expiring rows.
func taskMemberChange(task *taskrunner.Task, s *storeSpec) *memberChange {
	return taskrunner.Once(task, memberChangeKey{s}, func() *memberChange { return new(memberChange) })
}
