package backup

import (
	"log/slog"
	"testing"
	"time"
)

// Retention counts from the modification time of a segment.
func TestRestoreDoesNotRenewTheRetention(t *testing.T) {
	w := newHarness(t)
	w.createTopic("orders", 1)
	w.produce("orders", 0, 0, 3)
	result := w.backup(w.options())
	backedUpAt := time.Now()
	o := RestoreOptions{
		Env:     w.env,
		Logger:  slog.New(slog.DiscardHandler),
		Repo:    directory{w.env.FS, "/repo"},
		To:      "/restored",
		Command: "restore it",
	}
	if err := result.Restore(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	info, err := w.fs.Stat("/restored/orders-0/00000000000000000000.log")
	if err != nil {
		t.Fatal(err)
	}
	if written := info.ModTime(); written.After(backedUpAt) || backedUpAt.Sub(written) > time.Minute {
		t.Errorf("the segment of a backup from %v was written at %v", backedUpAt, written)
	}
}
