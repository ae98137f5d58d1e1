package store

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/record"
)

// A row whose time is far in the future does not expire, so it would keep every changelogPrefix from its
// record on. The store writes such rows to the changelog again. The records before those copies can then be
// deleted as soon as the other rows have expired. The copies and that prefix are committed together.

// minFutureLead is how far, in milliseconds, a row must at least be ahead of the event time to be copied.
const minFutureLead = 3_600_000

var errTooManyFutureRows = errors.New("its store has too many rows with times in the future; reject such " +
	"timestamps with Config.MaxTimestampLead, and reset the application unless those rows expire soon")

// CopyFutureRows copies the rows that keep the oldest prefix of an open store from expiring. eventTime is the
// time of the task. If it returns true, the task must commit.
func (s *Store) CopyFutureRows(eventTime, now moldau.Timestamp) (needsCommit bool, err error) {
	mayPurge := len(s.prefixes) > 0 && s.expiredBefore > 0
	// A committed row must not follow a newer, uncommitted record of its key.
	if !mayPurge || s.hasSoughtFutureRows || !s.pending.IsEmpty() {
		return false, nil
	}
	eventTime = max(eventTime, s.expiredBefore)
	retention := eventTime - s.expiredBefore
	horizon := saturate.Add(eventTime, max(retention, minFutureLead))
	if s.prefixes[0].latest <= horizon {
		return false, nil
	}
	s.hasSoughtFutureRows = true
	rows, areAll, err := s.readRowsAfter(horizon, now)
	if err != nil {
		return false, err
	}
	if !areAll {
		if s.prefixes[0].latest > now+minFutureLead { // otherwise some input lags, and will catch up
			s.Warn("changelog "+s.ChangelogTopic()+" cannot be purged, and keeps growing", errTooManyFutureRows)
		}
		return false, nil
	}
	for n := range rows {
		s.addToChangelog(&rows[n])
	}
	s.prefixes = []changelogPrefix{{end: s.position, latest: horizon}}
	return true, nil
}

// readRowsAfter returns the changelog records of the rows whose times are after horizon, as far as they
// fit in one commit.
func (s *Store) readRowsAfter(horizon, now moldau.Timestamp) (rows []record.Record, areAll bool, err error) {
	bytes := 0
	low := binary.BigEndian.AppendUint64(nil, s.bucketOf(horizon))
	err = s.Each(low, nil /* high */, func(key, value []byte, at moldau.Timestamp) (bool, error) {
		if s.timeOf(key) > horizon {
			rows = append(rows, s.rowRecord(slices.Clone(key), slices.Clone(value), at, now))
			bytes += len(key) + len(value) + recordOverheadBytes
		}
		return bytes <= refillCommitBytes, nil
	})
	return rows, bytes <= refillCommitBytes, err
}
