package store

import (
	"errors"
	"fmt"
	"hash/crc32"
)

// Format says how the records of a changelog are to be read. An empty field is unknown, and is
// compatible with everything.
type Format struct {
	Layout       string // the kind of content, such as windows of some size
	Keys, Values string // encodings
	// CheckRow, if set, returns an error if the store's serdes would misread a stored row.
	CheckRow func(s *Store, key, value []byte) error
}

// unknownFormat is the hash of an empty field.
const unknownFormat = "0000"

// hashes returns four hexadecimal digits each for the layout, the keys and the values.
func (f Format) hashes() (hashes string) {
	for _, part := range []string{f.Layout, f.Keys, f.Values} {
		hashes += fmt.Sprintf("%04x", uint16(crc32.ChecksumIEEE([]byte(part)))) // the CRC of "" is 0
	}
	return hashes
}

// compare returns an error if f differs from the format with the given hashes.
func (f Format) compare(before string) error {
	now := f.hashes()
	if len(before) != len(now) {
		// Another release of this library has hashed other fields. That format is unknown, and so
		// counts as compatible.
		return nil
	}
	for i, what := range []string{
		"it now holds " + f.Layout, "its keys are now encoded as " + f.Keys,
		"its values are now encoded as " + f.Values,
	} {
		const digits = len(unknownFormat) // of each hash
		stored := before[digits*i:][:digits]
		current := now[digits*i:][:digits]
		if stored != current && stored != unknownFormat && current != unknownFormat {
			return errors.New(what)
		}
	}
	return nil
}

// IncompatibleError adds the remedy to an error about the format of the stored data.
func (s *Store) IncompatibleError(cause error) error {
	return fmt.Errorf("store %s was written by an incompatible version of the topology: %w; "+
		"undo the change, rename the store "+
		"to start it empty, or run `moldau streams reset %s`", s.spec.Name, cause, s.manager.config.Application)
}

// engineLayout returns a hash of the settings that determine the store's keys and values in the
// engine, the local key-value database. If they change, the store is rebuilt. For example, the
// grace period of sessions determines their SegmentInterval.
func (s *Spec) engineLayout() uint32 {
	interval := int64(s.SegmentInterval)
	settings := fmt.Append(nil, s.Timestamped, s.TimeSuffixLen, interval, s.hasExpiryIndex(), s.Format.Layout)
	return crc32.ChecksumIEEE(settings)
}
