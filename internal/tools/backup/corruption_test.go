package backup

import (
	"log/slog"
	"maps"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// A backup reports corruption whether or not the broker has detected it. All bytes are restored and
// survive a broker start.
func TestCorruptionIsCopiedAndReported(t *testing.T) {
	const stem = "/data/orders-0/000000000000000000"
	remove := func(base string) func(*harness) {
		return func(w *harness) {
			if err := w.fs.Remove(stem + base + ".log"); err != nil {
				w.Fatal(err)
			}
		}
	}
	flip := func(base string) func(*harness) {
		return func(w *harness) { w.rewrite(stem+base+".log", func(b []byte) []byte { b[150_000] ^= 1; return b }) }
	}
	for name, c := range map[string]struct {
		corrupt func(*harness)
		live    bool
	}{
		"gap, running":            {remove("10"), true},
		"gap":                     {remove("10"), false},
		"head":                    {remove("00"), false},
		"end, running":            {remove("20"), true},
		"end":                     {remove("20"), false},
		"sealed segment, running": {flip("10"), true},
		"sealed segment":          {flip("10"), false},
		"active segment, running": {flip("20"), true},
		"active segment":          {flip("20"), false},
	} {
		t.Run(name, func(t *testing.T) {
			w := newHarness(t)
			w.createTopic("orders", 1, "segment.bytes", "1048576")
			w.produce("orders", 0, 0, 25)
			w.backup(w.options()) // segments linked from this backup are not read again
			if err := w.node.Stop(); err != nil {
				t.Fatal(err)
			}
			c.corrupt(w)
			want := w.segmentChecksums("/data/orders-0")
			if c.live {
				w.node = w.start("/data")
				w.cl = w.client(w.node)
			}
			result, err := Create(t.Context(), w.options())
			if err != nil || len(result.CorruptPartitions()) != 1 {
				t.Fatalf("corruption was not reported: %+v, %v", result.Manifest, err)
			}
			o := RestoreOptions{
				Env:     w.env,
				Logger:  slog.New(slog.DiscardHandler),
				Repo:    directory{w.env.FS, "/repo"},
				To:      "/restored",
				Command: "it",
			}
			if err := result.Restore(t.Context(), o); err != nil {
				t.Fatal(err)
			}
			w.node = w.start("/restored")
			w.cl = w.client(w.node)
			if name != "head" { // a log without its first segment is offline
				_, err := kadm.NewClient(w.cl).ListEndOffsets(t.Context(), "orders")
				if err != nil { // waits until the log is open
					t.Fatal(err)
				}
			}
			if err := w.node.Stop(); err != nil {
				t.Fatal(err)
			}
			if got := w.segmentChecksums("/restored/orders-0"); !maps.Equal(got, want) {
				t.Errorf("restored %v, want %v", got, want)
			}
			again, err := Create(t.Context(), Options{
				Env:  w.env,
				Repo: directory{w.fs, "/again"},
				From: []string{"/restored"},
			})
			if err != nil || len(again.CorruptPartitions()) != 1 {
				t.Errorf("the restore hid the corruption: %+v, %v", again.Manifest, err)
			}
		})
	}
}

func TestTornWriteIsNotCorruption(t *testing.T) {
	w := newHarness(t)
	w.createTopic("orders", 1)
	w.produce("orders", 0, 0, 3)
	if err := w.node.Stop(); err != nil {
		t.Fatal(err)
	}
	w.rewrite("/data/orders-0/00000000000000000000.log", func(b []byte) []byte { return append(b, 0, 0, 0) })
	if p := w.backup(w.options()).Partitions[0]; p.End != 3 {
		t.Errorf("backup has %+v", p)
	}
}

// segmentChecksums returns the SHA-256 of each segment in dir, by file name.
func (h *harness) segmentChecksums(dir string) map[string]string {
	h.Helper()
	files, err := commitlog.LogFiles(h.fs, dir)
	if err != nil {
		h.Fatal(err)
	}
	sums := make(map[string]string)
	for _, f := range files {
		if f.Ext != commitlog.SegmentExt {
			continue
		}
		b, err := env.ReadFile(h.fs, dir+"/"+f.Name, 1<<30)
		if err != nil {
			h.Fatal(err)
		}
		sums[f.Name] = sha256Hex(b)
	}
	return sums
}
