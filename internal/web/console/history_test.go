package console

import (
	"encoding/xml"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/streamsadmin"
)

// activity returns a cluster with one partition and one group. A negative end is unknown.
func activity(end, committed int64) admin.Activity {
	a := admin.Activity{
		Topics: kadm.TopicDetails{"t": {Partitions: kadm.PartitionDetails{0: {}}}},
		Groups: map[string]admin.Progress{"g": {Next: admin.Offsets{"t": {0: committed}}}},
	}
	if end >= 0 {
		a.End = admin.Offsets{"t": {0: end}}
	}
	return a
}

func TestHistory(t *testing.T) {
	h, at := newHistory(), time.Unix(1000, 0)
	record := func(a admin.Activity) {
		at = at.Add(10 * time.Second)
		h.recordLocked(at, a, nil /* traffic */)
	}
	// The fourth sample fails, the sixth follows an offset reset, and the last has no leader.
	for _, a := range []admin.Activity{
		activity(0, 0), activity(0, 0), activity(100, 30), {}, activity(200, 200), activity(250, 0), activity(-1, 0),
	} {
		record(a)
	}
	_, rates := h.view("t", []metric{produced, consumed})
	_, lags := h.view("g", []metric{lag})
	got := fmt.Sprint(rates, lags)
	want := "[[NaN 0 10 NaN NaN 5 0] [NaN 0 3 NaN NaN 0 0]] [[0 0 70 NaN 0 250 NaN]]"
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	for range samplesMax {
		record(activity(0, 0))
	}
	for i := range seriesMax {
		h.view(fmt.Sprint(i), []metric{lag})
	}
	times, series := h.view("", []metric{lag})
	if len(times) != samplesMax || len(series[0]) != samplesMax || len(h.mu.series) != seriesMax {
		t.Errorf("the history has %d times, %d values and %d series", len(times), len(series[0]), len(h.mu.series))
	}
}

func TestCharts(t *testing.T) {
	kind, _ := findChartKind("bytes")
	nan := float32(math.NaN())
	for _, values := range [][]float32{{}, {nan}, {0}, {0, 0}, {1, nan, 0.001}, {3, 9e18}} {
		var times []time.Time
		for i := range values {
			times = append(times, time.Unix(int64(i)*40000, 0))
		}
		image, err := renderChart(times, [][]float32{values}, kind.scale, 240, time.UTC)
		must(t, err)
		must(t, xml.Unmarshal(image, new(struct{})))
		if strings.Contains(string(image), "style=") {
			t.Errorf("the chart of %v has inline styles, which the page's policy forbids: %s", values, image)
		}
	}
}

func TestTopologyLayout(t *testing.T) {
	topology := streamsadmin.Topology{Subtopologies: []streamsadmin.Subtopology{
		{ID: 0, Reads: []string{"in", "loop"}, Writes: []string{"loop", "mid"}},
		{ID: 1, Reads: []string{"mid"}, Stores: []streamsadmin.StoreInfo{{Store: "s"}}},
	}}
	var lag streamsadmin.Lag
	for _, topic := range []string{"in", "in", "loop"} {
		lag.Partitions = append(lag.Partitions, streamsadmin.SourcePartition{
			Kind:           "input",
			GroupPartition: admin.GroupPartition{Topic: topic, Lag: new(int64(5))},
		})
	}
	g, err := layOutTopology(topology, lag)
	must(t, err)
	if len(g.Nodes) != 6 || len(g.Edges) != 6 || *g.Nodes[0].Lag != 15 || *g.Edges[0].Lag != 10 {
		t.Fatalf("got %+v", g)
	}
	for i, a := range g.Nodes {
		for _, b := range g.Nodes[:i] {
			if math.Abs(a.X-b.X) < (a.Width+b.Width)/2 && math.Abs(a.Y-b.Y) < a.Height {
				t.Errorf("%s overlaps %s", a.Name, b.Name)
			}
		}
	}
}

