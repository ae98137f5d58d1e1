package avro

import "testing"

func TestTimestampsHaveTheFormsOfAnImport(t *testing.T) {
	for _, text := range []string{"2026-01-31T15:04:05+0000", "2026-01-31 16:04:05+01", "Sat, 31 Jan 2026 15:04:05 GMT"} {
		if got, err := parseTime("timestamp-millis", text); got != 1769871845000 {
			t.Errorf("%s: got %d, %v", text, got, err)
		}
	}
}
