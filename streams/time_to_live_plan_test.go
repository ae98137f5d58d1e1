package streams

import (
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/serde"
)

func TestLookupBehindExpiryIsReported(t *testing.T) {
	t.Parallel()
	type table = Table[string, string]
	concat := func(a, b string) string { return a + b }
	foreignKey := func(_, v string) (string, bool) { return v, true }
	for name, c := range map[string]struct {
		lookUp   func(in Stream[string, string], expiring, plain table)
		warnings int
	}{
		"the table itself": {
			lookUp: func(in Stream[string, string], expiring, _ table) { JoinTable(in, expiring, concat) },
		},
		"a group of another table": {
			lookUp: func(in Stream[string, string], _, plain table) { lookUpCounts(in, plain) },
		},
		"a group": {
			lookUp:   func(in Stream[string, string], expiring, _ table) { lookUpCounts(in, expiring) },
			warnings: 1,
		},
		"the top rows": {
			lookUp: func(in Stream[string, string], expiring, _ table) {
				top := TopN(expiring, 1, func(_, v string) (string, int64) { return v, 0 })
				JoinTable(in, top, func(v string, _ []KeyValue[string, string]) string { return v })
			},
			warnings: 1,
		},
		"the left side of a foreign-key join": {
			lookUp: func(in Stream[string, string], expiring, plain table) {
				JoinTable(in, JoinForeignKey(expiring, plain, foreignKey, concat, Materialized("joined")), concat)
			},
			warnings: 1,
		},
		"the right side of a foreign-key join": {
			lookUp: func(in Stream[string, string], expiring, plain table) {
				JoinTable(in, JoinForeignKey(plain, expiring, foreignKey, concat, Materialized("joined")), concat)
			},
			warnings: 1,
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := NewBuilder()
			b.UseJSON()
			expiring := TableSource(b, "expiring", serde.String, serde.String, TimeToLive(time.Hour))
			c.lookUp(stringSource(b, "in"), expiring, TableSource(b, "plain", serde.String, serde.String))
			s := newTestApp(t, b, 2, "in", "expiring", "plain")
			warnings := 0
			s.config.Logger = logtest.To(func(msg string, _ error) {
				if strings.Contains(msg, "between a live run and a replay") {
					warnings++
				}
			})
			s.restart()
			s.processAll()
			if warnings != c.warnings {
				t.Errorf("got %d warnings, want %d", warnings, c.warnings)
			}
		})
	}
}

func lookUpCounts(in Stream[string, string], t Table[string, string]) {
	counts := GroupTable(t, func(k, v string) (string, string) { return v, k }).Count()
	JoinTable(in, counts, func(v string, _ int64) string { return v })
}
