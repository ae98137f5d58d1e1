package commitlog_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

var errPower = errors.New("power lost")

// powerLoss makes all calls that change something fail from number n on.
func powerLoss(n int) (hook func(memfs.Op) error, count *int) {
	count = new(int)
	return func(op memfs.Op) error {
		if !op.Changes() {
			return nil
		}
		if *count++; *count > n {
			return errPower
		}
		return nil
	}, count
}

// crashOutcome is a state that a crash may leave.
type crashOutcome struct {
	keep memfs.Keep
	seed uint64
}

func (s crashOutcome) String() string { return fmt.Sprintf("%v %d", s.keep, s.seed) }

// crashOutcomes are those that are tried at each point: all kinds, and of that which has the most outcomes several.
func crashOutcomes() (list []crashOutcome) {
	for _, keep := range memfs.Keeps {
		list = append(list, crashOutcome{keep, 1})
	}
	return append(list, crashOutcome{memfs.Some, 2}, crashOutcome{memfs.Some, 3}, crashOutcome{memfs.Some, 4}, crashOutcome{memfs.Ordered, 2})
}

// runUntilPowerLoss runs ops on a new log until the power is lost at its n-th change, and returns the world as it was then, and how
// many changes there were.
func runUntilPowerLoss(seed uint64, steps, n int) (w *harness, changes int, err error) {
	pick := seeded(seed)
	c := pickConfig(pick)
	if seed%3 > 0 {
		c.SegmentBytes = 600 // the most interesting things happen between segments
	}
	w = newHarness(c)
	hook, count := powerLoss(n)
	w.fs.Hook = hook
	err = w.openLog(false)
	for i := 0; i < steps && err == nil; i++ {
		if i%7 == 3 && w.log.End() > 0 { // what is appended later is at risk, what was before is not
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
	if errors.Is(err, errPower) {
		err = nil
	}
	return w, *count, err
}

// TestCrashAtEveryChange enumerates: the power goes at each change that a run makes to the disk, with each of several
// outcomes for what was not synced; and again at changes that the recovery makes, each of them in the long run.
//
// The checkpoint of leader epochs is among what has to be whole (KAFKA-16541).
func TestCrashAtEveryChange(t *testing.T) {
	seeds, steps, crashes := uint64(12), 50, doubleCrash{stride: 5}
	if testing.Short() {
		seeds, steps, crashes.stride = 2, 20, 37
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

// checkAndContinue checks a log that has been recovered, and uses it.
func (w *harness) checkAndContinue(s crashOutcome) error {
	pick := seeded(s.seed + 100)
	if err := w.check(pick); err != nil {
		return fmt.Errorf("after the recovery: %w", err)
	}
	for range 6 {
		if name, err := w.step(pick); err != nil {
			return fmt.Errorf("%s after the recovery: %w", name, err)
		}
	}
	return w.check(pick)
}

// doubleCrash loses the power a second time, in the recovery from the first.
type doubleCrash struct {
	stride              int // between the changes of recoveries at which it does
	crashes, inRecovery int
}

// crash loses the power of w, which stays as it is, and again at changes of the recovery, with an outcome that is another each time.
// A recovery that was cut short ends like one that was not (L3). then says what else is to hold after the last one.
func (c *doubleCrash) crash(w *harness, s crashOutcome, then func(*harness, crashOutcome) error) error {
	once := w.crashedCopy(s)
	var changes *int
	once.fs.Hook, changes = powerLoss(1 << 30)
	if err := once.recover(s.keep == memfs.All); err != nil {
		return fmt.Errorf("%v: %w", s, err)
	}
	once.fs.Hook = nil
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
	w.fs.Hook, _ = powerLoss(m)
	killed := first.keep == memfs.All
	if err := w.recover(killed); !errors.Is(err, errPower) {
		return fmt.Errorf("no crash: %w", err)
	}
	w = w.crashedCopy(second)
	if err := w.recover(killed && second.keep == memfs.All); err != nil {
		return err
	}
	if got := w.recoveredState(); got != want {
		return fmt.Errorf("it has %s, and without the second crash %s", got, want)
	}
	return w.check(seeded(second.seed))
}

// recoveredState is what a recovery finds out. Where all records are lost and the log begins anew, what is left of its producers is by luck.
func (w *harness) recoveredState() string {
	l := w.log
	aborted, err := l.AbortedIn(l.Start(), l.End())
	state := fmt.Sprintf("[%d, %d) segments %v epoch %d aborted %+v %v", l.Start(), l.End(), l.Segments(), l.LatestEpoch(), aborted, err)
	if l.Start() < l.End() {
		state += fmt.Sprintf(" producers %+v", l.Producers())
	}
	return state
}

// TestCrashInTruncation loses the power at each change of a truncation below the recovery point, which was checkpointed. What is left of
// a file that was being cut may have its old length and zeros behind the cut, or the end of what was there: none of it is served, and
// none is taken for damage, although later batches tell that it was durable once.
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

// powerLossInTruncation makes a log, all of it durable, and loses the power at the n-th change of cutting it some records from its end; done says
// that it was through before. Where no checkpoint has a recovery point, the next start is told one that lies below the cut.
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
	w.fs.Hook, _ = powerLoss(n)
	w.durable, w.truncating = to, true
	if _, err = w.log.TruncateTo(to, save); err != nil && !errors.Is(err, errPower) {
		t.Fatal(err)
	}
	w.fs.Hook = nil
	return w, err == nil
}

// TestCrashInSegmentDeletion loses the power while several segments are deleted: what is left has no gap, which a recovery would
// take for a loss and cut the log there.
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
			if err := w.flush(nil); err != nil { // and the recovery point is not checkpointed
				t.Fatal(err)
			}
			if err := w.log.AdvanceStart(w.log.End() - 2); err != nil {
				t.Fatal(err)
			}
			if r, err := w.log.ApplyRetention(w.now, w.end()); err != nil || r.ByStart < 3 {
				t.Fatal(r, err)
			}
			w.fs.Hook, _ = powerLoss(n)
			if err := w.log.DeleteObsoleteFiles(w.now, w.log.Start()); err != nil && !errors.Is(err, errPower) {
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

// A segment is believed once its indexes are there, so what was aborted in it has to be known durably before: the readers of a
// log that was recovered twice would be given it (L-29).
func TestCrashWhileIndexesAreRebuilt(t *testing.T) {
	c := DefaultConfig()
	c.SegmentBytes = 300
	w := newHarness(c)
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	as := func(producer int) chooser {
		return func(label string, _ int) int { return map[string]int{"producer": producer, "size": 100}[label] }
	}
	err := errors.Join(w.append(as(4)), w.endTransaction(producers[4], false))
	for range 4 {
		err = errors.Join(err, w.append(as(0)))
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
