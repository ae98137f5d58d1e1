package partition

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// recordWritebacks returns a function that reports the writebacks since its previous call, as
// "base offset: first KiB+KiB".
func (d *testDir) recordWritebacks() (take func() []string) {
	var mu sync.Mutex
	var steps []string
	d.fs.SetHook(func(op memfs.Op) error {
		if base, _, _ := commitlog.BaseOf(filepath.Base(op.Name)); op.Kind == "writeback" {
			mu.Lock()
			defer mu.Unlock()
			steps = append(steps, fmt.Sprintf("%d: %d+%d", base, op.Off>>10, op.Len>>10))
		}
		return nil
	})
	return func() (taken []string) {
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		taken, steps = steps, nil
		return taken
	}
}

// blockWriteback blocks all writebacks until the returned function is called.
func (d *testDir) blockWriteback() (release func()) {
	released := make(chan struct{})
	d.fs.SetHook(func(op memfs.Op) error {
		if op.Kind == "writeback" {
			<-released
		}
		return nil
	})
	return func() { close(released) }
}

func TestWritebackFollowsTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := defaultSettings()
		s.Log = commitlog.DefaultConfig()
		s.Log.SegmentBytes = 6 << 20
		d := newTestDir(t, 1, s)
		h, writebacks := d.all[0], d.recordWritebacks()
		defer d.run()()
		grow := func(kibibytes int) { h.append(h.batch(1, kibibytes<<10), false, nil, 0) }
		expect := func(when string, kibibytes int, want ...string) {
			t.Helper()
			grow(kibibytes)
			if got := writebacks(); !slices.Equal(got, want) {
				t.Errorf("%s: wrote back %q, want %q", when, got, want)
			}
		}
		expect("a quiet log", 900)
		expect("a busy log", 1500, "0: 0+1024", "0: 1024+1024")
		if point := h.Log().RecoveryPoint(); point != 0 {
			t.Errorf("the recovery point is %d without a sync", point)
		}
		time.Sleep(flushIntervalMax)
		synctest.Wait()
		expect("after a sync", 1100, "0: 2400+927")
		grow(5000) // rolls, which causes a sync
		writebacks()
		expect("in the next segment", 1100, "3: 5000+887")

		log := h.Log()
		_, truncateErr := log.TruncateTo(1, nil /* checkpoint */)
		_, appendErr := log.Append(h.batch(1, 1100<<10), 1)
		log.WriteBack(d.flusher.volume, commitlog.WritebackBytes)
		err := errors.Join(truncateErr, appendErr)
		if got := writebacks(); err != nil || !slices.Equal(got, []string{"0: 900+891"}) {
			t.Errorf("after a truncation: wrote back %q: %v", got, err)
		}
	})
}

// Appends, syncs and acknowledgements do not wait for a writeback.
func TestBlockedWritebackDelaysNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDir(t, 1, defaultSettings())
		busy, synced := d.all[0], d.add(1, syncedSettings())
		defer d.run()()
		defer d.blockWriteback()()
		var w outcomes
		for range 5 {
			busy.append(busy.batch(1, 1<<20), false, nil, 0)
			synctest.Wait()
		}
		synced.append(synced.batch(1, 10), true, &w, 0)
		time.Sleep(flushIntervalMax)
		synctest.Wait()
		w.expect(t, 0, errcode.None)
		if point := busy.Log().RecoveryPoint(); point != 5 {
			t.Errorf("the recovery point is %d, want 5", point)
		}
	})
}

func TestOnlyACopyOfABacklogWaitsForTheWriteback(t *testing.T) {
	for name, lag := range map[string]int{"in sync": 0, "backlog": 1000} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newTestDir(t, 1, defaultSettings())
				h := d.all[0]
				h.BecomeFollower(Leadership{Self: 1, Leader: 2, Epoch: 2})
				defer d.run()()
				release := d.blockWriteback()
				pos, _ := h.NextFetch(2, nil)
				b := h.batch(1, copyBacklogMax)
				b.SetLeaderEpoch(2)
				h.HandleFetch(pos, replica.FetchResponse{HighWatermark: 1 + moldau.Offset(lag), Records: b}, nil)
				resumed := make(chan bool, 1)
				_, err := h.NextFetch(2, func() { resumed <- true })
				release()
				if errors.Is(err, ErrFetchDeferred) != (lag > 0) {
					t.Fatalf("the next fetch: %v", err)
				}
				synctest.Wait()
				if _, err := h.NextFetch(2, nil); err != nil || (len(resumed) > 0) != (lag > 0) {
					t.Errorf("after the writeback: %v, resumed %d times", err, len(resumed))
				}
			})
		})
	}
}

// Many logs that get no writeback keep a slow disk 70% busy. Each record is durable within the interval.
func TestSlowSyncStartsEarly(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 300 MB")
	}
	synctest.Test(t, func(t *testing.T) {
		const logs, step, batchBytes = 140, 500 * time.Millisecond, 50_000 // 14 MB/s
		const diskRate = 20e6
		d := newTestDir(t, logs, defaultSettings())
		byDir := map[string]*Partition{}
		var all []*Partition
		for _, h := range d.all {
			byDir[h.Log().Dir()] = h.Partition
			all = append(all, h.Partition)
		}
		disk := make(chan struct{}, 1) // serves one sync at a time
		d.fs.SetHook(func(op memfs.Op) error {
			if op.Kind == "syncvolume" {
				time.Sleep(time.Duration(float64(unwrittenBytes(all)) / diskRate * float64(time.Second)))
			}
			if op.Kind == "sync" && filepath.Ext(op.Name) == ".log" {
				bytes := byDir[filepath.Dir(op.Name)].unwrittenBytes()
				disk <- struct{}{}
				time.Sleep(time.Duration(float64(bytes) / diskRate * float64(time.Second)))
				<-disk
			}
			return nil
		})
		defer d.run()()
		for range 44 {
			for _, h := range d.all {
				h.append(h.batch(1, batchBytes), false, nil, 0)
			}
			time.Sleep(step)
			synctest.Wait() // a sync that is due at this instant would race with the next appends
			for _, h := range d.all {
				log := h.Log()
				if age := time.Duration(log.End()-log.RecoveryPoint()) * step; age > flushIntervalMax {
					t.Fatalf("a record of %v is unsynced after %v", h.Name, age)
				}
			}
		}
	})
}

// After a slow sync, the busy logs get syncs of their own.
func TestQuietLogsShareOneSyncBesideBusyOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const busy, quiet = 40, 20
		d := newTestDir(t, busy+quiet, defaultSettings())
		for i, h := range d.all {
			h.append(h.batch(1, 10), false, nil, 0)
			if err := h.Flush(); err != nil { // also writes the leader epoch checkpoint
				t.Fatal(err)
			}
			h.append(h.batch(1, 10), false, nil, 0)
			if i < busy {
				h.append(h.batch(1, 900<<10), false, nil, 0)
			}
		}
		d.resetCalls("sync")
		d.flusher.syncRate = 20e6
		d.flusher.wasSyncSlow = true
		defer d.run()()
		time.Sleep(flushIntervalMax)
		synctest.Wait()
		if files, volumes := d.resetCalls("sync"), d.resetCalls("syncvolume"); files != busy || volumes != 1 {
			t.Errorf("%d syncs of files and %d of the volume, want %d and 1", files, volumes, busy)
		}
	})
}
