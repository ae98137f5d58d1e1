package restproxy

import (
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/record"
)

// sizeEstimate holds the mean sizes in a topic's last fetch, as stored, or zeros before the first.
type sizeEstimate struct{ recordBytes, batchBytes atomic.Int64 }

// sizeEstimates has a fixed size. Topics may share an entry, because a wrong one only costs time.
type sizeEstimates [256]sizeEstimate

func (s *sizeEstimates) of(topicID [16]byte) *sizeEstimate { return &s[topicID[15]] }

// fetchBytes returns the size of a fetch that is likely to hold that many records. It allows for
// records that are a quarter larger, and for an offset at the end of its batch.
func (s *sizeEstimate) fetchBytes(records int) int32 {
	recordBytes := s.recordBytes.Load()
	if recordBytes == 0 {
		return fetchBytesMax
	}
	return int32(min(int64(records)*recordBytes*5/4+2*s.batchBytes.Load(), fetchBytesMax))
}

// observe replaces the estimate with the sizes in resp, unless that has no records.
func (s *sizeEstimate) observe(resp *kmsg.FetchResponse) {
	var bytes, batches, records int64
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			for b, rest, err := record.Split(p.RecordBatches); err == nil; b, rest, err = record.Split(rest) {
				bytes += int64(len(b))
				batches++
				records += int64(b.Count())
			}
		}
	}
	if records > 0 {
		s.recordBytes.Store(bytes/records + 1)
		s.batchBytes.Store(bytes / batches)
	}
}
