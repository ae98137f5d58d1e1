package streams

import (
	"errors"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"

	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// keyEncoding says which bytes are hashed to find the partition of a key. Sources whose records meet
// share one, so that a repartition topic places a key where the producers of the joined topic do,
// even if its own serde or schema ID differs.
type keyEncoding struct {
	model *node // the source whose serde counts; an input topic if there is one
	// fallback is the repartition topic whose serde counts if that of model fails. It may be nil.
	fallback *node
}

// keyLocator computes the partitions of keys in the topic of a source. Repartition topics, queries
// and the check for misplaced keys all use it, so the check verifies exactly what the other two
// assume. K is the source's key type or any.
type keyLocator[K any] struct {
	partitioner    *partitioner
	keys, fallback serde.Serde[K] // fallback may be nil
	windowed       keyPartitioner // nil unless the keys have windows
	unknown        *unknownEncodings
	inTask         bool             // a task uses it, so it records encoding errors in unknown
	function       func(K, int) int // the user's partitioner, if it takes a K
	buf            []byte
	// awaitsChoice makes an unknown encoding an error until a task has chosen the fallback for it.
	awaitsChoice bool
}

// unknownEncodings holds each serde.ErrUnknownEncoding that a task of the instance has seen. That
// error means that a serde cannot tell how the producers encode a key, for example because the
// schema registry has no schema for the topic. The fallback serde is then used for the life of the
// instance, because keys would otherwise change their partition.
//
// The errors are kept by the key's dynamic type, because each member of a registry.Union has a
// schema of its own.
type unknownEncodings struct {
	hasAny atomic.Bool // byType is not empty; saves a lookup for each key
	byType sync.Map    // the error, by the key's dynamic type
}

func (u *unknownEncodings) add(key any, err error) {
	u.byType.LoadOrStore(dynamicKeyType(key), err)
	u.hasAny.Store(true)
}

func (u *unknownEncodings) find(key any) error {
	found, _ := u.byType.Load(dynamicKeyType(key))
	err, _ := found.(error)
	return err
}

func dynamicKeyType(key any) reflect.Type {
	if w, ok := key.(windowedKey); ok {
		return dynamicKeyType(w.innerKey())
	}
	return reflect.TypeOf(key)
}

// newKeyLocator returns a locator for one goroutine. shared is the map in which all tasks and
// queries of the instance share values.
func newKeyLocator[K any](source *node, application string, shared *sync.Map) *keyLocator[K] {
	bind := func(n *node) boxedSerde {
		topic := taskrunner.TopicName(application, n.topic, n.hasInternalTopic)
		c := topicContext(topic, n.hasInternalTopic, true /* key */, new([]Header))
		// A key of an input topic is encoded only to be hashed, so the serde must register no
		// schema.
		c.Locating = !n.hasInternalTopic
		return n.sourceSettings.keys.bind(c)
	}
	// Sources that share an encoding also share its errors.
	encoding := source.sourceSettings.encoding
	unknown, _ := shared.LoadOrStore(encoding, new(unknownEncodings))
	keys := bind(encoding.model)
	l := &keyLocator[K]{
		partitioner: source.partitioner,
		keys:        unboxSerde[K](keys),
		unknown:     unknown.(*unknownEncodings),
	}
	// Closures of one function literal count as the same partitioner but may give different
	// results. All sources therefore use the model's closure.
	if model := encoding.model.partitioner; model.equal(l.partitioner) {
		l.partitioner = model
	}
	// A windowed key is hashed without its window, which its serde can cut off.
	l.windowed, _ = keys.unwrap().(keyPartitioner)
	if encoding.fallback != nil {
		l.fallback = unboxSerde[K](bind(encoding.fallback))
	}
	// A partitioner is either the user's function from WithPartitioner, or a hash of the key's
	// bytes.
	if l.partitioner.isFunction() {
		l.function, _ = l.partitioner.typed.(func(K, int) int)
	}
	return l
}

func openKeyLocator[K any](t *taskrunner.Task, source *node) *keyLocator[K] {
	l := newKeyLocator[K](source, t.Application(), t.Shared())
	l.inTask = true
	return l
}

// unboxSerde returns s as a serde for K, which is its value type or any.
func unboxSerde[K any](s boxedSerde) serde.Serde[K] {
	if typed, ok := s.unwrap().(serde.Serde[K]); ok {
		return typed
	}
	return any(s).(serde.Serde[K])
}

// partitionOf returns the partition of key in a topic with n partitions.
func (l *keyLocator[K]) partitionOf(key K, n int32) (int32, error) {
	if l.function != nil {
		partition := l.function(key, int(n))
		return int32(partition), checkPartitionRange(partition, int(n))
	}
	if l.partitioner.isFunction() {
		partition, err := l.partitioner.partitionOf(key, int(n))
		return int32(partition), err
	}
	encoded, err := l.encode(key)
	return l.partitioner.keyHash().Partition(encoded, n), err
}

// encode returns the bytes that are hashed for key. They are valid until the next call.
func (l *keyLocator[K]) encode(key K) (encoded []byte, err error) {
	if l.unknown.hasAny.Load() {
		err = l.unknown.find(key)
	}
	if err == nil {
		encoded, err = l.encodeWith(l.keys, key)
		if l.awaitsChoice && errors.Is(err, serde.ErrUnknownEncoding) {
			return nil, err
		}
	}
	if err == nil || errors.Is(err, serde.ErrTemporary) {
		return encoded, err
	}
	// A registry may get the missing schema later, so this error is remembered. Other errors are
	// expected to recur for the same key. A query writes no keys, so it must not commit the tasks
	// to the fallback.
	if l.inTask && errors.Is(err, serde.ErrUnknownEncoding) {
		l.unknown.add(key, err)
	}
	if l.fallback == nil {
		return nil, err
	}
	return l.encodeWith(l.fallback, key)
}

func (l *keyLocator[K]) encodeWith(keys serde.Serde[K], key K) (_ []byte, err error) {
	defer func() {
		p := recover() // the serde of an input topic may have been written only to decode
		if p != nil {
			err = fmt.Errorf("the key serde panicked: %v", p)
		}
	}()
	l.buf, err = keys.Append(l.buf[:0], key)
	if err != nil {
		return l.buf, err
	}
	if l.windowed == nil {
		return l.buf, nil
	}
	return l.windowed.partitionKey(l.buf), nil
}
