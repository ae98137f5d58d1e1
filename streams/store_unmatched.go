package streams

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// unmatchedStore holds the records of a left or outer join that have no match yet. An entry's key
// is a timestamp, a side and a record key, and its value lists the values of those records (section
// 1.9 of docs/internals/streams-contract.md).
type unmatchedStore struct {
	entryCache[string, [][]byte]
	expiry     expiryIndex // the entries, ordered by the end of their join window
	lookAhead  joinLookAhead
	emitBySide [2]func(key, value []byte, at moldau.Timestamp) // emits an unmatched record of that side
}

// joinLookAhead holds, per side, how far the join window extends past a record's timestamp.
type joinLookAhead [2]moldau.Timestamp

// appendExpiryKey appends the key of an entry in the expiry index: the end of its join window, then
// its key.
func (a joinLookAhead) appendExpiryKey(dst, key, _ []byte) []byte {
	if len(key) < unmatchedPrefixSize || key[sideIndex] > leftSide { // the right side is 0, the left 1
		return dst // malformed entry
	}
	// expiryPrefix encodes this time so that byte order is time order.
	at := moldau.Timestamp(binary.BigEndian.Uint64(key)) + a[key[sideIndex]]
	return append(append(dst, expiryPrefix(at)...), key...)
}

// In an entry's key, the timestamp and the side precede the record key.
const (
	sideIndex           = timestampBytes
	unmatchedPrefixSize = sideIndex + 1
)

func newUnmatchedStore(store *taskrunner.Store, lookAhead joinLookAhead) *unmatchedStore {
	return &unmatchedStore{
		entryCache: newEntryCache(store, serde.String, valueListSerde{}, false /* trackOldValues */),
		expiry:     openExpiryIndex(store, "" /* from */),
		lookAhead:  lookAhead,
	}
}

// unmatchedEntryTime returns the event time of an entry. The highest one restores the operator's
// event time if the offset metadata, in which that is committed, has expired or was erased.
func unmatchedEntryTime(key, _ []byte, _ moldau.Timestamp) moldau.Timestamp {
	if len(key) < unmatchedPrefixSize {
		return moldau.NoTimestamp // malformed entry
	}
	return moldau.Timestamp(binary.BigEndian.Uint64(key))
}

func unmatchedKey(side byte, ts moldau.Timestamp, key string) string {
	return string(append(append(binary.BigEndian.AppendUint64(nil, uint64(ts)), side), key...))
}

func (u *unmatchedStore) add(side byte, ts moldau.Timestamp, key string, value []byte) error {
	row, err := u.find(unmatchedKey(side, ts, key))
	if err != nil {
		return err
	}
	if !row.present {
		u.expiry.add(string(u.lookAhead.appendExpiryKey(nil, []byte(row.rawKey), nil)))
	}
	u.markDirty(row)
	row.present = true
	row.time = ts
	row.value = append(row.value, slices.Concat([]byte{side}, value))
	return nil
}

// markMatched removes all records with the given side, timestamp and key.
func (u *unmatchedStore) markMatched(side byte, ts moldau.Timestamp, key string, deletedAt moldau.Timestamp) error {
	storeKey := unmatchedKey(side, ts, key)
	// A complete cache has all entries of the store, so there is nothing to remove.
	if _, cached := u.slotOf([]byte(storeKey)); u.complete && !cached {
		return nil
	}
	row, err := u.find(storeKey)
	if err == nil && row.present {
		u.remove(row, deletedAt)
	}
	return err
}

func (u *unmatchedStore) remove(row *cacheEntry[string, [][]byte], now moldau.Timestamp) {
	u.markDirty(row)
	row.present = false
	row.value = nil
	row.time = now
}

// emitExpired emits and removes the records whose join window ended before closeTime, ordered by
// window end, timestamp, side and key.
func (u *unmatchedStore) emitExpired(closeTime moldau.Timestamp) error {
	for limit := expiryPrefix(closeTime); ; {
		expiryKey, ok, err := u.expiry.popBefore(limit)
		if err != nil {
			return err
		}
		if !ok {
			return nil
		}
		row, err := u.lookupBytes([]byte(expiryKey[expiryTimeBytes:]))
		if err != nil {
			return err
		}
		if !row.present {
			continue
		}
		key, values := row.rawKey, row.value
		u.remove(row, closeTime)
		ts := moldau.Timestamp(binary.BigEndian.Uint64([]byte(key)))
		for _, v := range values {
			u.emitBySide[key[sideIndex]]([]byte(key[unmatchedPrefixSize:]), v[1:], ts) // v[0] repeats the side
		}
	}
}

// Save and Committed are the last two steps of a commit.
func (u *unmatchedStore) Save() error {
	u.expiry.Save()
	return u.entryCache.Save()
}

func (u *unmatchedStore) Committed() {
	u.entryCache.Committed()
	u.expiry.Committed()
}

// CachedBytes implements taskrunner.StoreCache.
func (u *unmatchedStore) CachedBytes() int { return u.size + u.expiry.size }

// valueListSerde encodes a list of values in the format of Kafka's ListSerializer.
type valueListSerde struct{}

func (valueListSerde) Append(dst []byte, values [][]byte) ([]byte, error) {
	return appendValues(dst, values), nil
}

func (valueListSerde) Decode(b []byte) ([][]byte, error) { return parseValues(b) }

// variableSize is the leading flag with which ListSerializer marks length-prefixed elements.
const variableSize = 1

func appendValues(dst []byte, values [][]byte) []byte {
	dst = binary.BigEndian.AppendUint32(append(dst, variableSize), uint32(len(values)))
	for _, v := range values {
		dst = append(binary.BigEndian.AppendUint32(dst, uint32(len(v))), v...)
	}
	return dst
}

func parseValues(b []byte) (values [][]byte, err error) {
	errInvalid := fmt.Errorf("invalid value list of %d bytes", len(b))
	const headerBytes = 1 + 4 // the flag and the count; each value then has a 4-byte length
	if len(b) < headerBytes || b[0] != variableSize {
		return nil, errInvalid
	}
	n := binary.BigEndian.Uint32(b[1:])
	for b = b[headerBytes:]; n > 0; n-- {
		if len(b) < 4 {
			return nil, errInvalid
		}
		size := binary.BigEndian.Uint32(b)
		// Each value starts with a byte of its own, such as the side, so none is empty.
		if size == 0 || uint64(size) > uint64(len(b)-4) {
			return nil, errInvalid
		}
		values = append(values, slices.Clone(b[4:4+size]))
		b = b[4+size:]
	}
	return values, nil
}
