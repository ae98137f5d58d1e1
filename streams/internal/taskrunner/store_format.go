package taskrunner

import (
	"errors"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/moldau/moldau"
)

// A task commits an entry for each of its changelogs in the offset metadata. The entry has the
// store's format and the offset at which the changelog ends. The next owner of the task therefore
// knows what state the offsets assume, even if it has no local copy. Resetting the offsets removes
// the entries.

// StoreFormat says how the records of a changelog are to be read. An empty field is unknown, and is
// compatible with everything.
type StoreFormat struct {
	Layout       string // the kind of content, such as windows of some size
	Keys, Values string // encodings
	// CheckRow, if set, returns an error if the store's serdes would misread a stored row.
	CheckRow func(s *Store, key, value []byte) error
}

// storeEntryPrefix starts the name of a store's metadata entry. Hexadecimal hashes follow: 8 digits
// for the store's name, and 4 each for its layout, keys and values.
const (
	storeEntryPrefix = "="
	unknownFormat    = "0000"
)

func (s *Store) entryPrefix() string {
	return fmt.Sprintf("%s%08x", storeEntryPrefix, crc32.ChecksumIEEE([]byte(s.spec.Name)))
}

func (f StoreFormat) hashes() (hashes string) {
	for _, part := range []string{f.Layout, f.Keys, f.Values} {
		hashes += fmt.Sprintf("%04x", uint16(crc32.ChecksumIEEE([]byte(part)))) // unknownFormat if it is empty
	}
	return hashes
}

// checkCommittedStore returns an error if the changelog of s, which ends at end, is not the one that
// the task's offsets were committed with. It must be called before the local rows are touched.
func (t *Task) checkCommittedStore(s *Store, end moldau.Offset) (err error) {
	prefix := s.entryPrefix()
	for _, o := range t.committed {
		decodeMetadata(o.Metadata, func(name string, value moldau.Timestamp) {
			hashes, ok := strings.CutPrefix(name, prefix)
			switch committedEnd := moldau.Offset(value); {
			case !ok || err != nil || committedEnd == 0:
			case end < committedEnd:
				err = t.lostStateError(s, committedEnd, end)
			default:
				err = s.incompatibleError(s.spec.Format.compare(hashes))
			}
		})
	}
	return err
}

// errLostState means that a changelog ends before the offset that its task has committed.
var errLostState = errors.New("has lost state")

func (t *Task) lostStateError(s *Store, committedEnd, end moldau.Offset) error {
	return fmt.Errorf("task %v %w: it committed changelog %s-%d up to offset %d, but the changelog now ends at %d. "+
		"If its leader is cut off from the other brokers, start again when that is resolved. Otherwise the topic was deleted "+
		"or truncated. Restore it, or start over with `moldau streams reset %s`. To continue "+
		"with what the changelog has left, commit the current offsets again with `moldau group seek %[7]s --file`",
		t.ID, errLostState, s.ChangelogTopic(), t.ID.Partition, committedEnd, end, s.instance.config.Application)
}

// compare returns an error if f differs from the format with the given hashes.
func (f StoreFormat) compare(before string) error {
	now := f.hashes()
	if len(before) != len(now) {
		return nil // another version wrote it
	}
	for i, what := range []string{"it now holds " + f.Layout, "its keys are now encoded as " + f.Keys, "its values are now encoded as " + f.Values} {
		if a, b := before[4*i:][:4], now[4*i:][:4]; a != b && a != unknownFormat && b != unknownFormat {
			return errors.New(what)
		}
	}
	return nil
}

// checkFirstRow applies StoreFormat.CheckRow to the first row of the store, if it has one.
func (s *Store) checkFirstRow() error {
	if s.spec.Format.CheckRow == nil {
		return nil
	}
	return s.Each(nil, nil, func(key, value []byte, _ moldau.Timestamp) (bool, error) {
		return false, s.incompatibleError(Try(func() error { return s.spec.Format.CheckRow(s, key, value) }))
	})
}

// incompatibleError adds the remedy to cause, which may be nil.
func (s *Store) incompatibleError(cause error) error {
	if cause == nil || isTemporary(cause) {
		return cause
	}
	return fmt.Errorf("store %s was written by an incompatible version of the topology: %w; undo the change, rename the store "+
		"to start it empty, or run `moldau streams reset %s`", s.spec.Name, cause, s.instance.config.Application)
}

// addStoreEntries adds the entries of the task's changelogs to its offset metadata, as far as they
// fit. The next commit writes them.
func (t *Task) addStoreEntries() {
	room := t.metadataRoom()
	for _, s := range t.stores {
		if !s.spec.Changelog {
			continue
		}
		name := s.entryPrefix() + s.spec.Format.hashes()
		if room -= entryBytes(name); room < 0 {
			return
		}
		s.committedEnd = t.metadataEntry(name)
		*s.committedEnd = moldau.Timestamp(s.position)
	}
}

// updateStoreEntries sets the end offsets in the entries. The producer must be flushed. It returns an
// error if a changelog was recreated while the task was running.
func (t *Task) updateStoreEntries() error {
	for _, s := range t.stores {
		switch {
		case s.committedEnd == nil || s.changelog.end == 0:
		case s.changelog.end < s.position:
			return t.lostStateError(s, s.position, s.changelog.end)
		default:
			*s.committedEnd = moldau.Timestamp(s.changelog.end)
		}
	}
	return nil
}

// engineLayout returns a hash of the settings that determine the store's keys and values in the
// engine. If they change, as with the grace period of sessions, the store is rebuilt.
func (s *StoreSpec) engineLayout() uint32 {
	return crc32.ChecksumIEEE(fmt.Append(nil, s.Timestamped, s.TimeSuffixLen, int64(s.SegmentInterval), s.AppendExpiryKey != nil, s.Format.Layout))
}
