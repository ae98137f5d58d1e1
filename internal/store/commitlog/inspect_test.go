package commitlog_test

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

// firstReadsOnly fails each read from end on, after it has overwritten the buffer.
type firstReadsOnly struct {
	io.ReaderAt
	end int64
}

func (r firstReadsOnly) ReadAt(p []byte, off int64) (int, error) {
	if off >= r.end {
		clear(p)
		return 0, syscall.EIO
	}
	return r.ReaderAt.ReadAt(p, off)
}

func TestFailedReadIsNotCorruption(t *testing.T) {
	b := batch(t, 1, 1000, 300<<10) // larger than the read buffer
	b.SetLeaderEpoch(1)             // a new epoch makes the inspector read the next header first
	file := slices.Concat(b, b)
	valid := 0
	onValid := func(int64, record.Batch) error { valid++; return nil }
	onCorrupt := func(r CorruptRange) error { return errors.New(r.Reason) }
	var in Inspector
	failing := firstReadsOnly{bytes.NewReader(file), int64(len(b))}
	_, _, err := in.Segment(failing, int64(len(file)), 0, 0, onValid, onCorrupt)
	if valid != 1 || !errors.Is(err, syscall.EIO) {
		t.Errorf("got %d valid batches and %v, want 1 and the error of the read", valid, err)
	}
}

// A repair must remove the batch whose offset has changed, or its records would keep wrong offsets.
func TestInspectorFindsTheBatchWithTheWrongOffset(t *testing.T) {
	for _, c := range []struct {
		name  string
		bases []moldau.Offset // of batches with ten records
		valid []int           // indexes into bases
	}{
		{name: "raised by one", bases: []moldau.Offset{0, 11, 20}, valid: []int{0, 2}},
		{name: "raised by a batch", bases: []moldau.Offset{0, 20, 20}, valid: []int{0, 2}},
		{name: "raised beyond the next", bases: []moldau.Offset{0, 74, 20}, valid: []int{0, 2}},
		{name: "lowered after a gap", bases: []moldau.Offset{0, 30, 32}, valid: []int{0, 1}},
		{name: "only a gap", bases: []moldau.Offset{0, 11, 21}, valid: []int{0, 1, 2}},
	} {
		var file []byte
		for _, base := range c.bases {
			b := batch(t, 10, 1000, 10)
			b.SetBaseOffset(base)
			file = append(file, b...)
		}
		var got []int
		onValid := func(pos int64, b record.Batch) error {
			got = append(got, int(pos)/b.Size())
			return nil
		}
		var in Inspector
		_, _, err := in.Segment(bytes.NewReader(file), int64(len(file)), 0, 0, onValid,
			func(CorruptRange) error { return nil })
		if err != nil || !slices.Equal(got, c.valid) {
			t.Errorf("%s: the valid batches are %v, want %v (%v)", c.name, got, c.valid, err)
		}
	}
}

func TestReadPreallocatedIndex(t *testing.T) {
	for entries := range 3 {
		file := make([]byte, 80)
		for i := range entries {
			file[8*i+7] = byte(100 + i) // the position
		}
		fsys := memfs.New()
		requireNoError(t, fsys.MkdirAll("/t-0"))
		requireNoError(t, env.WriteFile(fsys, "/t-0", FileName(0, ".index"), file))
		if list, err := ReadIndex(fsys, "/t-0/"+FileName(0, ".index")); err != nil || len(list) != entries {
			t.Errorf("got %v, %v; want %d entries", list, err, entries)
		}
	}
}

func TestRebuildTxnIndexesReportsAnUnreadableSnapshot(t *testing.T) {
	w := newClosedLog(t, DefaultConfig())
	w.fs.SetHook(func(op memfs.Op) error {
		if op.Kind == "open" && strings.HasSuffix(op.Name, FileName(0, ".snapshot")) {
			return syscall.EIO
		}
		return nil
	})
	if err := RebuildTxnIndexes(w.fs, dir); !errors.Is(err, syscall.EIO) {
		t.Errorf("got %v, want the error of the read", err)
	}
}
