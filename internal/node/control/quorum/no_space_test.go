package quorum

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
)

// A full disk does not stop the replica. The proposal in flight has an unknown outcome and commits
// once space is freed, and new commands are rejected until then. A crash in the meantime loses no
// acknowledged entry.
func TestFullDiskRejectsCommands(t *testing.T) {
	fs := memfs.New()
	if err := fs.MkdirAll("/data"); err != nil {
		t.Fatal(err)
	}
	var full atomic.Bool
	var left atomic.Int64 // writes that still succeed on the full disk
	fs.SetHook(func(op memfs.Op) error {
		if full.Load() && (op.Kind == "write" || op.Kind == "create") && left.Add(-1) < 0 {
			return memfs.ShortWrite{N: op.Len / 2, Err: syscall.ENOSPC}
		}
		return nil
	})
	e := env.Real()
	e.FS = fs
	log, err := OpenLog(e, "/data/m", 0)
	if err != nil {
		t.Fatal(err)
	}
	o := options("/data/m", log)
	o.Env = e
	r := start(t, o)
	r.propose("a")
	full.Store(true)
	if _, err := r.Propose(context.Background(), []byte("b")); !errors.Is(err, ErrUnknownOutcome) ||
		!errors.Is(err, ErrNoSpace) {
		t.Fatalf("command that hit the full disk: %v", err)
	}
	if _, err := r.Propose(context.Background(), []byte("c")); !errors.Is(err, ErrNoSpace) ||
		errors.Is(err, ErrUnknownOutcome) {
		t.Fatalf("subsequent command: %v", err)
	}
	killed := fs.Crash(memfs.All, 0)
	full.Store(false)
	for {
		_, err = r.Propose(context.Background(), []byte("d"))
		if !errors.Is(err, ErrNoSpace) {
			break
		}
		<-time.After(time.Millisecond) // until the loop tries again
	}
	if err != nil {
		t.Fatal(err)
	}
	r.wantList("a", "b", "d")

	full.Store(true) // Run can be stopped while it waits for space
	if _, err := r.Propose(context.Background(), []byte("e")); !errors.Is(err, ErrNoSpace) {
		t.Fatal(err)
	}
	if err := r.stop(); err != nil {
		t.Fatal(err)
	}
	full.Store(false)
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		fs   *memfs.FS
		want string
	}{{fs, "a b d"}, {killed, "a"}} {
		c.fs.SetHook(nil)
		e.FS = c.fs
		if log, err = OpenLog(e, "/data/m", 0); err != nil {
			t.Fatal(err)
		}
		o.Env, o.Log = e, log
		r = start(t, o)
		<-r.machine.elected
		if got := strings.Join(r.machine.list(), " "); got != c.want {
			t.Errorf("after a start it is %q, want %q", got, c.want)
		}
		if err := r.stop(); err != nil {
			t.Fatal(err)
		}
		if err := log.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// A snapshot that fails on a full disk does not block commands.
func TestSnapshotWithoutSpace(t *testing.T) {
	fs := memfs.New()
	if err := fs.MkdirAll("/data"); err != nil {
		t.Fatal(err)
	}
	var attempts atomic.Int64
	fs.SetHook(func(op memfs.Op) error {
		if op.Kind == "create" && strings.Contains(op.Name, checkpointSuffix) {
			attempts.Add(1)
			return syscall.ENOSPC
		}
		return nil
	})
	e := env.Real()
	e.FS = fs
	log, err := OpenLog(e, "/data/m", 0)
	if err != nil {
		t.Fatal(err)
	}
	o := options("/data/m", log)
	o.Env, o.SnapshotBytes = e, 1
	r := start(t, o)
	for attempts.Load() == 0 {
		r.propose("a")
	}
	r.propose("b")
	if err := r.stop(); err != nil {
		t.Fatal(err)
	}
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
}

// An active controller whose disk fills up resigns, and then has to truncate its uncommitted entries.
// That must wait for space like an append, instead of leaving a log that stops the node.
func TestTruncationWaitsForSpace(t *testing.T) {
	fs := memfs.New()
	if err := fs.MkdirAll("/data"); err != nil {
		t.Fatal(err)
	}
	e := env.Real()
	e.FS = fs
	log, err := OpenLog(e, "/data/m", 0)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	s, err := openStorage(log, e.Clock, entryID{})
	if err != nil {
		t.Fatal(err)
	}
	entry := func(term, index uint64) *pb.Entry {
		return &pb.Entry{Term: &term, Index: &index, Data: []byte("command")}
	}
	if _, err := s.append([]*pb.Entry{entry(1, 1), entry(1, 2), entry(1, 3)}, 1 /* commit */); err != nil {
		t.Fatal(err)
	}

	fs.Capacity = log.log.Size()
	rest, err := s.append([]*pb.Entry{entry(2, 2)}, 1 /* commit */)
	if !lacksSpaceOrFiles(err) {
		t.Fatalf("overwriting entries on a full disk: got %v, want an error that may be retried", err)
	}

	fs.Capacity = 0 // unlimited
	if _, err := s.append(rest, 1 /* commit */); err != nil {
		t.Fatalf("the retry with free space: %v", err)
	}
	if last, err := s.read(s.last()); err != nil || last.GetIndex() != 2 || last.GetTerm() != 2 {
		t.Errorf("the log ends with %v, want entry 2 of term 2: %v", last, err)
	}
}
