package taskrunner

import (
	"hash/maphash"

	"github.com/moldau/moldau"
)

// With a timestamp extractor, a tombstone inherits the partition time. In a sorted partition that must
// not be the highest timestamp so far. An outlier would delay all deletions, and even slight disorder
// would move a deletion behind a record that creates its row again.

// partitionTime returns the time that the record which is being decoded inherits, or 0 if there is none.
// In a sorted partition, it trails by the grace period, as far as that keeps the order of its key.
func (in *Input) partitionTime() moldau.Timestamp {
	s := in.sorter
	if s == nil {
		return max(0, in.time)
	}
	ofKey := max(s.buffer.newest.timeOf(in.raw.Key), s.highestReleased())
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

// highestReleased returns an upper bound on the times of the records that have left the store, except for
// outliers that App.RunToEnd has released. In an idle partition, it can be within the grace period.
func (s *sorter) highestReleased() moldau.Timestamp {
	highest := max(s.reader.time, s.buffer.taken.time())
	return min(highest, s.releaseTime)
}

// newestRows has the last row of each record key in a sortBuffer. A nil one tracks nothing.
type newestRows struct {
	seed   maphash.Seed
	byHash map[uint64]sortKey
}

func newNewestRows() *newestRows {
	return &newestRows{seed: maphash.MakeSeed(), byHash: make(map[uint64]sortKey)}
}

func (n *newestRows) add(recordKey []byte, row sortKey) {
	if n == nil || recordKey == nil {
		return
	}
	hash := maphash.Bytes(n.seed, recordKey)
	if row.compare(n.byHash[hash]) > 0 {
		n.byHash[hash] = row
	}
}

func (n *newestRows) remove(recordKey []byte, row sortKey) {
	if n == nil {
		return
	}
	hash := maphash.Bytes(n.seed, recordKey)
	if n.byHash[hash] == row {
		delete(n.byHash, hash)
	}
}

// timeOf returns 0 for a key without a row.
func (n *newestRows) timeOf(recordKey []byte) moldau.Timestamp {
	return n.byHash[maphash.Bytes(n.seed, recordKey)].time()
}
