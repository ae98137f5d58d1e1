package journal

import (
	"bytes"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// A real disk refuses direct access that is not aligned. Commits of all sizes go round the ring, and are then erased.
func TestRingOnTheRealDisk(t *testing.T) {
	const ringBytes = 64 * blockBytes
	dir := t.TempDir()
	f := &fixture{t: t, Journal: New(env.OS{}, dir)}
	var err error
	f.log, err = commitlog.Open(commitlog.Options{
		FS:        env.OS{},
		Now:       time.Now,
		Dir:       filepath.Join(dir, "t-5"),
		Partition: moldau.TopicPartition{Topic: "t", Partition: 5},
		Config:    commitlog.DefaultConfig(),
	})
	f.must(err)
	defer f.log.Close()
	f.must(f.Open(t.Context(), 7, ringBytes))
	defer f.Close()
	for size := 1; size < 60_000; size += 5001 {
		value := bytes.Repeat([]byte("v"), size)
		isCommitted := f.commit(value)
		contents, err := Read(env.OS{}, dir, true)
		f.must(errors.Join(err, contents.Damage))
		if !isCommitted || len(contents.Logs) != 1 || !bytes.Contains(contents.Logs[0].Batches, value) {
			t.Fatalf("the ring lacks a value of %d bytes", size)
		}
		f.must(f.Checkpoint(f.flush))
	}
	for hasMore := true; hasMore; {
		hasMore, err = f.Erase(f.Freed())
		f.must(err)
	}
	ring, err := env.ReadFile(env.OS{}, filepath.Join(dir, RingName), ringBytes)
	if err != nil || !bytes.Equal(ring[:ringBytes-stampBytes], make([]byte, ringBytes-stampBytes)) {
		t.Errorf("the ring is not erased: %v", err)
	}
}
