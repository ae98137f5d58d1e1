package replicas

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// leadersWithSilentFollower returns n partitions led by broker 1, with broker 2 in the ISR.
func leadersWithSilentFollower(t *testing.T, n int32, maxLag time.Duration) *partition.Table {
	fs := memfs.New()
	table := partition.NewTable()
	both := []ident.BrokerID{1, 2}
	flusher := partition.NewFlusher(env.Real(), slog.New(slog.DiscardHandler), nil)
	s := &partition.Settings{
		Log:           commitlog.DefaultConfig(),
		MinInSync:     1,
		FlushMessages: 1 << 60,
		ReplicaLagMax: maxLag,
	}
	for i := range n {
		tp := moldau.TopicPartition{Topic: "t", Partition: i}
		p := partition.New(tp, ident.TopicID{1}, partition.NewDirectory("/"), flusher, new(partition.TopicStats), s)
		log, err := commitlog.Open(commitlog.Options{
			FS:        fs,
			Now:       time.Now,
			Dir:       "/" + tp.String(),
			Partition: tp,
			Config:    s.Log,
		})
		if err == nil {
			err = p.FinishLoading(log, 0)
		}
		if err == nil {
			err = p.BecomeLeader(partition.Leadership{Self: 1, Replicas: both, InSync: both}, p.Settings())
		}
		if err != nil {
			t.Fatal(err)
		}
		table.Add(p)
	}
	return table
}

// The lag check's proposals are batched, repeated while the controller hangs, and end once the
// metadata has changed.
func TestISRUpdaterBatchesAndRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n, maxLag = isrBatchMax + 5, 30 * time.Second
		table := leadersWithSilentFollower(t, n, maxLag)
		var sizes []int
		var log bytes.Buffer
		u := NewISRUpdater(ISROptions{
			Clock:       env.Real().Clock,
			Logger:      slog.New(slog.NewTextHandler(&log, nil)),
			Self:        1,
			MaxLag:      maxLag,
			Partitions:  table,
			Image:       metadata.Empty,
			BrokerEpoch: func() ident.BrokerEpoch { return 1 },
			Request: func(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
				topic := req.(*kmsg.AlterPartitionRequest).Topics[0]
				sizes = append(sizes, len(topic.Partitions))
				if len(sizes) <= 2 {
					<-ctx.Done()
					return nil, ctx.Err()
				}
				answer := kmsg.AlterPartitionResponseTopic{TopidID: topic.TopicID}
				for _, rp := range topic.Partitions {
					p := table.Get(topic.TopicID, rp.Partition)
					l := *p.Leadership()
					l.PartitionEpoch, l.InSync = l.PartitionEpoch+1, l.InSync[:len(rp.NewEpochISR)]
					if err := p.BecomeLeader(l, p.Settings()); err != nil {
						t.Error(err)
					}
					answer.Partitions = append(answer.Partitions,
						kmsg.AlterPartitionResponseTopicPartition{Partition: rp.Partition})
				}
				return &kmsg.AlterPartitionResponse{Topics: []kmsg.AlterPartitionResponseTopic{answer}}, nil
			},
		})
		ctx, cancel := context.WithTimeout(t.Context(), 4*maxLag)
		defer cancel()
		u.Run(ctx)
		if want := []int{isrBatchMax, 5, isrBatchMax, 5}; !slices.Equal(sizes, want) {
			t.Errorf("requests with %v partitions, want %v", sizes, want)
		}
		if u.Shrinks.Load() != n || u.Failures.Load() != n || u.Expands.Load() != 0 || len(u.mu.queue) > 0 {
			t.Errorf("%d shrinks, %d failures, %d expansions, %d still polled",
				u.Shrinks.Load(), u.Failures.Load(), u.Expands.Load(), len(u.mu.queue))
		}
		if count := strings.Count(log.String(), "cannot send"); count != 1 {
			t.Errorf("the outage was logged %d times", count)
		}
	})
}
