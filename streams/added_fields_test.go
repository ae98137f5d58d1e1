package streams

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

func tableOf[V any]() *Builder {
	b := NewBuilder()
	TableSource(b, "in", serde.String, serde.JSON[V](), Materialized("rows"))
	return b
}

func TestNewFieldOfATableStopsOnlyIfItsTopicHasIt(t *testing.T) {
	type line struct{ Item string }
	type taxedLine struct {
		Item string
		Tax  int `json:"vat"`
	}
	type before struct{ Lines []line }
	type after struct {
		Lines   []taxedLine
		Country string
	}
	for value, want := range map[string]string{
		`{"Lines":[]}`:              "",
		`{"Country":""}`:            "",
		`{"country":"Austria"}`:     "field value.Country, which its stored rows lack although the record at offset 1",
		`{"Lines":[{},{"vat":20}]}`: "field value.Lines.vat,",
	} {
		s := newTestApp(t, tableOf[before](), 1, "in")
		s.sendAll("in", "a={}@1 b="+value+"@2 c={}@3")
		s.processAll()
		s.sendAll("in", `d={"Country":"Chile"}@4`) // the new version reads this one
		s.config.Engine = state.NewMemory()
		if err := s.upgrade(tableOf[after]()); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("with the record %s, got the error %v, want %q", value, err, want)
		}
	}
}
