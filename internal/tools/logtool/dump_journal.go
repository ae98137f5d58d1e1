package logtool

import (
	"bytes"
	"path/filepath"

	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/journal"
	"github.com/moldau/moldau/internal/store/logdir"
)

// dumpJournal dumps the intact batches of a damaged ring, each run after the name of its partition. A byte position is
// that in the partition's segment.
func (d *dumper) dumpJournal(path string) error {
	listed, _, _ := logdir.ReadManifest(d.fsys, filepath.Dir(path)) // without it, only the IDs are known
	names := make(map[ident.TopicID]string, len(listed))
	for tp, id := range listed {
		names[id] = tp.Topic
	}
	return journal.Salvage(d.fsys, path, func(e journal.Entry) error {
		err := d.emit(row("topic", names[e.ID.Topic], "partition", e.ID.Partition, "topicId", e.ID.Topic.String()))
		if err != nil {
			return err
		}
		dumpBatch := func(pos int64, b record.Batch) error { return d.dumpBatch(e.Position+pos, b) }
		size := int64(len(e.Batches))
		_, _, err = d.inspector.Segment(bytes.NewReader(e.Batches), size, e.Segment, ident.NoEpoch, dumpBatch,
			d.dumpCorruptRange)
		return err
	})
}
