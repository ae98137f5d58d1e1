package streams

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// The grace period keeps the tombstone from arriving, as a watermark that trails the lookup does.
func TestLookupInStoredJoinOfExpiringTable(t *testing.T) {
	t.Parallel()
	type table = Table[string, string]
	concat := func(l, r string) string { return l + r }
	orDash := func(l string, r Opt[string]) string {
		if !r.ok {
			return l + "-"
		}
		return l + r.value
	}
	keepAll := func(string, string) bool { return true }
	stored := Materialized("joined")
	for name, c := range map[string]struct {
		join func(lasting, expiring table) table
		want string
	}{
		"inner": {func(l, e table) table { return JoinTables(l, e, concat, stored) }, "1LE 2-"},
		"left":  {func(l, e table) table { return LeftJoinTables(l, e, orDash, stored) }, "1LE 2L-"},
		"stored filter": {
			func(l, e table) table { return JoinTables(l, e, concat).Filter(keepAll, stored) }, "1LE 2-",
		},
		"filter of stored": {
			func(l, e table) table { return JoinTables(l, e, concat, stored).Filter(keepAll) }, "1LE 2-",
		},
		"join of stored": {
			func(l, e table) table {
				return JoinTables(JoinTables(l, e, concat, stored), l, concat, Materialized("again"))
			},
			"1LEL 2-",
		},
	} {
		for _, isLive := range []bool{true, false} {
			t.Run(fmt.Sprint(name, ", ", isLive), func(t *testing.T) {
				b := NewBuilder()
				lasting := stringSource(b, "lasting").ToTable()
				expiring := stringSource(b, "expiring").ToTable(TimeToLive(time.Second, Grace(time.Minute)))
				LeftJoinTable(stringSource(b, "in"), c.join(lasting, expiring), orDash).To("out")
				s := newTestApp(t, b, 1, "lasting", "expiring", "in", "out")
				for _, input := range []string{"expiring k=E@100", "lasting k=L@500", "in k=1@1099", "in k=2@1100"} {
					topic, r, _ := strings.Cut(input, " ")
					s.send(topic, 0, parseRecord(r))
					if isLive {
						s.processAll()
					}
				}
				s.processAll()
				var got []string
				for _, r := range s.read("out") {
					got = append(got, string(r.Value))
				}
				if strings.Join(got, " ") != c.want {
					t.Errorf("got %v, want %s", got, c.want)
				}
			})
		}
	}
}
