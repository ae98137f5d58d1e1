package records

import (
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
)

// The client decompresses a whole response at once, and records can shrink to a thousandth.
const (
	decodedFetchBytesMax = 32 << 20
	firstFetchBytes      = 32 << 10
	// recordOverheadBytes is about the size of a kgo.Record.
	recordOverheadBytes = 200
)

// fetchSizer keeps the limit of a fetch to what decompresses to about decodedFetchBytesMax. The limit falls
// at once after a batch that has shrunk more, and otherwise at most doubles with each fetch.
type fetchSizer struct {
	mu struct {
		sync.Mutex
		client *kgo.Client
		limit  int
	}
}

func limitDecodedFetches() []kgo.Opt {
	s := new(fetchSizer)
	s.mu.limit = firstFetchBytes
	return []kgo.Opt{kgo.FetchMaxBytes(firstFetchBytes), kgo.WithHooks(s)}
}

// OnNewClient ignores the clients that copy the options of the consumer.
func (s *fetchSizer) OnNewClient(client *kgo.Client) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.client == nil {
		s.mu.client = client
	}
}

// OnFetchBatchRead adjusts the limit.
func (s *fetchSizer) OnFetchBatchRead(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.FetchBatchMetrics) {
	const batchHeaderBytes, partitionBytesMax = 61, 1 << 20
	fetched := int64(m.CompressedBytes) + batchHeaderBytes
	decoded := int64(m.UncompressedBytes) + int64(m.NumRecords)*recordOverheadBytes + 1
	fitting := int(min(decodedFetchBytesMax*fetched/decoded, command.FetchBytesMax))
	s.mu.Lock()
	s.mu.limit = max(min(s.mu.limit+int(fetched), fitting), 1)
	client, limit := s.mu.client, int32(s.mu.limit)
	s.mu.Unlock()
	client.UpdateFetchMaxBytes(limit, min(limit, partitionBytesMax))
}
