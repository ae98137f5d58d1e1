package commitlog_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/testkit/soak"
)

var errPowerLoss = errors.New("power lost")

// losePowerAfter installs powerLoss(n) in fsys.
func losePowerAfter(fsys *memfs.FS, n int) (count *int) {
	hook, count := powerLoss(n)
	fsys.SetHook(hook)
	return count
}

// powerLoss returns a hook that lets n modifying calls succeed and fails all later ones.
func powerLoss(n int) (hook func(memfs.Op) error, count *int) {
	count = new(int)
	return func(op memfs.Op) error {
		if !op.Changes() {
			return nil
		}
		*count++
		if *count > n {
			return errPowerLoss
		}
		return nil
	}, count
}

// crashOutcome selects which unsynced data survives a crash.
type crashOutcome struct {
	keep memfs.Keep
	seed uint64
}

func (o crashOutcome) String() string { return fmt.Sprintf("%v %d", o.keep, o.seed) }

// crashOutcomes returns the outcomes tried at each crash point: every kind, with extra seeds for
// the most variable ones.
func crashOutcomes() (list []crashOutcome) {
	for _, keep := range memfs.Keeps {
		list = append(list, crashOutcome{keep, 1})
	}
	return append(list, crashOutcome{memfs.Some, 2}, crashOutcome{memfs.Some, 3},
		crashOutcome{memfs.Some, 4}, crashOutcome{memfs.Ordered, 2})
}

// runUntilPowerLoss runs random operations on a new log until power is lost at write n. It returns
// the harness and the number of writes.
func runUntilPowerLoss(seed uint64, steps, n int) (w *harness, changes int, err error) {
	pick := seeded(seed)
	c := pickConfig(pick)
	if seed%3 > 0 {
		c.SegmentBytes = 600 // roll often, because most bugs are at segment boundaries
	}
	w = newHarness(c)
	hook, count := powerLoss(n)
	w.fs.SetHook(hook)
	err = w.openLog(false)
	for i := 0; i < steps && err == nil; i++ {
		if i%7 == 3 && w.log.End() > 0 { // make a prefix durable
			if err = w.sync(i%2 == 0); err == nil {
				w.durable = w.log.End()
			}
			continue
		}
		var name string
		if name, err = w.step(pick); err != nil {
			err = fmt.Errorf("%s: %w", name, err)
		}
	}
	if errors.Is(err, errPowerLoss) {
		err = nil
	}
	return w, *count, err
}

// TestCrashAtEveryChange injects a power loss at every write of a run, with several crash outcomes,
// and again at a rotating sample of the writes of recovery. The leader epoch checkpoint must also
// stay intact (KAFKA-16541).
func TestCrashAtEveryChange(t *testing.T) {
	seeds := soak.Seeds{Short: 2, Regular: 4, Soak: 12}.Count()
	steps := 50
	crashes := doubleCrash{stride: 5}
	if testing.Short() {
		steps = 20
		crashes.stride = 37
	}
	for seed := range seeds {
		_, changes, err := runUntilPowerLoss(seed, steps, 1<<30)
		if err != nil {
			t.Fatal(err)
		}
		for n := range changes {
			w, _, err := runUntilPowerLoss(seed, steps, n)
			if err != nil {
				t.Fatal(err)
			}
			for _, s := range crashOutcomes() {
				if err := crashes.crash(w, s, (*harness).checkAndContinue); err != nil {
					t.Fatalf("trace %d, change %d of %d, %v", seed, n, changes, err)
				}
			}
		}
	}
	t.Logf("%d crashes, %d of them in a recovery", crashes.crashes+crashes.inRecovery, crashes.inRecovery)
}

// checkAndContinue checks a recovered log, runs more operations and checks it again.
func (h *harness) checkAndContinue(s crashOutcome) error {
	pick := seeded(s.seed + 100)
	if err := h.check(pick); err != nil {
		return fmt.Errorf("after the recovery: %w", err)
	}
	for range 6 {
		if name, err := h.step(pick); err != nil {
			return fmt.Errorf("%s after the recovery: %w", name, err)
		}
	}
	return h.check(pick)
}

// doubleCrash injects a second power loss during the recovery from the first.
type doubleCrash struct {
	stride              int // distance between the recovery writes that get a crash
	crashes, inRecovery int
}

