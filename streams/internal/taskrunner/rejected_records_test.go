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
	to := moldau.TopicPartition{Topic: "errors"}
	output := record.Record{Key: []byte("k"), Value: []byte("v")}
	cause := errors.New("too large")
	reject := func(r record.Record) error {
		return w.handleRejected(&producer.Rejected{To: to, Record: r, Err: cause})
	}
	letter := newDeadLetter(Failure{Raw: &output, Err: cause})
	if err := w.sendDeadLetter(to.Topic, letter); err != nil {
		t.Fatal(err)
	}

	if err := reject(output); !errors.Is(err, cause) {
		t.Errorf("rejected output: got the error %v, want %v", err, cause)
	}
	// A topology that reads dead letters passes their headers on.
	derived := record.Record{Key: []byte("k"), Value: []byte("other"), Headers: letter.Headers}
	if err := reject(derived); !errors.Is(err, cause) {
		t.Errorf("rejected output with error headers: got the error %v, want %v", err, cause)
	}
	if err := reject(letter.Clone()); err != nil {
		t.Errorf("rejected dead letter: %v", err)
	}
	if err := reject(letter.Clone()); !errors.Is(err, cause) {
		t.Errorf("rejected copy of the dead letter: got the error %v, want %v", err, cause)
	}
}
