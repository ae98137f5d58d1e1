package taskrunner

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/store"
	"github.com/moldau/moldau/streams/state"
)

// globalRig has a global table of the topic shops. Keys are single letters, and go to the last
// partition.
type globalRig struct {
	*testing.T
	cluster   *faultyCluster
	engine    state.Engine
	partition moldau.TopicPartition
	instance  *Instance
	log       strings.Builder
	converted int // the records that the current instance has read
}

// faultyCluster alters the responses of a cluster.
type faultyCluster struct {
	*memory.Cluster
	nextFetch func(from []cluster.Position) ([]cluster.Fetched, error) // if set, it serves one fetch
	isDeposed bool                                                     // offsets are listed by the previous leader
}

func (c *faultyCluster) Bounds(ctx context.Context, partitions []moldau.TopicPartition) ([]cluster.Bounds, error) {
	bounds, err := c.Cluster.Bounds(ctx, partitions)
	if c.isDeposed {
		for i := range bounds {
			bounds[i].LeaderEpoch--
		}
	}
	return bounds, err
}

func (c *faultyCluster) Fetch(
	ctx context.Context, from []cluster.Position, wait time.Duration,
) ([]cluster.Fetched, error) {
	if serve := c.nextFetch; serve != nil {
		c.nextFetch = nil
		return serve(from)
	}
	return c.Cluster.Fetch(ctx, from, wait)
}

// newGlobalRig returns a rig whose instance has loaded the keys a, b and c.
func newGlobalRig(t *testing.T) *globalRig {
	r := &globalRig{T: t, cluster: &faultyCluster{Cluster: memory.New()}, engine: state.NewMemory()}
	r.createTopic(2)
	r.produce("abc")
	r.start()
	return r
}

func (r *globalRig) noError(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *globalRig) createTopic(partitions int32) {
	r.cluster.DeleteTopic("shops")
	r.noError(r.cluster.CreateTopics(r.Context(), []cluster.Topic{{Name: "shops", Partitions: partitions}}))
	r.partition = moldau.TopicPartition{Topic: "shops", Partition: partitions - 1}
}

func (r *globalRig) produce(keys string) {
	for _, key := range []byte(keys) {
		b := record.NewBuilder(0 /* base offset */)
		b.Add(record.Record{Key: []byte{key}, Value: []byte("v")})
		batch, err := b.Build(nil /* codecs */)
		r.noError(err)
		batches := []cluster.Batch{{TopicPartition: r.partition, Records: batch}}
		_, err = r.cluster.Produce(r.Context(), "" /* transactionalID */, batches)
		r.noError(err)
	}
}

func (r *globalRig) truncate() { r.noError(r.cluster.Truncate(r.partition, 1)) }

// start replaces the instance, and keeps its state.
func (r *globalRig) start() {
	r.converted = 0
	count := func(*record.Record) ([]byte, error) {
		r.converted++
		return nil, nil
	}
	plan := &Plan{Globals: []Global{{Topic: "shops", Store: StoreSpec{Name: "shops"}, Convert: count}}}
	logger := slog.New(slog.NewTextHandler(&r.log, nil))
	r.instance = New(r.cluster, plan, Config{Engine: r.engine, Logger: logger})
	r.noError(r.instance.globals.load(r.Context(), moldau.Timestamp(r.instance.now().UnixMilli())))
}

// expectKeys checks what a join would find.
func (r *globalRig) expectKeys(want string) {
	r.Helper()
	rows := r.instance.globals.tables[0].rows.OpenReader(new(store.Pending))
	var all [][]byte
	for key := byte('a'); key <= 'z'; key++ {
		all = append(all, []byte{key})
	}
	got := ""
	r.noError(rows.GetMany(all, func(i int, _ []byte, _ moldau.Timestamp) { got += string(all[i]) }))
	if got != want {
		r.Errorf("the table has the keys %q, want %q", got, want)
	}
}

func (r *globalRig) expectWarnings(message string, want int) {
	r.Helper()
	if got := strings.Count(r.log.String(), `level=WARN msg="`+message); got != want {
		r.Errorf("got %d warnings %q, want %d:\n%s", got, message, want, &r.log)
	}
}

// topicDamages are the ways in which the topic can cease to match the table, with the keys that it
// then has.
var topicDamages = map[string]struct {
	apply func(*globalRig)
	want  string
}{
	"truncated": {apply: (*globalRig).truncate, want: "a"},
	"truncated and grown": {
		apply: func(r *globalRig) {
			r.truncate()
			r.produce("xyz")
		},
		want: "axyz",
	},
	"recreated": {
		apply: func(r *globalRig) {
			r.createTopic(2)
			r.produce("x")
		},
		want: "x",
	},
	"recreated and grown": {
		apply: func(r *globalRig) {
			r.createTopic(2)
			r.produce("wxyz")
		},
		want: "wxyz",
	},
	"recreated with fewer partitions": {
		apply: func(r *globalRig) {
			r.createTopic(1)
			r.produce("x")
		},
		want: "x",
	},
	"unread records deleted": {
		apply: func(r *globalRig) {
			r.produce("d")
			r.cluster.DeleteAllRecords()
			r.produce("xy")
		},
		want: "xy",
	},
}

