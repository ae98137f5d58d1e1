package logdir_test

import (
	"errors"
	"maps"
	"strings"
	"syscall"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
	. "github.com/moldau/moldau/internal/store/logdir"
)

var testIdentity = Identity{ClusterID: "MkU3OEVBNTcwNTJENDM2Qg", NodeID: 1, DirectoryID: ident.DirectoryID{5}}

func openClaimedDirectory(t *testing.T, fsys env.FS) *Directory {
	t.Helper()
	d, err := Open(fsys, "/data")
	if err == nil {
		err = d.Claim(testIdentity)
	}
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func writeDataFile(t *testing.T, fsys env.FS, name, content string) {
	t.Helper()
	if err := errors.Join(fsys.MkdirAll("/data"), env.WriteFile(fsys, "/data", name, []byte(content))); err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, p := range parts {
		if err == nil || !strings.Contains(err.Error(), p) {
			t.Errorf("error %v, want one with %q", err, p)
		}
	}
}

// A directory keeps its identity and rejects other clusters and nodes (L-43).
func TestIdentity(t *testing.T) {
	fsys := memfs.NewLikeWindows()
	d := openClaimedDirectory(t, fsys)
	_, err := Open(fsys, "/data")
	wantError(t, err, "/data is in use", "log.dirs")
	if !errors.Is(err, env.ErrLocked) {
		t.Error(err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}

	fsys = fsys.Crash(memfs.None, 0)
	d, err = Open(fsys, "/data")
	if err != nil {
		t.Fatal(err)
	}
	if id, ok := d.Identity(); !ok || id != testIdentity {
		t.Errorf("identity %+v %v", id, ok)
	}
	wantError(t, d.Claim(Identity{ClusterID: "other", NodeID: 1}),
		"belongs to cluster MkU3OEVBNTcwNTJENDM2Qg, not other")
	wantError(t, d.Claim(Identity{
		ClusterID: testIdentity.ClusterID,
		NodeID:    2,
	}), "belongs to node 1, not 2", "node.id=1")
	if err := d.Claim(Identity{ClusterID: testIdentity.ClusterID, NodeID: 1}); err != nil {
		t.Error(err)
	}
}

func TestForeignDirectories(t *testing.T) {
	for content, want := range map[string]string{
		"#\n#Mon Nov 23\ncluster.id=x\ndirectory.id=AAAAAAAAAAAAAAAAAAAAAA\nnode.id=1\nversion=1\n": "was formatted by Apache Kafka",
		"version=0\nbroker.id=1\n":      "version is",
		"":                              "version is",
		"version=1\nmoldau.version=3\n": "later one",
		"version=1\nmoldau.version=1\n": "cluster.id is missing",
		"version=1\nmoldau.version=1\ncluster.id=a\nnode.id=-1": "node.id is",
		"version=1\nmoldau.version=1\ncluster.id=a\nnode.id=1":  "directory.id",
	} {
		fsys := memfs.NewLikeWindows()
		writeDataFile(t, fsys, "meta.properties", content)
		_, err := Open(fsys, "/data")
		wantError(t, err, want, "/data")
		if _, err := fsys.Stat("/data/.lock"); err == nil && errors.Is(err, ErrApache) {
			t.Error("a directory of Apache Kafka got a lock file")
		}
		if _, err := fsys.Lock("/data/.lock"); err != nil {
			t.Errorf("the lock is kept: %v", err)
		}
	}
	fsys := memfs.NewLikeWindows()
	writeDataFile(t, fsys, "x", "")
	if err := fsys.MkdirAll("/data/topic-0"); err != nil {
		t.Fatal(err)
	}
	d, err := Open(fsys, "/data")
	if err != nil {
		t.Fatal(err)
	}
	wantError(t, d.Claim(testIdentity), "has 1 partitions, such as topic-0, and no meta.properties")
}

// The removal of the clean shutdown marker survives a crash (KAFKA-10471, AutoMQ 1469).
func TestCleanMarkerRemovalIsDurable(t *testing.T) {
	fsys := memfs.NewLikeWindows()
	d := openClaimedDirectory(t, fsys)
	if _, clean, err := d.TakeCleanMarker(); clean || err != nil {
		t.Error("a new directory is clean", err)
	}
	if err := d.WriteCleanMarker(77); err != nil {
		t.Fatal(err)
	}
	fsys = fsys.Crash(memfs.None, 0)
	d = openClaimedDirectory(t, fsys)
	if epoch, clean, err := d.TakeCleanMarker(); !clean || err != nil || epoch != 77 {
		t.Error(epoch, clean, err)
	}
	fsys = fsys.Crash(memfs.None, 0)
	d = openClaimedDirectory(t, fsys)
	if _, clean, err := d.TakeCleanMarker(); clean || err != nil {
		t.Error("the marker is back", err)
	}
	writeDataFile(t, fsys, ".kafka_cleanshutdown", "garbage")
	if _, clean, err := d.TakeCleanMarker(); clean || err != nil {
		t.Error("garbage was accepted as a marker", err)
	}
}

func TestCheckpoints(t *testing.T) {
	fsys := memfs.NewLikeWindows()
	d := openClaimedDirectory(t, fsys)
	if m, err := d.ReadCheckpoint(HighWatermarks); err != nil || len(m) != 0 {
		t.Error(m, err)
	}
	want := map[moldau.TopicPartition]moldau.Offset{
		{Topic: "a", Partition: 0}:    7,
		{Topic: "b-c", Partition: 12}: 1 << 40,
	}
	if err := d.WriteCheckpoint(HighWatermarks, want); err != nil {
		t.Fatal(err)
	}
	b, _ := env.ReadFile(fsys, "/data/replication-offset-checkpoint", 1000)
	if string(b) != "0\n3\na 0 7\nb-c 12 1099511627776\n#crc32c 0 2956864409\n" {
		t.Errorf("%q", b)
	}
	if m, err := d.ReadCheckpoint(HighWatermarks); err != nil || !maps.Equal(m, want) {
		t.Error(m, err)
	}
	for _, content := range []string{
		"", "1\n0\n", "0\n1\n", "0\n1\na 0 7", "0\n1\na 0\n", "0\n0\na 0 7\n", "0\n1\na 0 -7\n",
		"0\n1\na x 7\n", "0\n-1\n",
	} {
		writeDataFile(t, fsys, string(LogStarts), content)
		_, err := d.ReadCheckpoint(LogStarts)
		wantError(t, err, "log-start-offset-checkpoint")
	}
}

// No flipped bit changes the offset of a partition, and a file without a checksum is accepted.
func TestCheckpointChecksum(t *testing.T) {
	fsys := memfs.NewLikeWindows()
	d := openClaimedDirectory(t, fsys)
	want := map[moldau.TopicPartition]moldau.Offset{{Topic: "a", Partition: 0}: 1, {Topic: "b", Partition: 12}: 345}
	if err := d.WriteCheckpoint(LogStarts, want); err != nil {
		t.Fatal(err)
	}
	b, _ := env.ReadFile(fsys, "/data/"+string(LogStarts), 1000)
	for bit := range 8 * len(b) {
		b[bit/8] ^= 1 << (bit % 8)
		writeDataFile(t, fsys, string(LogStarts), string(b))
		got, err := d.ReadCheckpoint(LogStarts)
		for tp, o := range want {
			if err == nil && got[tp] != o {
				t.Errorf("%q was read as %v", b, got)
			}
		}
		b[bit/8] ^= 1 << (bit % 8)
	}
	writeDataFile(t, fsys, string(LogStarts), "0\n2\nb 12 345\na 0 1\n")
	if got, err := d.ReadCheckpoint(LogStarts); err != nil || !maps.Equal(got, want) {
		t.Error(got, err)
	}
}

func TestPartitionDirectories(t *testing.T) {
	topic := moldau.TopicPartition{Topic: "pageviews", Partition: 0}
	fsys := memfs.NewLikeWindows()
	d := openClaimedDirectory(t, fsys)
	tp := moldau.TopicPartition{Topic: strings.Repeat("x", 249), Partition: 3}
	if err := d.AddToManifest(map[moldau.TopicPartition]ident.TopicID{tp: {9}, topic: {1}}); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{
		d.PartitionDir(tp), d.PartitionDir(topic), "/data/lost+found",
		"/data/a-1.0123456789abcdef0123456789abcdef-delete", "/data/my-delete",
	} {
		if err := fsys.MkdirAll(dir); err != nil {
			t.Fatal(err)
		}
	}
	if err := env.WriteFile(fsys, d.PartitionDir(topic), "partition.metadata",
		[]byte("version: 0\ntopic_id: AQAAAAAAAAAAAAAAAAAAAA")); err != nil {
		t.Fatal(err)
	}
	if err := env.WriteFile(fsys, d.PartitionDir(tp), "partition.metadata", []byte("version: 9")); err != nil {
		t.Fatal(err)
	}
	ps, err := d.Partitions()
	if err != nil || len(ps) != 2 || ps[0].Partition != topic || ps[0].TopicID != (ident.TopicID{1}) ||
		ps[0].Err != nil || ps[1].Err == nil {
		t.Errorf("%+v %v", ps, err)
	}
	gone, err := d.DeletePartition(tp, ident.UUID{0xab})
	if err != nil || len(gone) != len("/data/")+255 {
		t.Error(gone, err)
	}
	if gone, err := d.DeletePartition(tp, ident.UUID{0xab}); gone != "" || err != nil {
		t.Error(gone, err)
	}
	fsys = fsys.Crash(memfs.None, 0)
	d = openClaimedDirectory(t, fsys)
	if m := d.ManifestPartitions(); len(m) != 1 || m[topic] != (ident.TopicID{1}) {
		t.Errorf("listed: %v", m)
	}
	if err := d.PurgeDeleted(); err != nil {
		t.Fatal(err)
	}
	entries, _ := fsys.ReadDir("/data")
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), "-delete") && e.Name() != "my-delete" {
			t.Errorf("%s is left", e.Name())
		}
	}
}

