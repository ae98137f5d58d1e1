package journal

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// The tests of logdir.ReplayJournal cut the power at every write.

var testID = LogID{Topic: ident.TopicID{9}, Partition: 5}

// fixture is a journal with one log.
type fixture struct {
	*Journal
	t   testing.TB
	fs  *memfs.FS
	log *commitlog.Log
}

func newFixture(t testing.TB) *fixture {
	f := &fixture{t: t, fs: memfs.New()}
	var err error
	f.log, err = commitlog.Open(commitlog.Options{
		FS: f.fs, Now: func() time.Time { return time.Unix(0, 0) }, Dir: "/d/t-5",
		Partition: moldau.TopicPartition{Topic: "t", Partition: 5}, Config: commitlog.DefaultConfig(),
	})
	f.must(err)
	f.start(7)
	return f
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) start(key uint64) {
	f.Journal = New(f.fs, "/d")
	f.must(f.Open(context.Background(), key, 16*blockBytes))
}

// commit appends a record, and reports whether the journal took it.
func (f *fixture) commit(value []byte) bool {
	builder := record.NewBuilder(0)
	builder.Add(record.Record{Key: []byte("k"), Value: value})
	batch, err := builder.Build(nil)
	f.must(err)
	_, err = f.log.Append(batch, 1)
	f.must(err)
	appends := []Append{{ID: testID, Log: f.log, BytesMax: CommitBytesMax}}
	_, err = f.Commit(appends)
	f.must(err)
	return appends[0].IsCommitted
}

func (f *fixture) flush([]*commitlog.Log) error {
	_, err := f.log.Flush()
	return err
}

func (f *fixture) file(name string) []byte {
	b, err := env.ReadFile(f.fs, "/d/"+name, 1<<20)
	f.must(err)
	return b
}

// held returns the batches that a replay would restore.
func (f *fixture) held() (batches []byte) {
	f.t.Helper()
	contents, err := Read(f.fs, "/d", true)
	f.must(errors.Join(err, contents.Damage))
	for _, e := range contents.Logs {
		batches = append(batches, e.Batches...)
	}
	return batches
}

func TestFullRingOverwritesNothing(t *testing.T) {
	f := newFixture(t)
	for range 3 { // each lap begins elsewhere
		commits := 0
		for commits < 100 && f.commit([]byte("value")) {
			commits++
		}
		if got := bytes.Count(f.held(), []byte("value")); got != commits || commits < 12 {
			t.Errorf("the ring holds %d of %d commits", got, commits)
		}
		f.must(f.Checkpoint(f.flush))
		if !f.commit([]byte("other")) {
			t.Fatal("the checkpoint has not freed the ring")
		}
		f.must(f.Checkpoint(f.flush))
	}
}

func TestCheckpointFreesOnlyWhatIsFlushed(t *testing.T) {
	f := newFixture(t)
	f.commit([]byte("early"))
	if err := f.Checkpoint(func([]*commitlog.Log) error { return nil }); err == nil || len(f.held()) == 0 {
		t.Fatalf("a checkpoint without a flush returned %v", err)
	}
	f.must(f.Checkpoint(func(logs []*commitlog.Log) error {
		defer f.commit([]byte("late"))
		return f.flush(logs)
	}))
	if held := f.held(); bytes.Contains(held, []byte("early")) || !bytes.Contains(held, []byte("late")) {
		t.Errorf("the ring holds %q", held)
	}
}

func TestCommitsOfAnEarlierRunDoNotCount(t *testing.T) {
	f := newFixture(t)
	f.commit([]byte("first"))
	f.commit([]byte("second"))
	f.Close()
	f.must(errors.Join(f.flush(nil), Discard(f.fs, "/d")))
	f.start(8)
	f.commit([]byte("third"))
	if held := f.held(); bytes.Contains(held, []byte("second")) || !bytes.Contains(held, []byte("third")) {
		t.Errorf("the ring holds %q", held)
	}
}