// crash recovers a crashed copy of w and calls then on it. It also repeats the recovery with a
// second crash at several of its writes, and checks that the result is the same (INV-L3). w is not
// modified.
func (c *doubleCrash) crash(w *harness, s crashOutcome, then func(*harness, crashOutcome) error) error {
	once := w.crashedCopy(s)
	changes := losePowerAfter(once.fs, 1<<30)
	if err := once.recover(s.keep == memfs.All); err != nil {
		return fmt.Errorf("%v: %w", s, err)
	}
	once.fs.SetHook(nil)
	want := once.recoveredState()
	c.crashes++
	if err := then(once, s); err != nil {
		return fmt.Errorf("%v: %w", s, err)
	}
	list := crashOutcomes()
	for m := c.crashes % c.stride; m < *changes; m += c.stride {
		c.inRecovery++
		second := list[c.inRecovery%len(list)]
		if err := crashInRecovery(w.crashedCopy(s), s, m, second, want); err != nil {
			return fmt.Errorf("%v, and change %d of the recovery, %v: %w", s, m, second, err)
		}
	}
	return nil
}

func crashInRecovery(w *harness, first crashOutcome, m int, second crashOutcome, want string) error {
	losePowerAfter(w.fs, m)
	killed := first.keep == memfs.All
	err := w.recover(killed)
	crashed := w.crashedCopy(second)
	if err == nil {
		// If the file cache fails to sync a file that it evicts, the next sync of that file fails.
		w.fs.SetHook(nil)
		err = w.log.Close()
	}
	if !errors.Is(err, errPowerLoss) {
		return fmt.Errorf("the failed write was not reported: %w", err)
	}
	w = crashed
	if err := w.recover(killed && second.keep == memfs.All); err != nil {
		return err
	}
	if got := w.recoveredState(); got != want {
		return fmt.Errorf("recovered state is %s, but without the second crash it is %s", got, want)
	}
	return w.check(seeded(second.seed))
}

// recoveredState describes the result of recovery. It omits the producers of a log that lost all
// its records, because their survival is arbitrary.
func (h *harness) recoveredState() string {
	l := h.log
	aborted, err := l.AbortedIn(l.Start(), l.End())
	state := fmt.Sprintf("[%d, %d) segments %v epoch %d aborted %+v %v",
		l.Start(), l.End(), l.Segments(), l.LatestEpoch(), aborted, err)
	if l.Start() < l.End() {
		state += fmt.Sprintf(" producers %+v", l.Producers())
	}
	return state
}

// TestCrashInTruncation injects a power loss at every write of a truncation below the checkpointed
// recovery point. The file may keep its old length, with zeros or old data after the truncation
// point. None of that may be served or classified as corruption, even if later batches show that it
// was once durable.
func TestCrashInTruncation(t *testing.T) {
	stride, minCrashes := 6, 300
	if testing.Short() {
		stride, minCrashes = 30, 50
	}
	for _, checkpointed := range []bool{true, false} {
		crashes := 0
		for back := 13; back < 40; back += stride {
			for n := 0; ; n++ {
				w, completed := powerLossInTruncation(t, back, n, checkpointed)
				for _, s := range crashOutcomes() {
					after := w.crashedCopy(s)
					after.opt.RequireComplete = checkpointed
					after.opt.DurableAt = func(b record.Batch) moldau.Offset { return b.BaseOffset() }
					if checkpointed {
						after.opt.DurableAt = nil
					}
					err := after.recover(s.keep == memfs.All)
					if err == nil && after.log.Corruption() != nil {
						err = after.log.Corruption()
					}
					if err == nil {
						err = after.checkAndContinue(s)
					}
					if err != nil {
						t.Fatalf("checkpointed %v, %d records back, change %d, %v: %v", checkpointed, back, n, s, err)
					}
					crashes++
				}
				if completed {
					break
				}
			}
		}
		if crashes < minCrashes {
			t.Errorf("%d crashes are too few to prove anything", crashes)
		}
	}
}

