package streams

import (
	"time"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/partitioning"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// DeduplicateByKey drops a record if it has forwarded one with the same key whose timestamp is at
// most within earlier or later (KIP-655). A dropped record does not extend that interval. Records
// with a null key or value are forwarded.
//
// A forwarded record is remembered until stream time has passed its timestamp + within + the Grace
// period. A record that is older than that on arrival may duplicate one that has been forgotten. It
// is forwarded, unless Stream.Late asks for such records.
func (s Stream[K, V]) DeduplicateByKey(within time.Duration, opts ...DeduplicateByKeyOption) Stream[K, V] {
	o := parseOptions(opts)
	name, generated := s.b.deduplicateName(o)
	input := s.out
	if s.repartitionRequired {
		s = s.repartition(name, generated, 0 /* partitions */)
		s.out.node.keepNullKeys = true
	}
	keys := requireSerde(s.b, s.keys, "keys")
	keyOf := func(r *Record[K, V]) Opt[K] { return Opt[K]{value: r.Key, ok: !r.NullKey && !r.NullValue} }
	return deduplicate(input, s, name, keys, keyOf, within, o)
}

// Deduplicate is like DeduplicateByKey for the ID that id returns, whatever the keys are. The ID's
// type needs a default serde.
//
// The records pass through a repartition topic that is partitioned by ID. They keep their keys, but
// records with one key and different IDs can be reordered. To keep their order, make the ID the key
// at the producer and use DeduplicateByKey.
func Deduplicate[K, V, I any](
	s Stream[K, V], id func(K, V) I, within time.Duration, opts ...DeduplicateOption,
) Stream[K, V] {
	b := s.b
	o := parseOptions(opts)
	name, generated := b.deduplicateName(o)
	id = isolate2(id)                     // it receives and returns copies
	ids := requireSerde[I](b, nil, "IDs") // nil selects the default serde
	input := s.out
	s = s.repartition(name, generated, o.partitions)
	s.out.node.keepNullKeys = true
	// The topic is partitioned by ID, so a later operator by key needs another repartition. The
	// router below chooses the partition of each record.
	s.repartitionRequired = true
	s.out.node.displacesKeys = true
	b.sinkOf(s.out.node).openRouter = func(*taskrunner.Task) router[K, V] {
		// Binding tells a serde what its bytes are for. A schema registry serde then omits its
		// schema ID, which must not affect the hash.
		ids := bindForInProcessUse(ids)
		var buf []byte
		return func(r *Record[K, V], to *taskrunner.Topic, raw *record.Record) (err error) {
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
	}
	return deduplicate(input, s, name, ids, func(r *Record[K, V]) Opt[I] {
		if r.NullValue {
			return None[I]()
		}
		return Some(id(r.Key, r.Value))
	}, within, o)
}

// deduplicateName returns the name of the store, which also names the repartition topic.
func (b *Builder) deduplicateName(o *options) (name string, generated bool) {
	if o.store != "" {
		return o.store, false
	}
	return b.generateName("KSTREAM-DEDUPLICATE-STATE-STORE-"), true
}

// sinkOf returns the sink that writes the repartition topic of source.
func (b *Builder) sinkOf(source *node) *node {
	for _, n := range b.nodes {
		if n.kind == sinkNode && n.hasInternalTopic && n.topic == source.topic {
			return n
		}
	}
	panic("repartition topic " + source.topic + " has no sink")
}

// deduplicate adds the node that drops the duplicates of s. input is the original stream, and s has
// the same records partitioned by ID. Records for which idOf returns None are forwarded.
func deduplicate[K, V, I any](
	input *nodeOutput[K, V],
	s Stream[K, V],
	store string,
	ids serde.Serde[I],
	idOf func(*Record[K, V]) Opt[I],
	interval time.Duration,
	o *options,
) Stream[K, V] {
	b := s.b
	within := milliseconds(interval)
	grace := milliseconds(o.grace.value)
	if within < 0 || grace < 0 {
		b.addError("the interval and the grace period of a deduplication must not be negative")
	}
	n := b.addNode(processorNode, "KSTREAM-DEDUPLICATE-", o)
	// This is a window store: a timestamp follows each ID, and entries expire in segments of time.
	spec := &storeSpec{
		name:            store,
		changelog:       !o.loggingDisabled,
		timeSuffixSize:  windowSuffixSize,
		segmentInterval: max(within+grace, 1),
	}
	// The store's format names its layout and serdes. Only the keys matter: every value is true.
	b.addStore(n, setStoreFormat(spec, idsLayoutName, ids, serde.Bool))
	to := newStream(b, n, s.keys, s.values, s.repartitionRequired)
	// Stream.Late can ask for the late records, which sets lateOutput.late. n both emits the result
	// and finds the records late.
	lateOutput := offerLateOutput(n /* result */, n /* from */, input, s)
	s.out.addChild(n, func(t *taskrunner.Task) func(*Record[K, V]) {
		// closeTime is the operator's event time: the time that all its input has reached, minus
		// the grace period. Observe advances it for a record and returns it.
		closeTime := t.Clock(n.name, spec.name, grace)
		// seen has an entry for each forwarded record, by ID and timestamp. It is a cache of spans
		// (time intervals), which here all have zero length.
		seen := openJoinBuffer(t, spec, serde.String, serde.Bool, within, closeTime)
		ids := bindForStoreKeys(seen.store, ids)
		encoded := []byte(nil)
		seen.register(t, n) // includes it in the task's commits
		next := to.out.open(t)
		late := lateOutput.open(t)
		dropped := t.DropCounters(n.name)
		return failOnError(t, n, func(r *Record[K, V]) (err error) {
			id := idOf(r)
			ts := r.Timestamp
			if !id.ok {
				next(r)
				return nil
			}
			if err := checkEventTime(ts); err != nil {
				return err
			}
			encoded, err = ids.Append(encoded[:0], id.value)
			if err != nil {
				return err
			}
			oldest := closeTime.Observe(ts) - within // entries before this time have expired
			// earlier.list has the ID's entries in time order, and search finds the first from a
			// given time.
			earlier, err := seen.spansFor(string(encoded), ts-within, ts+within)
			if err != nil {
				return err
			}
			i := earlier.search(ts - within)
			isDuplicate := i < len(earlier.list) && earlier.list[i].start <= ts+within
			switch {
			case isDuplicate:
				dropped.Duplicate()
			case ts >= oldest:
				if ts < closeTime.Now() { // the earliest records that it could duplicate have expired
					dropped.PartlyLate() // it counts as late, but is still forwarded
				}
				sp := &span[string, bool]{start: ts, end: ts, time: ts, value: true}
				seen.insert(earlier, sp)
				// The store requests a commit when many entries that never change have accumulated.
				seen.store.TrackWriteOnce(int(sp.size))
				seen.markDirty(sp)
				next(r)
			case !lateOutput.late.ok: // its original may have expired, and nobody has asked for late records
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
