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
	})
	for end := range len(valid) + 1 {
		f.Add(valid[:end])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var first, second record.Record
		if !decodeSortedRecord(b, &first) {
			return
		}
		isValid := decodeSortedRecord(encodeSortedRecord(&first), &second)
		if !isValid || !reflect.DeepEqual(first, second) {
			t.Errorf("%+v becomes %+v", first, second)
		}
	})
}
