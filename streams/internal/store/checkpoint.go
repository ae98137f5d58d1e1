package store

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// A task commits a checkpoint of each changelog in the metadata of its input offsets. It describes
// the state that those offsets assume: where the changelog starts, which record is its last, and
// the store's format. The next owner compares it with the changelog, and so notices any loss of
// records, whatever the cause. Compaction changes neither the start nor the last record, unless
// that is a tombstone.

// EntryPrefix starts the names of the metadata entries that belong to checkpoints. A store has three:
//   - The first is named by the hash of the store's name and the hashes of its format. Its value is
//     the changelog's end.
//   - The second is named by "~", the hash of the store's name and the hash of the last record. Its
//     value is the changelog's start.
//   - The third is named by "@" and the hash of the store's name. Its value has the generation in
//     its upper 32 bits, and the hash of the changelog's topic ID in the others. A task
//     omits it if the metadata has no room.
const EntryPrefix = offsetmeta.CheckpointPrefix

// CommittedEntry is an entry in the metadata of a committed offset.
type CommittedEntry struct {
	Name  string
	Value int64
}

// Committed returns the entries of each input of the task that has the store.
type Committed func(id ID) [][]CommittedEntry

// checkpoint is the content of a store's entries.
type checkpoint struct {
	last       anchor        // the offset and hash of the changelog's last record
	format     string        // the hashes of the store's Format; empty if there is no checkpoint
	start      moldau.Offset // the records below it have expired, and may be deleted
	isAccepted bool          // `moldau streams accept` has allowed any mismatch with the changelog
	topicHash  uint32        // of the changelog's topic ID; 0 if unknown
	generation uint32        // orders checkpoints whose end has moved back; 0 if unknown

	prefixes []changelogPrefix // from Store.PurgeEntry; may be empty
}

func (c checkpoint) exists() bool { return c.format != "" }

// hashTopicID returns 0 for an unknown ID.
func hashTopicID(id ident.TopicID) uint32 { return offsetmeta.HashChangelogTopic(id) }

// areDifferentTopics reports whether two results of hashTopicID are known and differ.
func areDifferentTopics(a, b uint32) bool { return a != 0 && b != 0 && a != b }

// nextGeneration returns the generation of the checkpoints that follow c if the changelog's end may
// have moved back. That is so after the changelog was written again from the local rows, after an
// accepted mismatch, and if there is no checkpoint.
//
// The result is at least the Unix time in seconds. It thus also exceeds a generation that was
// committed with an input that the task does not read now.
func (c checkpoint) nextGeneration(now moldau.Timestamp) uint32 {
	return max(c.generation+1, uint32(max(now, 0)/1000))
}

// compare orders checkpoints from older to newer. One without a generation counts as the oldest.
// If the task had no room for its generation, the older checkpoint of an input that was added back wins.
func (c checkpoint) compare(other checkpoint) int {
	return cmp.Or(
		cmp.Compare(c.generation, other.generation),
		cmp.Compare(c.last.end, other.last.end),
		cmp.Compare(c.start, other.start),
	)
}

func (s *Spec) entryPrefixes() (ofEnd, ofStart, ofTopic string) {
	name := offsetmeta.HashStore(s.Name)
	return EntryPrefix + name, EntryPrefix + "~" + name, offsetmeta.ChangelogTopicPrefix + name
}

// RequiredEntries is how many of the entries of Store.Checkpoint must be committed together. The one
// that follows is optional.
const RequiredEntries = 2

// Checkpoint returns the entries of an open store that has a changelog. Their names have a constant
// length. The producer must be flushed. It returns an error if the changelog has lost records while
// the task was running.
func (s *Store) Checkpoint() ([3]CommittedEntry, error) {
	if s.changelog.Overwrote() {
		return [3]CommittedEntry{}, s.lostStateError("it had reached offset %d, but then gave a lower one to a "+
			"new record", s.position)
	}
	if s.recent.isSet { // a record was written since the last checkpoint
		s.last = s.recent.take(s.changelog.End())
	}
	s.dropExpiredPrefixes() // advances s.start past the records whose entries have all expired
	names := s.spec.entryNames(s.last.hash)
	return [3]CommittedEntry{
		{Name: names[0], Value: int64(s.last.end)},
		{Name: names[1], Value: int64(s.start)},
		{Name: names[2], Value: int64(s.generation)<<32 | int64(hashTopicID(s.changelogID))},
	}, nil
}

func (s *Spec) entryNames(lastHash uint32) []string {
	ofEnd, ofStart, ofTopic := s.entryPrefixes()
	return []string{ofEnd + s.Format.hashes(), fmt.Sprintf("%s%08x", ofStart, lastHash), ofTopic}
}

// EntryNames returns names that take as much room in the metadata as those of any checkpoint of the store.
func (s *Spec) EntryNames() []string { return s.entryNames(0 /* lastHash */) }

// NeedsCheckpoint reports whether the changelog was written since the last call of Checkpoint.
func (s *Store) NeedsCheckpoint() bool { return s.recent.isSet }

// hashDigits is the length of a 32-bit hash in hexadecimal.
const hashDigits = 8

