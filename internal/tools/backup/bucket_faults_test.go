package backup

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/proto/backupctl"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/objectstore/memstore"
)

// newLockedStore returns a store with a retention policy, which passes other requests to hook.
func newLockedStore(hook func(memstore.Op) error) *memstore.Store {
	store := memstore.New()
	store.SetHook(func(op memstore.Op) error {
		if (op.Kind == "put" || op.Kind == "delete") && slices.Contains(store.Keys(op.Key), op.Key) {
			return objectstore.ErrLocked
		}
		return hook(op)
	})
	return store
}

// stoppedSource returns the options for a backup of a stopped broker, which can run in virtual time.
func stoppedSource(t *testing.T) Options {
	w := newHarness(t)
	w.createTopic("orders", 1, "segment.bytes", "1048576")
	w.produce("orders", 0, 0, 15)
	if err := w.node.Stop(); err != nil {
		t.Fatal(err)
	}
	return w.options()
}

func mustCreate(t *testing.T, o Options) CreateResult {
	t.Helper()
	result, err := Create(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	m, err := ReadManifestOrNewest(t.Context(), o.Repo, "")
	if err != nil || m.ID != result.ID {
		t.Fatalf("the newest backup is not %s: %v", result.ID, err)
	}
	if problems, err := Verify(t.Context(), o.Repo, m, nil); len(problems) > 0 || err != nil {
		t.Fatal(problems, err)
	}
	return result
}

// The backups take hours, and the response to each first write is lost.
func TestLongBackupInLockedBucket(t *testing.T) {
	o := stoppedSource(t)
	o.BytesPerSecond = 100
	synctest.Test(t, func(t *testing.T) {
		store := newLockedStore(func(op memstore.Op) error {
			if op.Kind == "put" {
				return memstore.ErrLostResponse
			}
			return nil
		})
		o.Repo = newBucket(store)
		first := mustCreate(t, o)
		if markers := store.Keys(markerPrefix); len(markers) < 2 || first.Version != manifestVersion {
			t.Errorf("the backup has version %d and the markers %v", first.Version, markers)
		}
		time.Sleep(2 * markerLifetime)
		mustCreate(t, o)
		countIntactObjects(t, o.Repo)
	})
}

func TestPartitionIsCopiedAgainInLockedBucket(t *testing.T) {
	w := newHarness(t)
	w.createTopic("orders", 1, "segment.bytes", "1048576")
	w.produce("orders", 0, 0, 35)
	restarted := false
	o := w.interceptedOptions(func(req backupctl.Request, send sendFunc) (backupctl.Response, error) {
		if req.File == "00000000000000000020.log" && !restarted {
			return backupctl.Response{Error: "the session has ended"}, nil
		}
		resp, err := send()
		if restarted && req.Op == backupctl.OpList {
			resp.Listing.Segments[1].ModifiedNs++
		}
		return resp, err
	})
	o.OnRestart = func(error) {
		restarted = true
		w.produce("orders", 0, 35, 2)
	}
	o.Repo = newBucket(newLockedStore(func(memstore.Op) error { return nil }))
	first := mustCreate(t, o)
	second := mustCreate(t, o)
	if first.Version != rewritesVersion || second.Version != manifestVersion || second.Shared/1e6 != 3 {
		t.Errorf("the versions are %d and %d, and %d bytes are shared", first.Version, second.Version, second.Shared)
	}
	m, err := ReadManifest(t.Context(), o.Repo, first.ID)
	if err == nil {
		logger := slog.New(slog.DiscardHandler)
		err = m.Restore(t.Context(), RestoreOptions{Env: w.env, Logger: logger, Repo: o.Repo, To: "/to", Command: "it"})
	}
	if err != nil {
		t.Fatal(err)
	}
	if got := w.readNumbers(w.start("/to"), "orders", 0); !slices.Equal(got, sequence(0, 37)) {
		t.Errorf("restored %v", got)
	}
}

func TestUnreadableBackupStopsNoOther(t *testing.T) {
	o := stoppedSource(t)
	for _, c := range []struct {
		suffix  string // of the unreadable objects
		refusal error
	}{
		{"", objectstore.ErrArchived}, {".log", objectstore.ErrArchived}, {"", objectstore.ErrPermission},
	} {
		store := memstore.New()
		o.Repo = newBucket(store)
		old := mustCreate(t, o)
		store.SetHook(func(op memstore.Op) error {
			if op.Kind != "list" && strings.HasPrefix(op.Key, old.ID+"/") && strings.HasSuffix(op.Key, c.suffix) {
				return c.refusal
			}
			return nil
		})
		next := mustCreate(t, o)
		if ids, err := List(t.Context(), o.Repo); len(ids) != 2 || next.Version != manifestVersion {
			t.Errorf("%v: listed %v, and wrote version %d: %v", c, ids, next.Version, err)
		}
		if _, err := Verify(t.Context(), o.Repo, old.Manifest, nil); !errors.Is(err, c.refusal) {
			t.Errorf("%v: verifying the old backup: %v", c, err)
		}
		isArchived := c.refusal == objectstore.ErrArchived
		if IsArchived(t.Context(), o.Repo, old.Manifest) != isArchived || IsArchived(t.Context(), o.Repo, next.Manifest) {
			t.Errorf("%v: the wrong backups count as archived", c)
		}
	}
}

func TestThrottlingAtAnyRequest(t *testing.T) {
	o := stoppedSource(t)
	for at, isThrottled := int64(1), true; isThrottled; at++ {
		synctest.Test(t, func(t *testing.T) {
			var requests, until atomic.Int64
			store := memstore.New()
			store.SetHook(func(memstore.Op) error {
				if requests.Add(1) == at {
					until.Store(time.Now().Add(3 * time.Second).UnixNano())
				}
				if time.Now().UnixNano() < until.Load() {
					return objectstore.ErrUnavailable
				}
				return nil
			})
			o.Repo = newBucket(store)
			mustCreate(t, o)
			isThrottled = until.Load() > 0
		})
	}
}
