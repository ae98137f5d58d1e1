package store

import (
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/moldau/moldau/internal/kit/humanize"
)

// Format says how the records of a changelog are to be read. An empty field is unknown, and is
// compatible with everything.
type Format struct {
	Layout       string // the kind of content, such as windows of some size
	Keys, Values string // encodings
	Zone         string // the offsets of the windows' time zone, if its name in Layout does not identify it
	// Fields has the paths of the JSON fields, such as [value Lines Cents], each after that of its parent.
	Fields [][]string
	// CheckRow, if set, returns an error if the store's serdes would misread a stored row.
	CheckRow func(s *Store, key, value []byte) error
	// CheckFields is set with CheckRow. It compares the fields of a stored value with those of its type,
	// including those that Fields lacks. It only warns if the names in Fields have been compared.
	CheckFields func(s *Store, value []byte, hasComparedNames bool) error
}

// unknownFormat is the hash of an empty field.
const unknownFormat = "0000"

// hashes returns four hexadecimal digits each for the layout, the keys, the values and, if there is
// one, the zone.
func (f Format) hashes() (hashes string) {
	parts := []string{f.Layout, f.Keys, f.Values}
	if f.Zone != "" {
		parts = append(parts, f.Zone)
	}
	for _, part := range parts {
		hashes += fmt.Sprintf("%04x", uint16(crc32.ChecksumIEEE([]byte(part)))) // the CRC of "" is 0
	}
	return hashes
}

// compare returns an error if f differs from the format with the given hashes.
func (f Format) compare(before string) error {
	const digits = len(unknownFormat) // of each hash
	changes := []string{
		"it now holds " + f.Layout,
		"its keys are now encoded as " + f.Keys,
		"its values are now encoded as " + f.Values,
		"its time zone now has " + f.Zone,
	}
	now := f.hashes()
	common := min(len(before), len(now)) / digits // the zone is compared only if both have one
	for i, what := range changes[:common] {
		stored := before[digits*i:][:digits]
		current := now[digits*i:][:digits]
		if stored != current && stored != unknownFormat && current != unknownFormat {
			return errors.New(what)
		}
	}
	return nil
}

// ErrIncompatible is wrapped by the results of IncompatibleError.
var ErrIncompatible = errors.New("written by an incompatible version of the topology")

// IncompatibleError adds the remedy to an error about the format of the stored data.
func (s *Spec) IncompatibleError(changelog string, cause error) error {
	return fmt.Errorf("store %s was %w: %w; if the change is intended, %s",
		s.Name, ErrIncompatible, cause, s.ChangeRemedy(changelog))
}

// ReloadTableRemedy is the advice for a new or changed store with Spec.NeedsTableRows.
const ReloadTableRemedy = "use a new application ID, which loads the table again " +
	`(see the guide "Change a deployed topology")`

// ChangeRemedy is the advice for a change that does not fit the store's rows. It is never a reset, which
// also deletes the other stores, whose input may have expired.
func (s *Spec) ChangeRemedy(changelog string) string {
	if s.NeedsTableRows {
		return ReloadTableRemedy
	}
	remedy := "give the store a new name with streams.Materialized, so that it alone starts empty"
	if !s.Changelog {
		return remedy
	}
	remedy += fmt.Sprintf(", and later run `moldau topic delete %s`", humanize.ShellWord(changelog))
	if hasWindows := s.TimeSuffixLen > 0 || s.SegmentInterval > 0; hasWindows {
		return remedy
	}
	return remedy + `. To keep totals, follow the guide "Carry state into a new application" instead`
}

// engineLayout returns a hash of the settings that determine the store's keys and values in the
// engine, the local key-value database. If they change, the store is rebuilt. For example, the
// grace period of sessions determines their SegmentInterval.
func (s *Spec) engineLayout() uint32 {
	interval := int64(s.SegmentInterval)
	settings := fmt.Append(nil, s.Timestamped, s.TimeSuffixLen, interval, s.hasExpiryIndex(), s.Format.Layout)
	return crc32.ChecksumIEEE(settings)
}
