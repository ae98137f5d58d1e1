package streams

import (
	"time"

	"github.com/moldau/moldau/streams/internal/operator"
)

// DeduplicateByKey drops a record if it has forwarded one with the same key whose timestamp is at
// most within earlier or later (KIP-655). A dropped record does not extend that interval. Records
// with a null key or value are forwarded. The option Grace is required.
//
// A forwarded record is remembered until stream time has passed its timestamp + within + the Grace
// period. A record that is older than that on arrival may duplicate one that has been forgotten. It
// is forwarded, unless Stream.Late asks for such records.
func (s Stream[K, V]) DeduplicateByKey(within time.Duration, opts ...DeduplicateByKeyOption) Stream[K, V] {
	return Stream[K, V]{s: s.s.DeduplicateByKey(within, parseOptions(opts))}
}

// Deduplicate is like DeduplicateByKey for the ID that id returns, whatever the keys are. The ID's
// type needs a default serde. id borrows the record and must not modify it.
//
// The records pass through a repartition topic that is partitioned by ID. They keep their keys, but
// records with one key and different IDs can be reordered. To keep their order, make the ID the key
// at the producer and use DeduplicateByKey.
func Deduplicate[K, V, I any](
	s Stream[K, V], id func(K, V) I, within time.Duration, opts ...DeduplicateOption,
) Stream[K, V] {
	return Stream[K, V]{s: operator.Deduplicate(s.s, adaptSelector(id), within, typeFor[I](), parseOptions(opts))}
}
