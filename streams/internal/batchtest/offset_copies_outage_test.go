package batchtest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/state"
)

func TestWritingOffsetCopiesIsNotAuthorized(t *testing.T) {
	t.Parallel()
	c := startWithCopiesACLs(t, false /* exists */, kadm.OpDescribe, kadm.OpCreate)
	countOnBroker(t, c, streams.Config{}).expect(t, cannotWriteCopies)
}

const cannotWriteCopies = "cannot write copies of the offsets"

// simulatedCount runs copiedCount in simulated time.
type simulatedCount struct {
	textRun
	log *sharedLog
}

func simulateCount(t *testing.T, test func(simulatedCount)) {
	plan := copiedCount(t).Plan()
	synctest.Test(t, func(t *testing.T) {
		s := simulatedCount{textRun: newTextRun(t, 1), log: new(sharedLog)}
		s.createTopic("out", generatedPartitions)
		config := textConfig()
		config.InstanceID = "0"
		config.Engine = state.NewMemory()
		config.Workers = 1
		config.CommitInterval = 100 * time.Millisecond
		config.SessionTimeout = 10 * time.Second
		config.Logger = logtest.To(s.log.add)
		ctx, cancel := context.WithCancel(t.Context())
		result := make(chan error, 1)
		go func() { result <- taskrunner.New(replicatedCluster{s.cluster}, plan, config).Run(ctx) }()
		test(s)
		cancel()
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
}

// expectCountWithin writes a record, and lets simulated time pass.
func (s simulatedCount) expectCountWithin(d time.Duration) {
	s.t.Helper()
	before := len(s.read("out"))
	s.put("in", 0, minute(0), "a")
	time.Sleep(d)
	if got := len(s.read("out")) - before; got != 1 {
		s.t.Errorf("there are %d new results after %v, want 1", got, d)
	}
}

func TestOffsetCopiesAreDeletedWhileRunning(t *testing.T) {
	t.Parallel()
	simulateCount(t, func(s simulatedCount) {
		s.expectCountWithin(time.Second)
		s.cluster.DeleteTopic(offsetCopiesTopic)
		s.expectCountWithin(12 * time.Second)
		s.expectCountWithin(time.Second)
		s.log.expect(s.t, cannotWriteCopies)
	})
}
