package commitlog_test

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/record"
)

// A truncation that copies a segment must fail if the file is shorter than the log believes.
// Otherwise the copy would end in whatever was in the buffer.
func TestTruncateFailsOnShortSegmentFile(t *testing.T) {
	w := newCompactionHarness(t, 4<<20)
	w.fill(t)
	w.fill(t)
	w.store(t, record.Uncompressed, nil, keyValue("a", nil))
	must(t, w.sync(false))
	f, err := w.fs.Open(w.opt.Dir + "/00000000000000000000.log")
	must(t, err)
	defer f.Close()
	w.fs.SetHook(func(op memfs.Op) error {
		if op.Kind == "create" && strings.HasSuffix(op.Name, ".log.tmp") {
			return f.Truncate(1_700_000) // within the second batch
		}
		return nil
	})
	if _, err := w.log.TruncateTo(2, nil); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v, want an unexpected EOF", err)
	}
}
