package batchtest

import (
	"fmt"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// This file generates the input of change data capture: times in the values, tombstones and duplicates.

func (g *generator) timeInValue(_ string, v int64) time.Time { return g.timeAt(timeOf(v)) }

func (g *generator) streamSource(b *streams.Builder, topic string) valueStream {
	s := streams.Source(b, topic, serde.String, serde.Int64)
	if g.extracted {
		return s.WithTimestampExtractor(g.timeInValue)
	}
	return s
}

func (g *generator) tableSource(topic string, updates []event) generatedTable {
	g.tableTopics = append(g.tableTopics, topic)
	t := streams.TableSource(g.b, topic, serde.String, serde.Int64, streams.LoadByTime())
	switch {
	case !g.extracted:
	case g.disorder == 0: // a tombstone inherits the time of its predecessor
		t = t.WithTimestampExtractor(g.timeInValue)
	default:
		t = t.WithRecordTimestampExtractor(func(r valueRecord, _ time.Time) time.Time {
			if r.NullValue {
				return r.Time()
			}
			return g.timeInValue(r.Key, r.Value)
		})
	}
	return generatedTable{Table: t, updates: updates, text: "table(" + topic + ")"}
}

// changedTable returns a table with even timestamps. As with Debezium, each of its tombstones directly
// follows an update of the same key, and has the same time.
func (g *generator) changedTable() generatedTable {
	topic := fmt.Sprint("in", len(g.topics))
	g.topics = append(g.topics, topic)
	var updates []event
	for at := int64(firstInputTime); at < firstInputTime+240; at += 2 + 2*g.Int64N(4) {
		update := event{keyOf(g.Uint32(), g.keys), newValue(at, g.Uint32())}
		updates = append(updates, update)
		arrival := at + g.delayOf(update)
		if g.IntN(3) == 0 {
			tombstone := event{update.key, newValue(at, 0)}
			updates = append(updates, tombstone)
			g.addInput(topic, tombstone, arrival) // generate reverses the records that arrive together
		}
		g.addInput(topic, update, arrival)
	}
	t := g.tableSource(topic, updates)
	if g.IntN(3) == 0 {
		return g.regroup(t)
	}
	return t
}

func (g *generator) deduplicate(s *generatedStream) *generatedStream {
	within := 1 + g.Int64N(15)
	once := s.DeduplicateByKey(g.duration(within), streams.Grace(0), g.name())
	return derive(once, batchDeduplicate(s.want, within), fmt.Sprintf("deduplicate[%d]", within), s)
}
