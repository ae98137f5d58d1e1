package broker

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/testkit/machine"
)

// The test runs in real time, because a blocked partition holds its mutex.
func TestPartitionDependsOnlyOnItsOwnDisk(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for seconds")
	}
	t.Parallel()
	var hook atomic.Pointer[func(ident.BrokerID, memfs.Op) error]
	c := newCluster(t, 1, "log.dirs=/data/a,/data/b")
	hookDisks(&hook)(c)
	c.start(1)
	c.createTopic("busy", 200, 1)
	c.createTopic("t", 1, 1)
	producer := c.client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	var onBad []*kgo.Record
	for i := range int32(200) {
		r := &kgo.Record{Topic: "busy", Partition: i}
		if err := producer.ProduceSync(c.context(), r).FirstErr(); err != nil {
			t.Fatal(err)
		}
		busy := c.broker(1).partitions.Get(c.broker(1).cluster.Image().Topic("busy").ID, i)
		if busy.LogDir().Path == "/data/b" {
			onBad = append(onBad, &kgo.Record{Topic: "busy", Partition: i, Value: make([]byte, 500<<10)})
		}
	}
	for _, to := range []string{"/data/b", "/data/a"} {
		c.produce("t", "a") // waits until the log is loaded, before which a move is refused
		var moves kadm.AlterReplicaLogDirsReq
		moves.Add(to, kadm.TopicsSet{"t": {0: {}}})
		moved, err := kadm.NewClient(c.client()).AlterBrokerReplicaLogDirs(c.context(), 1, moves)
		if err := errors.Join(err, moved["t"][0].Err); err != nil {
			t.Fatal(err)
		}
		c.await("the move has ended", func() bool { return c.replicaOn(1, "t").LogDir().Path == to })
		if to == "/data/b" {
			c.stop(1) // so that the partition begins on the disk that will hang
			c.start(1)
		}
	}

	thawed := make(chan struct{})
	defer close(thawed)
	hook.Store(new(func(_ ident.BrokerID, op memfs.Op) error {
		if op.Kind == "sync" && strings.HasPrefix(op.Name, "/data/b/busy") {
			<-thawed
		}
		return nil
	}))
	for _, r := range onBad {
		producer.Produce(c.context(), r, nil)
	}
	var health admin.Health
	c.await("health names the disk", func() bool {
		health, _ = admin.NewClient(c.client()).Health(c.context())
		return len(health.Partitions) > 0
	})
	if len(health.Partitions) != len(onBad) {
		t.Errorf("%d partitions have a problem, and %d are on the disk", len(health.Partitions), len(onBad))
	}
	large := &kgo.Record{Topic: "t", Value: make([]byte, 500<<10)}
	if err := c.client(kgo.ProducerBatchCompression(kgo.NoCompression())).ProduceSync(c.context(), large).FirstErr(); err != nil {
		t.Error(err)
	}
}

func TestConsumerGetsTheRecordsBeforeAChangedBit(t *testing.T) {
	for _, size := range []int{10, 100 << 10} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, "moldau.scrub.bytes.per.second=0")
			c.start(1)
			c.createTopic("t", 1, 1)
			producer := c.client(kgo.ProducerBatchCompression(kgo.NoCompression()))
			for _, value := range []string{"first", "total=100", "last"} {
				r := &kgo.Record{Topic: "t", Key: []byte(value), Value: make([]byte, size)}
				if err := producer.ProduceSync(c.context(), r).FirstErr(); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(3 * time.Minute)
			const segment = machine.DataDir + "/t-0/00000000000000000000.log"
			stored, err := env.ReadFile(c.node(1).Disk, segment, 1<<20)
			f, openErr := c.node(1).Disk.Open(segment)
			if err := errors.Join(err, openErr); err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			if _, err := f.WriteAt([]byte("total=900"), int64(bytes.Index(stored, []byte("total=100")))); err != nil {
				t.Fatal(err)
			}

			consumer := c.client(kgo.DisableFetchCRCValidation(), kgo.KeepRetryableFetchErrors(),
				kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"t": {0: kgo.NewOffset().AtStart()}}))
			var got []string
			for err = nil; !errors.Is(err, kerr.KafkaStorageError) && !errors.Is(err, context.DeadlineExceeded); {
				fetches := consumer.PollFetches(c.context())
				fetches.EachRecord(func(r *kgo.Record) { got = append(got, string(r.Key)) })
				err = fetches.Err()
			}
			if !slices.Equal(got, []string{"first"}) || !errors.Is(err, kerr.KafkaStorageError) {
				t.Errorf("with values of %d bytes, the consumer got %q and %v", size, got, err)
			}
		})
	}
}