// powerLossInTruncation creates a durable log and loses power at write n of truncating its last
// back batches. done reports that the truncation completed first. If checkpointed is false, the
// next Open gets a recovery point below the truncation point.
func powerLossInTruncation(t *testing.T, back, n int, checkpointed bool) (w *harness, done bool) {
	t.Helper()
	c := DefaultConfig()
	c.SegmentBytes = 6000
	w = newHarness(c)
	err := w.openLog(false)
	pick := seeded(uint64(back))
	for len(w.entries) < 40 && err == nil {
		err = w.append(func(label string, n int) int {
			if label == "size" {
				return n - 1
			}
			return pick(label, n)
		})
	}
	if err = errors.Join(err, w.flush(nil)); err != nil {
		t.Fatal(err)
	}
	w.checkpointedRecoveryPoint = w.log.RecoveryPoint()
	to := w.entries[len(w.entries)-back].base()
	save := w.checkpoint
	if !checkpointed {
		w.checkpointedRecoveryPoint, save = w.entries[0].last()+1, nil
	}
	losePowerAfter(w.fs, n)
	w.durable, w.truncating = to, true
	_, err = w.log.TruncateTo(to, save)
	if err != nil && !errors.Is(err, errPowerLoss) {
		t.Fatal(err)
	}
	w.fs.SetHook(nil)
	return w, err == nil
}

// TestCrashInSegmentDeletion injects a power loss while several segments are deleted. The remaining
// segments must have no gap, which recovery would treat as data loss.
func TestCrashInSegmentDeletion(t *testing.T) {
	for n := range 30 {
		for seed := range uint64(8) {
			c := DefaultConfig()
			c.SegmentBytes = 500
			w := newHarness(c)
			if err := w.openLog(false); err != nil {
				t.Fatal(err)
			}
			for range 30 {
				if err := w.append(func(label string, n int) int { return n / 2 * len(label) % n }); err != nil {
					t.Fatal(err)
				}
			}
			if err := w.flush(nil); err != nil { // without checkpointing the recovery point
				t.Fatal(err)
			}
			if err := w.log.AdvanceStart(w.log.End() - 2); err != nil {
				t.Fatal(err)
			}
			if r, err := w.log.ApplyRetention(w.now, w.end()); err != nil || r.ByStart < 3 {
				t.Fatal(r, err)
			}
			losePowerAfter(w.fs, n)
			if err := w.log.DeleteObsoleteFiles(w.now, w.log.Start()); err != nil && !errors.Is(err, errPowerLoss) {
				t.Fatal(err)
			}
			if err := w.crash(memfs.Some, seed); err != nil {
				t.Fatalf("change %d, seed %d: %v", n, seed, err)
			}
			if err := w.check(seeded(seed)); err != nil {
				t.Fatalf("change %d, seed %d: %v", n, seed, err)
			}
		}
	}
}

// Recovery trusts a segment once its indexes exist, so its transaction index must be durable first.
// Otherwise consumers would see aborted records after a second recovery (L-29).
func TestCrashWhileIndexesAreRebuilt(t *testing.T) {
	c := DefaultConfig()
	c.SegmentBytes = 300
	w := newHarness(c)
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	producerChooser := func(producer int) chooser {
		return func(label string, _ int) int { return map[string]int{"producer": producer, "size": 100}[label] }
	}
	err := errors.Join(w.append(producerChooser(4)), w.endTransaction(producers[4], false))
	for range 4 {
		err = errors.Join(err, w.append(producerChooser(0)))
	}
	if err = errors.Join(err, w.flush(nil)); err != nil {
		t.Fatal(err)
	}
	w.checkpointedRecoveryPoint = w.log.RecoveryPoint()
	if list, err := w.log.AbortedIn(0, w.end()); err != nil || len(list) != 1 || len(w.log.Segments()) < 3 {
		t.Fatalf("aborted: %+v %v", list, err)
	}
	if err := errors.Join(w.fs.Remove(dir+"00000000000000000000.index"), w.fs.SyncDir(dir)); err != nil {
		t.Fatal(err)
	}
	crashes := doubleCrash{stride: 1}
	for _, s := range crashOutcomes() {
		if err := crashes.crash(w, s, (*harness).checkAndContinue); err != nil {
			t.Fatal(err)
		}
	}
	if crashes.inRecovery < 100 {
		t.Errorf("%d crashes in a recovery are too few to prove anything", crashes.inRecovery)
	}
}
