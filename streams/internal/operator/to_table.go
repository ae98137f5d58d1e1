package operator

import (
	"slices"

	"github.com/moldau/moldau/streams/internal/cache"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/plan"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// ToTable implements streams.Stream.ToTable.
func (s *Stream) ToTable(o *Options) *Table {
	b := s.b
	op := b.NewScope("latest", o.Names, b.OriginOf(s.out.node))
	if s.repartitionRequired {
		s = s.repartition(op, op.Name, 0 /* partitions */)
	}
	return tableFromStream(s, op.AddMainNode(), &plan.Store{
		Name:        op.Store,
		Changelog:   !o.WithoutChangelog,
		Timestamped: true,
	}, o)
}

// latestPerKey is the operator of ToTable and TableSource.
type latestPerKey struct{ ttl cache.TimeToLive }

// The input may have the updates of a table with a time to live. This table keeps an expired row of that
// one until its tombstone arrives, whether or not it has a time to live of its own. Build then rejects
// lookups in it.
func (latestPerKey) Traits() plan.Traits { return plan.Traits{LearnsExpiryFromTombstones: true} }

func (l latestPerKey) Timing() plan.Timing { return expiryTiming(l.ttl) }

// tableFromStream makes n a table with the latest value of each key in s.
func tableFromStream(s *Stream, n *plan.Node, spec *plan.Store, o *Options) *Table {
	n.Operator = latestPerKey{ttl: o.TimeToLive.Value}
	spec.IsOptional = true
	applyLoadFirst(s.b, s.out.node, o)
	n.CopiesRecords = true
	n.HasDefaultLoadOrder = !o.LoadFirst && !o.LoadByTime && !o.Versioned.OK
	if o.Versioned.OK && o.TimeToLive.OK {
		s.b.AddError("TimeToLive and Versioned exclude each other")
	}
	if o.Versioned.OK {
		return versionedTableFromStream(s, n, spec, o)
	}
	t := newTable(s.b, n, s.keys, s.values, spec)
	applyTimeToLive(spec, o)
	if o.Store != "" || o.TimeToLive.OK {
		t.makeReadable()
	}
	if o.Store == "" && o.TimeToLive.OK {
		s.b.DeferUntilBuild(t.markAuxiliaryIfUnread)
	}
	s.out.addChild(n, func(task *taskrunner.Task) func(*data.Record) {
		if !t.isMaterialized() {
			return t.openPassThrough(task)
		}
		writer := t.openWriter(task, o)
		enablePrefetch(task, s.out.node, writer.cache) // loads the rows for a batch of records at once
		dropped := task.DropCounters(n.Name)
		return func(r *data.Record) {
			if r.NullKey {
				dropped.NullKey()
				return
			}
			if row := writer.beginUpdateAt(r.Key, r.Timestamp); row != nil {
				writer.set(row, data.SomeIf(r.Value, !r.NullValue), r.Timestamp, r.Headers)
			}
		}
	})
	return t
}

// markAuxiliaryIfUnread marks the store of t as auxiliary if only the time to live requires it. A
// task empties an auxiliary store that has missed input. That happens if the application is
// deployed without the option, and so without the store, and later with it again. The store's stale
// rows would otherwise expire, and emit tombstones for keys that have been updated since.
func (t *Table) markAuxiliaryIfUnread() {
	reads := func(n *plan.Node) bool { return n != t.out.node && slices.Contains(n.Stores, t.store) }
	if !t.store.RequiresOldValues && !slices.ContainsFunc(t.b.Nodes, reads) {
		t.store.AuxiliaryOf = t.out.node
	}
}

// openPassThrough returns the handler of a table that is not materialized. It forwards each record
// as a change.
func (t *Table) openPassThrough(task *taskrunner.Task) func(*data.Record) {
	next := t.out.open(task)
	out := new(data.Update)
	dropped := task.DropCounters(t.out.node.Name)
	return func(r *data.Record) {
		if r.NullKey {
			dropped.NullKey()
			return
		}
		*out = data.Update{Key: r.Key, Timestamp: r.Timestamp, Headers: r.Headers}
		out.Value.New = data.SomeIf(r.Value, !r.NullValue)
		next(out)
	}
}

// applyLoadFirst marks the sources of a table with LoadFirst in its task. input is the table's parent.
func applyLoadFirst(b *plan.Builder, input *plan.Node, o *Options) {
	if !o.LoadFirst {
		return
	}
	if o.Versioned.OK {
		b.AddError("LoadFirst and Versioned exclude each other")
	}
	if o.LoadByTime {
		b.AddError("LoadFirst and LoadByTime exclude each other")
	}
	for _, source := range plan.UpstreamSourcesInTask(input) {
		source.Source.LoadsFirst = true
	}
}

// TableSource implements streams.TableSource.
func TableSource(b *plan.Builder, topic string, keys, values data.Serde, o *Options) *Table {
	source, table, name := addTableSourceNodes(b, topic, o)
	s := newSourceStream(b, source, topic, keys, values, o)
	source.Source.IsTable = true
	spec := &plan.Store{Name: name, Changelog: !o.WithoutChangelog, Timestamped: true, IsOfTableSource: true}
	t := tableFromStream(s, table, spec, o)
	t.source = source // for WithPartitioner and WithTimestampExtractor, which change the source node
	return t
}

// addTableSourceNodes adds the source and table nodes for topic and returns them with the store
// name.
func addTableSourceNodes(b *plan.Builder, topic string, o *Options) (source, table *plan.Node, storeName string) {
	op := b.NewScope(plan.TableSourceKind, o.Names, topic)
	op.Origin = topic // naming the table, for example to query it, renames nothing downstream
	source = op.AddNode(plan.SourceNode, op.Name+"-source")
	return source, op.AddMainNode(), op.Store
}
