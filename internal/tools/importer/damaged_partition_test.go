package importer

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
	"github.com/moldau/moldau/internal/tools/logtool"
)

const importedOrders = "/moldau/orders-1"

var orders = moldau.TopicPartition{Topic: "orders", Partition: 1}

// ordersBatch returns a batch with one record for the partition orders-1.
func ordersBatch(t *testing.T, offset moldau.Offset) []byte {
	t.Helper()
	builder := record.NewBuilder(0)
	builder.Add(record.Record{Timestamp: 1000, Key: []byte("key"), Value: []byte("a value of some length")})
	batch, err := builder.Build(nil)
	if err != nil {
		t.Fatal(err)
	}
	record.Batch(batch).SetBaseOffset(offset)
	record.Batch(batch).SetLeaderEpoch(0)
	return batch
}

// damagedBatch returns a batch of full length whose last bytes are zeros.
func damagedBatch(t *testing.T, offset moldau.Offset) []byte {
	t.Helper()
	batch := ordersBatch(t, offset)
	clear(batch[len(batch)-10:])
	return batch
}

// loadCrashedFixture is loadFixture after an unclean shutdown, with the given segments in orders-1.
func loadCrashedFixture(t *testing.T, segments map[moldau.Offset][]byte) (*memfs.FS, env.Env) {
	t.Helper()
	fsys, e := loadFixture(t)
	removeCleanMarker(t, fsys)
	mustReplace(t, fsys, "/kafka/recovery-point-offset-checkpoint", []byte("0\n0\n"))
	mustReplace(t, fsys, "/kafka/replication-offset-checkpoint", []byte("0\n0\n"))
	mustReplace(t, fsys, "/kafka/orders-1/leader-epoch-checkpoint", []byte("0\n1\n0 0\n"))
	for base, content := range segments {
		mustReplace(t, fsys, "/kafka/orders-1/"+commitlog.FileName(base, commitlog.SegmentExt), content)
	}
	return fsys, e
}

func mustRecover(t *testing.T, e env.Env) Report {
	t.Helper()
	o := options(e, "/moldau")
	o.Recover = true
	report, err := mustPlan(t, e.FS, "/kafka").Run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	return report
}

