package data

import (
	"strings"
	"testing"
)

func TestHasField(t *testing.T) {
	type line struct {
		Tax int `json:"vat"`
	}
	type order struct {
		Lines   []line
		Country string
	}
	for _, c := range []struct {
		value order
		path  string
		want  bool
	}{
		{order{Country: "Austria"}, "Country", true},
		{order{Country: "Austria"}, "Lines.vat", false},
		{order{Lines: []line{}}, "Lines", false},
		{order{Lines: []line{{}, {20}}}, "Lines.vat", true},
		{order{Lines: []line{{}}}, "Lines.vat", false},
	} {
		if got := HasField(c.value, strings.Split(c.path, ".")); got != c.want {
			t.Errorf("%s of %v: got %v", c.path, c.value, got)
		}
	}
}
