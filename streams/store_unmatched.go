package streams

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// unmatchedStore are the records of a join that no other has matched yet. The store has a row for those of a time, side and key: the values, one after
// another with their sizes. (section 1.9)
type unmatchedStore struct {
	entryCache[string, [][]byte]
	expiry     expiryIndex // when a row's reach is over, and its key
	lookAhead  joinLookAhead
	emitBySide [2]func(key, value []byte, at moldau.Timestamp)
}

// joinLookAhead are how long the records of each side wait.
type joinLookAhead [2]moldau.Timestamp

// appendExpiryKey is that of a row: when its reach is over, and its key.
func (r joinLookAhead) appendExpiryKey(dst, key, _ []byte) []byte {
	if len(key) < unmatchedPrefixSize || key[8] > leftSide {
		return dst // it is no such row
	}
	at := moldau.Timestamp(binary.BigEndian.Uint64(key)) + r[key[8]]
	return append(append(dst, expiryPrefix(at)...), key...)
}

// unmatchedPrefixSize is what stands before the key of the records: time and side.
const unmatchedPrefixSize = 8 + 1

func openUnmatchedStore(store *run.Store, lookAhead joinLookAhead) (*unmatchedStore, error) {
	u := &unmatchedStore{entryCache: newEntryCache(store, serde.String, valueListSerde{}, false), expiry: openExpiryIndex(store, ""), lookAhead: lookAhead}
	return u, u.preload()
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
	row.present, row.time = true, ts
	row.value = append(row.value, slices.Concat([]byte{side}, value))
	return nil
}

// markMatched is told that a record of a time is matched; so are those with the same time and key.
func (u *unmatchedStore) markMatched(side byte, ts moldau.Timestamp, key string, now moldau.Timestamp) error {
	storeKey := unmatchedKey(side, ts, key)
	if _, cached := u.index[storeKey]; u.complete && !cached {
		return nil
	}
	row, err := u.find(storeKey)
	if err == nil && row.present {
		u.remove(row, now)
	}
	return err
}

func (u *unmatchedStore) remove(row *cacheEntry[string, [][]byte], now moldau.Timestamp) {
	u.markDirty(row)
	row.present, row.value, row.time = false, nil, now
}

// emitExpired sends on those whose time is over, in the order in which it ended, and then of time, side and key.
func (u *unmatchedStore) emitExpired(closeTime moldau.Timestamp) error {
	for limit := expiryPrefix(closeTime); ; {
		expiryKey, ok, err := u.expiry.popBefore(limit)
		if err != nil || !ok {
			return err
		}
		row, err := u.lookupBytes([]byte(expiryKey[8:]))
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
			u.emitBySide[key[8]]([]byte(key[unmatchedPrefixSize:]), v[1:], ts)
		}
	}
}

func (u *unmatchedStore) Save() error {
	u.expiry.Save()
	return u.entryCache.Save()
}

func (u *unmatchedStore) Committed() {
	u.entryCache.Committed()
	u.expiry.Committed()
}

// valueListSerde is the serde of the values of a row.
type valueListSerde struct{}

func (valueListSerde) Append(dst []byte, values [][]byte) ([]byte, error) {
	return appendValues(dst, values), nil
}

func (valueListSerde) Decode(b []byte) ([][]byte, error) { return parseValues(b) }

// variableSize is what Kafka's serde of lists has in front of values that differ in size.
const variableSize = 1

func appendValues(dst []byte, values [][]byte) []byte {
	dst = binary.BigEndian.AppendUint32(append(dst, variableSize), uint32(len(values)))
	for _, v := range values {
		dst = append(binary.BigEndian.AppendUint32(dst, uint32(len(v))), v...)
	}
	return dst
}

func parseValues(b []byte) (values [][]byte, err error) {
	errInvalid := fmt.Errorf("%d bytes are no list of values", len(b))
	if len(b) < 5 || b[0] != variableSize {
		return nil, errInvalid
	}
	n := binary.BigEndian.Uint32(b[1:])
	for b = b[5:]; n > 0; n-- {
		if len(b) < 4 || uint64(len(b)-4) < uint64(binary.BigEndian.Uint32(b)) || binary.BigEndian.Uint32(b) == 0 {
			return nil, errInvalid
		}
		size := binary.BigEndian.Uint32(b)
		values = append(values, slices.Clone(b[4:4+size]))
		b = b[4+size:]
	}
	return values, nil
}
