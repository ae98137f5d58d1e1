package streams

import (
	"errors"
	"maps"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// powerLossEngine simulates a power loss just before or after one of its writes. As state.Engine
// specifies, the disk then holds a prefix of the writes.
type powerLossEngine struct {
	*state.Memory
	countdown int // crash points until the power loss; each write has two
	batches   []*state.Batch
}

var errPowerLoss = errors.New("simulated power loss")

func (e *powerLossEngine) Apply(b *state.Batch) error {
	e.countdown--
	if e.countdown < 0 {
		return errPowerLoss
	}
	clone := &state.Batch{}
	for c := range b.All() {
		switch c.Op {
		case state.Set:
			clone.Set(c.Key, c.Value)
		case state.Delete:
			clone.Delete(c.Key)
		case state.DeleteRange:
			clone.DeleteRange(c.Key, c.Value)
		}
	}
	e.batches = append(e.batches, clone)
	if err := e.Memory.Apply(b); err != nil {
		return err
	}
	e.countdown--
	if e.countdown < 0 {
		return errPowerLoss
	}
	return nil
}

// afterPowerLoss returns an engine with all but the last lost writes.
func (e *powerLossEngine) afterPowerLoss(t *testing.T, lost int) state.Engine {
	recovered := state.NewMemory()
	for _, b := range e.batches[:max(0, len(e.batches)-lost)] {
		if err := recovered.Apply(b); err != nil {
			t.Fatal(err)
		}
	}
	return recovered
}

// TestPowerLoss checks that entries and their changelog offset are written atomically. Wherever the
// power fails and however many writes are lost, the restarted instance counts every record exactly
// once (INV-E2).
func TestPowerLoss(t *testing.T) {
	t.Parallel()
	for lost := range 4 {
		for crashPoint, finished := 0, false; !finished; crashPoint++ {
			b := NewBuilder()
			stringSource(b, "in").GroupByKey().Count(Materialized("counts")).ToStream().To("out")
			s := newTestApp(t, b, 1, "in", "out")
			s.kill()
			e := &powerLossEngine{Memory: state.NewMemory(), countdown: crashPoint}
			s.config.Engine = e
			s.restart()
			want := make(map[string]int64)
			send := func(letters string) error {
				for _, letter := range letters {
					want[string(letter)]++
					s.send("in", 0, record.Record{
						Key:       []byte(string(letter)),
						Value:     []byte("v"),
						Timestamp: moldau.Timestamp(s.now.UnixMilli()),
					})
				}
				return s.app.RunUntilIdle(s.now)
			}
			finished = true
			for _, letters := range []string{"abc", "ad", "bcd", "a", "cde", "bb"} {
				if err := send(letters); errors.Is(err, errPowerLoss) {
					finished = false
					break
				} else if err != nil {
					t.Fatal(err)
				}
			}
			if finished && crashPoint < 10 {
				t.Fatalf("only %d crash points", crashPoint)
			}
			s.kill()
			s.config.Engine = e.afterPowerLoss(t, lost)
			s.restart()
			if err := send("abcde"); err != nil {
				t.Fatal(err)
			}
			got := make(map[string]int64)
			for key, value := range latestValues(s.read("out")) {
				got[key], _ = serde.Int64.Decode([]byte(value))
			}
			if !maps.Equal(got, want) {
				t.Fatalf("power loss at crash point %d with %d lost writes: got %v, want %v",
					crashPoint, lost, got, want)
			}
		}
	}
}
