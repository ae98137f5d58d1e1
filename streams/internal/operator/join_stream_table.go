package operator

import (
	"time"

	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/plan"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// JoinTable implements streams.JoinTable.
func JoinTable(s *Stream, t *Table, f Joiner, valueType data.Type, o *Options) *Stream {
	return joinTable(s, t, false /* left */, innerLookup(f), valueType, o)
}

// LeftJoinTable implements streams.LeftJoinTable.
func LeftJoinTable(s *Stream, t *Table, f LeftJoiner, valueType data.Type, o *Options) *Stream {
	return joinTable(s, t, true /* left */, leftLookup(f), valueType, o)
}

func joinTable(s *Stream, t *Table, left bool, f lookupJoiner, valueType data.Type, o *Options) *Stream {
	b := s.b
	op := b.NewPassingScope("lookup", o.Names, b.OriginOf(s.out.node), b.OriginOf(t.out.node))
	s = repartitionForJoin(s, op, op.Name, left /* keepNullKeys */)
	n := op.AddMainNode()
	to := newStream(b, n, s.keys, data.MissingSerde(valueType), s.repartitionRequired)
	join := &tableLookup{table: t, node: n, grace: o.Windows.Grace}
	n.Operator = join
	n.NeedsRow = !left
	open := func(task *taskrunner.Task) func(*data.Record) {
		lookup := join.open(task)
		next, out := to.out.open(task), new(data.Record)
		dropped := task.DropCounters(n.Name)
		return func(r *data.Record) {
			if r.NullValue {
				dropped.NullValue()
				return
			}
			var found data.Optional
			if !r.NullKey {
				var err error
				if found, err = lookup(r.Key, r.Timestamp); err != nil {
					task.Fail(n.Name, err)
					return
				}
			}
			switch value, ok := f(r.Value, found).Get(); {
			case ok:
				*out = data.Record{
					Key:       r.Key,
					Value:     value,
					Timestamp: r.Timestamp,
					Headers:   r.Headers,
					NullKey:   r.NullKey,
				}
				next(out)
			case r.NullKey:
				dropped.NullKey()
			default:
				taskrunner.NoMatch(dropped, r.Key, r.Timestamp) // counts the record, and logs the first one
			}
		}
	}
	if o.Windows.Grace.OK {
		open = addGraceBuffer(s, t, n, o.Windows.Grace.Value, open)
	}
	s.out.addChild(n, open)
	t.connectTo(b, n)
	return to
}

// tableLookup is a stream-table join.
type tableLookup struct {
	table *Table
	node  *plan.Node
	grace data.Opt[time.Duration]
	view  *delayedView // nil unless a plain table runs ahead
}

func (*tableLookup) Traits() plan.Traits { return plan.Traits{} }

func (l *tableLookup) Timing() plan.Timing {
	if !l.grace.OK {
		return plan.Timing{}
	}
	grace := data.Milliseconds(l.grace.Value)
	// Even without a grace period, a record waits for the watermark. 0 would tell Build that none does.
	return plan.Timing{BuffersRecords: true, BufferGrace: grace, MaxOutputDelay: max(grace, 1)}
}

// LetTableRunAhead implements plan.Lookup.
func (l *tableLookup) LetTableRunAhead() {
	if l.table.versions != nil {
		l.node.ReadsVersionHistory = true
	} else if l.table.isPlain() {
		l.view = addDelayedView(l.table, l.node)
	}
}

func (l *tableLookup) open(task *taskrunner.Task) rowLookup {
	switch {
	case l.table.versions != nil:
		return l.table.openVersionLookup(task, l.node)
	case l.view != nil:
		return l.view.openLookup(task)
	}
	return l.table.openRowLookup(task, l.node)
}

// repartitionForJoin returns the stream partitioned by key, as a join requires. name names the
// repartition topic. If keepNullKeys is set, records with a null key are forwarded too (ST-9).
func repartitionForJoin(s *Stream, op *plan.Scope, name string, keepNullKeys bool) *Stream {
	if s.repartitionRequired {
		s = s.repartition(op, name, 0 /* partitions */)
		s.out.node.Source.KeepNullKeys = keepNullKeys
	}
	return s
}

// addGraceBuffer makes the stream-table join n buffer each record of s before it looks it up. It wraps
// openJoin, so that the join's handler receives the records from that buffer.
func addGraceBuffer(
	s *Stream, t *Table, n *plan.Node, period time.Duration, openJoin func(*taskrunner.Task) func(*data.Record),
) func(*taskrunner.Task) func(*data.Record) {
	grace := data.Milliseconds(period)
	switch {
	case t.versions == nil:
		s.b.AddError("Grace requires a table with the option Versioned")
	case period < 0 || grace > t.versions.retention:
		s.b.AddError("the grace period %v must be between zero and the table's history retention, %v",
			period, data.Duration(t.versions.retention))
	}
	openBuffer := addRecordBuffer(s, n, n.Name+"-Buffer", grace)
	return func(task *taskrunner.Task) func(*data.Record) {
		join := openJoin(task)
		buffer := openBuffer(task, join)
		// Records are also released before the table's history for their timestamps expires.
		versions := t.versions.open(task)
		versions.OnExpiry(buffer.records.EmitExpired)
		return failOnError(task, n, func(r *data.Record) error {
			needsLookup := !r.NullKey && !r.NullValue
			// The history waits for a stream that lags, but not for the records in the buffer.
			if !needsLookup || versions.IsPastRetention(r.Timestamp) {
				join(r)
				return nil
			}
			return buffer.process(r)
		})
	}
}
