package pipe

import (
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// A mapping can multiply its input, and a destination can be slow, so the size of a poll starts small.
	firstPollRecords = 100
	pollRecordsMax   = 10_000
	resultBytesMax   = 5 << 20
	// deliveryTimeGoal leaves room below deliveryTimeout for a destination that slows down.
	deliveryTimeGoal = 3 * time.Second
)

// nextPollRecords returns the limit of the next poll, after one with this limit has returned some records
// whose results took that long to deliver.
func nextPollRecords(limit, records int, resultBytes int64, took time.Duration) int {
	next := int64(limit)
	if records >= limit {
		next *= 2
	}
	if took > deliveryTimeGoal/2 {
		next = min(next, int64(records)*int64(deliveryTimeGoal)/int64(took))
	}
	return int(max(min(next, int64(records)*resultBytesMax/(resultBytes+1), pollRecordsMax), 1))
}

const (
	firstFetchBytes              = 32 << 10
	fetchBytesMin, fetchBytesMax = 16 << 10, 4 << 20
	partitionFetchBytesMax       = 1 << 20
	fetchMemoryGoal              = 6 << 20
	// recordOverheadBytes is about the memory of a record without its data.
	recordOverheadBytes = 200
)

// fetchSizer limits the memory of a fetch, which the client decompresses as a whole.
type fetchSizer struct {
	fetched, inMemory atomic.Int64
	size              int64 // that adjust has set last
}

// OnFetchBatchRead implements kgo.HookFetchBatchRead.
func (f *fetchSizer) OnFetchBatchRead(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.FetchBatchMetrics) {
	f.fetched.Add(int64(m.CompressedBytes))
	f.inMemory.Add(int64(m.UncompressedBytes + m.NumRecords*recordOverheadBytes))
}

// adjust sizes the next fetches by those since the last call. They grow slowly, because a small batch
// compresses worse than those that follow it.
func (f *fetchSizer) adjust(client *kgo.Client) {
	fetched, inMemory := f.fetched.Swap(0), f.inMemory.Swap(0)
	if fetched > 0 && inMemory > 0 {
		highest := min(2*max(f.size, firstFetchBytes), fetchBytesMax)
		f.size = min(max(fetched*fetchMemoryGoal/inMemory, fetchBytesMin), highest)
		client.UpdateFetchMaxBytes(int32(f.size), partitionFetchBytesMax)
	}
}
