package deepcopy

import (
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"time"
)

// Locations carries the locations of the times in values of type T past a serde. Most encodings keep
// only the offset of a time, after which AddDate would miss a change to summer time.
//
// The description of a value has an entry for each time that is not in UTC on both sides. Even a location
// that the serde has kept needs one, because the result of decoding can depend on the local time zone.
// An entry is a locationEntry in big-endian order, followed by the name of the location.
//
// A Locations is not safe for concurrent use.
type Locations[T any] struct {
	mayHaveTimes bool
	zones        zoneCache
}

type locationEntry struct {
	Path      timePath
	Kind      zoneKind
	Offsets   zoneOffsets
	NameBytes uint32
}

// NewLocations returns a Locations for one writer or reader.
func NewLocations[T any]() *Locations[T] {
	return &Locations[T]{
		mayHaveTimes: mayHaveTimes(reflect.TypeFor[T](), make(map[reflect.Type]bool)),
		zones:        make(zoneCache),
	}
}

// Describe appends to dst what Restore needs to give decoded the locations of original. FindChange must
// have found no change between the two. It fails if another process could not restore a location.
func (l *Locations[T]) Describe(dst []byte, original, decoded T) (_ []byte, err error) {
	if !l.mayHaveTimes {
		return dst, nil
	}
	originals := make(map[timePath]time.Time)
	walkTimes(new(original), func(path timePath, at time.Time) *time.Time {
		if other, ok := originals[path]; ok && other != at { //nolint:staticcheck // the locations count too
			err = fmt.Errorf("the times %v and %v are under map keys that cannot be told apart", at, other)
		}
		originals[path] = at
		return nil
	})
	walkTimes(new(decoded), func(path timePath, at time.Time) *time.Time {
		want, ok := originals[path]
		areUTC := want.Location() == time.UTC && at.Location() == time.UTC
		switch {
		case err != nil:
		case !ok:
			err = fmt.Errorf("the decoded time %v has no counterpart in the original", at)
		case !areUTC:
			dst, err = l.zones.appendEntry(dst, path, want)
		}
		return nil
	})
	return dst, err
}

// Restore gives the times in decoded the locations in a description. It fails if this process lacks one
// of them or has other offsets for it, or if decoded lacks one of the times.
func (l *Locations[T]) Restore(decoded *T, description []byte) error {
	zones, err := parseDescription(description)
	if err != nil {
		return err
	}
	restored := make(map[timePath]bool)
	walkTimes(decoded, func(path timePath, at time.Time) (replacement *time.Time) {
		z, isDescribed := zones[path]
		if isDescribed && err == nil {
			replacement, err = l.zones.restore(z, at)
			restored[path] = true
		}
		return replacement
	})
	if err == nil && len(restored) < len(zones) {
		return errors.New("a field with a time was renamed or removed after the record was written")
	}
	return err
}

func (c zoneCache) appendEntry(dst []byte, path timePath, at time.Time) ([]byte, error) {
	z, err := c.zoneOf(at)
	if err != nil {
		return dst, err
	}
	entry := locationEntry{Path: path, Kind: z.kind, Offsets: z.offsets, NameBytes: uint32(len(z.name))}
	dst, err = binary.Append(dst, binary.BigEndian, entry)
	return append(dst, z.name...), err
}

func parseDescription(b []byte) (map[timePath]zone, error) {
	zones := make(map[timePath]zone)
	for len(b) > 0 {
		var entry locationEntry
		size, err := binary.Decode(b, binary.BigEndian, &entry)
		if err != nil || int64(entry.NameBytes) > int64(len(b)-size) {
			return nil, errors.New("the description of the time zones is truncated")
		}
		end := size + int(entry.NameBytes)
		zones[entry.Path] = zone{kind: entry.Kind, name: string(b[size:end]), offsets: entry.Offsets}
		b = b[end:]
	}
	return zones, nil
}
