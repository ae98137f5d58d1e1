package cluster

import (
	"iter"
	"slices"

	"github.com/moldau/moldau/internal/node/quorum"
	"github.com/moldau/moldau/internal/proto/schema"
)

// EncodeRecords serializes metadata records in the format of a metadata snapshot.
func EncodeRecords(recs iter.Seq[schema.Record]) []byte { return encode(slices.Collect(recs)) }

func encode(recs []schema.Record) []byte {
	var data, buf []byte
	for _, r := range recs {
		buf = schema.Append(buf[:0], r)
		data = quorum.AppendRecord(data, buf)
	}
	return data
}

// DecodeRecords parses the output of EncodeRecords.
func DecodeRecords(data []byte) ([]schema.Record, error) {
	var recs []schema.Record
	for value, err := range quorum.Records(data) {
		if err != nil {
			return nil, err
		}
		r, err := schema.Decode(value)
		if err != nil {
			return nil, err
		}
		recs = append(recs, r)
	}
	return recs, nil
}
