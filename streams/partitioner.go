package streams

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/partitioning"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// WithPartitioner replaces the murmur2 hash of the key as the way to choose a partition, like a
// StreamPartitioner. f returns a number in [0, partitions), and must always return the same one for
// the same arguments. It is not called for null keys.
//
// s must be the result of Source, SourcePattern or Repartition, and no operator may read it yet. The
// method changes that topic and returns s. Repartition uses f to write the records. For a source, f
// declares how the producers have partitioned the topic, and tasks verify that.
//
// Joined topics must be partitioned alike, so Build rejects a join whose inputs have different
// functions. Closures of one function literal count as the same function; if they disagree about a
// key, the tasks' verification reports it. A repartition topic without a partitioner takes that of
// the topics that it is joined with. Interactive queries use the partitioner to find a key (ST-26,
// ST-92).
func (s Stream[K, V]) WithPartitioner(f func(key K, partitions int) int) Stream[K, V] {
	n := s.out.node
	if n.kind != sourceNode || len(n.children) > 0 {
		s.b.addError("WithPartitioner must directly follow Source, SourcePattern or Repartition")
		return s
	}
	s.b.setPartitioner(n, newPartitioner(f))
	return s
}

// WithPartitioner is like [Stream.WithPartitioner] for the result of TableSource.
func (t Table[K, V]) WithPartitioner(f func(key K, partitions int) int) Table[K, V] {
	if t.source == nil || len(t.out.children) > 0 {
		t.b.addError("WithPartitioner must directly follow TableSource")
		return t
	}
	t.b.setPartitioner(t.source, newPartitioner(f))
	return t
}

// WithPartitioner makes the sink write each record to the partition that f returns. See
// [Stream.WithPartitioner] for the requirements on f (ST-27).
func (s Sink[K, V]) WithPartitioner(f func(key K, partitions int) int) {
	s.b.setPartitioner(s.node, newPartitioner(f))
}

func newPartitioner[K any](f func(key K, partitions int) int) *partitioner {
	p := &partitioner{id: reflect.ValueOf(f).Pointer(), keyType: reflect.TypeFor[K]()}
	f = isolate2(f) // f receives a copy of the key
	p.typed = f
	p.untyped = func(key any, partitions int) (int, bool) {
		k, ok := key.(K)
		if !ok {
			return 0, false
		}
		return f(k, partitions), true
	}
	return p
}

// Hash is a way in which Kafka clients choose a partition from the bytes of a key.
type Hash int

const (
	// Murmur2 is the default of this library, the Java client, franz-go and kafka-python. In
	// librdkafka it is called murmur2_random.
	Murmur2 = Hash(partitioning.Murmur2)
	// CRC32 is the default of librdkafka (consistent_random), and so of kcat and of Confluent's
	// clients for Python, Go and .NET.
	CRC32 = Hash(partitioning.CRC32)
	// FNV1a is the default of Sarama, the balancer Hash of kafka-go, and fnv1a_random of librdkafka.
	FNV1a = Hash(partitioning.FNV1a)
	// FNV1aMasked is the "reference hash" of Sarama and kafka-go. It clears the sign bit of FNV-1a
	// instead of negating the number.
	FNV1aMasked = Hash(partitioning.FNV1aMasked)
)

// HashPartitioner chooses partitions by another hash of the serialized key, where
// [Stream.WithPartitioner] would use a function. Declare it for a topic whose producers are not Java's:
//
//	customers := streams.TableSource(b, "customers", keys, values, streams.HashPartitioner(streams.CRC32))
func HashPartitioner(h Hash) interface {
	SourceOption
	TableSourceOption
	SinkOption
	RepartitionOption
} {
	return optionFunc(func(o *options) { o.hash = h })
}

// SkipKeyCheck turns off the check that the keys of a source are in the partitions where joins and
// queries look for them. By default a misplaced key stops the application. With this option,
// results that depend on such a key are wrong without notice. It suits joined input topics that share
// a partitioner which cannot be declared, and merged topics that have no key in common. Those may then
// also differ in their partition counts. docs/develop/streams/tables.md describes the check.
//
// A processor with this option may look up keys of other partitions in a Table, where they are absent.
// It may also put such keys in its own stores. Queries by key then miss those keys instead of failing.
func SkipKeyCheck() interface {
	SourceOption
	TableSourceOption
	ProcessOption
} {
	return optionFunc(func(o *options) { o.skipKeyCheck = true })
}

