package batchtest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/serde"
)

// framedKeys is like a schema registry serde. In topics, a key follows an ID of one byte.
type framedKeys struct{}

func (k framedKeys) Bind(c serde.Context) serde.Serde[string] {
	if c.Usage == serde.Store || c.Usage == serde.Transient {
		return serde.String
	}
	return k
}

func (framedKeys) Append(dst []byte, key string) ([]byte, error) { return append(dst, "1"+key...), nil }
func (framedKeys) Decode(b []byte) (string, error)               { return string(b[1:]), nil }
func (framedKeys) SchemaIDPrefix(b []byte) []byte                { return b[:1] }

func TestGlobalTableWithTwoSchemaIDs(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	rows := streams.GlobalTableSource(b, "other", framedKeys{}, serde.String)
	keyOf := func(key, _ string) string { return key }
	streams.JoinGlobal(textSource(b, "in"), rows, keyOf, func(_, row string) string { return row }).To("out")
	r := newTextRun(t, 2)
	r.start(1, build(t, b).Plan(), textConfig())
	row := func(key string, value []byte, at moldau.Timestamp) record.Record {
		return record.Record{Key: []byte(key), Value: value, Timestamp: at}
	}
	older := []byte("old")
	newer := []byte("new")
	r.sendTo("other", 0, row("2a", newer, 2), row("1b", older, 1), row("2deleted", nil, 2))
	r.sendTo("other", 1, row("2b", newer, 2), row("1c", older, 1))
	r.settle()
	r.restartAll()
	r.sendTo("other", 1, row("1a", older, 1), row("1deleted", older, 1))
	r.sendTo("other", 0, row("2c", older, 2), row("2c", newer, 0)) // within a partition, offsets decide
	r.settle()
	for _, key := range []string{"a", "b", "c", "deleted"} {
		r.put("in", 0, minute(0), key)
	}
	r.settle()
	got := make(map[string]string)
	for _, result := range r.read("out") {
		got[string(result.Key)] = string(result.Value)
	}
	if want := "map[a:new b:new c:new]"; fmt.Sprint(got) != want {
		t.Errorf("the join found %v, want %s", got, want)
	}
}

func TestAggregationWithTwoSchemaIDs(t *testing.T) {
	t.Parallel()
	for _, isRepartitioned := range []bool{false, true} {
		b := streams.NewBuilder()
		in := streams.Source(b, "in", framedKeys{}, serde.String)
		if isRepartitioned {
			in = in.Repartition()
		}
		in.GroupByKey().Count()
		var log strings.Builder
		config := textConfig()
		config.Logger = logtest.To(func(msg string, _ error) { fmt.Fprintln(&log, msg) })
		r := newTextRun(t, 2)
		r.start(1, build(t, b).Plan(), config)
		for _, key := range []string{"1a", "1b", "2c"} {
			r.restartAll()
			r.put("in", 0, minute(0), key)
			r.settle()
			wantsWarning := key == "2c" && !isRepartitioned
			if strings.Contains(log.String(), "several schema IDs") != wantsWarning {
				t.Errorf("after %s, repartitioned %t, the log is:\n%s", key, isRepartitioned, &log)
			}
		}
	}
}
