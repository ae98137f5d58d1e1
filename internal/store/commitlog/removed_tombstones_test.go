package commitlog_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/tombstone"
	"github.com/moldau/moldau/internal/store/commitlog"
)

func TestLogRemembersWhichTombstonesItHasRemoved(t *testing.T) {
	w := newCompactionHarness(t, 300)
	compact := func() {
		for range 3 {
			w.appendKeyed(t, 0, "other", 200)
		}
		w.compactAll(t)
	}
	expectAfterRestart := func(want tombstone.Removed) {
		t.Helper()
		w.firstDirty = w.log.FirstDirty()
		requireNoError(t, w.reopen(nil))
		if got := w.log.RemovedTombstones(); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
	w.appendKeyed(t, 0, "gone", 20)
	w.appendKeyed(t, 0, "gone", 0)
	compact()
	expectAfterRestart(tombstone.Removed{})

	removed := tombstone.Removed{End: 2, CleanedMs: w.now.UnixMilli()}
	w.now = w.now.Add(time.Minute)
	compact()
	expectAfterRestart(removed)

	// An earlier release compacts without updating the file, or has never written one.
	requireNoError(t, commitlog.WriteRemovedTombstones(w.fs, w.log.Dir(), removed, w.log.FirstDirty()-1))
	removed.KnownFrom = w.log.FirstDirty()
	expectAfterRestart(removed)
	requireNoError(t, w.fs.Remove(filepath.Join(w.log.Dir(), "moldau.tombstones")))
	unknown := tombstone.Removed{KnownFrom: w.log.FirstDirty()}
	expectAfterRestart(unknown)
	compact()
	expectAfterRestart(unknown)
}
