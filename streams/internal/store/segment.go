package store

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/moldau/moldau"
)

// Segment is the index of a time interval in a segmented store, such as one of sessions. Its keys
// in the engine (the local key-value database) sort by segment and then by key, so a lookup by key
// and time scans few ranges, and a segment expires with one range deletion.
type Segment int64

// Segment returns the segment that contains at. Negative times belong to segment 0.
func (s *Store) Segment(at moldau.Timestamp) Segment {
	return Segment(max(0, at) / s.spec.SegmentInterval)
}

// SegmentStart returns the earliest time in segment.
func (s *Store) SegmentStart(segment Segment) moldau.Timestamp {
	return moldau.Timestamp(segment) * s.spec.SegmentInterval
}

func (s *Store) segmentKey(segment Segment, key []byte) []byte {
	return append(binary.BigEndian.AppendUint64(slices.Clone(s.prefix), uint64(segment)), key...)
}

// Segments returns the segments that have committed entries, in ascending order.
func (s *Store) Segments() (all []Segment, err error) {
	for from := s.prefix; ; {
		rows := s.engine.Scan(from, prefixEnd(s.prefix), false /* backward */)
		found := rows.Next()
		var segment Segment
		if found {
			segment = Segment(binary.BigEndian.Uint64(rows.Key()[len(s.prefix):]))
		}
		if err := errors.Join(rows.Err(), rows.Close()); err != nil {
			return all, err
		}
		if !found {
			return all, nil
		}
		all = append(all, segment)
		from = s.segmentKey(segment+1, nil /* key */)
	}
}

// ScanKey calls f for the committed entries of key in a segment whose time is at least from, in
// time order. from must not be negative. The slices passed to f are valid only during the call.
func (s *Store) ScanKey(
	segment Segment,
	key []byte,
	from moldau.Timestamp,
	f func(key, value []byte, at moldau.Timestamp) (more bool, err error),
) error {
	prefix := slices.Clip(s.segmentKey(segment, key))
	low := binary.BigEndian.AppendUint64(prefix, uint64(from))
	high := binary.BigEndian.AppendUint64(prefix, uint64(s.SegmentStart(segment+1)))
	return s.scan(low, high, false /* backward */, func(row, value []byte, at moldau.Timestamp) (bool, error) {
		if len(row) != len(key)+s.spec.TimeSuffixLen {
			return true, nil // a longer key with the same prefix
		}
		return f(row, value, at)
	})
}

// ExpireSegments deletes all segments before the one that contains at, and returns that segment.
func (s *Store) ExpireSegments(at moldau.Timestamp) Segment {
	s.expiredBefore = max(s.expiredBefore, at)
	first := s.Segment(at)
	if first > s.firstSegment {
		s.batch.DeleteRange(s.prefix, s.segmentKey(first, nil /* key */))
		s.firstSegment = first
	}
	return first
}
