package records

import (
	"io"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestRecordWithoutAPartitionIsPartitionedAgainForANewBatch(t *testing.T) {
	p := explicitPartitioner{kgo.StickyKeyPartitioner(nil)}.ForTopic("t")
	const writable = 1 // only partition 2 has a leader
	r := &kgo.Record{Partition: anyPartition}
	p.Partition(r, writable)
	r.Partition = 2 // as the client does before it finds that the record needs a new batch
	p.(kgo.TopicPartitionerOnNewBatch).OnNewBatch()
	if index := p.Partition(r, writable); index != 0 {
		t.Errorf("chose the index %d among %d partitions", index, writable)
	}
	if index := p.Partition(&kgo.Record{Partition: 2}, 3); index != 2 {
		t.Errorf("a record for partition 2 went to %d", index)
	}
}

func TestErrorsThatCanFollowAnAppendHaveAnUnknownOutcome(t *testing.T) {
	for err, want := range map[error]bool{
		kerr.MessageTooLarge:       true,
		kerr.RequestTimedOut:       false,
		kerr.NotLeaderForPartition: false,
		kerr.KafkaStorageError:     false,
		kerr.UnknownServerError:    false,
		io.EOF:                     false,
	} {
		if got := isDefiniteFailure(err); got != want {
			t.Errorf("%v: got %t", err, got)
		}
	}
}
