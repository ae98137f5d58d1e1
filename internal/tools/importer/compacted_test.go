package importer

import (
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// A producer snapshot may have a transaction open whose batches and marker were compacted since.
func TestCompactedTransactionIsNotReportedAsOpen(t *testing.T) {
	fsys, e := loadFixture(t)
	o := commitlog.Options{FS: fsys, Now: time.Now, Dir: "/scratch", Config: commitlog.DefaultConfig()}
	l, err := commitlog.Open(o)
	if err != nil {
		t.Fatal(err)
	}
	// The snapshot for offset 10, where orders-1 ends, has a transaction that begins at offset 0.
	builder := record.NewBuilder(0)
	builder.ProducerID = 777
	builder.ProducerEpoch = 0
	builder.BaseSequence = 0
	builder.Transactional = true
	for range 10 {
		builder.Add(record.Record{Timestamp: 1000, Key: []byte("k")})
	}
	batch, err := builder.Build(nil)
	if err == nil {
		_, err = l.Append(batch, 0)
	}
	if err == nil {
		err = l.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	const snapshot = "/00000000000000000010.snapshot"
	for name, content := range map[string][]byte{
		"orders-1" + snapshot:       readFile(t, fsys, o.Dir+snapshot),
		"cleaner-offset-checkpoint": []byte("0\n1\norders 1 0\n"),
	} {
		if err := replaceFile(fsys, "/kafka/"+name, content); err != nil {
			t.Fatal(err)
		}
	}
	report, err := mustPlan(t, fsys, "/kafka").Run(t.Context(), options(e, "/moldau"))
	if err != nil {
		t.Fatal(err)
	}
	if slices.Contains(report.Open, "orders-1: producer 777, from offset 0") {
		t.Errorf("open transactions %q", report.Open)
	}
}