// The manifest tolerates a torn final entry and rejects other corruption.
func TestManifest(t *testing.T) {
	fsys := memfs.NewLikeWindows()
	d := openClaimedDirectory(t, fsys)
	for i := range 400 {
		tp := moldau.TopicPartition{Topic: "t", Partition: int32(i)}
		if err := d.AddToManifest(map[moldau.TopicPartition]ident.TopicID{tp: {1}}); err != nil {
			t.Fatal(err)
		}
		if i >= 3 {
			if err := d.RemoveFromManifest(tp); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	const name = "/data/moldau.manifest"
	fsys = fsys.Crash(memfs.None, 0)
	if err := openClaimedDirectory(t, fsys).Close(); err != nil { // rewrites the journal without the superseded entries
		t.Fatal(err)
	}
	original, _ := env.ReadFile(fsys, name, 1<<20)
	if len(original) > 200 {
		t.Errorf("%d bytes for three partitions", len(original))
	}
	f, _ := fsys.Open(name)
	for tornBytes := 1; tornBytes < 30; tornBytes++ {
		if err := f.Truncate(int64(len(original) - tornBytes)); err != nil {
			t.Fatal(err)
		}
		d := openClaimedDirectory(t, fsys)
		if n := len(d.ManifestPartitions()); n != 2 {
			t.Errorf("%d partitions with %d bytes truncated, want 2", n, tornBytes)
		}
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := f.WriteAt(original, 0); err != nil {
			t.Fatal(err)
		}
	}
	for _, at := range []int{0, 9, 25} {
		b := append([]byte(nil), original...)
		b[at] ^= 1
		if _, err := f.WriteAt(b, 0); err != nil {
			t.Fatal(err)
		}
		d, err := Open(fsys, "/data")
		if err != nil {
			t.Fatal(err)
		}
		wantError(t, d.Claim(testIdentity), "manifest")
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// A manifest write fails on a full volume and succeeds again later.
func TestManifestWithoutSpace(t *testing.T) {
	fs := memfs.NewLikeWindows()
	d, err := Open(fs, "/data")
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Claim(Identity{ClusterID: "c", NodeID: 1, DirectoryID: ident.DirectoryID{1}}); err != nil {
		t.Fatal(err)
	}
	one := map[moldau.TopicPartition]ident.TopicID{{Topic: "a"}: {1}}
	two := map[moldau.TopicPartition]ident.TopicID{{Topic: "b"}: {2}}
	writes := 0
	fs.SetHook(func(op memfs.Op) error {
		if op.Kind != "write" {
			return nil
		}
		writes++
		switch writes {
		case 1:
			return syscall.ENOSPC
		case 2:
			return memfs.ShortWrite{N: op.Len / 2, Err: syscall.ENOSPC}
		}
		return nil
	})
	for range 2 {
		if err := d.AddToManifest(one); !errors.Is(err, commitlog.ErrNoSpace) {
			t.Fatal(err)
		}
	}
	for _, add := range []map[moldau.TopicPartition]ident.TopicID{one, two} {
		if err := d.AddToManifest(add); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	if d, err = Open(fs, "/data"); err != nil {
		t.Fatal(err)
	}
	if err := d.Claim(Identity{ClusterID: "c", NodeID: 1}); err != nil {
		t.Fatal(err)
	}
	if got := d.ManifestPartitions(); len(got) != 2 {
		t.Errorf("manifest lists %v, want 2 partitions", got)
	}
}
