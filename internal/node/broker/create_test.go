package broker

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/testkit/onebatch"
)

// logsIn lists the directories of partitions in dir.
func logsIn(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		if _, err := ident.ParseTopicPartition(e.Name()); err == nil && e.IsDir() && e.Name() != cluster.MetadataDir {
			names = append(names, e.Name())
		}
	}
	return names
}

// A partition that was never written has no files and no checkpoint or manifest entry, but responds
// like any empty partition. Its first record creates its files, and only its files.
func TestUnwrittenPartitionsHaveNoFiles(t *testing.T) {
	dir := t.TempDir()
	b, stop := start(t, dir)
	createTopic(t, client(t, b), "t", 3)
	check := func(wrote bool) {
		t.Helper()
		admin := kadm.NewClient(client(t, b))
		if starts, err := admin.ListStartOffsets(t.Context(), "t"); err != nil || starts.Error() != nil {
			t.Fatal(err, starts.Error())
		}
		ends, err := admin.ListEndOffsets(t.Context(), "t")
		if o, _ := ends.Lookup("t", 0); err != nil || o.Err != nil || o.Offset != 0 {
			t.Errorf("partition 0 ends at %d, %v %v", o.Offset, o.Err, err)
		}
		offsets := make(kadm.Offsets)
		offsets.AddOffset("t", 0, 0, -1)
		if _, err := admin.DeleteRecords(t.Context(), offsets); err != nil {
			t.Error("DeleteRecords:", err)
		}
		epochs := kmsg.NewPtrOffsetForLeaderEpochRequest()
		epochs.ReplicaID = -1
		part := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
		part.CurrentLeaderEpoch, part.LeaderEpoch = -1, 0
		topic := kmsg.NewOffsetForLeaderEpochRequestTopic()
		topic.Topic, topic.Partitions = "t", append(topic.Partitions, part)
		epochs.Topics = append(epochs.Topics, topic)
		resp, err := epochs.RequestWith(t.Context(), client(t, b))
		if err != nil || resp.Topics[0].Partitions[0].ErrorCode != 0 {
			t.Errorf("OffsetForLeaderEpoch: %+v, %v", resp, err)
		}
		dirs, err := admin.DescribeAllLogDirs(t.Context(), nil)
		if n := len(dirs[int32(b.config.NodeID)][dir].Topics["t"]); err != nil || n != 3 {
			t.Errorf("DescribeLogDirs reports %d partitions, %v", n, err)
		}
		want := []string(nil)
		if wrote {
			want = []string{"t-1"}
		}
		if got := logsIn(t, dir); !slices.Equal(got, want) {
			t.Errorf("partition directories are %q, want %q", got, want)
		}
	}
	check(false)
	stop()
	for _, name := range []string{
		"recovery-point-offset-checkpoint", "replication-offset-checkpoint",
		"log-start-offset-checkpoint", "moldau.manifest",
	} {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if strings.Contains(string(text), "t") && name != "moldau.manifest" {
			t.Errorf("%s has entries: %s", name, text)
		} else if err == nil && len(text) > 12 && name == "moldau.manifest" {
			t.Errorf("%s has entries", name)
		}
	}
	b, stop = start(t, dir)
	check(false)
	err := produceTo(t.Context(), client(t, b, kgo.RecordPartitioner(kgo.ManualPartitioner())), "t", 1, "a")
	if err != nil {
		t.Fatal(err)
	}
	check(true)
	stop()
	if err := os.Remove(filepath.Join(dir, ".kafka_cleanshutdown")); err != nil { // as after a kill
		t.Fatal(err)
	}
	b, _ = start(t, dir)
	check(true)
	for _, p := range b.partitions.All() {
		<-p.Loaded()
		if !p.Online() || (p.Name.Partition == 1) == p.Log().NeedsCreate() {
			t.Errorf("partition %v: %v", p.Name, p.Failure())
		}
	}
}

// A topic that is repeatedly written, deleted and recreated holds only the records of its last
// incarnation.
func TestRecreatedTopicHasOnlyNewRecords(t *testing.T) {
	dir := t.TempDir()
	b, stop := start(t, dir)
	for range 20 {
		c := client(t, b)
		createTopic(t, c, "t", 4)
		produce(t, c, "t", "a", "b", "c")
		if _, err := kadm.NewClient(c).DeleteTopic(t.Context(), "t"); err != nil {
			t.Fatal(err)
		}
	}
	c := client(t, b, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	createTopic(t, c, "t", 4)
	if err := produceTo(t.Context(), c, "t", 0, "last"); err != nil {
		t.Fatal(err)
	}
	stop()
	b, _ = start(t, dir)
	if got := read(t, b, "t", 1); len(got) != 1 || got[0] != "last" {
		t.Errorf("read %q, want only the last record", got)
	}
	if got := logsIn(t, dir); !slices.Equal(got, []string{"t-0"}) {
		t.Errorf("partition directories are %q, want only t-0", got)
	}
}

// Concurrent first writes share the syncs of the directory and the manifest.
func TestFirstWritesShareSyncs(t *testing.T) {
	dir := t.TempDir()
	disk := healthyDisk()
	b, _ := startOnFaultyDisk(t, disk, dir)
	const partitions = 60
	createTopic(t, client(t, b), "t", partitions)
	var mu sync.Mutex
	manifest := 0
	count := func(kind, name string) error {
		if kind == "sync" && filepath.Base(name) == "moldau.manifest" {
			mu.Lock()
			manifest++
			mu.Unlock()
		}
		return nil
	}
	disk.fail.Store(&count)
	c := client(t, b, onebatch.Options(kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	var records []*kgo.Record
	for i := range int32(partitions) {
		records = append(records, &kgo.Record{Topic: "t", Partition: i, Value: []byte("a")})
	}
	if err := onebatch.Produce(t.Context(), c, records...); err != nil {
		t.Fatal(err)
	}
	mu.Lock()
	defer mu.Unlock()
	const syncsPerBatch = 3 // of its entries and its two markers
	workers := max(int(b.config.RecoveryThreadsPerDir), 1)
	if manifest > 3*workers*syncsPerBatch {
		t.Errorf("%d syncs of the manifest for %d partitions and %d workers", manifest, partitions, workers)
	}
	if n := len(logsIn(t, dir)); n != partitions {
		t.Errorf("%d directories, want %d", n, partitions)
	}
}

// If the disk is too full to create a partition's files, the first record is rejected. It is
// accepted once there is space.
func TestFirstWriteOnAFullVolume(t *testing.T) {
	dir := t.TempDir()
	disk := healthyDisk()
	b, _ := startOnFaultyDisk(t, disk, dir)
	c := client(t, b, kgo.RecordRetries(0), kgo.DisableIdempotentWrite(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	createTopic(t, c, "t", 1)
	for _, file := range []string{"moldau.manifest", "partition.metadata.tmp"} {
		full := func(kind, name string) error {
			if kind == "write" && filepath.Base(name) == file {
				return syscall.ENOSPC
			}
			return nil
		}
		disk.fail.Store(&full)
		err := produceTo(t.Context(), c, "t", 0, "a")
		if err == nil || !strings.Contains(err.Error(), "NOT_ENOUGH_REPLICAS") {
			t.Errorf("with no space for %s: %v", file, err)
		}
	}
	disk.fail.Store(nil)
	if err := produceTo(t.Context(), c, "t", 0, "a"); err != nil {
		t.Error(err)
	}
}
