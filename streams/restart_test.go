package streams

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/state"
)

// slowChangelogCluster is a cluster that takes long for each batch of a changelog, and looks at what is told meanwhile.
type slowChangelogCluster struct {
	*memory.Cluster
	onFetch func()
}

func (c slowChangelogCluster) Fetch(ctx context.Context, from []cluster.Position, wait time.Duration) ([]cluster.Fetched, error) {
	fetched, err := c.Cluster.Fetch(ctx, from, wait)
	if err != nil || !strings.HasSuffix(from[0].Topic, "-changelog") {
		return fetched, err
	}
	<-time.After(6 * time.Second)
	c.onFetch()
	first, _, err := record.Split(fetched[0].Records)
	fetched[0].Records = first
	return fetched, err
}

// TestRestoreProgressIsReported (S-112): how much is left of a changelog is told while a task waits for it, and in the log where that takes long.
func TestRestoreProgressIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := NewBuilder()
		stringSource(b, "in").GroupByKey().Count(Materialized("counts"))
		s := newTestApp(t, b, 1, "in")
		for range 2 {
			s.send("in", 0, parseRecord("a=x@1"))
			s.processAll()
		}
		const remainingMetric = "restore_remaining_records app-counts-changelog 0"
		var metrics []float64
		var log []string
		s.config.Engine, s.config.Log = state.NewMemory(), func(msg string, _ error) {
			if strings.HasPrefix(msg, "store ") {
				log = append(log, msg)
			}
		}
		s.restartWith(slowChangelogCluster{s.cluster, func() { metrics = append(metrics, s.metrics()[remainingMetric]) }})
		s.processAll()
		if want := []float64{4, 3, 2, 1}; !slices.Equal(metrics, want) { // a record and a marker for each commit
			t.Errorf("the metric said that %v are left, want %v", metrics, want)
		}
		if _, ok := s.metrics()[remainingMetric]; ok {
			t.Error("the metric stays when all is read")
		}
		var want []string
		for n := 3; n > 0; n-- {
			want = append(want, fmt.Sprintf("store counts reads its changelog app-counts-changelog-0: %d of 4 are left", n))
		}
		if !slices.Equal(log, want) {
			t.Errorf("the log has %q, want %q", log, want)
		}
	})
}

// TestFewerWorkers: a process that comes back with fewer workers ends the transactions that those have left open who are not there any more. Readers
// of its output do not wait until they have timed out.
func TestFewerWorkers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := NewBuilder()
		stringSource(b, "in").To("out")
		s := newTestApp(t, b, 2, "in", "out")
		s.kill()
		s.send("in", 0, parseRecord("a=x@1"))
		s.send("in", 1, parseRecord("b=x@1"))
		config, dropEndTxn := s.config, true
		config.CommitInterval, config.SessionTimeout = time.Millisecond, time.Minute
		s.cluster.Fail = func(request string, _ bool) error {
			if request != "EndTxn" || !dropEndTxn {
				return nil
			}
			<-time.After(time.Minute) // by then the process has gone
			return errors.New("no answer")
		}
		for _, workers := range []int{2, 1} {
			var err error
			if config.InstanceID, config.PreviousWorkers, err = run.LoadIdentity(config.Engine, workers, func([]byte) {}); err != nil {
				t.Fatal(err)
			}
			config.Workers = workers
			ctx, stop := context.WithTimeout(t.Context(), time.Second)
			err = run.New(&twoMemberCluster{Cluster: s.cluster}, s.plan, config).Run(ctx)
			stop()
			bounds, boundsErr := s.cluster.Bounds(t.Context(), []moldau.TopicPartition{{Topic: "out"}}) // where both keys belong
			if err != nil || boundsErr != nil {
				t.Fatal(err, boundsErr)
			}
			if open := bounds[0].LastStable < bounds[0].HighWatermark; open != dropEndTxn {
				t.Errorf("after a run of %d workers the output can be read up to %d of %d", workers, bounds[0].LastStable, bounds[0].HighWatermark)
			}
			dropEndTxn = false
		}
		if out := s.read("out"); len(out) != 2 {
			t.Errorf("%d records came out, want 2", len(out))
		}
	})
}
