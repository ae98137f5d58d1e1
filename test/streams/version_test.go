package streams

import (
	"testing"

	"github.com/moldau/moldau/test/subject"
)

// TestVersion1 counts where the cluster has transactions of version 1 only: partitions and offsets join them by requests, and the epoch stays
// from one to the next. A counter and the broker are killed here too.
func TestVersion1(t *testing.T) {
	if testing.Short() {
		t.Skip("it kills brokers")
	}
	b := subject.Start(t, t.TempDir())
	b.UseTransactionsV1(t)
	ts := newTopics(t, b.Address)
	c := startCounter(t, b.Address, ts)
	out := newReader(t, b.Address, ts.counts)
	const rounds = 3
	for i := range rounds {
		produceLines(t, b.Address, ts.lines, i, rounds)
		out.readUntilTotal(distinctWords * perWord * (2*i + 1) / (2 * rounds))
		if i == 0 {
			c.kill()
			c.start()
		} else {
			b.Kill()
			b.Restart(t)
		}
	}
	out.readUntilTotal(distinctWords * perWord)
	for word, n := range out.counts {
		if n != perWord {
			t.Errorf("%s is counted %d times", word, n)
		}
	}
}