// findCheckpoint returns the store's checkpoint among the entries of a task's inputs. It takes the
// newest, because an input that the topology did not read for a while has an older one.
func (s *Store) findCheckpoint(byInput [][]CommittedEntry) (newest checkpoint) {
	ofEnd, ofStart, ofTopic := s.spec.entryPrefixes()
	ofPurge := s.spec.purgeEntryPrefix()
	for _, entries := range byInput {
		var c checkpoint
		for _, e := range entries {
			// `moldau streams accept` marks the names of the entries. BeforeAccept removes that
			// mark.
			name, isAccepted := offsetmeta.BeforeAccept(e.Name)
			if format, ok := strings.CutPrefix(name, ofEnd); ok {
				c.isAccepted = isAccepted
				c.format = format
				c.last.end = moldau.Offset(e.Value)
			}
			if rest, ok := strings.CutPrefix(name, ofStart); ok && len(rest) == hashDigits {
				hash, _ := strconv.ParseUint(rest, 16, 32) // 0 means unknown
				c.last.hash = uint32(hash)
				c.start = moldau.Offset(e.Value)
			}
			if rest, ok := strings.CutPrefix(name, ofPurge); ok {
				c.prefixes = parsePurgeEntry(rest, e.Value)
			}
			if name == ofTopic {
				c.generation = uint32(e.Value >> 32)
				c.topicHash = uint32(e.Value)
			}
		}
		if c.compare(newest) > 0 || !newest.exists() {
			newest = c
		}
	}
	return newest
}

// checkChangelog returns an error if the changelog lacks records that c assumes. It does not touch
// the local rows, which may be the last copy. The caller decides what follows if c.isAccepted.
func (s *Store) checkChangelog(ctx context.Context, c checkpoint, bounds cluster.Bounds, current ident.TopicID) error {
	// An end of 0 means that there is no checkpoint, or that the changelog was empty.
	if c.last.end == 0 {
		return nil
	}
	if bounds.HighWatermark < c.last.end {
		return s.lostStateError("it was committed up to offset %d, but now ends at %d",
			c.last.end, bounds.HighWatermark)
	}
	committedTopic := c.topicHash
	// If the checkpoint lacks the topic ID, local rows that end with its last record can supply it.
	if committedTopic == 0 && s.hasRowsOf(c) {
		committedTopic = hashTopicID(s.changelogID)
	}
	if areDifferentTopics(committedTopic, hashTopicID(current)) {
		return s.lostStateError("its topic was recreated after offset %d was committed", c.last.end)
	}
	if bounds.LogStart > c.start {
		return s.lostStateError("it is needed from offset %d, but now starts at %d", c.start, bounds.LogStart)
	}
	// Fetch the record at the checkpoint's last offset, and compare its hash. It is intact, removed
	// by compaction, or replaced by another record.
	found, err := s.find(ctx, c.last, bounds)
	if err != nil {
		return err
	}
	// Compaction removes the last record only if it is a tombstone.
	if found == anchorReplaced || (found == anchorCompacted && !c.last.isTombstone()) {
		return s.lostStateError("it no longer has the record that was committed at offset %d", c.last.end-1)
	}
	return nil
}

func (s *Store) checkFormat(c checkpoint) error {
	if c.last.end == 0 || c.isAccepted {
		return nil
	}
	if err := s.spec.Format.compare(c.format); err != nil {
		return s.spec.IncompatibleError(s.ChangelogTopic(), err)
	}
	return nil
}

// isAheadOf reports whether the restore has found updates that the transaction of c does not include.
// The records below c.start do not count, because the owner that committed c may never have seen them.
func (s *Store) isAheadOf(c checkpoint) bool {
	return c.exists() && s.last.isKnown() && s.last.end > max(c.last.end, c.start)
}

// checkRestored returns an error if the store is ahead of c. An empty c allows everything.
func (s *Store) checkRestored(c checkpoint) error {
	if !s.isAheadOf(c) {
		return nil
	}
	return Mismatch(s.manager.config.Application, "store %s is ahead of the input offsets: changelog %v has records "+
		"up to offset %d, but the offsets were committed at %d", s.spec.Name, s.Changelog(), s.last.end, c.last.end)
}

func (s *Store) lostStateError(format string, args ...any) error {
	return &MismatchError{
		application: s.manager.config.Application,
		cause: fmt.Sprintf("store %s has lost state in changelog %v: %s",
			s.spec.Name, s.Changelog(), fmt.Sprintf(format, args...)),
		isLostState: true,
	}
}

// MismatchError means that state is incomplete, or does not belong to the input offsets.
type MismatchError struct {
	// Unproven has topics that a reset must be told to delete, because no offset shows their owner.
	Unproven []string

	application string
	cause       string
	isLostState bool
}

// Mismatch returns a MismatchError with a formatted cause.
func Mismatch(application, format string, args ...any) *MismatchError {
	return &MismatchError{application: application, cause: fmt.Sprintf(format, args...)}
}

func (e *MismatchError) Error() string {
	advice := "Stop all instances"
	if e.isLostState {
		advice = "Start each instance once: one with the rows refills the changelog. Failing that, stop them"
	}
	reset := []any{e.application}
	if len(e.Unproven) > 0 {
		reset = append(reset, humanize.Flag("--delete"), strings.Join(e.Unproven, ","))
	}
	return fmt.Sprintf("%s. %s and run `moldau streams reset %s` (`moldau streams accept %s` continues with "+
		"possibly wrong results)", e.cause, advice, humanize.ShellWords(reset), humanize.ShellWord(e.application))
}

// Permanent tells cluster.IsRetriable that another attempt does not help.
func (e *MismatchError) Permanent() {}
