package run

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/moldau/moldau"
)

// Segment is a span of time in a store whose rows are found by key and time: those of a segment lie together, by their keys. So the rows of a key are
// in a few places, and what is over is removed at one stroke.
type Segment int64

// Segment is the one that has a time.
func (s *Store) Segment(at moldau.Timestamp) Segment {
	return Segment(max(0, at) / s.spec.SegmentInterval)
}

func (s *Store) segmentKey(segment Segment, key []byte) []byte {
	return append(binary.BigEndian.AppendUint64(slices.Clone(s.prefix), uint64(segment)), key...)
}

// Segments are those with committed rows, ascending.
func (s *Store) Segments() (all []Segment, err error) {
	for from := s.prefix; ; {
		rows := s.engine.Scan(from, prefixEnd(s.prefix), false)
		found := rows.Next()
		var segment Segment
		if found {
			segment = Segment(binary.BigEndian.Uint64(rows.Key()[len(s.prefix):]))
		}
		if err := errors.Join(rows.Err(), rows.Close()); err != nil || !found {
			return all, err
		}
		all = append(all, segment)
		from = s.segmentKey(segment+1, nil)
	}
}

// ScanKey calls f for the committed rows of a key in a segment, in the order of time. What f gets is valid during the call.
func (s *Store) ScanKey(segment Segment, key []byte, f func(key, value []byte, at moldau.Timestamp) (more bool, err error)) error {
	low := s.segmentKey(segment, key)
	high := binary.BigEndian.AppendUint64(slices.Clone(low), math.MaxUint64)
	return s.scan(low, high, func(row, value []byte, at moldau.Timestamp) (bool, error) {
		if len(row) != len(key)+s.spec.TimeSuffixLen {
			return true, nil // of a longer key that begins so
		}
		return f(row, value, at)
	})
}

// ExpireSegments removes what lies before the segment that has a time, and returns that.
func (s *Store) ExpireSegments(at moldau.Timestamp) Segment {
	s.expiredBefore = max(s.expiredBefore, at)
	first := s.Segment(at)
	if first > s.firstSegment {
		s.batch.DeleteRange(s.prefix, s.segmentKey(first, nil))
		s.firstSegment = first
	}
	return first
}
