package pg_test

import (
	"cmp"
	"fmt"
	"testing"

	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/pg"
)

type row struct {
	Day   *pg.Date                 `json:"day,omitempty"`
	At    *pg.Timestamp            `json:"at,omitempty"`
	Times []pg.Timestamp           `json:"times,omitempty"`
	N     pg.Numeric               `json:"n,omitempty"`
	Doc   *pg.JSON[map[string]int] `json:"doc,omitempty"`
	B     pg.Bytes                 `json:"b,omitempty"`
}

func TestRowsAreWrittenAsTheyWereRead(t *testing.T) {
	const same, rejected = "", "error"
	rows := serde.JSON[row]()
	for input, want := range map[string]string{
		`{"day":"2026-01-02","at":"2026-01-02T03:04:05.6Z"}`:            same,
		`{"n":12345678901234567890.10,"doc":"{\"a\":1}","b":"\\x00ff"}`: same,
		`{"n":"NaN","doc":"null"}`:                                      same,

		`{"day":null,"at":null,"n":null,"doc":null,"b":null}`: `{}`,

		`{"times":["2026-01-02T03:04:05.6"]}`: `{"times":["2026-01-02T03:04:05.6Z"]}`,
		`{"day":"infinity","at":"-infinity"}`: `{"day":"9999-12-31","at":"0001-01-01T00:00:00Z"}`,
		`{"at":"12026-01-02 03:04:05"}`:       `{"at":"9999-12-31T23:59:59.999999Z"}`,
		`{"day":"0044-03-15 BC"}`:             `{"day":"0001-01-01"}`,

		`{"day":20454}`: rejected,
		`{"at":"soon"}`: rejected,
		`{"n":"many"}`:  rejected,
		`{"doc":"[]"}`:  rejected,
		`{"b":"AP8="}`:  rejected,
	} {
		got := []byte(rejected)
		decoded, err := rows.Decode([]byte(input))
		if err == nil {
			got, err = rows.Append(nil, decoded)
		}
		if string(got) != cmp.Or(want, input) {
			t.Errorf("%s: got %s, %v", input, got, err)
		}
	}
}

func ExampleNumeric() {
	price := pg.Numeric("19.90")
	fmt.Println(price.Rat(), price.Float64(), pg.Numeric("NaN").Rat())
	// Output: 199/10 19.9 <nil>
}
