package logdir_test

import (
	"errors"
	"maps"
	"slices"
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

const manifestPath = "/data/moldau.manifest"

// partitionsOf returns n partitions of a topic. The entries of 60 span several disk sectors.
func partitionsOf(topic string, n int32) map[moldau.TopicPartition]ident.TopicID {
	partitions := map[moldau.TopicPartition]ident.TopicID{}
	for i := range n {
		partitions[moldau.TopicPartition{Topic: topic, Partition: i}] = ident.TopicID{1}
	}
	return partitions
}

func addToManifest(t *testing.T, d *Directory, partitions map[moldau.TopicPartition]ident.TopicID) {
	t.Helper()
	if err := d.AddToManifest(partitions); err != nil {
		t.Fatal(err)
	}
}

// expectListed checks that the manifest on disk lists the partitions, and perhaps others.
func expectListed(t *testing.T, fsys env.FS, want map[moldau.TopicPartition]ident.TopicID) {
	t.Helper()
	listed, _, err := ReadManifest(fsys, "/data")
	if err != nil {
		t.Fatal(err)
	}
	for tp, id := range want {
		if listed[tp] != id {
			t.Fatalf("the manifest lacks %v", tp)
		}
	}
}

// expectCorruptionIsReported zeroes each 30 bytes of the manifest in turn, except for the last entry.
func expectCorruptionIsReported(t *testing.T, fsys *memfs.FS) {
	t.Helper()
	original, err := env.ReadFile(fsys, manifestPath, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	const entryLen = 30 // with a topic name of one byte
	for at := 12; at+2*entryLen <= len(original); at += entryLen {
		damaged := append([]byte(nil), original...)
		clear(damaged[at : at+entryLen])
		other := memfs.New()
		writeDataFile(t, other, "moldau.manifest", string(damaged))
		if _, _, err := ReadManifest(other, "/data"); err == nil {
			t.Fatalf("the corruption at byte %d of %d is not reported", at, len(original))
		}
	}
}

// A power loss can keep the later sectors of a write without the earlier ones.
func TestManifestSurvivesAPowerLossDuringALargeWrite(t *testing.T) {
	for operations, finished := 0, false; !finished; operations++ {
		fsys := memfs.New()
		d := openClaimedDirectory(t, fsys)
		durable := partitionsOf("a", 3)
		addToManifest(t, d, durable)
		left := operations
		fsys.SetHook(func(memfs.Op) error {
			left--
			if left < 0 {
				return syscall.EIO
			}
			return nil
		})
		large := partitionsOf("b", 60)
		finished = d.AddToManifest(large) == nil
		if finished {
			maps.Copy(durable, large)
		}
		for _, keep := range memfs.Keeps {
			for seed := range uint64(6) {
				after := fsys.Crash(keep, seed)
				reopened := openClaimedDirectory(t, after)
				if seed == 0 {
					expectCorruptionIsReported(t, after)
				}
				later := partitionsOf("c", 1)
				addToManifest(t, reopened, later)
				after = after.Crash(memfs.None, 0)
				expectListed(t, after, durable)
				expectListed(t, after, later)
			}
		}
	}
}

func TestCorruptionOfALargeManifestWriteIsReported(t *testing.T) {
	fsys := memfs.New()
	addToManifest(t, openClaimedDirectory(t, fsys), partitionsOf("a", 60))
	expectCorruptionIsReported(t, fsys.Crash(memfs.None, 0))
}

// Whichever step of a large write finds the volume full, the result says whether the partitions are
// listed, and later entries are protected as usual.
func TestLargeManifestWriteWithoutSpace(t *testing.T) {
	for failing := range 3 {
		fsys := memfs.New()
		d := openClaimedDirectory(t, fsys)
		writes := 0
		fsys.SetHook(func(op memfs.Op) error {
			if op.Kind != "write" {
				return nil
			}
			writes++
			if writes == failing+1 {
				return memfs.ShortWrite{N: op.Len / 2, Err: syscall.ENOSPC}
			}
			return nil
		})
		want := partitionsOf("a", 60)
		if err := d.AddToManifest(want); errors.Is(err, commitlog.ErrNoSpace) {
			clear(want)
		} else if err != nil {
			t.Fatal(err)
		}
		fsys.SetHook(nil)
		for _, topic := range []string{"b", "c"} {
			addToManifest(t, d, partitionsOf(topic, 1))
			maps.Copy(want, partitionsOf(topic, 1))
		}
		after := fsys.Crash(memfs.None, 0)
		expectCorruptionIsReported(t, after)
		if got := openClaimedDirectory(t, after).ManifestPartitions(); !maps.Equal(got, want) {
			t.Errorf("after write %d has failed, the manifest lists %v", failing, got)
		}
	}
}

// If the volume is too full for a rewrite, the old journal stays, and its last batch must be ended.
func TestFailedManifestRewriteEndsTheLastBatch(t *testing.T) {
	fsys := memfs.New()
	d := openClaimedDirectory(t, fsys)
	superseded := partitionsOf("a", 150)
	addToManifest(t, d, superseded)
	if err := d.RemoveFromManifest(slices.Collect(maps.Keys(superseded))...); err != nil {
		t.Fatal(err)
	}
	fsys.SetHook(func(op memfs.Op) error {
		if op.Kind == "write" && op.Len > 100 { // the batch, but not the marker that announces it
			return syscall.EIO
		}
		return nil
	})
	if err := d.AddToManifest(partitionsOf("b", 60)); err == nil {
		t.Fatal("the write has succeeded")
	}
	fsys = fsys.Crash(memfs.None, 0)
	fsys.SetHook(func(op memfs.Op) error {
		if op.Kind == "write" && strings.HasPrefix(op.Name, manifestPath+".") {
			return syscall.ENOSPC
		}
		return nil
	})
	d = openClaimedDirectory(t, fsys)
	for _, topic := range []string{"c", "d"} {
		addToManifest(t, d, partitionsOf(topic, 1))
	}
	expectCorruptionIsReported(t, fsys)
}
