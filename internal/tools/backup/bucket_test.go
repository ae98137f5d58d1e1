package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/objectstore/memstore"
	"github.com/moldau/moldau/internal/store/objectstore/storetest"
)

// memBucket implements objectstore.Bucket.
type memBucket struct{ *memstore.Store }

func (b memBucket) Create(context.Context, string, []byte) error { return objectstore.ErrUnsupported }

func patient(b objectstore.Bucket) objectstore.Bucket {
	return objectstore.WithPatience(b, env.Real().Clock, objectstore.CommandPatience)
}

func (b memBucket) Copy(ctx context.Context, from, to string) error {
	data, err := objectstore.ReadAll(ctx, b, from, math.MaxInt64)
	if err != nil {
		return err
	}
	return objectstore.PutBytes(ctx, b, to, data)
}

func (b memBucket) Folders(context.Context) (names []string, err error) {
	for _, key := range b.Keys("") {
		name, _, _ := strings.Cut(key, "/")
		names = append(names, name)
	}
	return slices.Compact(names), nil
}

// newBucket returns a repository that stages files on its own disk of 1.5 MiB.
func newBucket(store *memstore.Store) *bucket {
	e, disk := env.Real(), memfs.New()
	disk.Capacity, e.FS = 3<<19, disk
	return &bucket{env: e, store: patient(memBucket{store}), url: "s3://bucket", tempDir: "/", tempBytes: 1 << 20}
}

// A backup is larger than the staging disk, reuses sealed segments, and does not depend on the
// previous backup.
func TestBucket(t *testing.T) {
	w, store := newHarness(t), memstore.New()
	w.createTopic("orders", 2, "segment.bytes", "1048576")
	w.produce("orders", 0, 0, 35)
	o, repo := w.options(), newBucket(store)
	o.Repo = repo
	first, err := Create(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	store.Truncate(first.ID+"/orders-0/00000000000000000010.log", 100) // must not be reused
	w.produce("orders", 0, 35, 2)
	second, err := Create(t.Context(), o)
	if err != nil || second.Shared/1e6 != 2 || second.Copied/1e6 != 1 {
		t.Fatalf("the second backup shares %d bytes and copies %d: %v", second.Shared, second.Copied, err)
	}
	if problems, err := Verify(t.Context(), repo, first.Manifest, nil); len(problems) != 1 || err != nil {
		t.Errorf("the truncated backup has the problems %v: %v", problems, err)
	}
	if err := repo.deleteAll(t.Context(), first.ID+"/"); err != nil {
		t.Fatal(err)
	}
	if got, want := len(store.Keys("")), len(second.files())+2; got != want {
		t.Errorf("the bucket has %d objects, want %d: %v", got, want, store.Keys(""))
	}
	m, err := ReadManifestOrNewest(t.Context(), repo, "")
	if err == nil {
		err = m.Restore(t.Context(), RestoreOptions{
			Env:     w.env,
			Logger:  slog.New(slog.DiscardHandler),
			Repo:    repo,
			To:      "/restored",
			Command: "it",
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	if got := w.readNumbers(w.start("/restored"), "orders", 0); !slices.Equal(got, sequence(0, 37)) {
		t.Errorf("orders-0 has %v", got)
	}

	store.SetHook(func(memstore.Op) error { return objectstore.ErrPermission })
	if problems, err := Verify(t.Context(), repo, m, nil); len(problems) > 0 ||
		!errors.Is(err, objectstore.ErrPermission) {
		t.Errorf("verifying an inaccessible bucket: %v, %v", problems, err)
	}
	store.SetHook(nil)
	if err := store.Delete(t.Context(), m.ID+"/"+manifestName); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadManifestOrNewest(t.Context(), repo, ""); err == nil || !strings.Contains(err.Error(), m.ID) {
		t.Errorf("a backup that has lost its manifest: %v", err)
	}
}

// If a writer dies at any request, every listed backup is intact, and a backup on a later day
// removes the leftovers.
func TestBucketCrashAnywhere(t *testing.T) {
	w := newHarness(t)
	w.createTopic("orders", 1)
	w.produce("orders", 0, 0, 1)
	if err := w.node.Stop(); err != nil {
		t.Fatal(err)
	}
	for at, crashed := int64(0), true; crashed; at++ {
		synctest.Test(t, func(t *testing.T) {
			store := memstore.New()
			dying, requests := store.Client(), new(atomic.Int64)
			dying.SetHook(func(memstore.Op) error {
				if requests.Add(1) > at {
					return errors.New("crash")
				}
				return nil
			})
			o, repo := w.options(), newBucket(store)
			o.Repo = newBucket(dying)
			_, _ = Create(t.Context(), o) // it may fail or succeed
			crashed, o.Repo = requests.Load() > at, repo
			for range 2 {
				if _, err := Create(t.Context(), o); err != nil {
					t.Fatalf("request %d: %v", at, err)
				}
				listed := countIntactObjects(t, repo)
				if keys := store.Keys(""); time.Now().Day() > 1 && len(keys) != listed {
					t.Fatalf("request %d: backups account for %d of %v", at, listed, keys)
				}
				time.Sleep(markerLifetime + time.Second)
			}
		})
	}
}

// countIntactObjects verifies all backups and returns the number of their objects.
func countIntactObjects(t *testing.T, repo Repository) (n int) {
	t.Helper()
	ids, err := List(t.Context(), repo)
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range ids {
		m, err := ReadManifest(t.Context(), repo, id)
		if err != nil {
			t.Fatal(err)
		}
		if problems, err := Verify(t.Context(), repo, m, nil); len(problems) > 0 || err != nil {
			t.Fatal(problems, err)
		}
		n += len(m.files()) + 2
	}
	return n
}

// Writers get different IDs. A draft survives while its writer makes progress, and cannot be
// committed once another writer has removed it.
func TestBucketConcurrentDrafts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repo := newBucket(memstore.New())
		write := func(d draft, m *Manifest) {
			var err error
			if m.Metadata, err = writeFile(t.Context(), d, recordsName, []byte("records")); err != nil {
				t.Fatal(err)
			}
		}
		begin := func() (draft, *Manifest) {
			d, id, err := repo.begin(t.Context(), "20000101T000000Z")
			if err != nil {
				t.Fatal(err)
			}
			m := &Manifest{ID: id}
			write(d, m)
			return d, m
		}
		slow, slowManifest := begin()
		suspended, suspendedManifest := begin()
		if slowManifest.ID == suspendedManifest.ID {
			t.Fatal("two drafts have the same ID")
		}
		time.Sleep(markerLifetime)
		write(slow, slowManifest)
		time.Sleep(time.Hour)
		repo.deleteAbandonedDrafts(t.Context())
		if err := slow.commit(t.Context(), slowManifest); err != nil {
			t.Error(err)
		}
		if err := suspended.commit(t.Context(), suspendedManifest); err == nil {
			t.Error("a draft without files was committed")
		}
		if ids, err := List(t.Context(), repo); !slices.Equal(ids, []string{slowManifest.ID}) || err != nil {
			t.Errorf("listed %v, %v", ids, err)
		}
	})
}

// breakingBucket breaks every response after 1000 bytes.
type breakingBucket struct{ memBucket }

func (b breakingBucket) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, error) {
	body, err := b.memBucket.Get(ctx, key, offset, length)
	return io.NopCloser(io.MultiReader(io.LimitReader(body, 1000), iotest.ErrReader(objectstore.ErrUnavailable))), err
}

func TestBucketOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, data := memstore.New(), storetest.Data(3500)
		repo := newBucket(store)
		repo.store = patient(breakingBucket{memBucket{store}})
		d, id, err := repo.begin(t.Context(), "20000101T000000Z")
		if err != nil {
			t.Fatal(err)
		}
		store.SetDown(true)
		time.AfterFunc(objectstore.CommandPatience/2, func() { store.SetDown(false) })
		if _, err := writeFile(t.Context(), d, "file", data); err != nil {
			t.Fatal(err)
		}
		if got, err := readFile(t.Context(), repo, id+"/file", 1<<20); !bytes.Equal(got, data) || err != nil {
			t.Errorf("read %d bytes over breaking connections: %v", len(got), err)
		}
		d.abort(t.Context())
		if len(store.Keys(id)) > 0 {
			t.Errorf("an aborted draft left %v", store.Keys(id))
		}
		store.SetDown(true)
		if _, err := writeFile(t.Context(), d, "file", data); !errors.Is(err, objectstore.ErrUnavailable) {
			t.Errorf("writing during a long outage: %v", err)
		}
	})
}

func TestFailedMarkerRenewalIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memstore.New()
		d := &bucketDraft{bucket: newBucket(store), id: "id"}
		store.SetDown(true)
		if d.renewMarker(t.Context()) == nil {
			t.Fatal("the marker was renewed during an outage")
		}
		store.SetDown(false)
		if err := d.renewMarker(t.Context()); err != nil || len(store.Keys(markerPrefix)) != 1 {
			t.Errorf("the markers are %v after the outage: %v", store.Keys(markerPrefix), err)
		}
	})
}
