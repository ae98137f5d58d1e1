package backupsession

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/backupctl"
)

// idleBroker has no partitions, and counts the pauses of its markers that are in effect.
type idleBroker struct{ pauses atomic.Int32 }

func (b *idleBroker) PauseMarkers(<-chan time.Time) bool { return b.pauses.Add(1) > 0 }
func (b *idleBroker) ResumeMarkers()                     { b.pauses.Add(-1) }
func (b *idleBroker) Image() *metadata.Image             { return metadata.Empty() }

func (b *idleBroker) Await(context.Context, func(*metadata.Image) bool) error { return nil }

// A client that stops sending requests holds up neither transactions nor its session, and learns
// that it has lost them.
func TestAbandonedSessionEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &idleBroker{}
		m := NewManager(Options{Env: env.Real(), Logger: slog.New(slog.DiscardHandler), Metadata: b, Markers: b})
		defer m.Stop()
		id := m.Serve(t.Context(), backupctl.Request{Op: backupctl.OpOpen}, nil).Session
		expect := func(op backupctl.Op, succeeds bool, pauses int32) {
			t.Helper()
			resp := m.Serve(t.Context(), backupctl.Request{Op: op, Session: id}, nil)
			if (resp.Error == "") != succeeds || b.pauses.Load() != pauses {
				t.Errorf("%s: error %q, %d pauses", op, resp.Error, b.pauses.Load())
			}
		}
		expect(backupctl.OpPause, true, 1)
		expect(backupctl.OpResume, true, 0)
		expect(backupctl.OpPause, true, 1)
		time.Sleep(pauseMax + time.Millisecond)
		expect(backupctl.OpKeepAlive, true, 0)
		expect(backupctl.OpResume, false, 0)
		time.Sleep(IdleTimeout - time.Second)
		expect(backupctl.OpKeepAlive, true, 0)
		time.Sleep(IdleTimeout + time.Second)
		expect(backupctl.OpKeepAlive, false, 0)

		id = m.Serve(t.Context(), backupctl.Request{Op: backupctl.OpOpen}, nil).Session
		expect(backupctl.OpPause, true, 1)
		expect(backupctl.OpClose, true, 0)
		for i := range sessionsMax + 1 {
			resp := m.Serve(t.Context(), backupctl.Request{Op: backupctl.OpOpen}, nil)
			if (resp.Error == "") != (i < sessionsMax) {
				t.Errorf("session %d: error %q", i, resp.Error)
			}
		}
	})
}

func TestOnlyFilesOfTheLogCanBeRead(t *testing.T) {
	const segment = "00000000000000000000.log"
	fsys := memfs.New()
	for _, dir := range []string{"/data/a-0", "/data/b-0"} {
		if err := fsys.MkdirAll(dir); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{segment, "notes"} {
			if err := env.WriteFile(fsys, dir, name, []byte("abc")); err != nil {
				t.Fatal(err)
			}
		}
	}
	if b, err := ReadFile(fsys, "/data/a-0", segment, 1, nil); string(b) != "bc" || err != nil {
		t.Errorf("read %q, %v", b, err)
	}
	for _, name := range []string{"notes", "../b-0/" + segment, ""} {
		if b, err := ReadFile(fsys, "/data/a-0", name, 0, nil); err == nil {
			t.Errorf("read %q from %q", b, name)
		}
	}
}
