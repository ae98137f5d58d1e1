package batchtest

import (
	"fmt"
	"maps"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// tableLookups adds further ways to look up the table other to backfillJoins.
func tableLookups() map[string]func(*streams.Builder, loadOption) textStream {
	table := func(b *streams.Builder, load loadOption) streams.Table[string, string] {
		return streams.TableSource(b, "other", serde.String, serde.String, streams.Materialized("rows"), load)
	}
	all := map[string]func(*streams.Builder, loadOption) textStream{
		"left": func(b *streams.Builder, load loadOption) textStream {
			row := func(_ string, row streams.Opt[string]) string {
				value, _ := row.Get()
				return value
			}
			joined := streams.LeftJoinTable(textSource(b, "in"), table(b, load), row)
			return joined.Filter(func(_, row string) bool { return row != "" })
		},
		"mapped": func(b *streams.Builder, load loadOption) textStream {
			mapped := streams.MapTable(table(b, load), strings.TrimSpace)
			return streams.JoinTable(textSource(b, "in"), mapped, func(_, row string) string { return row })
		},
		"processor": func(b *streams.Builder, load loadOption) textStream {
			rows := table(b, load)
			create := func() streams.Processor[string, string, string, string] { return &rowForwarder{table: rows} }
			return streams.Process(textSource(b, "in"), create, streams.WithStores(rows))
		},
	}
	maps.Copy(all, backfillJoins())
	return all
}

// rowForwarder replaces each value by the row of its key.
type rowForwarder struct {
	table streams.Table[string, string]
	rows  *streams.TableView[string, string]
}

func (p *rowForwarder) Init(c *streams.ProcessorContext[string, string]) error {
	p.rows = p.table.Open(c)
	return nil
}

func (p *rowForwarder) Process(c *streams.ProcessorContext[string, string], r streams.Record[string, string]) error {
	row, ok, err := p.rows.Get(r.Key)
	if ok {
		r.Value = row
		c.Forward(r)
	}
	return err
}

// forEachTableLookup calls test with a run that has not begun, and a function that returns the plan for an option.
func forEachTableLookup(t *testing.T, test func(r textRun, planWith func(loadOption) *taskrunner.Plan)) {
	t.Parallel()
	for name, join := range tableLookups() {
		t.Run(name, func(t *testing.T) {
			planWith := func(load loadOption) *taskrunner.Plan {
				b := streams.NewBuilder()
				join(b, load).WithKeySerde(serde.String).WithValueSerde(serde.String).To("out")
				return buildPlan(t, b)
			}
			r := newTextRun(t, 2)
			r.start(1, planWith(nil), textConfig())
			test(r, planWith)
		})
	}
}

// putKeys writes a record for each letter, to its partition.
func (r textRun) putKeys(topic string, at time.Time, letters string) {
	for key := range strings.SplitSeq(letters, "") {
		r.put(topic, int(taskrunner.PartitionOf([]byte(key), 2)), at, key)
	}
}

func (r textRun) deleteKey(topic string, at time.Time, key string) {
	tombstone := record.Record{Key: []byte(key), Timestamp: moldau.Timestamp(at.UnixMilli())}
	r.sendTo(topic, taskrunner.PartitionOf(tombstone.Key, 2), tombstone)
}

func TestFirstRunStopsIfItsTableWasLoadedLater(t *testing.T) {
	forEachTableLookup(t, func(r textRun, planWith func(loadOption) *taskrunner.Plan) {
		r.putKeys("in", minute(0), "abcdef")
		r.putKeys("other", minute(5), "abcdef")
		r.expectRefusal("streams.LoadFirst()")
		r.expectRefusal("streams.LoadByTime()") // a supervisor's restart does not get past it
		r.instances[0].plan = planWith(streams.LoadFirst())
		r.expectRestart()
		r.expectValues("a", "b", "c", "d", "e", "f")
	})
}

func TestLoadByTimeFindsOnlyEarlierRows(t *testing.T) {
	forEachTableLookup(t, func(r textRun, planWith func(loadOption) *taskrunner.Plan) {
		r.putKeys("other", minute(0), "a")
		r.putKeys("in", minute(1), "abc")
		r.putKeys("other", minute(2), "b")
		r.expectRefusal("loaded after its stream")
		r.instances[0].plan = planWith(streams.LoadByTime())
		r.expectRestart()
		r.expectValues("a")
	})
}

func TestFirstRunDoesNotStopForKeysWithoutALaterRow(t *testing.T) {
	forEachTableLookup(t, func(r textRun, _ func(loadOption) *taskrunner.Plan) {
		r.putKeys("other", minute(0), "ab")
		r.deleteKey("other", minute(1), "b")
		r.putKeys("in", minute(2), "abcd") // c never has a row
		r.putKeys("other", minute(3), "abdefgh")
		r.deleteKey("other", minute(4), "d")
		r.putKeys("in", minute(5), "e")
		r.settle()
		r.expectValues("a", "e")
	})
}

func TestJobThatHasRunIsNotStoppedByLaterRows(t *testing.T) {
	forEachTableLookup(t, func(r textRun, _ func(loadOption) *taskrunner.Plan) {
		r.putKeys("other", minute(0), "vwxyz")
		r.putKeys("in", minute(1), "vwxyz") // the first lookups of both tasks
		r.settle()
		for n, resume := range []func(){r.expectRestart, r.settle, func() { r.accept(); r.expectRestart() }} {
			key := "abc"[n : n+1]
			r.putKeys("in", minute(3*n+2), key)
			r.putKeys("other", minute(3*n+3), key)
			r.putKeys("in", minute(3*n+4), key)
			resume()
		}
		r.expectValues("a", "b", "c", "v", "w", "x", "y", "z")
	})
}

func TestStartWithoutInputDoesNotEndTheFirstRun(t *testing.T) {
	forEachTableLookup(t, func(r textRun, _ func(loadOption) *taskrunner.Plan) {
		r.settle()
		r.putKeys("in", minute(0), "abcdef")
		r.putKeys("other", minute(5), "abcdef")
		r.expectRefusal("seems to have been loaded after its stream")
	})
}

func TestFirstLookupStopsIfTheTableIsStillEmpty(t *testing.T) {
	forEachTableLookup(t, func(r textRun, planWith func(loadOption) *taskrunner.Plan) {
		r.settle()
		r.putKeys("in", minute(0), "abcdef") // before the next start
		r.expectRefusal("it is still empty")
		r.putKeys("other", minute(5), "abcdef")
		r.expectRefusal("streams.LoadFirst()")
		r.instances[0].plan = planWith(streams.LoadFirst())
		r.expectRestart()
		r.expectValues("a", "b", "c", "d", "e", "f")
	})
}

func TestFirstRecordDoesNotStopAJobWithAnEmptyTable(t *testing.T) {
	forEachTableLookup(t, func(r textRun, _ func(loadOption) *taskrunner.Plan) {
		r.settle()
		r.putKeys("in", minute(0), "abcdef")
		r.settle()
		r.putKeys("other", minute(5), "abcdef")
		if name := path.Base(r.t.Name()); name != "left" && name != "processor" { // the records have waited
			r.expectRefusal("streams.LoadFirst()")
			return
		}
		r.putKeys("in", minute(6), "ab")
		r.settle()
		r.expectValues("a", "b")
	})
}

func TestEmptyPartitionOfATableIsNoReasonToStop(t *testing.T) {
	forEachTableLookup(t, func(r textRun, _ func(loadOption) *taskrunner.Plan) {
		r.settle()
		r.putKeys("other", minute(0), "a")
		r.putKeys("in", minute(1), "abcdef")
		r.settle()
		r.expectValues("a")
	})
}

func TestReplayWithAVersionedTableIsNotStopped(t *testing.T) {
	forEachTableLookup(t, func(r textRun, planWith func(loadOption) *taskrunner.Plan) {
		r.putKeys("in", minute(0), "ab")
		r.putKeys("other", minute(1), "ab")
		r.putKeys("in", minute(2), "b")
		r.instances[0].plan = planWith(streams.Versioned(time.Hour))
		r.expectRestart()
		r.expectValues("b")
	})
}

// startWithLargeTable starts a job whose table has more keys than the check can hold, all of minute 1.
func startWithLargeTable(t *testing.T) textRun {
	t.Parallel()
	b := streams.NewBuilder()
	backfillJoins()["direct"](b, nil).To("out")
	config := textConfig()
	config.CacheBytes = 1
	r := newTextRun(t, 1)
	r.start(1, buildPlan(t, b), config)
	for n := range 5000 {
		r.put("other", 0, minute(1), fmt.Sprint(n))
	}
	return r
}

func TestTableWithMoreKeysThanFitIsStillChecked(t *testing.T) {
	r := startWithLargeTable(t)
	r.put("in", 0, minute(0), "4999")
	r.expectRefusal("loaded after its stream")
}

func TestLargeTableThatWasLoadedInTimeIsNoReasonToStop(t *testing.T) {
	r := startWithLargeTable(t)
	r.put("in", 0, minute(2), "unknown")
	r.put("in", 0, minute(2), "7")
	r.put("other", 0, minute(3), "7")
	r.settle()
	r.expectValues("7")
}
