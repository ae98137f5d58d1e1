package batchtest

import (
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// groupLookups sums the rows of the topic in by their parity, and looks up those of the topic other.
// Expired rows stay for the grace period.
type groupLookups struct {
	textRun
	lifetime     int64
	rows         map[string]int64
	got, want    []int64
	subtractions int
}

func parityOf(v int64) string { return strconv.FormatInt(v%2, 10) }

func startGroupLookups(t *testing.T, lifetime int64, grace time.Duration, cacheBytes int64) *groupLookups {
	g := &groupLookups{textRun: newTextRun(t, 1), lifetime: lifetime, rows: make(map[string]int64)}
	b := streams.NewBuilder()
	ttl := streams.TimeToLive(millis(lifetime), streams.Grace(grace))
	rows := streams.TableSource(b, "in", serde.String, serde.Int64, ttl)
	add := func(total, v int64) int64 { return total + v }
	subtract := func(total, v int64) int64 {
		g.subtractions++
		return total - v
	}
	groups := streams.GroupTable(rows, func(_ string, v int64) (string, int64) { return parityOf(v), v })
	lookups := streams.Source(b, "other", serde.String, serde.Int64)
	streams.LeftJoinTable(lookups, groups.Reduce(add, subtract), func(_ int64, row streams.Opt[int64]) int64 {
		total, _ := row.Get()
		g.got = append(g.got, total)
		return total
	})
	config := textConfig()
	config.CacheBytes = cacheBytes
	g.start(1, build(t, b).Plan(), config)
	return g
}

func (g *groupLookups) update(key int, value int64) {
	g.rows[strconv.Itoa(key)] = value
	g.sendBatches("in", 1, event{strconv.Itoa(key), value})
}

func (g *groupLookups) lookUp(group string, at int64) {
	var total int64
	for _, v := range g.rows {
		isAlive := !isDeletion(v) && timeOf(v)+g.lifetime > at
		if isAlive && parityOf(v) == group {
			total += v
		}
	}
	g.want = append(g.want, total)
	g.sendBatches("other", 1, rowOf(group, at))
}

func (g *groupLookups) expectSums() {
	g.t.Helper()
	g.settle()
	if len(g.got) != len(g.want) {
		g.t.Fatalf("got %d results for %d lookups", len(g.got), len(g.want))
	}
	for n, want := range g.want {
		if g.got[n] != want {
			g.t.Fatalf("lookup %d has found %d, want %d", n, g.got[n], want)
		}
	}
}

// One row is added and one expires for each lookup.
func TestGroupLookupsSubtractExpiredRowsOnce(t *testing.T) {
	t.Parallel()
	const rows = 500
	g := startGroupLookups(t, 100, time.Hour, 0 /* cacheBytes */)
	for n := range int64(rows) {
		g.update(int(n), newValue(1000+2*n, 1))
		g.lookUp("1", 1001+2*n)
	}
	g.expectSums()
	if g.subtractions > 2*rows {
		t.Errorf("the lookups took %d subtractions for %d rows", g.subtractions, rows)
	}
}

// The rows are renewed, moved, deleted and expired between lookups whose disorder grows.
func TestGroupLookupsFollowUpdates(t *testing.T) {
	t.Parallel()
	for seed, cacheBytes := range []int64{0, 0, 3000} {
		random := rand.New(rand.NewPCG(uint64(seed), 0))
		g := startGroupLookups(t, 20, millis(60), cacheBytes)
		for n := range int64(300) {
			g.update(random.IntN(60), newValue(1000+n, random.Uint32N(6)))
			g.settle()
			if n%100 == 99 {
				g.instances[0].restart()
			}
			lead := int64(seed*15) + random.Int64N(1+n%100/8)
			g.lookUp(parityOf(random.Int64()), 1000+n+lead)
			g.expectSums()
		}
	}
}
