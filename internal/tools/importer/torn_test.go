package importer

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/schema"
)

const (
	metadataSegment = "/kafka/__cluster_metadata-0/00000000000000000000.log"
	metadataEnd     = 139 // of the fixture's log, and of its snapshot
	ordersSegment   = "/kafka/orders-1/00000000000000000000.log"
)

// topicBatch returns a batch of the metadata log that creates a topic.
func topicBatch(t *testing.T, offset moldau.Offset, name string) record.Batch {
	t.Helper()
	builder := record.NewBuilder(0)
	builder.Add(record.Record{Value: schema.Append(nil, &schema.Topic{Name: name, ID: ident.TopicID{byte(offset)}})})
	built, err := builder.Build(nil)
	if err != nil {
		t.Fatal(err)
	}
	batch := record.Batch(built)
	batch.SetBaseOffset(offset)
	batch.SetLeaderEpoch(2)
	return batch
}

func mustReplace(t *testing.T, fsys *memfs.FS, name string, content []byte) {
	t.Helper()
	if err := replaceFile(fsys, name, content); err != nil {
		t.Fatal(err)
	}
}

func removeCleanMarker(t *testing.T, fsys *memfs.FS) {
	t.Helper()
	if err := fsys.Remove("/kafka/.kafka_cleanshutdown"); err != nil {
		t.Fatal(err)
	}
}

