package taskrunner

import (
	"errors"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/producer"
)

// Only a dead letter is sent again without its value. Other output would become a tombstone.
func TestRejectedOutputToADeadLetterTopic(t *testing.T) {
	t.Parallel()
	i := New(memory.New(), &Plan{}, Config{})
	i.setPartitionCount("errors", 1)
	w := newWorker(t.Context(), i, "" /* transactionalID */)
	w.deadLetterTopics = map[string]bool{"errors": true}
	to := moldau.TopicPartition{Topic: "errors"}
	output := record.Record{Key: []byte("k"), Value: []byte("v")}
	cause := errors.New("too large")

	if err := w.handleRejected(&producer.Rejected{To: to, Record: output, Err: cause}); !errors.Is(err, cause) {
		t.Errorf("rejected output: got the error %v, want %v", err, cause)
	}
	letter := newDeadLetter(Failure{Raw: &output, Err: cause})
	if err := w.handleRejected(&producer.Rejected{To: to, Record: *letter, Err: cause}); err != nil {
		t.Errorf("rejected dead letter: %v", err)
	}
}