func TestFreedRecordsLeaveTheRing(t *testing.T) {
	f := newFixture(t)
	expectErased := func(when string) {
		t.Helper()
		mark := f.Freed()
		f.commit([]byte("live"))
		for hasMore := true; hasMore; {
			var err error
			hasMore, err = f.Erase(mark)
			f.must(err)
		}
		if bytes.Contains(f.file(RingName), []byte("secret")) || !bytes.Contains(f.held(), []byte("live")) {
			t.Fatalf("%s: the ring has a freed record, or lacks a live one", when)
		}
	}
	for i := range 40 { // the commits end at many places of the ring
		f.commit(bytes.Repeat([]byte("secret"), 1+i%3*blockBytes/6))
		for range i % 2 * 17 { // a busy ring overwrites itself
			f.must(f.Checkpoint(f.flush))
			f.commit([]byte("other"))
		}
		f.must(f.Checkpoint(f.flush))
		expectErased("after a checkpoint")
	}
	f.commit([]byte("secret"))
	f.Close()
	f.must(errors.Join(f.flush(nil), Discard(f.fs, "/d")))
	f.start(8)
	expectErased("after a restart")
}

func TestReopenedJournalErasesNothingLive(t *testing.T) {
	f := newFixture(t)
	for range 5 {
		f.commit([]byte("secret"))
	}
	f.must(f.Checkpoint(f.flush))
	mark := f.Freed()
	if f.HasLostFile() {
		t.Fatal("an intact journal has lost a file")
	}
	f.must(f.fs.Remove("/d/" + StateName))
	if !f.HasLostFile() {
		t.Fatal("the journal has not noticed that its state is gone")
	}
	f.Close()
	f.must(f.Checkpoint(f.flush))
	f.must(f.Open(t.Context(), 8, 0))
	f.commit([]byte("live"))
	for hasMore := true; hasMore; {
		var err error
		hasMore, err = f.Erase(mark)
		f.must(err)
	}
	if bytes.Contains(f.file(RingName), []byte("secret")) || !bytes.Contains(f.held(), []byte("live")) {
		t.Error("the ring has a freed record, or lacks a live one")
	}
}

func TestLogRefusesToLoseWhatTheJournalHolds(t *testing.T) {
	for name, change := range map[string]func(*commitlog.Log) error{
		"truncate": func(l *commitlog.Log) error { _, err := l.TruncateTo(0, nil); return err },
		"restart":  func(l *commitlog.Log) error { return l.RestartAt(7, nil) },
		"compact":  compact,
	} {
		f := newFixture(t)
		config := commitlog.DefaultConfig()
		config.CompactEnabled, config.SegmentBytes = true, 14
		f.log.Reconfigure(config)
		for range 3 {
			f.commit([]byte("value")) // the first segment's record goes through the journal
		}
		f.must(f.flush(nil))
		if err := change(f.log); !errors.Is(err, commitlog.ErrJournaled) {
			t.Errorf("%s before the release: %v", name, err)
		}
		f.must(f.Release(testID, f.log))
		if err := change(f.log); err != nil {
			t.Errorf("%s after the release: %v", name, err)
		}
	}
}

func compact(l *commitlog.Log) error {
	options := commitlog.CompactionOptions{Limit: l.End(), Now: time.Unix(1, 0), MapBytes: 1 << 16, MapLoad: 0.9}
	c, err := l.BeginCompaction(options)
	if c == nil {
		return errors.Join(err, errors.New("there is nothing to compact"))
	}
	defer c.Abandon()
	for stage := commitlog.Working; stage != commitlog.Done && err == nil; {
		if _, stage, err = c.Step(); stage == commitlog.ReadyToCommit {
			err = c.Commit()
		}
	}
	return err
}

func TestStateOfALaterReleaseIsRefused(t *testing.T) {
	f := newFixture(t)
	b := f.file(StateName)
	b[5]++
	binary.BigEndian.PutUint32(b, crc32.Checksum(b[4:], castagnoli))
	f.must(env.WriteFile(f.fs, "/d", StateName, b))
	if _, err := Read(f.fs, "/d", true); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("the read returned %v", err)
	}
}

// FuzzRead reads arbitrary bytes as a ring, as the entries of a valid commit, and as a state.
func FuzzRead(f *testing.F) {
	seed := newFixture(f)
	seed.commit([]byte("value"))
	f.Add(seed.file(RingName)[:blockBytes])
	f.Add(seed.file(RingName)[commitHeaderLen:blockBytes])
	f.Add(seed.file(StateName))
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = decodeState(b)
		sealed := commitHeader{key: 7}.seal(append(make([]byte, commitHeaderLen), b...))
		for _, ring := range [][]byte{b, sealed} {
			d := newFixture(t)
			d.must(env.WriteFile(d.fs, "/d", RingName, ring))
			contents, err := Read(d.fs, "/d", true)
			d.must(err)
			for _, e := range contents.Logs {
				if len(e.Batches) > len(b) {
					t.Fatalf("an entry has %d bytes", len(e.Batches))
				}
			}
		}
	})
}