// After an unclean shutdown, a flipped bit in the metadata log fails the import or loses no topic.
func TestCorruptMetadataIsNotTakenForATornWrite(t *testing.T) {
	fsys, _ := loadFixture(t)
	removeCleanMarker(t, fsys)
	old := readFile(t, fsys, metadataSegment)
	whole := slices.Concat(old, topicBatch(t, metadataEnd, "a"), topicBatch(t, metadataEnd+1, "b"))
	var lossy []int
	for at := len(old) - 1; at < len(whole); at++ { // from the last byte that the snapshot covers
		corrupt := slices.Clone(whole)
		corrupt[at] ^= 0x80
		mustReplace(t, fsys, metadataSegment, corrupt)
		p, err := NewPlan(fsys, []string{"/kafka"})
		if err != nil {
			continue
		}
		const topics = 5 // three of the fixture, a and b
		if len(p.Topics) != topics {
			lossy = append(lossy, at-len(old))
		}
		if err := p.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if len(lossy) > 0 {
		t.Errorf("a topic is lost at %d bytes, such as byte %d of the new batches", len(lossy), lossy[0])
	}
}

func TestTornMetadataWriteIsIgnored(t *testing.T) {
	fsys, _ := loadFixture(t)
	removeCleanMarker(t, fsys)
	old := readFile(t, fsys, metadataSegment)
	last := topicBatch(t, metadataEnd+1, "b")
	tails := [][]byte{make([]byte, 4096)}
	for n := 1; n < len(last); n++ {
		tails = append(tails, last[:n])
	}
	for _, tail := range tails {
		mustReplace(t, fsys, metadataSegment, slices.Concat(old, topicBatch(t, metadataEnd, "a"), tail))
		p := mustPlan(t, fsys, "/kafka")
		const topics = 4 // three of the fixture and a
		if len(p.Topics) != topics || !strings.Contains(strings.Join(p.Warnings, "\n"), "torn write") {
			t.Fatalf("with a tail of %d bytes: %d topics, warnings %q", len(tail), len(p.Topics), p.Warnings)
		}
		if err := p.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// A file that was cut short looks like a torn write, but other files may show that it was longer.
func TestShortenedMetadataLogIsRejected(t *testing.T) {
	batchBytes := len(topicBatch(t, metadataEnd, "a"))
	for name, tc := range map[string]struct {
		cutBytes            int
		isClean             bool
		hasProducerSnapshot bool
	}{
		"clean shutdown":               {cutBytes: 5, isClean: true},
		"below the snapshot":           {cutBytes: batchBytes + 5},
		"clean, below the snapshot":    {cutBytes: batchBytes + 5, isClean: true},
		"below a producer snapshot":    {cutBytes: 5, hasProducerSnapshot: true},
		"at the boundary of the batch": {cutBytes: batchBytes, isClean: true, hasProducerSnapshot: true},
	} {
		t.Run(name, func(t *testing.T) {
			fsys, _ := loadFixture(t)
			if !tc.isClean {
				removeCleanMarker(t, fsys)
			}
			const dir = "/kafka/__cluster_metadata-0/"
			snapshot := readFile(t, fsys, dir+"00000000000000000139.snapshot")
			if tc.hasProducerSnapshot {
				mustReplace(t, fsys, dir+"00000000000000000140.snapshot", snapshot)
			}
			whole := slices.Concat(readFile(t, fsys, metadataSegment), topicBatch(t, metadataEnd, "a"))
			mustReplace(t, fsys, metadataSegment, whole[:len(whole)-tc.cutBytes])
			if _, err := NewPlan(fsys, []string{"/kafka"}); !errors.Is(err, errCorruptMetadata) {
				t.Errorf("got %v, want errCorruptMetadata", err)
			}
		})
	}
}

func TestRecordsLostBelowTheHighWatermarkAreReported(t *testing.T) {
	for name, damage := range map[string]func(segment []byte) []byte{
		"cut short": func(segment []byte) []byte { return segment[:len(segment)-5] },
		"flipped bit": func(segment []byte) []byte {
			segment[len(segment)-3] ^= 1
			return segment
		},
	} {
		t.Run(name, func(t *testing.T) {
			fsys, e := loadFixture(t)
			removeCleanMarker(t, fsys)
			mustReplace(t, fsys, "/kafka/recovery-point-offset-checkpoint", []byte("0\n0\n"))
			mustReplace(t, fsys, ordersSegment, damage(readFile(t, fsys, ordersSegment)))
			report := mustRecover(t, e)
			want := []string{"orders-1: the committed offsets 9 to 9 are missing"}
			if !slices.Equal(report.Lost, want) {
				t.Errorf("lost %q, want %q", report.Lost, want)
			}
		})
	}
}

// Recovery does not compare the end of a log that Apache Kafka has compacted with its recovery point.
func TestShortenedCompactedLogRequiresRecover(t *testing.T) {
	fsys, e := loadFixture(t)
	mustReplace(t, fsys, "/kafka/cleaner-offset-checkpoint", []byte("0\n1\norders 1 0\n"))
	whole := readFile(t, fsys, ordersSegment)
	mustReplace(t, fsys, ordersSegment, whole[:record.Batch(whole).Size()])
	p := mustPlan(t, fsys, "/kafka")
	o := options(e, "/moldau")
	if _, err := p.Run(t.Context(), o); !errors.Is(err, ErrRecordsLost) {
		t.Fatalf("got %v, want ErrRecordsLost", err)
	}
	o.Recover = true
	if report, err := p.Run(t.Context(), o); err != nil || len(report.Lost) != 1 {
		t.Errorf("with Recover: lost %q, %v", report.Lost, err)
	}
}

// Every batch ends in a few zeros of its own, which do not show that a write was lost.
func TestCompleteMetadataBatchIsNotTorn(t *testing.T) {
	const lengthByte, nameByte = 10, 100 // in the batch
	for name, tc := range map[string]struct {
		endInSector int
		zerosAfter  int
		flippedByte int
	}{
		"ends just past a sector": {endInSector: 1, flippedByte: nameByte},
		"zeros follow":            {endInSector: 300, zerosAfter: 4096, flippedByte: nameByte},
		"wrong length":            {endInSector: 300, zerosAfter: 4096, flippedByte: lengthByte},
	} {
		t.Run(name, func(t *testing.T) {
			fsys, _ := loadFixture(t)
			removeCleanMarker(t, fsys)
			old := readFile(t, fsys, metadataSegment)
			var batch record.Batch
			for n := 200; batch == nil || (len(old)+len(batch))%sectorBytes != tc.endInSector; n++ {
				batch = topicBatch(t, metadataEnd, strings.Repeat("a", n))
			}
			batch[tc.flippedByte] ^= 0x08
			mustReplace(t, fsys, metadataSegment, slices.Concat(old, batch, make([]byte, tc.zerosAfter)))
			if _, err := NewPlan(fsys, []string{"/kafka"}); !errors.Is(err, errCorruptMetadata) {
				t.Errorf("got %v, want errCorruptMetadata", err)
			}
		})
	}
}
