package mirrorfetcher_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/store/logdir"
	"github.com/moldau/moldau/internal/testkit/cluster"
	"github.com/moldau/moldau/internal/testkit/poll"
)

// A standby that is killed together with its source cannot learn the log start offset again.
func TestLogStartIsCheckpointedAtOnce(t *testing.T) {
	t.Parallel()
	source := newSource(t)
	produce(t, source.client(), "a", "b", "c")
	described, err := kadm.NewClient(source.client()).Metadata(t.Context(), "t")
	must(t, err)
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "source.properties")
	must(t, os.WriteFile(file, []byte("bootstrap.servers="+source.Addrs()[0]), 0o600))
	standby := cluster.StartBroker(t, cluster.BrokerOptions(t, dir,
		"moldau.mirror.m.config="+file, "log.flush.start.offset.checkpoint.interval.ms=3600000"))
	client, err := kgo.NewClient(kgo.SeedBrokers(standby.Info().Bootstrap))
	must(t, err)
	defer client.Close()
	sourceID := [16]byte(described.Topics["t"].ID)
	for _, change := range []wire.MirrorChange{
		{Op: wire.CreateMirror, Mirror: "m", SourceClusterID: described.Cluster},
		{Op: wire.AddMirrorTopic, Mirror: "m", Topic: "t", Partitions: 1, SourceTopicID: sourceID},
	} {
		_, err := adminop.ChangeMirror.Call(t.Context(), client.Request, change)
		must(t, err)
	}
	patiently := poll.Every(10 * time.Millisecond).For(cluster.Timeout)
	patiently.UntilNoError(t, "the copy", func() error {
		led, err := adminop.ListMirrorPartitions.Call(t.Context(), client.Request, "m")
		if len(led) != 1 || led[0].HighWatermark != 3 {
			return errors.Join(err, fmt.Errorf("the status is %+v", led))
		}
		return nil
	})

	must(t, source.deleteRecords(2))
	patiently.UntilNoError(t, "the checkpoint", func() error {
		starts, err := logdir.ReadOffsets(env.Real().FS, dir, logdir.LogStarts)
		if starts[moldau.TopicPartition{Topic: "t"}] != 2 {
			return errors.Join(err, fmt.Errorf("the log start offsets are %v", starts))
		}
		return nil
	})
}

// The source is lost before a response has told the leader of the snapshot's start.
func TestFailoverAppliesTheStartOfTheSnapshot(t *testing.T) {
	t.Parallel()
	source := newSource(t)
	produce(t, source.client(), "a", "b", "c")
	m := source.mirror(3)
	partition := staterecord.PartitionSnapshot{Start: 2, Stable: 3, End: 3}
	m.await("the copy", func(p status) bool {
		partition.Epoch = p.LeaderEpoch
		return p.HighWatermark == 3
	})
	must(t, source.Kill(1))
	described, err := kadm.NewClient(m.client()).Metadata(t.Context(), "t")
	must(t, err)
	topic := staterecord.TopicSnapshot{
		TopicID:    [16]byte(described.Topics["t"].ID),
		Partitions: []staterecord.PartitionSnapshot{partition},
	}
	for number := int64(1); number <= 2; number++ {
		snapshot := staterecord.MirrorSnapshot{Mirror: "m", Number: number, Topics: []string{"t"}}
		snapshot.Provisional = number == 1
		must(t, m.change(wire.MirrorChange{
			Op:             wire.CommitMirrorSnapshot,
			Snapshot:       &snapshot,
			TopicSnapshots: []staterecord.TopicSnapshot{topic},
		}))
	}

	must(t, m.change(wire.MirrorChange{Op: wire.FailOverToSnapshot, SnapshotNumber: 2}))
	produce(t, m.client(), "d") // which waits for the end of the failover
	m.expect("2=c 3=d")
}
