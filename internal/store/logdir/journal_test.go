package logdir

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/journal"
)

// journaled is a log directory with a journal, and a model of what its logs must hold.
type journaled struct {
	t       *testing.T
	fs      *memfs.FS
	dir     *Directory
	journal *journal.Journal
	logs    []*modelLog
	serial  int
}

// modelLog must recover to a prefix of batches that has at least the first durable ones.
type modelLog struct {
	*commitlog.Log
	index   int32
	batches [][]byte
	durable int
}

func (l *modelLog) id() journal.LogID {
	return journal.LogID{Topic: ident.TopicID{1}, Partition: l.index}
}

func (l *modelLog) open(fsys env.FS) (*commitlog.Log, error) {
	tp := moldau.TopicPartition{Topic: "t", Partition: l.index}
	config := commitlog.DefaultConfig()
	config.SegmentBytes = 12 << 10
	return commitlog.Open(commitlog.Options{
		FS: fsys, Now: func() time.Time { return time.Unix(0, 0) }, Dir: "/d/" + tp.String(), Partition: tp,
		TopicID: ident.TopicID{1}, Config: config, ShutdownKind: commitlog.ShutdownRebooted,
	})
}

func envOf(fsys env.FS) env.Env {
	e := env.Real()
	e.FS = fsys
	return e
}

func newJournaled(t *testing.T, logs int) *journaled {
	d := &journaled{t: t, fs: memfs.New()}
	var err error
	d.dir, err = Open(d.fs, "/d")
	d.must(err)
	d.must(d.dir.Claim(Identity{ClusterID: ident.UUID{1}.String(), NodeID: 7, DirectoryID: ident.DirectoryID{2}}))
	for i := range logs {
		l := &modelLog{index: int32(i)}
		l.Log, err = l.open(d.fs)
		d.must(err)
		d.logs = append(d.logs, l)
	}
	d.journal = journal.New(d.fs, "/d")
	d.must(d.journal.Open(t.Context(), 7, 64<<10))
	d.must(MarkJournalOpen(d.fs, "/d"))
	return d
}

func (d *journaled) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d *journaled) append(l *modelLog, size int) {
	d.serial++
	builder := record.NewBuilder(l.End())
	builder.LeaderEpoch = 1
	builder.Add(record.Record{Key: fmt.Append(nil, d.serial), Value: bytes.Repeat([]byte{'v'}, size)})
	batch, err := builder.Build(nil)
	d.must(err)
	l.batches = append(l.batches, batch)
	_, err = l.AppendAsFollower(batch)
	d.must(err)
}

// sync makes all logs durable as the broker does.
func (d *journaled) sync() {
	appends := make([]journal.Append, len(d.logs))
	for i, l := range d.logs {
		appends[i] = journal.Append{ID: l.id(), Log: l.Log, BytesMax: 4 << 10}
	}
	_, err := d.journal.Commit(appends)
	d.must(err)
	for _, l := range d.logs {
		l.durable = int(l.Durable())
	}
	for i, l := range d.logs {
		if !appends[i].IsCommitted {
			_, err := l.Flush()
			d.must(err)
		}
		l.durable = len(l.batches)
	}
}

func (d *journaled) checkpoint() {
	volume, err := d.fs.OpenVolume("/d")
	d.must(err)
	defer volume.Close()
	d.must(d.journal.Checkpoint(func(logs []*commitlog.Log) error {
		commitlog.FlushTogether(volume, logs)
		return nil
	}))
	d.sync()
	_, err = d.journal.Erase(d.journal.Freed())
	d.must(err)
}

func (d *journaled) truncate(l *modelLog, to int) {
	d.must(d.journal.Release(l.id(), l.Log))
	l.durable = to
	_, err := l.TruncateTo(moldau.Offset(to), func() error { return nil })
	d.must(err)
	l.batches = l.batches[:to]
}

// replace deletes a log, and gives the partition a new one.
func (d *journaled) replace(l *modelLog) {
	l.durable = 0
	l.Discard()
	d.serial++
	_, err := d.dir.DeletePartition(moldau.TopicPartition{Topic: "t", Partition: l.index}, ident.UUID{byte(d.serial)})
	d.must(err)
	l.batches = nil
	d.must(d.journal.Forget(l.id()))
	l.Log, err = l.open(d.fs)
	d.must(err)
}

