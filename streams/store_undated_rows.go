package streams

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moldau/moldau"
)

// A row is undated if its timestamp is negative, because it was written before there was any event
// time, as by a processor's Init. It does not expire until it gets the timestamp of the next input
// record. The watermark would not do, because where that first lands depends on timing.

// findUndatedRows tracks the committed rows that may be undated. The index has them at time 0.
func (e *rowExpiry[K, V]) findUndatedRows() error {
	return e.cache.store.ScanExpiryIndex(nil /* from */, func(key []byte) bool {
		if len(key) < expiryTimeBytes || expiryTime(string(key)) > 0 {
			return false
		}
		e.trackUndated(string(key[expiryTimeBytes:]))
		return true
	})
}

func (e *rowExpiry[K, V]) trackUndated(rawKey string) {
	if e.undated == nil {
		e.undated = make(map[string]bool)
		e.task.BeforeNextRecord(e.deletions.operator, e.clock, e.dateRows)
	}
	e.undated[rawKey] = true
}

// dateRows starts the life of the undated rows at ts.
func (e *rowExpiry[K, V]) dateRows(ts moldau.Timestamp) error {
	rawKeys := slices.Sorted(maps.Keys(e.undated))
	e.undated = nil
	var errs []error
	for _, rawKey := range rawKeys {
		entry, err := e.cache.lookupBytes([]byte(rawKey))
		if err != nil { // Config.OnFailure may skip it, so the other rows must still be dated
			errs = append(errs, err)
			continue
		}
		if entry.present && entry.time < 0 {
			e.cache.markDirty(entry)
			entry.time = ts
			e.schedule(rawKey, ts)
		}
	}
	return cmp.Or(errs...)
}
