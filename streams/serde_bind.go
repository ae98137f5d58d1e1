package streams

import (
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// The serdes of a Stream or Table are unbound. An operator binds them, with one of the functions in
// this file, before it encodes or decodes anything. Binding tells a serde the topic and whether it
// handles keys, for example to choose a schema subject.

// bindForStoreKeys returns the serde for the keys of s.
func bindForStoreKeys[K any](s *taskrunner.Store, keys serde.Serde[K]) serde.Serde[K] {
	return serde.Bind(keys, serde.Context{Topic: s.ChangelogTopic(), Key: true, Usage: serde.Store})
}

// bindForStoreValues returns the serde for the values of s. It also decodes a sample of what it
// encodes, to detect a serde that loses data.
func bindForStoreValues[V any](s *taskrunner.Store, values serde.Serde[V]) serde.Serde[V] {
	return verifyingSerde[V]{serde.Bind(values, serde.Context{Topic: s.ChangelogTopic(), Usage: serde.Store}), s}
}

// bindForInProcessUse returns the serde for bytes that never leave the process, and so need no
// topic.
func bindForInProcessUse[T any](s serde.Serde[T]) serde.Serde[T] {
	return serde.Bind(s, serde.Context{Usage: serde.Transient})
}

// topicSerdes returns the serdes for the records of topic. *headers must hold the headers of
// the current record.
func topicSerdes[K, V any](
	topic string, internal bool, headers *[]Header, keys serde.Serde[K], values serde.Serde[V],
) (serde.Serde[K], serde.Serde[V]) {
	keys = serde.Bind(keys, topicContext(topic, internal, true /* key */, headers))
	values = serde.Bind(values, topicContext(topic, internal, false /* key */, headers))
	return keys, values
}

func topicContext(topic string, internal, key bool, headers *[]Header) serde.Context {
	c := serde.Context{Topic: topic, Key: key, Headers: (*serde.Headers)(headers)}
	if internal {
		c.Usage = serde.Repartition
	}
	return c
}

// dependsOnTopic reports whether the encoding of s depends on its context.
func dependsOnTopic[T any](s serde.Serde[T]) bool {
	_, isBinder := s.(serde.Binder[T])
	_, isJSON := s.(typeChecker) // any value that it reads from an input has one encoding
	return isBinder && !isJSON
}
