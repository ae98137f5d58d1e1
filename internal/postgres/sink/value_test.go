package sink

import (
	"strings"
	"testing"
)

func TestDebeziumTimeHasTheUnitOfItsPrecision(t *testing.T) {
	for _, c := range []struct {
		precision    int32
		number, want string // want is empty for an error
	}{
		{-1, "43200500000", "12:00:00.500000"},
		{4, "43200500000", "12:00:00.500000"},
		{3, "43200500", "12:00:00.500000"},
		{0, "86400000", "24:00:00.000000"},
		{3, "43200500000", ""},
	} {
		col := column{field: field{BuiltInName: "time", Modifier: c.precision}}
		got, err := col.debeziumTime([]byte(c.number))
		if string(got) != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%s as time(%d): got %q, %v, want %q", c.number, c.precision, got, err, c.want)
		}
		if err != nil && !strings.Contains(err.Error(), "time(6)") {
			t.Errorf("%s as time(%d): the error has no remedy: %v", c.number, c.precision, err)
		}
	}
}
