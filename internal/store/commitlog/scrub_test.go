package commitlog_test

import (
	"errors"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

// Scrub reads the segments one at a time and reports corruption, while the log stays
// writable.
func TestScrub(t *testing.T) {
	c := DefaultConfig()
	c.SegmentBytes = 700
	w := newClosedLog(t, c)
	if err := w.openLog(true); err != nil {
		t.Fatal(err)
	}
	scrub := func() (bases []moldau.Offset, found []Corruption, read int64) {
		in := Inspector{Read: func(n int64) error { read += n; return nil }}
		for at := moldau.Offset(0); ; {
			res, ok, err := w.log.Scrub(&in, at)
			if err != nil {
				t.Fatal(err)
			}
			if !ok {
				return bases, found, read
			}
			bases = append(bases, res.Base)
			found = append(found, res.Corruptions...)
			at = res.Base + 1
		}
	}
	bases, found, read := scrub()
	if len(bases) != 4 || bases[3] != 30 || len(found) > 0 || read != int64(w.sizeOf(4)) {
		t.Errorf("healthy log: segments %v, corruption %v, %d bytes", bases, found, read)
	}
	for _, change := range []func([]byte) []byte{
		func(b []byte) []byte { b[300] ^= 4; return b },
		func(b []byte) []byte { return b[:len(b)-1] },
	} {
		var original []byte
		editFile(t, w.fs, "00000000000000000010.log", func(b []byte) []byte {
			original = append(original, b...)
			return change(b)
		})
		bases, found, _ := scrub()
		if len(bases) != 4 || len(found) == 0 || found[0].Offset != 10 ||
			found[0].File != dir+"00000000000000000010.log" {
			t.Errorf("segments %v, corruption %v", bases, found)
		}
		editFile(t, w.fs, "00000000000000000010.log", func([]byte) []byte { return original })
	}
	if _, err := w.log.Append(batch(t, 1, 5000, 10), 5); err != nil || w.log.Corruption() != nil {
		t.Errorf("append after corruption was found: %v", err)
	}
	stop := errors.New("the broker stops")
	if _, _, err := w.log.Scrub(&Inspector{Read: func(int64) error { return stop }}, 0); !errors.Is(err, stop) {
		t.Errorf("Scrub did not stop: %v", err)
	}
	w.fs.SetHook(func(op memfs.Op) error {
		if op.Kind == "read" {
			return errors.New("input/output error")
		}
		return nil
	})
	if _, ok, err := w.log.Scrub(&Inspector{}, 0); !ok || err == nil {
		t.Errorf("a device that cannot read: %v", err)
	}
}

// Appends and truncations during a scrub of the active segment are not corruption.
func TestScrubOfChangingSegment(t *testing.T) {
	for name, change := range map[string]func(*Log) error{
		"append":   func(l *Log) error { _, err := l.Append(batch(t, 1, 5000, 10), 0); return err },
		"truncate": func(l *Log) error { _, err := l.TruncateTo(1, func() error { return nil }); return err },
	} {
		l := open(t, options(t))
		for range 3 {
			_, err := l.Append(batch(t, 1, 5000, 300<<10), 0) // larger than the read buffer
			requireNoError(t, err)
		}
		res, ok, err := l.Scrub(&Inspector{Read: func(int64) error { return change(l) }}, 0)
		if !ok || err != nil || len(res.Corruptions) > 0 {
			t.Errorf("%s: %+v, %v, %v", name, res, ok, err)
		}
	}
}

// An aborted scrub keeps an earlier finding that it did not reach, however much it has found.
func TestAbortedScrubKeepsLaterFindings(t *testing.T) {
	fsys := memfs.New()
	l := open(t, Options{FS: fsys, Now: time.Now, Dir: dir, Config: DefaultConfig()})
	b := batch(t, 1, 1000, 100)
	for range 7 {
		_, err := l.Append(b, 0)
		requireNoError(t, err)
	}
	corrupt := func(offset int) {
		editFile(t, fsys, firstLog, func(file []byte) []byte { file[(offset+1)*len(b)-10] ^= 1; return file })
	}
	corrupt(6)
	_, _, err := l.Scrub(&Inspector{}, 0)
	requireNoError(t, err)

	corrupt(0)
	corrupt(2)
	valid := 0
	stopAtSecond := func(int64) error {
		valid++
		if valid == 2 {
			return errors.New("the broker stops")
		}
		return nil
	}
	if res, _, err := l.Scrub(&Inspector{Read: stopAtSecond}, 0); err == nil || len(res.Corruptions) != 2 {
		t.Fatalf("the aborted scrub returned %+v, %v", res, err)
	}
	r, err := l.Read(6, 1, l.End(), true)
	requireNoError(t, err)
	if _, err := r.TrimAtCorruption(); !errors.Is(err, ErrCorrupt) {
		t.Errorf("read of the last batch: %v, want ErrCorrupt", err)
	}
}

// The new segment is in the view before its file has its name.
func TestScrubDuringCompaction(t *testing.T) {
	o := options(t)
	o.Config.CompactEnabled, o.Config.SegmentBytes = true, 14
	l := open(t, o)
	for range 4 {
		builder := record.NewBuilder(0)
		builder.Add(record.Record{Key: []byte("k"), Value: []byte("v")})
		b, err := builder.Build(nil)
		requireNoError(t, err)
		_, err = l.Append(b, 0)
		requireNoError(t, err)
	}
	_, err := l.Flush()
	requireNoError(t, err)
	o.Config.SegmentBytes = 1 << 20
	l.Reconfigure(o.Config)
	c, err := l.BeginCompaction(CompactionOptions{Limit: l.End(), Now: o.Now(), MapBytes: 1 << 16, MapLoad: 0.9})
	requireNoError(t, err)
	defer c.Abandon()
	for stage := Working; stage != Done; {
		_, stage, err = c.Step()
		requireNoError(t, err)
		if stage == ReadyToCommit {
			requireNoError(t, c.Commit())
		}
		if res, _, err := l.Scrub(&Inspector{}, 0); err != nil || len(res.Corruptions) > 0 {
			t.Fatalf("the scrub found %v, %v", res.Corruptions, err)
		}
	}
	if c.Stats().RecordsDropped == 0 {
		t.Error("the compaction has changed nothing")
	}
}
