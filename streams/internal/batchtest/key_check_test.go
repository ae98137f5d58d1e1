package batchtest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moldau/moldau/streams"
)

// TestKeyInTwoPartitions has a key that an added partition could have moved. Its records still do not meet.
func TestKeyInTwoPartitions(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	concat := func(left, right string) string { return left + right }
	streams.JoinTable(textSource(b, "in"), textSource(b, "other").ToTable(), concat).To("out")
	r := newTextRun(t, 2)
	r.start(1, build(t, b).Plan(), textConfig())
	r.put("other", 0, minute(0), "a")
	r.put("in", 1, minute(1), "a")
	i := r.instances[0]
	err := i.runner.RunUntilIdle(i.now())
	if !strings.Contains(fmt.Sprint(err), "topic in is not partitioned as declared") {
		t.Errorf("got the error %v", err)
	}
}