func (d *journaled) takeRandomStep(random *rand.Rand) {
	l := d.logs[random.IntN(len(d.logs))]
	switch n := random.IntN(100); {
	case n < 50:
		d.append(l, random.IntN(1<<random.IntN(14)))
	case n < 88:
		d.sync()
	case n < 93:
		d.checkpoint()
	case n < 98:
		d.truncate(l, random.IntN(len(l.batches)+1))
	default:
		d.replace(l)
	}
}

// recover replays the journal on fsys, and compares the logs with the model.
func (d *journaled) recover(fsys *memfs.FS) (Replay, error) {
	replay, err := ReplayJournal(envOf(fsys), "/d")
	for _, l := range d.logs {
		err = errors.Join(err, l.compare(fsys))
	}
	return replay, err
}

func (l *modelLog) compare(fsys env.FS) error {
	log, err := l.open(fsys)
	if err != nil {
		return err
	}
	defer log.Discard()
	if end := int(log.End()); end < l.durable || end > len(l.batches) {
		return fmt.Errorf("log %d has %d batches, want %d to %d", l.index, end, l.durable, len(l.batches))
	}
	for at := range log.End() {
		region, err := log.Read(at, 1, log.End(), true)
		if err != nil {
			return err
		}
		got, err := region.Append(nil)
		region.Release()
		if err != nil || !bytes.Equal(got, l.batches[at]) {
			return fmt.Errorf("log %d has another batch at offset %d: %v", l.index, at, err)
		}
	}
	return nil
}

// The power fails before each change of the disk. The ring wraps several times, and is sometimes full.
func TestJournalSurvivesPowerLossAtEveryWrite(t *testing.T) {
	t.Parallel()
	seeds, restored := 6, 0
	if testing.Short() {
		seeds = 1
	}
	for seed := range uint64(seeds) {
		d := newJournaled(t, 3)
		random := rand.New(rand.NewPCG(seed, 0))
		d.fs.SetHook(func(op memfs.Op) error {
			if !op.Changes() {
				return nil
			}
			keep := memfs.Keeps[random.IntN(len(memfs.Keeps))]
			replay, err := d.recover(d.fs.Crash(keep, random.Uint64()))
			if err := errors.Join(err, replay.Damage); err != nil {
				t.Fatalf("seed %d, keeping %v before %v: %v", seed, keep, op, err)
			}
			restored += replay.Restored
			return nil
		})
		for range 250 {
			d.takeRandomStep(random)
		}
	}
	if restored < 100 {
		t.Errorf("only %d logs needed the journal", restored)
	}
}

// newJournaledWithCommits returns a directory whose records are durable only through five commits.
func newJournaledWithCommits(t *testing.T) *journaled {
	d := newJournaled(t, 2)
	for range 5 {
		for _, l := range d.logs {
			d.append(l, 100)
		}
		d.sync()
	}
	return d
}

// With memfs.All, the first crash is a kill: the records are then in the page cache, which the second one takes.
func TestReplaySurvivesPowerLossAtEveryWrite(t *testing.T) {
	t.Parallel()
	d := newJournaledWithCommits(t)
	check := func(fsys *memfs.FS, when any) {
		for _, keep := range memfs.Keeps {
			if replay, err := d.recover(fsys.Crash(keep, 1)); err != nil || replay.Damage != nil {
				t.Errorf("keeping %v before %v: %v, %v", keep, when, err, replay.Damage)
			}
		}
	}
	for name, fsys := range map[string]*memfs.FS{"power loss": d.fs.Crash(memfs.None, 0), "kill": d.fs} {
		fsys.SetHook(func(op memfs.Op) error {
			check(fsys, op)
			return nil
		})
		_, err := ReplayJournal(envOf(fsys), "/d")
		d.must(err)
		check(fsys, "the first write after a "+name)
	}
}

