package crash

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/test/support/subject"
)

// diskFiller is a producer with unlimited retries, so it stalls while the disk is full.
type diskFiller struct {
	t       *testing.T
	client  *kgo.Client
	value   []byte
	acked   int
	pending chan error // outcome of the record in flight
}

func newDiskFiller(t *testing.T, address string) *diskFiller {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(address),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.AlwaysRetryEOF())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return &diskFiller{t: t, client: client, value: make([]byte, 700<<10)}
}

// produceUntilStalled produces until a record is not acknowledged within timeout.
func (f *diskFiller) produceUntilStalled(topic string, timeout time.Duration) {
	f.t.Helper()
	for {
		f.pending = make(chan error, 1)
		f.client.Produce(context.Background(), &kgo.Record{Topic: topic, Value: f.value},
			func(_ *kgo.Record, err error) { f.pending <- err })
		select {
		case err := <-f.pending:
			if err != nil {
				f.t.Fatalf("after %d records: %v", f.acked, err)
			}
			f.acked++
		case <-time.After(timeout):
			return
		}
	}
}

// expectResume waits for the stalled record to be acknowledged.
func (f *diskFiller) expectResume() {
	f.t.Helper()
	select {
	case err := <-f.pending:
		if err != nil {
			f.t.Fatal(err)
		}
		f.acked++
	case <-time.After(time.Minute):
		f.t.Fatal("the producer is still stalled a minute after space was freed")
	}
}

func offsetRange(t *testing.T, address, topic string) (start, end int64) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(address))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	endOffsets := subject.EndOffsets(t, client, topic)
	starts, err := kadm.NewClient(client).ListStartOffsets(t.Context(), topic)
	if err := errors.Join(err, starts.Error()); err != nil {
		t.Fatal(err)
	}
	s, _ := starts.Lookup(topic, 0)
	e, _ := endOffsets.Lookup(topic, 0)
	return s.Offset, e.Offset
}

// readAll consumes n records from the start of partition 0.
func readAll(t *testing.T, address, topic string, n int) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
		topic: {0: kgo.NewOffset().AtStart()},
	}))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for got := 0; got < n; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("read %d of %d records: %v", got, n, err)
		}
		got += fetches.NumRecords()
	}
}

// TestFullDisk fills a 64 MiB disk until the broker rejects records, with its reserve still free.
// In that state, fetches and topic creation and deletion must work, and a kill and restart must
// lose nothing. The stalled producer must resume once a topic is deleted.
func TestFullDisk(t *testing.T) {
	if testing.Short() {
		t.Skip("it fills a disk")
	}
	b := subject.Start(t, filepath.Join(subject.MountVolume(t, 64), "data"))
	old, topic := subject.CreateTopic(t, b.Address, 1), subject.CreateTopic(t, b.Address, 1)
	ballast := newDiskFiller(t, b.Address)
	for range 20 {
		err := ballast.client.ProduceSync(t.Context(), &kgo.Record{Topic: old, Value: ballast.value}).FirstErr()
		if err != nil {
			t.Fatal(err)
		}
	}
	f := newDiskFiller(t, b.Address)
	f.produceUntilStalled(topic, 3*time.Second)
	var st syscall.Statfs_t
	if err := syscall.Statfs(b.Dir, &st); err != nil {
		t.Fatal(err)
	}
	if free := st.Bavail * uint64(st.Bsize); free < 4<<20 {
		t.Errorf("only %d bytes of the reserve are free", free)
	}
	readAll(t, b.Address, topic, f.acked)
	subject.CreateTopic(t, b.Address, 1)
	b.Kill()
	b.Restart(t)
	if _, end := offsetRange(t, b.Address, topic); end < int64(f.acked) {
		t.Errorf("after a kill the topic ends at %d, but %d records were acknowledged", end, f.acked)
	}
	if _, err := kadm.NewClient(f.client).DeleteTopics(t.Context(), old); err != nil {
		t.Fatal(err)
	}
	f.expectResume()
	readAll(t, b.Address, topic, f.acked)
	if !b.Alive() {
		t.Error("the broker exited")
	}
}

// TestFullDiskWithoutReserve disables the reserve, so the broker's own writes use the last byte of
// the disk. The broker must roll back the failed write, keep serving, survive a kill and restart,
// and accept records again once another file is removed.
func TestFullDiskWithoutReserve(t *testing.T) {
	if testing.Short() {
		t.Skip("it fills a disk")
	}
	dir := subject.MountVolume(t, 64)
	otherFile := filepath.Join(dir, "somebody-elses-file")
	if err := os.WriteFile(otherFile, make([]byte, 8<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	b := subject.Start(t, filepath.Join(dir, "data"), "moldau.disk.reserve.bytes=0")
	topic := subject.CreateTopic(t, b.Address, 1, "segment.bytes=4194304")
	f := newDiskFiller(t, b.Address)
	f.produceUntilStalled(topic, 2*time.Second)
	f.value = nil
	readAll(t, b.Address, topic, f.acked)
	if !b.Alive() {
		t.Fatal("the broker exited")
	}
	b.Kill()
	b.Restart(t)
	if _, end := offsetRange(t, b.Address, topic); end < int64(f.acked) {
		t.Errorf("after a kill the topic ends at %d, but %d records were acknowledged", end, f.acked)
	}
	if err := os.Remove(otherFile); err != nil {
		t.Fatal(err)
	}
	f.expectResume()
	readAll(t, b.Address, topic, f.acked)
	subject.CreateTopic(t, b.Address, 1)
}
