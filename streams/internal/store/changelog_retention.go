package store

import (
	"encoding/binary"
	"errors"
	"slices"
	"strconv"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
)

// changelogPrefix is the part of a windowed store's changelog below offset end. latest is the
// highest key timestamp in it.
//
// Window entries expire by event time, but broker retention uses the wall clock. An application
// that processes old data would lose entries that it still needs. So the application deletes the
// changelog's prefixes itself, once all their entries have expired (ST-J10).
type changelogPrefix struct {
	end    moldau.Offset
	latest moldau.Timestamp
}

// maxPrefixes limits Store.prefixes.
const maxPrefixes = 64

// NextPurgeOffset records the current changelog position, and returns the offset below which the
// changelog may be deleted. It returns 0 if that has not advanced since the last call. A task
// commits that offset with its input offsets, in a checkpoint. The last checkpoint must have been
// committed, or the next owner would report the deleted records as lost.
func (s *Store) NextPurgeOffset() moldau.Offset {
	// Only a windowed store has keys that end in a time.
	if s.changelog == nil || s.spec.TimeSuffixLen == 0 {
		return 0
	}
	s.hasSoughtFutureRows = false
	if n := len(s.prefixes); n == 0 || s.prefixes[n-1].latest < s.latest {
		s.prefixes = append(s.prefixes, changelogPrefix{s.position, s.latest})
	} else {
		s.prefixes[n-1].end = s.position
	}
	if len(s.prefixes) > maxPrefixes {
		s.thinPrefixes()
	}
	// s.start is the first offset that the last checkpoint needs, and s.purged the previous result.
	if s.start == s.purged {
		return 0
	}
	s.purged = s.start
	return s.start
}

// thinPrefixes drops the prefix whose neighbors are closest to each other. It keeps the oldest one,
// because no prefix would otherwise last until a long retention has ended.
func (s *Store) thinPrefixes() {
	gapWithout := func(n int) moldau.Offset { return s.prefixes[n+1].end - s.prefixes[n-1].end }
	at := 1
	for n := 2; n < len(s.prefixes)-1; n++ {
		if gapWithout(n) < gapWithout(at) {
			at = n
		}
	}
	s.prefixes = slices.Delete(s.prefixes, at, at+1)
}

// PurgeEntryPrefix starts the name of the entry with a store's oldest changelogPrefix. The hash of the
// store's name and the prefix's highest timestamp, in hexadecimal, follow. The value is the prefix's end.
const PurgeEntryPrefix = EntryPrefix + "<"

func (s *Spec) purgeEntryPrefix() string { return PurgeEntryPrefix + offsetmeta.HashStore(s.Name) }

// PurgeEntry returns an entry that the task may commit with the result of the preceding Checkpoint.
// Without it, only an owner that runs for a whole retention period could purge the changelog.
func (s *Store) PurgeEntry() (_ CommittedEntry, ok bool) {
	if s.spec.TimeSuffixLen == 0 || s.last.end <= s.start {
		return CommittedEntry{}, false
	}
	oldest := changelogPrefix{end: s.last.end, latest: s.latest}
	if len(s.prefixes) > 0 {
		oldest = s.prefixes[0]
	}
	return CommittedEntry{
		Name:  s.spec.purgeEntryPrefix() + strconv.FormatInt(int64(oldest.latest), 16),
		Value: int64(min(oldest.end, s.last.end)), // a restore verifies the changelog only that far
	}, true
}

// parsePurgeEntry returns the prefix in an entry, given the end of its name, or nil if that is invalid.
func parsePurgeEntry(latestHex string, value int64) []changelogPrefix {
	latest, err := strconv.ParseInt(latestHex, 16, 64)
	if err != nil {
		return nil
	}
	return []changelogPrefix{{end: moldau.Offset(value), latest: moldau.Timestamp(latest)}}
}

// dropExpiredPrefixes advances s.start, the first offset that the store still needs, past the
// prefixes whose entries have all expired.
func (s *Store) dropExpiredPrefixes() {
	for len(s.prefixes) > 0 && s.prefixes[0].latest < s.expiredBefore {
		s.start = max(s.start, s.prefixes[0].end)
		s.prefixes = s.prefixes[1:]
	}
}

// loadLatestTimestamp initializes s.latest, the highest key timestamp, from the local rows, so that
// the first prefix accounts for the restored entries.
func (s *Store) loadLatestTimestamp() error {
	if s.spec.TimeSuffixLen == 0 {
		return nil
	}
	// Unlike a key in the changelog, a key in the engine starts with its time or its segment, after
	// the store's prefix. So the last row is in the latest one.
	rows := s.engine.Scan(s.prefix, prefixEnd(s.prefix), true /* backward */)
	if rows.Next() {
		at := moldau.Timestamp(binary.BigEndian.Uint64(rows.Key()[len(s.prefix):]))
		if s.spec.SegmentInterval > 0 {
			// The key starts with the number of a segment (a time slice), so take the last time in
			// that segment.
			at = (at+1)*s.spec.SegmentInterval - 1
		}
		s.latest = max(s.latest, at)
	}
	return errors.Join(rows.Err(), rows.Close())
}
