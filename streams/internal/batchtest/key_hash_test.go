package batchtest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moldau/moldau/streams/internal/partitioning"
)

func TestChangeOfThePartitionerBetweenRunsIsReported(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 4)
	log := r.startLogged()
	for run, hash := range []partitioning.Hash{partitioning.CRC32, partitioning.CRC32, partitioning.Murmur2} {
		for n := range 40 {
			word := fmt.Sprint("word", n)
			r.put("in", int(hash.Partition([]byte(word), 4)), minute(0), word)
		}
		r.runBounded(true /* keepOpen */)
		r.runBounded(true /* keepOpen */) // a run without records must not forget the hash
		isReported := strings.Contains(log.String(), "keys fit no single partitioner")
		if isReported != (hash == partitioning.Murmur2) {
			t.Errorf("after run %d, the change is reported: %t", run, isReported)
		}
	}
}