func TestGlobalTableStopsIfItsTopicNoLongerMatches(t *testing.T) {
	t.Parallel()
	for name, damage := range topicDamages {
		t.Run(name, func(t *testing.T) {
			r := newGlobalRig(t)
			r.start() // the table is up to date, so this instance has read no batch
			damage.apply(r)
			err := r.instance.fetcher.fetchNow(t.Context())
			if err == nil || cluster.IsRetriable(err) || !strings.Contains(err.Error(), "no longer matches") {
				t.Fatalf("got the error %v, want one that stops the instance", err)
			}
			if _, err := r.instance.OpenSnapshot("shops", 0, true /* allowStale */); err == nil {
				t.Error("the table can still be queried")
			}
			r.expectKeys("abc") // a task that has not stopped yet must not find a partial table
			r.start()
			r.expectKeys(damage.want)
			r.expectWarnings("clearing global table", 1)
		})
	}
}

func TestGlobalTableIsRebuiltIfItsTopicChangedWhileStopped(t *testing.T) {
	t.Parallel()
	for name, damage := range topicDamages {
		t.Run(name, func(t *testing.T) {
			r := newGlobalRig(t)
			damage.apply(r)
			r.start()
			r.expectKeys(damage.want)
			r.expectWarnings("clearing global table", 1)
		})
	}
}

func TestGlobalTableSurvivesLeaderChanges(t *testing.T) {
	t.Parallel()
	r := newGlobalRig(t)
	r.noError(r.cluster.Truncate(r.partition, 3)) // a new leader with all records
	r.produce("d")
	r.noError(r.instance.fetcher.fetchNow(t.Context()))

	// A deposed leader responds, and then the current one lists the offsets.
	outOfRange := &cluster.Fetched{TopicPartition: r.partition, Code: errcode.OffsetOutOfRange}
	if err := r.instance.globals.handleFetch(t.Context(), outOfRange); err != nil && !cluster.IsRetriable(err) {
		t.Fatal(err)
	}
	r.noError(r.instance.fetcher.fetchNow(t.Context()))
	if r.converted != 4 {
		t.Errorf("%d records were read, want 4", r.converted)
	}
	r.start()
	r.expectKeys("abcd")
	if r.converted != 0 {
		t.Errorf("%d records were read again after a restart", r.converted)
	}
}

func TestGlobalTableIsNotResumedWithoutAResponse(t *testing.T) {
	t.Parallel()
	r := newGlobalRig(t)
	r.truncate()
	r.produce("xy") // up to the table's offset, so that only the leader epoch differs
	r.cluster.nextFetch = func([]cluster.Position) ([]cluster.Fetched, error) { return nil, nil }
	r.start()
	r.expectKeys("axy")
}

func TestGlobalTableRetriesFromItsCurrentPositions(t *testing.T) {
	t.Parallel()
	r := newGlobalRig(t)
	r.engine = state.NewMemory()
	// One response moves a partition to its new log start offset, and fails for the other.
	r.cluster.nextFetch = func(from []cluster.Position) ([]cluster.Fetched, error) {
		r.noError(r.cluster.DeleteRecords(t.Context(), []cluster.Position{cluster.At(r.partition, 1)}))
		fetched, err := r.cluster.Fetch(t.Context(), from, 0 /* wait */)
		other := moldau.TopicPartition{Topic: "shops", Partition: 0}
		return append(fetched, cluster.Fetched{TopicPartition: other, Code: errcode.LeaderNotAvailable}), err
	}
	r.start()
	r.expectKeys("bc")
}

func TestGlobalPartitionWaitsForItsLeaderAlone(t *testing.T) {
	t.Parallel()
	for code, warnings := range map[errcode.Code]int{errcode.OffsetOutOfRange: 1, errcode.LeaderNotAvailable: 0} {
		r := newGlobalRig(t)
		r.noError(r.cluster.Truncate(r.partition, 3)) // a new leader with all records
		r.produce("d")
		r.noError(r.instance.fetcher.fetchNow(t.Context()))

		r.cluster.isDeposed = true
		before := r.instance.now()
		for range 2 {
			failed := &cluster.Fetched{TopicPartition: r.partition, Code: code}
			if err := r.instance.globals.handleFetch(t.Context(), failed); err != nil {
				t.Errorf("%v: all partitions of the broker back off after the error %v", code, err)
			}
		}
		r.expectWarnings("waiting for the current leader", warnings)
		requests := r.instance.fetcher.planFetches(before)
		if len(requests) != 1 || len(requests[0].from) != 1 || requests[0].from[0].TopicPartition == r.partition {
			t.Errorf("%v: the next fetch is not for the other partition alone", code)
		}

		r.cluster.isDeposed = false
		r.produce("e")
		poll.Until(t, "the partition is fetched again", func() bool {
			r.noError(r.instance.fetcher.fetchNow(t.Context()))
			return r.converted == 5
		})
		r.expectKeys("abcde")
	}
}
