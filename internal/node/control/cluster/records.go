package cluster

import (
	"iter"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/control/quorum"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// EncodeRecords serializes metadata records in the format of a metadata snapshot.
func EncodeRecords(recs iter.Seq[staterecord.Record]) (data []byte) {
	for value := range EncodeEach(recs) {
		data = quorum.AppendRecord(data, value)
	}
	return data
}

// EncodeEach iterates over the encodings of recs. Each one is valid until the next.
func EncodeEach(recs iter.Seq[staterecord.Record]) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		var buf []byte
		for r := range recs {
			buf = staterecord.Append(buf[:0], r)
			if !yield(buf) {
				return
			}
		}
	}
}

// batchBytes is the encoded size of the batches in which many records are applied or written.
const batchBytes = 1 << 20

// loadImage builds the image of a snapshot. It applies the records in batches, so that they are
// never all in memory. It discards the delta that Apply returns for each.
func loadImage(s quorum.Snapshot) (*metadata.Image, error) {
	im, size := metadata.Empty(), 0
	var batch []staterecord.Record
	for value, err := range s.Records {
		if err != nil {
			return nil, err
		}
		r, err := staterecord.Decode(value)
		if err != nil {
			return nil, err
		}
		batch = append(batch, r)
		size += len(value)
		if size >= batchBytes {
			im, _ = im.Apply(s.End-1, s.Epoch, batch) // an image has the offset of its last entry
			batch, size = nil, 0
		}
	}
	im, _ = im.Apply(s.End-1, s.Epoch, batch)
	return im, nil
}

// DecodeImage builds the image, at the given offset, whose records EncodeRecords has serialized. It
// refuses a level of moldau.version that this release lacks.
func DecodeImage(data []byte, offset moldau.Offset) (*metadata.Image, error) {
	levels, _ /* delta */ := metadata.Empty().Apply(offset, 0 /* epoch */, leadingLevels(data))
	if err := controller.CheckSupported(levels); err != nil {
		return nil, err
	}
	return loadImage(quorum.Snapshot{End: offset + 1, Records: quorum.Records(data)})
}

// DecodeRecords parses the output of EncodeRecords.
func DecodeRecords(data []byte) ([]staterecord.Record, error) {
	var recs []staterecord.Record
	for value, err := range quorum.Records(data) {
		if err != nil {
			return nil, err
		}
		r, err := staterecord.Decode(value)
		if err != nil {
			return nil, err
		}
		recs = append(recs, r)
	}
	return recs, nil
}

// leadingLevels returns the feature levels in an entry or a snapshot. Only a NoOp can precede them.
func leadingLevels(data []byte) (levels []staterecord.Record) {
	for value, err := range quorum.Records(data) {
		if err != nil {
			break
		}
		r, err := staterecord.Decode(value)
		if err != nil {
			break
		}
		switch r.(type) {
		case *staterecord.FeatureLevel:
			levels = append(levels, r)
		case *staterecord.NoOp:
		default:
			return levels
		}
	}
	return levels
}