// WithMulticast makes the sink write each record to all partitions that f returns (KIP-837). These
// must be in [0, partitions). If f returns none, the record is not written. The record may have a
// null key or value (ST-27).
func (s Sink[K, V]) WithMulticast(f func(r Record[K, V], partitions int) []int) {
	s.b.requireDefaultPartitioner(s.node)
	copyRecord := recordCopier[K, V]()
	route := func(r *Record[K, V], to *taskrunner.Topic, raw *record.Record) error {
		partitions := f(copyRecord(r), to.Partitions())
		for _, p := range partitions { // a failed record must not be written to any partition
			if err := to.CheckPartition(p); err != nil {
				return err
			}
		}
		for _, p := range partitions {
			if err := to.SendTo(p, raw); err != nil {
				return err
			}
		}
		return nil
	}
	s.node.openRouter = func(*taskrunner.Task) router[K, V] { return route }
}

// router sends raw, the serialized form of r, to partitions of a topic.
type router[K, V any] func(r *Record[K, V], to *taskrunner.Topic, raw *record.Record) error

// partitioner is the function of WithPartitioner, or else the hash of a HashPartitioner option.
// A nil partitioner stands for murmur2.
type partitioner struct {
	hash    partitioning.Hash
	id      uintptr // the function's code; closures of one function literal count as equal
	keyType reflect.Type
	typed   any                                       // the func(K, int) int
	untyped func(key any, partitions int) (int, bool) // false if key is not a K
}

func (p *partitioner) equal(other *partitioner) bool {
	if p.isFunction() && other.isFunction() {
		return p.id == other.id
	}
	return !p.isFunction() && !other.isFunction() && p.keyHash() == other.keyHash()
}

func (p *partitioner) isFunction() bool { return p != nil && p.typed != nil }

// keyHash returns the hash of a partitioner that is not a function.
func (p *partitioner) keyHash() partitioning.Hash {
	if p == nil {
		return partitioning.Murmur2
	}
	return p.hash
}

// windowedKey is implemented by all Windowed types.
type windowedKey interface{ innerKey() any }

func (w Windowed[K]) innerKey() any { return w.Key }

// partitionOf returns the partition of key in a topic with n partitions.
func (p *partitioner) partitionOf(key any, n int) (int, error) {
	partition, ok := p.untyped(key, n)
	// A function for the plain key also serves windowed keys, which stay in the partition of that
	// key.
	if w, windowed := key.(windowedKey); windowed && !ok {
		return p.partitionOf(w.innerKey(), n)
	}
	if !ok {
		return 0, fmt.Errorf("the partitioner takes keys of type %v, but the key is a %T", p.keyType, key)
	}
	return partition, checkPartitionRange(partition, n)
}

func checkPartitionRange(partition, n int) error {
	if partition < 0 || partition >= n {
		return fmt.Errorf("the partitioner returned partition %d, but the topic has %d partitions", partition, n)
	}
	return nil
}

// declaredPartition returns the partition that the partitioner of the source n chooses for a
// serialized key. A windowed key is hashed without its window. The test driver uses it to place its
// input.
func (n *node) declaredPartition(topic string, key []byte, partitions int32) (int32, error) {
	keys := n.sourceSettings.keys.bind(topicContext(topic, false /* internal */, true /* key */, new([]Header)))
	windowed, isWindowed := keys.unwrap().(keyPartitioner)
	if !n.partitioner.isFunction() && !isWindowed {
		return n.partitioner.keyHash().Partition(key, partitions), nil
	}
	decoded, err := keys.Decode(key)
	if err != nil {
		return 0, nil // any partition will do: the source reports the error when it reads the record
	}
	if !n.partitioner.isFunction() {
		return n.partitioner.keyHash().Partition(windowed.partitionKey(key), partitions), nil
	}
	partition, err := n.partitioner.partitionOf(decoded, int(partitions))
	return int32(partition), err
}

