package producer

import (
	"sync/atomic"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

func TestAddEndsARun(t *testing.T) {
	t.Parallel()
	p := New(t.Context(), Config{Written: func(string) *atomic.Int64 { return new(atomic.Int64) }})
	b := p.Buffer(moldau.TopicPartition{Topic: "out"})
	b.StartRun("writer", &record.Record{})
	b.Add(&record.Record{})
	if b.ExtendRun("writer", &record.Record{}) {
		t.Error("a run was extended after a record that does not belong to it")
	}
}
