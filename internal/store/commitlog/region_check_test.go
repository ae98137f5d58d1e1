package commitlog_test

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

// consume reads as a consumer that repeats a broken response once, and returns the bytes that it gets.
func consume(l *Log, maxBytes, pieceBytes int) (got []byte, err error) {
	hasFailed := false
	for at := moldau.Offset(0); at < l.End(); {
		r, err := l.Read(at, maxBytes, l.End(), true)
		if err == nil {
			r, err = r.TrimAtCorruption()
		}
		if err != nil || r.Len == 0 {
			return got, errors.Join(err, ErrCorrupt)
		}
		b, err := r.Append(nil)
		check := r.NewCheck(time.Time{})
		for piece := range slices.Chunk(b, pieceBytes) {
			if err == nil {
				err = check.Verify(piece)
			}
		}
		r.Release()
		if err != nil && hasFailed {
			return got, errors.New("the damage has broken two responses")
		}
		if hasFailed = err != nil; hasFailed {
			continue
		}
		got = append(got, b...)
		for len(b) > 0 {
			at = record.Batch(b).LastOffset() + 1
			b = b[record.Batch(b).Size():]
		}
	}
	return got, nil
}

func TestConsumerGetsNoChangedBit(t *testing.T) {
	const batches, epochFrom, epochEnd = 5, 12, 16
	for _, interval := range []int64{0, 4096} {
		fsys, config := memfs.New(), DefaultConfig()
		config.IndexIntervalBytes = interval
		size := len(batch(t, 3, 1000, 1))
		build := func() (*Log, []byte) {
			requireNoError(t, fsys.RemoveAll(dir))
			l := open(t, Options{FS: fsys, Now: time.Now, Dir: dir, Config: config})
			var all []byte
			for range batches {
				b := batch(t, 3, 1000, 1)
				_, err := l.Append(b, 0)
				requireNoError(t, err)
				all = append(all, b...)
			}
			return l, all
		}
		for bit := range batches * size * 8 {
			at := bit / 8
			isEpoch, isRecord := at%size >= epochFrom && at%size < epochEnd, at%size >= epochEnd+5
			if isEpoch || (isRecord && bit%8 != 3) { // a lone epoch has nothing to be compared with
				continue
			}
			l, want := build()
			editFile(t, fsys, firstLog, func(file []byte) []byte { file[at] ^= 1 << (bit % 8); return file })
			got, err := consume(l, []int{1, 2 * size, 1 << 20}[bit%3], 1+bit%97)
			if !errors.Is(err, ErrCorrupt) || !bytes.HasPrefix(want, got) {
				t.Fatalf("interval %d, bit %d of byte %d of batch %d: got %d bytes, %v",
					interval, bit%8, at%size, at/size, len(got), err)
			}
			if intact := at / size * size; isRecord && at%size >= record.HeaderLen && len(got) != intact {
				t.Fatalf("byte %d: got %d of the %d bytes before the damage", at, len(got), intact)
			}
		}
	}
}

func TestScanSkipsNothingOnTheWordOfAChangedHeader(t *testing.T) {
	const baseAt, controlAt, deltaAt, countAt = 5, 22, 26, 60
	for at, bit := range map[int]byte{baseAt: 1, controlAt: 0x20, deltaAt: 2, countAt: 3} {
		now := time.Unix(1e9, 0)
		fsys := memfs.New()
		l := open(t, Options{FS: fsys, Now: func() time.Time { return now }, Dir: dir, Config: DefaultConfig()})
		b := batch(t, 3, 1000, 1)
		for range 3 {
			_, err := l.Append(b, 0)
			requireNoError(t, err)
		}
		now = now.Add(time.Hour)
		editFile(t, fsys, firstLog, func(file []byte) []byte { file[len(b)+at] ^= bit; return file })
		r, err := l.Read(0, 1<<20, l.End(), true)
		requireNoError(t, err)
		passed := 0
		err = l.ScanRegion(r, func(record.Batch) bool { return false }, func(record.Batch) bool { passed++; return true })
		r.Release()
		if !errors.Is(err, ErrCorrupt) || passed > 1 {
			t.Errorf("byte %d: the scan passed %d batches, and returned %v", at, passed, err)
		}
	}
}

func TestOpenNoticesTheChangedOffsetOfTheLastBatch(t *testing.T) {
	for _, isClean := range []bool{true, false} {
		o := Options{FS: memfs.New(), Now: time.Now, Dir: dir, Config: DefaultConfig(), RequireComplete: true}
		l := open(t, o)
		b := batch(t, 5, 1000, 10)
		for range 3 {
			_, err := l.Append(b, 0)
			requireNoError(t, err)
		}
		requireNoError(t, l.Close())
		editFile(t, o.FS.(*memfs.FS), firstLog, func(file []byte) []byte { file[2*len(b)+5] ^= 1; return file })
		o.Clean, o.RecoveryPoint = isClean, 15
		if l := open(t, o); l.Corruption() == nil || l.End() != 10 {
			t.Errorf("clean %v: the log ends at %d, with %v", isClean, l.End(), l.Corruption())
		}
	}
}

func TestOnlyCachedNewRecordsAreRecent(t *testing.T) {
	now := time.Unix(1e9, 0)
	l := open(t, Options{FS: memfs.New(), Now: func() time.Time { return now }, Dir: dir, Config: DefaultConfig()})
	check := func(at moldau.Offset) *RegionCheck {
		r, err := l.Read(at, 1, l.End(), true)
		requireNoError(t, err)
		defer r.Release()
		return r.NewCheck(now)
	}
	for range 300 {
		now = now.Add(time.Second)
		info, err := l.Append(batch(t, 1, 1000, 1), 0)
		requireNoError(t, err)
		if !check(max(info.Base-59, 0)).IsRecent() || (info.Base >= 120 && check(info.Base-120).IsRecent()) {
			t.Fatalf("after %d s, a record of the last minute is old, or one from before two is recent", info.Base)
		}
	}
	check(290).NoteEvicted()
	if check(299).IsRecent() {
		t.Error("a segment that has left the page cache is recent")
	}
}
