package run

import (
	"encoding/binary"
	"errors"

	"github.com/moldau/moldau"
)

// changelogPrefix is a part of a store's changelog, up to an offset, with the highest time of its rows and those before.
//
// Rows of windows are over when the time of the records says so, and brokers know nothing of that: who reads what is years old would have them
// delete rows by the clock that are still wanted. So the log's beginning is deleted by the application, an era at a time. (J10)
type changelogPrefix struct {
	end    moldau.Offset
	latest moldau.Timestamp
}

// maxPrefixes bounds the list; with more of them two become one.
const maxPrefixes = 64

// popExpiredPrefix ends the present era, and returns up to where all rows of the changelog are over, or 0 where nothing new is.
func (s *Store) popExpiredPrefix() (end moldau.Offset) {
	if n := len(s.prefixes); n == 0 || s.prefixes[n-1].latest < s.latest {
		s.prefixes = append(s.prefixes, changelogPrefix{s.position, s.latest})
	} else {
		s.prefixes[n-1].end = s.position
	}
	for len(s.prefixes) > 0 && s.prefixes[0].latest < s.expiredBefore {
		end, s.prefixes = s.prefixes[0].end, s.prefixes[1:]
	}
	if len(s.prefixes) > maxPrefixes {
		thinned := s.prefixes[:0]
		for i := 1; i < len(s.prefixes); i += 2 {
			thinned = append(thinned, s.prefixes[i])
		}
		s.prefixes = thinned
	}
	return end
}

// loadLatestTimestamp has the first era begin with the rows that the store has.
func (s *Store) loadLatestTimestamp() error {
	if s.spec.TimeSuffixLen == 0 {
		return nil
	}
	rows := s.engine.Scan(s.prefix, prefixEnd(s.prefix), true)
	if rows.Next() {
		at := moldau.Timestamp(binary.BigEndian.Uint64(rows.Key()[len(s.prefix):]))
		if s.spec.SegmentInterval > 0 {
			at = (at+1)*s.spec.SegmentInterval - 1
		}
		s.latest = max(s.latest, at)
	}
	return errors.Join(rows.Err(), rows.Close())
}