// applyHashPartitioner applies the HashPartitioner option, if it was given, to a source or a sink.
func (b *Builder) applyHashPartitioner(n *node, o *options) {
	hash := partitioning.Hash(o.hash)
	if !hash.IsValid() {
		b.addError("HashPartitioner was given the unknown hash %d", int(hash))
	}
	// Murmur2 is the zero value, so declaring it is the same as omitting the option. A repartition
	// topic then still takes the partitioner of the topics that it is joined with.
	if hash != partitioning.Murmur2 {
		b.setPartitioner(n, &partitioner{hash: hash})
	}
}

func (b *Builder) setPartitioner(n *node, p *partitioner) {
	b.requireDefaultPartitioner(n)
	n.partitioner = p
}

// requireDefaultPartitioner records a build error if the partitions of n have been chosen already.
func (b *Builder) requireDefaultPartitioner(n *node) {
	if n.partitioner != nil || n.openRouter != nil {
		b.addError("%s can have only one of HashPartitioner, WithPartitioner and WithMulticast", n.name)
	}
}

// setPartitioner makes w choose partitions as sink n requires in task t.
func (w *sinkWriter[K, V]) setPartitioner(t *taskrunner.Task, b *Builder, n *node) {
	p := n.partitioner
	var source *node
	if n.hasInternalTopic { // the partitioner of a repartition topic is kept in the source that reads it
		source = b.topics[n.topic]
		p = source.partitioner
	}
	switch {
	case n.openRouter != nil: // set by WithMulticast
		w.route = n.openRouter.(func(*taskrunner.Task) router[K, V])(t)
	case p.isFunction():
		w.route = functionRouter[K, V](p)
	// Joined topics must hash the same bytes for a key, so they all use the key serde of one
	// source, the model. Here the model is another topic than the one that is written.
	case n.hasInternalTopic && source.sourceSettings.encoding.model != source:
		w.route = locatingRouter[K, V](openKeyLocator[K](t, source))
	default:
		w.hash = p.keyHash()
	}
}

// locatingRouter returns a router that hashes each key in the encoding of the joined topic, which l
// knows.
func locatingRouter[K, V any](l *keyLocator[K]) router[K, V] {
	return func(r *Record[K, V], to *taskrunner.Topic, raw *record.Record) error {
		if r.NullKey {
			to.Send(raw)
			return nil
		}
		partition, err := l.partitionOf(r.Key, int32(to.Partitions()))
		if err != nil {
			return err
		}
		return to.SendTo(int(partition), raw)
	}
}

func functionRouter[K, V any](p *partitioner) router[K, V] {
	typed, _ := p.typed.(func(K, int) int)
	return func(r *Record[K, V], to *taskrunner.Topic, raw *record.Record) error {
		switch {
		case r.NullKey:
			to.Send(raw)
			return nil
		case typed != nil:
			return to.SendTo(typed(r.Key, to.Partitions()), raw)
		}
		partition, err := p.partitionOf(r.Key, to.Partitions())
		if err != nil {
			return err
		}
		return to.SendTo(partition, raw)
	}
}

// resolvePartitioners gives each repartition topic without a partitioner that of the topics that it
// is joined with. It returns an error if joined topics are partitioned differently.
func (t *Topology) resolvePartitioners() error {
	for _, nodes := range t.subs {
		sources := slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool { return n.kind != sourceNode })
		// A group has the indexes of the sources whose records meet by key.
		for _, group := range copartitionGroups(nodes) {
			i := slices.IndexFunc(group, func(at int) bool { return sources[at].partitioner != nil })
			if i < 0 {
				continue
			}
			custom := sources[group[i]]
			for _, at := range group {
				other := sources[at]
				if other.hasInternalTopic && other.partitioner == nil {
					other.partitioner = custom.partitioner
				}
				if !other.partitioner.equal(custom.partitioner) {
					return fmt.Errorf("joined topics %s and %s are not co-partitioned: "+
						"they have different partitioners; use the "+
						"same WithPartitioner or HashPartitioner for both, or send one of them through Repartition",
						custom.topic, other.topic)
				}
			}
		}
	}
	return nil
}

// partitionedAlike reports whether the records of a and b come from topics with one partitioner.
func partitionedAlike(a, b *node) bool {
	upstream := append(a.ancestors(nil /* except */), b.ancestors(nil /* except */)...)
	sources := slices.DeleteFunc(upstream, func(n *node) bool { return n.kind != sourceNode })
	return !slices.ContainsFunc(sources, func(n *node) bool { return !n.partitioner.equal(sources[0].partitioner) })
}
