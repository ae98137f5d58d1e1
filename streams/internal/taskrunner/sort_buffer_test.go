package taskrunner

import (
	"reflect"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

func FuzzSortedRecord(f *testing.F) {
	valid := encodeSortedRecord(&record.Record{
		Timestamp: 5,
		Value:     []byte{},
		Headers:   []moldau.Header{{Key: []byte("trace")}},
	}, &tombstoneBounds{earliest: 1, withoutOutlier: 2})
	for end := range len(valid) + 1 {
		f.Add(valid[:end])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var first, second record.Record
		bounds, isValid := decodeSortedRecord(b, &first)
		if !isValid {
			return
		}
		secondBounds, isValid := decodeSortedRecord(encodeSortedRecord(&first, bounds), &second)
		if !isValid || !reflect.DeepEqual(first, second) || !reflect.DeepEqual(bounds, secondBounds) {
			t.Errorf("%+v becomes %+v", first, second)
		}
	})
}