// lossesInCopy returns the data loss that verification finds in the imported orders-1.
func lossesInCopy(t *testing.T, fsys env.FS) (losses []string) {
	t.Helper()
	points, err := logdir.ReadOffsets(fsys, "/moldau", logdir.RecoveryPoints)
	if err != nil {
		t.Fatal(err)
	}
	report, err := logtool.VerifyLog(logtool.VerifyOptions{
		FS:            fsys,
		Dir:           importedOrders,
		RecoveryPoint: points[orders],
		ShutdownKind:  commitlog.ShutdownRebooted, // only the corruption marker then tells it from a torn write
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range report.Findings {
		if f.Kind.IsDataLoss() {
			losses = append(losses, fmt.Sprintf("%v at %d", f.Kind, f.Offset))
		}
	}
	return losses
}

func corruptAt(offset moldau.Offset) []string {
	return []string{fmt.Sprintf("%v at %d", logtool.CorruptData, offset)}
}

func isTruncatedAt(report Report, offset moldau.Offset) bool {
	return slices.ContainsFunc(report.Recovered, func(line string) bool {
		return strings.HasPrefix(line, fmt.Sprintf("orders-1: truncated at offset %d,", offset))
	})
}

func TestGapIsFilledBeforeATornTail(t *testing.T) {
	fsys, e := loadCrashedFixture(t, map[moldau.Offset][]byte{
		20: slices.Concat(ordersBatch(t, 20), damagedBatch(t, 21), make([]byte, 4096)),
	})
	mustReplace(t, fsys, "/kafka/cleaner-offset-checkpoint", []byte("0\n1\norders 1 20\n"))
	report := mustRecover(t, e)
	if len(report.Corrupt) > 0 || !isTruncatedAt(report, 21) {
		t.Errorf("corrupt %q, recovered %q", report.Corrupt, report.Recovered)
	}
	if losses := lossesInCopy(t, fsys); len(losses) > 0 {
		t.Errorf("the copy has %q", losses)
	}
}

// A gap that remained would be the first loss, at which a repair truncates.
func TestGapsAreFilledInACorruptLog(t *testing.T) {
	fsys, e := loadCrashedFixture(t, map[moldau.Offset][]byte{
		20: slices.Concat(ordersBatch(t, 20), damagedBatch(t, 21), ordersBatch(t, 22)),
		30: ordersBatch(t, 30),
		40: ordersBatch(t, 40),
	})
	mustReplace(t, fsys, "/kafka/cleaner-offset-checkpoint", []byte("0\n1\norders 1 40\n"))
	report := mustRecover(t, e)
	if len(report.Corrupt) != 1 || isTruncatedAt(report, 0) {
		t.Errorf("corrupt %q, recovered %q", report.Corrupt, report.Recovered)
	}
	if losses := lossesInCopy(t, fsys); !slices.Equal(losses, corruptAt(21)) {
		t.Errorf("the copy has %q, want %q", losses, corruptAt(21))
	}
	log, err := commitlog.Open(commitlog.Options{ // as the broker does
		FS:              fsys,
		Now:             e.Clock.Now,
		Dir:             importedOrders,
		Partition:       orders,
		Config:          commitlog.DefaultConfig(),
		RequireComplete: true,
		ShutdownKind:    commitlog.ShutdownRebooted,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	if log.Corruption() == nil || log.End() != 21 {
		t.Errorf("the log ends at %d with corruption %v, want corruption at 21", log.End(), log.Corruption())
	}
}

// Recovery does not read a sealed segment that was synced, but the search for gaps does.
func TestCorruptSealedSegmentOfACompactedLogIsReported(t *testing.T) {
	fsys, e := loadFixture(t)
	segment := readFile(t, fsys, ordersSegment)
	segment[record.HeaderLen+5] ^= 1
	mustReplace(t, fsys, ordersSegment, segment)
	mustReplace(t, fsys, "/kafka/orders-1/00000000000000000020.log", ordersBatch(t, 20))
	mustReplace(t, fsys, "/kafka/cleaner-offset-checkpoint", []byte("0\n1\norders 1 20\n"))
	mustReplace(t, fsys, "/kafka/recovery-point-offset-checkpoint", []byte("0\n1\norders 1 21\n"))
	report := mustRecover(t, e)
	if len(report.Corrupt) != 1 || !strings.HasPrefix(report.Corrupt[0], "orders-1: corrupt data at offset 0,") {
		t.Errorf("corrupt %q", report.Corrupt)
	}
}

func TestTornFirstBatchIsTruncated(t *testing.T) {
	_, e := loadCrashedFixture(t, map[moldau.Offset][]byte{0: damagedBatch(t, 0)})
	report := mustRecover(t, e)
	if len(report.Corrupt) > 0 || !isTruncatedAt(report, 0) {
		t.Errorf("corrupt %q, recovered %q", report.Corrupt, report.Recovered)
	}
}

func TestCorruptFirstBatchDoesNotStopTheImport(t *testing.T) {
	segment := slices.Concat(damagedBatch(t, 0), ordersBatch(t, 1))
	fsys, e := loadCrashedFixture(t, map[moldau.Offset][]byte{0: segment})
	report := mustRecover(t, e)
	if report.Partitions != 5 || len(report.Corrupt) != 1 || !strings.Contains(report.Corrupt[0], "offline") {
		t.Errorf("%d partitions, corrupt %q", report.Partitions, report.Corrupt)
	}
	if losses := lossesInCopy(t, fsys); !slices.Equal(losses, corruptAt(0)) {
		t.Errorf("the copy has %q, want %q", losses, corruptAt(0))
	}
	if !slices.Equal(readFile(t, fsys, importedOrders+"/00000000000000000000.log"), segment) {
		t.Error("the copy of the segment was changed")
	}
}

// Apache Kafka does not checkpoint a log start offset that is the base offset of the first segment.
func TestCorruptFirstBatchIsReportedAsOffline(t *testing.T) {
	for _, base := range []moldau.Offset{0, 20} {
		fsys, e := loadCrashedFixture(t, map[moldau.Offset][]byte{
			base: slices.Concat(damagedBatch(t, base), ordersBatch(t, base+1)),
		})
		if base > 0 {
			if err := fsys.Remove(ordersSegment); err != nil {
				t.Fatal(err)
			}
		}
		line := strings.Join(mustRecover(t, e).Corrupt, "\n")
		if !strings.Contains(line, "offline, because the first batch is corrupt") || strings.Contains(line, "served") {
			t.Errorf("with base offset %d: corrupt %q", base, line)
		}
	}
}