func TestReplayOnAFullDiskKeepsTheJournal(t *testing.T) {
	t.Parallel()
	d := newJournaledWithCommits(t)
	fsys := d.fs.Crash(memfs.None, 0)
	fsys.SetHook(func(op memfs.Op) error {
		if op.Kind == "write" {
			return syscall.ENOSPC
		}
		return nil
	})
	if _, err := ReplayJournal(envOf(fsys), "/d"); !errors.Is(err, commitlog.ErrNoSpace) {
		t.Fatalf("the replay returned %v", err)
	}
	fsys.SetHook(nil)
	if replay, err := d.recover(fsys); err != nil || replay.Restored != 2 {
		t.Errorf("%+v, %v", replay, err)
	}
}

func overwrite(t *testing.T, fsys env.FS, path string, at int64, b []byte) {
	t.Helper()
	f, err := fsys.Open(path)
	if err == nil {
		_, err = f.WriteAt(b, at)
		err = errors.Join(err, f.Sync(), f.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestDamagedJournalIsReportedAndSetAside(t *testing.T) {
	t.Parallel()
	const ring, state = "/d/" + journal.RingName, "/d/" + journal.StateName
	for name, c := range map[string]struct {
		damage  func(*memfs.FS)
		durable int // batches of each log that survive
	}{
		"third commit": {func(fsys *memfs.FS) { overwrite(t, fsys, ring, 2*4096+100, []byte("x")) }, 2},
		"state":        {func(fsys *memfs.FS) { overwrite(t, fsys, state, 10, []byte("x")) }, 0},
		"no ring":      {func(fsys *memfs.FS) { _ = fsys.Remove(ring) }, 0},
		"no state":     {func(fsys *memfs.FS) { _ = fsys.Remove(state) }, 0},
		"edited mark":  {func(fsys *memfs.FS) { _ = setJournaled(fsys, "/d", false) }, 0},
		"blank ring":   {func(fsys *memfs.FS) { overwrite(t, fsys, ring, 0, make([]byte, 64<<10)) }, 0},
		"blank end":    {func(fsys *memfs.FS) { overwrite(t, fsys, ring, 3*4096, make([]byte, 52<<10)) }, 3},
		"short ring": {func(fsys *memfs.FS) {
			b, _ := env.ReadFile(fsys, ring, 1<<20)
			_ = env.WriteFile(fsys, "/d", journal.RingName, b[:4*4096])
		}, 4},
		"empty ring": {func(fsys *memfs.FS) { _ = env.WriteFile(fsys, "/d", journal.RingName, nil) }, 0},
	} {
		d := newJournaledWithCommits(t)
		d.must(d.dir.WriteSyncedTopics(map[ident.TopicID]bool{{1}: true}))
		fsys := d.fs.Crash(memfs.None, 0)
		c.damage(fsys)
		if err := CheckReplayed(envOf(fsys), "/d"); err == nil || !strings.Contains(err.Error(), "is damaged") {
			t.Errorf("%s: the check returned %v", name, err)
		}
		for _, l := range d.logs {
			l.durable = c.durable
		}
		before, _ := env.ReadFile(fsys, ring, 1<<20)
		replay, err := d.recover(fsys)
		if err != nil || replay.Damage == nil || !IsDamagedRing(replay.SetAside) {
			t.Errorf("%s: %+v, %v", name, replay, err)
		}
		if kept, err := env.ReadFile(fsys, replay.SetAside, 1<<20); err != nil || !bytes.Equal(kept, before) {
			t.Errorf("%s: the ring was not kept: %v", name, err)
		}
		for _, path := range []string{ring, state, "/d/" + SyncedTopicsName} {
			if _, err := fsys.Stat(path); err == nil {
				t.Errorf("%s: %s is still there", name, path)
			}
		}
	}
}

// A release that ignores the journal may have changed the logs whenever it could open the directory.
func TestJournalIsReplayedOnlyWhileEarlierReleasesRefuseTheDirectory(t *testing.T) {
	t.Parallel()
	d := newJournaledWithCommits(t)
	fsys := d.fs.Crash(memfs.None, 0)
	versions := map[string]int{}
	check := func(crashed *memfs.FS) {
		props, err := ReadProperties(crashed, "/d")
		d.must(err)
		contents, err := readJournal(crashed, "/d")
		d.must(errors.Join(err, contents.Damage))
		versions[props[formatKey]]++
		if (props[formatKey] == formatVersion) != (len(contents.Logs) == 0 || contents.IsUnmarked) {
			t.Errorf("with version %s, %d logs have entries", props[formatKey], len(contents.Logs))
		}
	}
	var checking sync.Mutex // the logs are replayed in parallel
	fsys.SetHook(func(memfs.Op) error {
		checking.Lock()
		defer checking.Unlock()
		for _, keep := range memfs.Keeps {
			check(fsys.Crash(keep, 1))
		}
		return nil
	})
	_, err := ReplayJournal(envOf(fsys), "/d")
	d.must(err)
	if len(versions) != 2 {
		t.Errorf("the versions were %v", versions)
	}
}

func TestJournalIsDiscardedOnAFullDisk(t *testing.T) {
	t.Parallel()
	d := newJournaledWithCommits(t)
	d.checkpoint()
	d.journal.Close()
	d.fs.SetHook(func(op memfs.Op) error {
		if op.Kind == "create" {
			return syscall.ENOSPC
		}
		return nil
	})
	d.must(DiscardJournal(d.fs, "/d"))
	fsys := d.fs.Crash(memfs.None, 0)
	if replay, err := d.recover(fsys); err != nil || replay.Damage != nil || exists(fsys, "/d", discardedStateName) {
		t.Errorf("%+v, %v", replay, err)
	}
}

func TestUnreadableMarkKeepsTheJournal(t *testing.T) {
	t.Parallel()
	fsys := newJournaledWithCommits(t).fs.Crash(memfs.None, 0)
	overwrite(t, fsys, "/d/"+metaName, 0, make([]byte, 20))
	if _, err := ReplayJournal(envOf(fsys), "/d"); err == nil || !exists(fsys, "/d", journal.StateName) {
		t.Errorf("the replay returned %v", err)
	}
}

// A copy was updated without deleting files, so it has the state of an earlier run.
func TestStateBesideACleanMarkerIsIgnored(t *testing.T) {
	t.Parallel()
	d := newJournaledWithCommits(t)
	state, err := env.ReadFile(d.fs, "/d/"+journal.StateName, 1<<20)
	d.must(err)
	d.checkpoint()
	d.journal.Close()
	d.must(DiscardJournal(d.fs, "/d"))
	d.must(d.journal.Open(t.Context(), 8, 0))
	d.must(errors.Join(d.dir.WriteCleanMarker(1), env.WriteFile(d.fs, "/d", journal.StateName, state)))
	overwrite(t, d.fs, "/d/"+journal.RingName, 0, make([]byte, 4096))
	if replay, err := d.recover(d.fs); err != nil || replay != (Replay{}) {
		t.Errorf("%+v, %v", replay, err)
	}
}

// Someone has copied a partition's directory from another broker, after the crash.
func TestReplayOverwritesNoOtherRecords(t *testing.T) {
	t.Parallel()
	d, other := newJournaledWithCommits(t), newJournaled(t, 1)
	other.append(other.logs[0], 50)
	fsys := d.fs.Crash(memfs.None, 0)
	d.must(env.WriteFile(fsys, "/d/t-0", "00000000000000000000.log", other.logs[0].batches[0]))
	d.logs[0].batches, d.logs[0].durable = other.logs[0].batches, 1
	if replay, err := d.recover(fsys); err != nil || !errors.Is(replay.Damage, commitlog.ErrExtentMismatch) {
		t.Errorf("%+v, %v", replay, err)
	}
}

func TestToolsRefuseOnlyWhileSegmentsLackRecords(t *testing.T) {
	t.Parallel()
	d := newJournaledWithCommits(t)
	d.must(CheckReplayed(envOf(d.fs.Crash(memfs.All, 0)), "/d"))
	fsys := d.fs.Crash(memfs.None, 0)
	fsys.SetHook(func(op memfs.Op) error {
		if op.Changes() {
			t.Errorf("the check has changed the disk: %v", op)
		}
		return nil
	})
	err := CheckReplayed(envOf(fsys), "/d")
	if err == nil || !strings.Contains(err.Error(), "moldau log repair --apply /d") {
		t.Errorf("the check returned %v", err)
	}
	fsys.SetHook(nil)
	_, err = d.recover(fsys)
	d.must(errors.Join(err, CheckReplayed(envOf(fsys), "/d")))
}
