package queryhttp

import (
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/storequery"
)

// jsonRow is a row of a response. Times are in milliseconds since the Unix epoch.
type jsonRow struct {
	Key       json.RawMessage   `json:"key"`
	Value     json.RawMessage   `json:"value"`
	Start     *moldau.Timestamp `json:"start,omitempty"`
	End       *moldau.Timestamp `json:"end,omitempty"`
	Timestamp *moldau.Timestamp `json:"timestamp,omitempty"`
	ValidTo   *moldau.Timestamp `json:"validTo,omitempty"`
	Partition int32             `json:"partition"`
	Cursor    string            `json:"cursor,omitempty"` // its place in the order of all partitions
}

func encodeRow(store storequery.Store, partition int32, row storequery.Row) (jsonRow, error) {
	key, err := marshalAs(store.KeyType, row.Key)
	if err != nil {
		return jsonRow{}, fmt.Errorf("encode a key of store %s as JSON: %w", store.Name, err)
	}
	value, err := marshalAs(store.ValueType, row.Value)
	if err != nil {
		return jsonRow{}, fmt.Errorf("encode a value of store %s as JSON: %w", store.Name, err)
	}
	return jsonRow{
		Key:       key,
		Value:     value,
		Start:     row.Start,
		End:       row.End,
		Timestamp: row.Timestamp,
		ValidTo:   row.ValidTo,
		Partition: partition,
		Cursor:    cursor{row.Position, partition}.String(),
	}, nil
}

// marshalAs encodes v, which has type t, through a pointer, because MarshalJSON may need one.
func marshalAs(t reflect.Type, v any) ([]byte, error) {
	p := reflect.New(t)
	if v != nil {
		p.Elem().Set(reflect.ValueOf(v))
	}
	return json.Marshal(p.Interface())
}
