package commitlog_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

// closedLogWithAborts returns a closed log with aborted transactions in every segment, those
// transactions, and the names of its transaction indexes.
func closedLogWithAborts(t *testing.T) (w *harness, aborted []AbortedTxn, indexes []string) {
	c := DefaultConfig()
	c.SegmentBytes = 500
	w = newHarness(c)
	requireNoError(t, w.openLog(false))
	for id := range ident.ProducerID(8) {
		w.mustAppend(t, producerBatch(t, id, 0, 0, 1, true))
		w.mustAppend(t, record.BuildMarker(0, 0, id, 0, record.Marker{}))
	}
	aborted, err := w.log.AbortedIn(0, w.log.End())
	requireNoError(t, err)
	for _, s := range w.log.Segments() {
		indexes = append(indexes, fmt.Sprintf("%020d.txnindex", int64(s.Base)))
	}
	if len(aborted) != 8 || len(indexes) < 3 {
		t.Fatalf("aborted transactions %v in %v", aborted, indexes)
	}
	requireNoError(t, w.log.Close())
	return w, aborted, indexes
}

func (h *harness) expectAborted(t *testing.T, what string, want []AbortedTxn) {
	t.Helper()
	if got, err := h.log.AbortedIn(0, h.log.End()); err != nil || !slices.Equal(got, want) {
		t.Fatalf("%s: aborted transactions are %v, %v; want %v", what, got, err, want)
	}
}

func TestLostTransactionIndexIsRebuilt(t *testing.T) {
	for name, damage := range map[string]func(*harness, string){
		"removed": func(w *harness, name string) { requireNoError(t, w.fs.Remove(dir+name)) },
		"emptied": func(w *harness, name string) { editFile(t, w.fs, name, func([]byte) []byte { return nil }) },
		"short": func(w *harness, name string) {
			editFile(t, w.fs, name, func(b []byte) []byte { return b[:len(b)-34] })
		},
	} {
		w, want, indexes := closedLogWithAborts(t)
		for _, index := range indexes {
			requireNoError(t, w.openLog(true)) // Close must also list the indexes that were never loaded
			if r := w.log.Recovery(); r.Scanned > 0 || len(r.Notes) > 0 {
				t.Fatalf("an intact log was recovered: %+v", r)
			}
			requireNoError(t, w.log.Close())
			damage(w, index)
			requireNoError(t, w.openLog(true))
			w.expectAborted(t, index+" "+name, want)
			requireNoError(t, w.log.Close())
		}
	}
}

// The rebuild rewrites the transaction indexes of all later segments too.
func TestPowerLossInTransactionIndexRebuild(t *testing.T) {
	for n, done := 0, false; !done; n++ {
		for _, s := range crashOutcomes() {
			w, want, indexes := closedLogWithAborts(t)
			requireNoError(t, w.checkpoint())
			requireNoError(t, w.fs.Remove(dir+indexes[0]))
			requireNoError(t, w.fs.SyncDir(dir[:len(dir)-1]))
			sizes, err := env.ReadFile(w.fs, dir+"moldau.txnsizes", 1000)
			requireNoError(t, err)
			requireNoError(t, env.WriteFile(w.fs, dir[:len(dir)-1], "moldau.txnsizes", sizes)) // syncs it
			losePowerAfter(w.fs, n)
			done = w.openLog(true) == nil
			w = w.crashedCopy(s)
			requireNoError(t, w.openLog(false))
			w.expectAborted(t, fmt.Sprint("power loss at write ", n, ", ", s), want)
		}
	}
}
