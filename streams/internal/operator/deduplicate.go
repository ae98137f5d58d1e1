package operator

import (
	"time"

	"github.com/moldau/moldau/internal/proto/partitioning"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cache"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/plan"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/internal/window"
)

// DeduplicateByKey implements streams.Stream.DeduplicateByKey.
func (s *Stream) DeduplicateByKey(within time.Duration, o *Options) *Stream {
	op := s.b.NewScope("deduplicate", o.Names, s.b.OriginOf(s.out.node))
	input := s.out
	if s.repartitionRequired {
		s = s.repartition(op, op.Store, 0 /* partitions */)
		s.out.node.Source.KeepNullKeys = true
	}
	keys := s.b.RequireSerde(s.keys, "keys")
	keyOf := func(r *data.Record) data.Optional { return data.SomeIf(r.Key, !r.NullKey && !r.NullValue) }
	return deduplicate(input, s, op, keys, keyOf, within, o)
}

// Deduplicate implements streams.Deduplicate.
func Deduplicate(s *Stream, id Mapper, within time.Duration, idType data.Type, o *Options) *Stream {
	b := s.b
	op := b.NewScope("deduplicate", o.Names, b.OriginOf(s.out.node))
	ids := b.RequireSerde(data.MissingSerde(idType), "IDs")
	input := s.out
	s = s.repartition(op, op.Store, o.Partitions)
	s.out.node.Source.KeepNullKeys = true
	// The topic is partitioned by ID, so a later operator by key needs another repartition. The
	// router below chooses the partition of each record.
	s.repartitionRequired = true
	s.out.node.DisplacesKeys = true
	b.SinkOf(s.out.node).Operator = routedSink[data.Value](func(*taskrunner.Task) router[data.Value] {
		// Binding tells a serde what its bytes are for. A schema registry serde then omits its
		// schema ID, which must not affect the hash.
		ids := data.BindForInProcessUse(ids)
		var buf []byte
		return func(r *data.Record, to *taskrunner.Topic, raw *record.Record) (err error) {
			if r.NullValue {
				to.Send(raw)
				return nil
			}
			buf, err = ids.Append(buf[:0], id(r.Key, r.Value))
			if err != nil {
				return err
			}
			to.SendBy(partitioning.Murmur2, buf, raw)
			return nil
		}
	})
	return deduplicate(input, s, op, ids, func(r *data.Record) data.Optional {
		if r.NullValue {
			return data.NoValue()
		}
		return data.Some(id(r.Key, r.Value))
	}, within, o)
}

// deduplicate adds the node that drops the duplicates of s. input is the original stream, and s has
// the same records partitioned by ID. Records for which idOf returns None are forwarded.
func deduplicate(
	input *nodeOutput[data.Value],
	s *Stream,
	op *plan.Scope,
	ids data.Serde,
	idOf func(*data.Record) data.Optional,
	interval time.Duration,
	o *Options,
) *Stream {
	b := s.b
	within := data.Milliseconds(interval)
	grace, errMsg := o.Windows.RequireGrace("a deduplication")
	if within < 0 || grace < 0 {
		errMsg = "the interval and the grace period of a deduplication must not be negative"
	}
	if errMsg != "" {
		b.AddError("%s", errMsg)
	}
	n := op.AddMainNode()
	n.LendRecords()
	// This is a window store: a timestamp follows each ID, and entries expire in segments of time.
	spec := &plan.Store{
		Name:            op.Store,
		Changelog:       !o.WithoutChangelog,
		TimeSuffixSize:  window.SuffixSize,
		SegmentInterval: max(within+grace, 1),
	}
	// The store's format names its layout and serdes. Only the keys matter: every value is true.
	b.AddStore(n, plan.SetStoreFormat(spec, plan.IDsLayoutName, ids, data.BoolSerde))
	to := newStream(b, n, s.keys, s.values, s.repartitionRequired)
	// Stream.Late can ask for the late records, which sets lateOutput.late. n both emits the result
	// and finds the records late.
	lateOutput := offerLateOutput(n /* result */, n /* from */, input, s)
	s.out.addChild(n, func(t *taskrunner.Task) func(*data.Record) {
		// closeTime is the operator's event time: the time that all its input has reached, minus
		// the grace period. Observe advances it for a record and returns it.
		closeTime := t.Clock(n.Name, spec.Name, grace)
		// seen has an entry for each forwarded record, by ID and timestamp. It is a cache of spans
		// (time intervals), which here all have zero length.
		seen := openJoinBuffer(t, spec, data.StringSerde, data.BoolSerde, within, closeTime)
		ids := cache.BindKeys(seen.Store, ids)
		encoded := []byte(nil)
		seen.Register(t, n.AsOwner()) // includes it in the task's commits
		next := to.out.open(t)
		late := lateOutput.open(t)
		dropped := t.DropCounters(n.Name)
		return failOnError(t, n, func(r *data.Record) (err error) {
			id := idOf(r)
			ts := r.Timestamp
			if !id.OK {
				next(r)
				return nil
			}
			if err := data.CheckEventTime(ts); err != nil {
				return err
			}
			encoded, err = ids.Append(encoded[:0], id.Value)
			if err != nil {
				return err
			}
			oldest := closeTime.Observe(ts) - within // entries before this time have expired
			// earlier.List has the ID's entries in time order, and Search finds the first from a
			// given time.
			earlier, err := seen.SpansFor(data.StringValue(string(encoded)), ts-within, ts+within)
			if err != nil {
				return err
			}
			i := earlier.Search(ts - within)
			isDuplicate := i < len(earlier.List) && earlier.List[i].Start <= ts+within
			switch {
			case isDuplicate:
				dropped.Duplicate()
			case ts >= oldest:
				if ts < closeTime.Now() { // the earliest records that it could duplicate have expired
					dropped.PartlyLate() // it counts as late, but is still forwarded
				}
				sp := &cache.Span{Start: ts, End: ts, Time: ts, Value: data.ValueOf(true)}
				seen.Insert(earlier, sp)
				// The store requests a commit when many entries that never change have accumulated.
				seen.Store.TrackWriteOnce(int(sp.Size))
				seen.MarkDirty(sp)
				next(r)
			case lateOutput.late == nil: // its original may have expired, and nobody has asked for late records
				dropped.PartlyLate()
				next(r)
			default:
				dropped.Late()
				late(r)
			}
			return nil
		})
	})
	return to
}