func TestLongTopologyFits(t *testing.T) {
	const first, second = "best-sellers-count-repartition", "best-sellers-top-repartition"
	topology := streamsadmin.Topology{Subtopologies: []streamsadmin.Subtopology{
		{ID: 0, Reads: []string{"in"}, Writes: []string{first}},
		{ID: 1, Reads: []string{first}, Writes: []string{second}},
		{ID: 2, Reads: []string{second}, Writes: []string{"out"}},
	}}
	g, err := layOutTopology(topology, streamsadmin.Lag{
		Name:       "best-sellers",
		Partitions: []streamsadmin.SourcePartition{{Kind: "repartition", GroupPartition: admin.GroupPartition{Topic: first}}},
	})
	must(t, err)
	if g.Width > graphWidthMax || g.Nodes[2].Label != "count" {
		t.Errorf("got %+v", g)
	}
	for _, e := range g.Edges {
		if from, to := g.Nodes[e.from], g.Nodes[e.to]; from.Y >= to.Y {
			t.Errorf("%s is not above %s", from.Name, to.Name)
		}
	}
}

func TestSizeAxisHasBinaryUnits(t *testing.T) {
	kind, _ := findChartKind("network")
	ticks := kind.scale.ticks(3 << 19)
	if last := ticks[len(ticks)-1]; last.Label != "1.5 MiB" || last.Value != 3<<19 {
		t.Errorf("the ticks are %v", ticks)
	}
}

func TestTimeRange(t *testing.T) {
	times := []time.Time{time.Unix(10, 0), time.Unix(20, 0), time.Unix(30, 0)}
	times, series := samplesSince(time.Unix(15, 0), times, [][]float32{{1, 2, 3}})
	if len(times) != 2 || fmt.Sprint(series) != "[[2 3]]" {
		t.Errorf("got %v at %v", series, times)
	}
}

func TestBrokerWithoutSampleLeavesAGap(t *testing.T) {
	h := newHistory()
	for i, isUp := range []bool{true, true, false} {
		traffic := admin.Traffic{ReadAt: time.Unix(int64(i), 0)}
		traffic.BytesIn = int64(100 * i)
		sampled := map[int32]admin.Traffic{}
		if isUp {
			sampled[1] = traffic
		}
		h.recordLocked(traffic.ReadAt, admin.Activity{}, sampled)
	}
	if _, series := h.view("1", []metric{received}); fmt.Sprint(series) != "[[NaN 100 NaN]]" {
		t.Errorf("the series is %v", series)
	}
}

func TestLagRankings(t *testing.T) {
	var a admin.Activity
	a.Start = admin.Offsets{"a": {0: 10}, "b": {0: 0}}
	a.End = admin.Offsets{"a": {0: 100}, "b": {0: 500}}
	a.Topics = kadm.TopicDetails{"a": activity(0, 0).Topics["t"], "b": activity(0, 0).Topics["t"]}
	a.Groups = map[string]admin.Progress{
		"current": {Next: admin.Offsets{"a": {0: 100}}},
		"both":    {Next: admin.Offsets{"a": {0: 60}, "b": {0: 0}}},
		"expired": {Next: admin.Offsets{"a": {0: 5}}},
	}
	ranked := groupsByLag(a, 2 /* limit */)
	if len(ranked) != 2 || ranked[0].Name != "expired" || ranked[1].Records != 540 {
		t.Errorf("the groups are %+v", ranked)
	}
	if lags := largestLags(a); lags["a"].Records != 90 || lags["b"].Records != 500 {
		t.Errorf("the lags are %+v and %+v", lags["a"], lags["b"])
	}
}

func TestTimeTicksAreRoundInTheirZone(t *testing.T) {
	from := time.Unix(0, 0)
	india := time.FixedZone("", (5*60+30)*60)
	if ticks := timeTicks(from, from.Add(2*time.Hour), 240 /* width */, india); ticks[1].Label != "06:00" {
		t.Errorf("the first label is %s, want 06:00", ticks[1].Label)
	}
}

func TestLagOfUnnamedGroupCountsOnce(t *testing.T) {
	a := activity(100, 30)
	a.Groups = map[string]admin.Progress{"": a.Groups["g"]}
	if got := measure(a, a, 1 /* seconds */)[totalOf(lag)]; got != 70 {
		t.Errorf("the total lag is %v, want 70", got)
	}
}
