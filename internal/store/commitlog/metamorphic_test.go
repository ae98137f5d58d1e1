package commitlog_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	. "github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/testkit/soak"
)

// variant is a set of storage choices that must not affect what readers observe.
type variant struct {
	config          Config
	codec           int    // compression codec of the batches
	maintenanceSeed uint64 // for flushes, checkpoints, restarts and kills; 0 disables them
}

func pickVariant(seed uint64) variant {
	pick := seeded(seed)
	v := variant{DefaultConfig(), pick("codec", codecCount), seed}
	v.config.SegmentBytes = []int64{600, 5000, 1 << 20}[pick("segment.bytes", 3)]
	v.config.IndexIntervalBytes = []int64{1, 300, 4096}[pick("index.interval.bytes", 3)]
	v.config.IndexBytesMax = []int64{100, 10 << 20}[pick("index bytes", 2)]
	v.config.SegmentMs = []int64{200, 1 << 40}[pick("segment.ms", 2)]
	return v
}

// TestMetamorphic stores the same batches with different segment and index sizes, codecs, and
// timing of flushes, restarts and kills. All queries must return the same results.
func TestMetamorphic(t *testing.T) {
	histories := soak.Seeds{Short: 4, Regular: 12, Soak: 40}.Count()
	variants := soak.Seeds{Short: 8, Regular: 16, Soak: 20}.Count()
	for history := range histories {
		want := runHistory(t, history, variant{config: DefaultConfig()})
		if len(want) < 100 {
			t.Errorf("history %d has only %d query results", history, len(want))
		}
		for seed := uint64(1); seed <= variants; seed++ {
			v := pickVariant(seed*1000 + history)
			got := runHistory(t, history, v)
			for i, result := range want {
				if i >= len(got) || got[i] != result {
					t.Fatalf("history %d, variant %d (%+v):\n%s, want\n%s",
						history, seed, v, append(got, "nothing")[i], result)
				}
			}
		}
	}
}

// runHistory runs a history under variant v and returns the results of all queries.
func runHistory(t *testing.T, history uint64, v variant) []string {
	t.Helper()
	w := newHarness(v.config)
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	chance, maintenance := seeded(history), seeded(v.maintenanceSeed)
	pick := func(label string, n int) int {
		if at := chance(label, n); label != "codec" {
			return at
		}
		return v.codec
	}
	for range 80 {
		name, err := w.applyVisibleChange(pick)
		if err == nil && v.maintenanceSeed > 0 {
			err = w.maybeRunMaintenance(maintenance)
		}
		if err != nil {
			t.Fatalf("history %d, %+v, %s: %v", history, v, name, err)
		}
	}
	return w.queryAll(t)
}

// applyVisibleChange applies a random change that readers can observe.
func (h *harness) applyVisibleChange(pick chooser) (string, error) {
	switch pick("change", 20) {
	case 0, 1:
		return "marker", h.appendMarker(pick)
	case 2:
		h.epoch++ // append at once, because a kill loses an epoch without records
		return "epoch", errors.Join(h.log.AssignEpoch(h.epoch), h.append(pick))
	case 3:
		return "appendAs", h.appendAsFollower(pick)
	case 4:
		return "truncate", h.truncate(func(label string, n int) int { return pick(label, min(n, 12)) })
	case 5:
		return "advanceStart", h.advanceStart(func(label string, n int) int { return pick(label, min(n, 4)) })
	}
	return "append", h.append(pick)
}

// maybeRunMaintenance occasionally runs an operation that readers must not notice.
func (h *harness) maybeRunMaintenance(pick chooser) error {
	switch pick("maintenance", 12) {
	case 0:
		return h.flush(pick)
	case 1:
		h.checkpointedRecoveryPoint = h.log.RecoveryPoint()
	case 2:
		return h.reopen(pick)
	case 3:
		return h.crash(memfs.All, 0)
	}
	return nil
}

// queryAll runs every query on the log and returns the results as text.
func (h *harness) queryAll(t *testing.T) (list []string) {
	l := h.log
	addResult := func(err error, format string, args ...any) {
		if err != nil {
			t.Fatalf("%s: %v", fmt.Sprintf(format, args...), err)
		}
		list = append(list, fmt.Sprintf(format, args...))
	}
	addResult(nil, "the log is [%d, %d)", l.Start(), l.End())
	for at := l.Start(); at < l.End(); at++ {
		read, err := h.describeBatchAt(at)
		addResult(err, "offset %d is in %s, of epoch %d", at, read, l.EpochAt(at))
	}
	for ts := int64(999_990); ts <= h.now.UnixMilli()+60; ts += 7 {
		st, ok, err := l.OffsetForTimestamp(moldau.Timestamp(ts), l.End())
		addResult(err, "the first record since %d is %+v %v", ts, st, ok)
	}
	if l.Start() == 0 { // otherwise a record below the log start offset may count
		st, ok, err := l.MaxTimestamp()
		addResult(err, "the highest timestamp is %+v %v", st, ok)
	}
	for epoch := range h.epoch + 2 {
		e, end := l.EpochEnd(epoch)
		addResult(nil, "epoch %d: %d ends at %d", epoch, e, end)
	}
	for _, p := range l.Producers() {
		addResult(nil, "producer %+v", p)
	}
	aborted, err := l.AbortedIn(l.Start(), l.End())
	addResult(err, "aborted: %+v", aborted)
	first, open := l.FirstUnstable(l.End())
	addResult(nil, "the first unstable offset is %d %v", max(first, l.Start()), open)
	return list
}

// describeBatchAt reads the batch that contains offset at and describes its offsets and records.
func (h *harness) describeBatchAt(at moldau.Offset) (string, error) {
	r, err := h.log.Read(at, 1, h.log.End(), true)
	if err != nil {
		return "", err
	}
	defer r.Release()
	b, err := r.Append(nil)
	if err != nil || len(b) == 0 {
		return "no batch", err
	}
	i := slices.IndexFunc(h.entries, func(e modelBatch) bool { return e.last() >= at })
	if i < 0 || string(h.entries[i].raw) != string(b) {
		return "", fmt.Errorf("the batch that was read differs from the one that was appended")
	}
	e := h.entries[i]
	return fmt.Sprintf("[%d, %d] of producer %d: %v", e.base(), e.last(), e.raw.ProducerID(), e.records), nil
}
