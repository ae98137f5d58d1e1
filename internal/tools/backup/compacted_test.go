package backup

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
)

// The snapshot of the first segment has a transaction open that began below the log start offset,
// and the log has no marker for it. Only the first dirty offset shows that there was one.
func TestCompactedTransactionIsNotReportedAsOpen(t *testing.T) {
	stillOpen := []string{"orders-0: producer 777, from offset 0"}
	for name, tc := range map[string]struct {
		isRunning  bool
		firstDirty string // the content of the cleaner's checkpoint
		want       []string
	}{
		"running":               {isRunning: true, firstDirty: "0\n1\norders 0 2\n"},
		"stopped":               {firstDirty: "0\n1\norders 0 2\n"},
		"not compacted":         {firstDirty: "0\n0\n", want: stillOpen},
		"unreadable checkpoint": {firstDirty: "0\n2\norders 0 2\ngarbage\n", want: stillOpen},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t)
			h.createTopic("orders", 1)
			id := ident.TopicID(h.topic("orders").ID)
			if err := h.node.Stop(); err != nil {
				t.Fatal(err)
			}
			h.writeTxnBelowLogStart(id)
			if err := replaceFile(h.fs, "/data/"+string(logdir.FirstDirty), []byte(tc.firstDirty)); err != nil {
				t.Fatal(err)
			}
			if tc.isRunning {
				h.node = h.start("/data")
				h.cl = h.client(h.node)
			}
			repo := directory{h.fs, "/repo"}
			m, err := ReadManifest(t.Context(), repo, h.backup(h.options()).ID)
			if err != nil {
				t.Fatal(err)
			}
			var open []string
			err = m.Restore(t.Context(), RestoreOptions{
				Env:               h.env,
				Logger:            slog.New(slog.DiscardHandler),
				Repo:              repo,
				To:                "/restored",
				OnOpenTransaction: func(line string) { open = append(open, line) },
			})
			if err != nil {
				t.Fatal(err)
			}
			if !slices.Equal(open, tc.want) {
				t.Errorf("reported %q, want %q", open, tc.want)
			}
		})
	}
}

// writeTxnBelowLogStart gives orders-0 of the stopped broker three segments of one record each. The
// first record belongs to a transaction of producer 777, and the log starts after it.
func (h *harness) writeTxnBelowLogStart(id ident.TopicID) {
	h.Helper()
	o := commitlog.Options{FS: h.fs, Now: time.Now, Dir: "/data/orders-0", Config: commitlog.DefaultConfig()}
	o.TopicID = id
	o.Config.SegmentBytes = 1
	log, err := commitlog.Open(o)
	if err != nil {
		h.Fatal(err)
	}
	for offset := range 3 {
		builder := record.NewBuilder(0)
		if offset == 0 {
			builder.ProducerID = 777
			builder.ProducerEpoch = 0
			builder.BaseSequence = 0
			builder.Transactional = true
		}
		builder.Add(record.Record{Timestamp: moldau.Timestamp(time.Now().UnixMilli()), Key: []byte("k")})
		batch, err := builder.Build(nil)
		if err == nil {
			_, err = log.Append(batch, 0)
		}
		if err != nil {
			h.Fatal(err)
		}
	}
	if err := log.Close(); err != nil {
		h.Fatal(err)
	}
	for checkpoint, offset := range map[logdir.Checkpoint]moldau.Offset{
		logdir.LogStarts:      1,
		logdir.RecoveryPoints: 3,
		logdir.HighWatermarks: 3,
	} {
		offsets := map[moldau.TopicPartition]moldau.Offset{{Topic: "orders"}: offset}
		if err := logdir.WriteOffsets(h.fs, "/data", checkpoint, offsets); err != nil {
			h.Fatal(err)
		}
	}
}
