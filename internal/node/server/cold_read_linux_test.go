package server

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A reader of old data brings nothing into the page cache; one that comes soon after it does, since others may want that too.
func TestColdReadBypassesPageCache(t *testing.T) {
	const step, steps = 3_000_001, 3 // more than a buffer takes, and aligned to nothing
	content := make([]byte, step*steps)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	f, err := env.OS{}.Create(filepath.Join(t.TempDir(), "segment"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	_, err = f.WriteAt(content, 0)
	if err = errors.Join(err, f.Sync(), os.Remove(f.Name())); err != nil { // as retention may while it is read
		t.Fatal(err)
	}
	regions := make(chan Region, 1)
	h := overTCP(t, routes{wire.Fetch: {Handle: func(*Call) Pending {
		return Now(func(r *Reply) { r.SpliceAt(len(r.Buf), <-regions) })
	}}}, nil)
	nc := h.dial()
	read := func(reader string, tracker *env.ReadTracker, cached bool) {
		t.Helper()
		for at := 0; at < len(content); at += step {
			regions <- Region{File: f, Pos: int64(at), Len: step, Reads: tracker, Release: func() {}}
			send(t, nc, request(wire.Fetch, 1, nil))
			if _, got := response(t, nc); !bytes.HasSuffix(got, content[at:at+step]) {
				t.Fatalf("%s gets other bytes than those at %d", reader, at)
			}
		}
		if env.Resident(f, 0, len(content)) != cached {
			t.Errorf("after %s the file is in the page cache: %t", reader, !cached)
		}
	}
	evict := func() {
		t.Helper()
		if err := unix.Fadvise(int(f.(env.OSFile).Fd()), 0, 0, unix.FADV_DONTNEED); err != nil || env.Resident(f, 0, len(content)) {
			t.Skip("the file system of the temporary directory keeps what it has", err)
		}
	}
	evict()
	tracker := new(env.ReadTracker)
	read("the first reader", tracker, false)
	read("one soon after", tracker, true)
	read("one much later", new(env.ReadTracker), true)
	if n := h.Metrics().ColdBytesOut.Load(); n != int64(len(content)) {
		t.Errorf("%d bytes went past the page cache, and the first reader had %d", n, len(content))
	}
	evict()
	for h.coldBuffers.get() != nil { // as clients that take nothing would
	}
	read("one who finds no buffer", new(env.ReadTracker), true)
}
