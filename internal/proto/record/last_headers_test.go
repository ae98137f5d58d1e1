package record

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/moldau/moldau"
)

func collectLastHeaders(b Batch, c *Codecs, n int32) (all []Record, err error) {
	for r, err := range b.LastHeaders(c, n) {
		if err != nil {
			return nil, err
		}
		all = append(all, r.Clone())
	}
	return all, nil
}

func TestLastHeaders(t *testing.T) {
	c := new(Codecs)
	rapid.Check(t, func(rt *rapid.T) {
		records := arbitraryRecords(rt)
		codec := rapid.SampledFrom([]Codec{Uncompressed, Snappy}).Draw(rt, "codec")
		b := build(t, Compression{Codec: codec}, records...)
		const n = 2
		for i, r := range records {
			records[i] = Record{Offset: r.Offset, Timestamp: r.Timestamp, Headers: r.Headers[max(len(r.Headers)-n, 0):]}
		}
		got, err := collectLastHeaders(b, c, n)
		if err == nil {
			err = sameRecords(got, records)
		}
		if err != nil {
			rt.Fatal(err)
		}
	})
}

func TestLastHeadersCutsLongFields(t *testing.T) {
	long := make([]byte, 3*inlineBytesMax)
	last := moldau.Header{Key: []byte("last"), Value: []byte("1")}
	b := build(t, Compression{Codec: Snappy}, Record{Headers: []moldau.Header{{Key: long, Value: long}, last}})
	got, err := collectLastHeaders(b, new(Codecs), 2)
	if err == nil {
		cut := moldau.Header{Key: long[:inlineBytesMax], Value: long[:inlineBytesMax]}
		err = sameRecords(got, []Record{{Headers: []moldau.Header{cut, last}}})
	}
	if err != nil {
		t.Error(err)
	}
}
