package taskrunner

import (
	"hash/maphash"

	"github.com/moldau/moldau"
)

// A timestamp extractor may derive a record's time from the partition time. In a sorted partition that must
// not be the highest timestamp so far. An outlier would delay all such records, and even slight disorder
// would move one behind a later record of its key. Tombstones have their own rule in sorted_tombstones.go.

// partitionTime returns the time that the record which is being decoded inherits, or 0 if there is none.
// In a sorted partition, it trails by the grace period, as far as that keeps the order of its key.
func (in *Input) partitionTime() moldau.Timestamp {
	s := in.sorter
	if s == nil {
		return max(0, in.time)
	}
	ofKey := s.timeOfKey()
	ordinary := in.clock.findProducer(ordinaryProducers)
	if ordinary == nil {
		return ofKey
	}
	// Unlike the watermark, this ignores the wall clock, so that a replay gives the same time.
	reached := ordinary.confirmed
	if isCloseTo(ordinary.last, reached) {
		reached = max(reached, ordinary.last)
	}
	return max(ofKey, reached-s.Grace)
}

// timeOfKey returns the lowest time at which the current record of the reader follows the rows of its key.
func (s *sorter) timeOfKey() moldau.Timestamp {
	return max(s.buffer.newest.timeOf(s.reader.raw.Key), s.highestReleased())
}

// highestReleased returns an upper bound on the times of the records that have left the store, except for
// outliers that App.RunToEnd has released. In an idle partition, it can be within the grace period.
func (s *sorter) highestReleased() moldau.Timestamp {
	highest := max(s.reader.time, s.buffer.taken.time())
	return min(highest, s.releaseTime)
}

// newestRows has the last row of each record key in a sortBuffer, apart from the waitingTombstones.
type newestRows struct {
	seed   maphash.Seed
	byHash map[uint64]sortKey
}

func newNewestRows() *newestRows {
	return &newestRows{seed: maphash.MakeSeed(), byHash: make(map[uint64]sortKey)}
}

func (n *newestRows) add(recordKey []byte, row sortKey) {
	if recordKey == nil {
		return
	}
	hash := maphash.Bytes(n.seed, recordKey)
	if row.compare(n.byHash[hash]) > 0 {
		n.byHash[hash] = row
	}
}

func (n *newestRows) remove(recordKey []byte, row sortKey) {
	hash := maphash.Bytes(n.seed, recordKey)
	if n.byHash[hash] == row {
		delete(n.byHash, hash)
	}
}

// timeOf returns 0 for a key without a row.
func (n *newestRows) timeOf(recordKey []byte) moldau.Timestamp {
	return n.byHash[maphash.Bytes(n.seed, recordKey)].time()
}
