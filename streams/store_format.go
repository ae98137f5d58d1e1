package streams

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// A store outlives the version of the topology that wrote it. Two checks keep a later version from
// misreading it. The runtime commits the store's format with the offsets and compares it when a task
// starts. The serdes are also tried on the store's first row, which covers formats that have no name.

// A layout names the kind of content of a store. The hashes of these texts are committed, so they
// must not change.
const (
	keyValueLayoutName = "key-value pairs"
	windowLayoutName   = "the windows of a processor"
	timersLayoutName   = "timers"
	sessionLayoutName  = "sessions"
	idsLayoutName      = "the IDs of a deduplication"
	rankingLayoutName  = "the ranking of a top-N"
	joinLayoutName     = "the records of a stream-stream join"
)

// layoutName returns the layout of the store of an aggregation. Rows are only meaningful for the
// window bounds that they were computed with, whereas the grace period may change.
func (w Windows) layoutName() string {
	switch {
	case w.unlimited:
		return fmt.Sprintf("an unlimited window from %d ms", w.from)
	case w.isSliding():
		return fmt.Sprintf("sliding windows of %d ms", w.size)
	}
	name := fmt.Sprintf("windows of %d ms every %d ms", w.size, w.advance)
	if w.months > 0 {
		name = fmt.Sprintf("windows of %d months from month %d", w.months, w.firstMonth+1) // January is 0
	}
	if w.offset != 0 {
		name += fmt.Sprintf(" with an offset of %d ms", w.offset)
	}
	if w.zone != nil {
		name += " in zone " + w.zone.String()
	}
	return name
}

// zoneOffsets describes a time zone whose name does not identify it: the machine's local zone, or a
// fixed one, which can have any name. It returns "" for other zones. The hash of the text is
// committed. Its dates are long past, so that an update of the time zone database does not change it.
func (w Windows) zoneOffsets() string {
	if w.zone == nil {
		return ""
	}
	january := time.Date(2015, time.January, 1, 0, 0, 0, 0, time.UTC)
	july := january.AddDate(0, 6, 0)
	start, end := january.In(w.zone).ZoneBounds()
	isFixed := start.IsZero() && end.IsZero()
	if !isFixed && w.zone.String() != "Local" {
		return ""
	}
	return fmt.Sprintf("the UTC offsets %d ms in January and %d ms in July 2015",
		utcOffset(w.zone, timestamp(january)), utcOffset(w.zone, timestamp(july)))
}

// setStoreFormat records the layout and the serdes of s, and returns s. keys encodes a store key
// without its window. Build reports declErr, which is set if a serde is certain to lose data of its
// type.
func setStoreFormat[K, V any](s *storeSpec, layout string, keys serde.Serde[K], values serde.Serde[V]) *storeSpec {
	s.format = taskrunner.StoreFormat{Layout: layout, Keys: encodingOf(keys), Values: encodingOf(values)}
	if err := errors.Join(checkSerdeType(keys, true /* key */), checkSerdeType(values, false /* key */)); err != nil {
		s.declErr = err.Error()
	}
	s.format.CheckRow = func(store *taskrunner.Store, key, value []byte) error {
		// A key without room for the suffix panics here. The runtime recovers, and reports the
		// store as incompatible.
		if err := checkStoredKey(store, keys, key[:len(key)-s.timeSuffixSize]); err != nil {
			return err
		}
		return checkStoredFields(store, values, value)
	}
	return s
}

// encodingOf returns the encoding of a built-in serde, and "" for other serdes.
func encodingOf(s any) string {
	switch s {
	case serde.Int16:
		return "int16"
	case serde.Int32:
		return "int32"
	case serde.Int64, serde.Int:
		return "int64"
	case serde.SortedInt32:
		return "sorted int32"
	case serde.SortedInt64:
		return "sorted int64"
	case serde.Float32:
		return "float32"
	case serde.Float64:
		return "float64"
	case serde.Bool:
		return "bool"
	}
	// Only the JSON serde implements typeChecker.
	if _, isJSON := s.(typeChecker); isJSON || s == serde.String { // a string may hold JSON
		return "text"
	}
	return ""
}

// checkStoredKey returns an error unless keys reproduces a stored key. Lookups compare bytes, so they
// would miss the existing rows.
func checkStoredKey[K any](store *taskrunner.Store, keys serde.Serde[K], stored []byte) error {
	bound := bindForStoreKeys(store, keys)
	key, err := bound.Decode(stored)
	// A user's serde may be unable to decode at all, for example if it hashes the keys.
	if err != nil && encodingOf(keys) == "" && !errors.Is(err, serde.ErrTemporary) {
		store.Warn("the key serde of changelog "+store.ChangelogTopic()+" cannot decode a stored key; "+
			"if it has changed, the existing rows are not found", err)
		return nil
	}
	var encoded []byte
	if err == nil {
		encoded, err = bound.Append(nil, key)
	}
	if err != nil {
		return fmt.Errorf("stored key %.100q: %w", stored, err)
	}
	if !bytes.Equal(encoded, stored) {
		return fmt.Errorf("stored key %.100q is now encoded as %.100q", stored, encoded)
	}
	return nil
}

// checkStoredFields looks for fields of a stored JSON object that V does not have, which decoding
// ignores. Removing a field is legitimate and only logged. Losing all of them is an error.
func checkStoredFields[V any](store *taskrunner.Store, values serde.Serde[V], stored []byte) error {
	if _, isJSON := values.(typeChecker); !isJSON {
		return nil
	}
	v, err := values.Decode(stored)
	if err != nil {
		return fmt.Errorf("stored value %.100q: %w", stored, err)
	}
	encoded, err := values.Append(nil, v)
	if err != nil {
		return err
	}
	before := jsonFields(stored, "" /* prefix */)
	after := jsonFields(encoded, "" /* prefix */)
	var lost []string
	anyKept := false
	for _, path := range slices.Sorted(maps.Keys(before)) {
		if _, kept := after[path]; kept {
			anyKept = true
		} else if before[path] { // a zero value may just have been omitted
			lost = append(lost, path)
		}
	}
	if len(lost) == 0 {
		return nil
	}
	cause := fmt.Errorf("type %T lacks the stored fields %.200s", v, strings.Join(lost, ", "))
	if !anyKept {
		return cause
	}
	store.Warn("fields of the values in changelog "+store.ChangelogTopic()+" are discarded; if a field was "+
		"renamed, give it its old name in a json tag", cause)
	return nil
}

// jsonFields maps the lowercase path of each field in a JSON object to whether its value is non-zero.
func jsonFields(object []byte, prefix string) map[string]bool {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal(object, &fields) // other values have no fields
	paths := make(map[string]bool)
	for name, value := range fields {
		path := prefix + strings.ToLower(name)
		if value[0] == '{' {
			maps.Copy(paths, jsonFields(value, path+"."))
		} else {
			paths[path] = !slices.Contains([]string{"0", "0.0", `""`, "null", "false", "[]"}, string(value))
		}
	}
	return paths
}
