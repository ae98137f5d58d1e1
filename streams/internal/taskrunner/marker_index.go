package taskrunner

import (
	"cmp"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// maxIndexedMarkers bounds the memory of a markerIndex while a transaction hangs for a long time.
const maxIndexedMarkers = 1 << 16

// markerIndex has all transaction markers of a partition in the offsets [start, end). A batch in that range
// has the outcome of its producer's next marker.
type markerIndex struct {
	start, end moldau.Offset
	count      int
	byProducer map[ident.ProducerID][]indexedMarker // in offset order
	// passedAt has each producer's last batch that was passed. It starts again with the markers, because
	// only they tell when an entry is obsolete.
	passedAt map[ident.ProducerID]moldau.Offset
}

type indexedMarker struct {
	offset  moldau.Offset
	outcome transactionOutcome
}

// transactionOutcome says how the transaction of a batch has ended.
type transactionOutcome int

const (
	outcomeUnknown   transactionOutcome = iota
	outcomeCommitted                    // or the batch is not transactional
	outcomeAborted
)

// add indexes the batches of a fetch at from. The index starts again if they would leave a gap, or if it is full.
func (m *markerIndex) add(from moldau.Offset, batches []record.Batch) error {
	isAdjacent := m.byProducer != nil && m.start <= from && from <= m.end
	if !isAdjacent || m.count >= maxIndexedMarkers {
		*m = markerIndex{
			start:      from,
			end:        from,
			byProducer: make(map[ident.ProducerID][]indexedMarker),
			passedAt:   make(map[ident.ProducerID]moldau.Offset),
		}
	}
	for _, b := range batches {
		if b.LastOffset() < m.end {
			continue
		}
		if b.IsControl() {
			marker, err := b.Marker()
			if err != nil {
				return err
			}
			indexed := indexedMarker{offset: b.BaseOffset(), outcome: outcomeAborted}
			if marker.Commit {
				indexed.outcome = outcomeCommitted
			}
			m.byProducer[b.ProducerID()] = append(m.byProducer[b.ProducerID()], indexed)
			m.count++
		}
		m.end = b.LastOffset() + 1
	}
	return nil
}

// outcomeOf returns the outcome of a batch that ends before m.end.
func (m *markerIndex) outcomeOf(b record.Batch) transactionOutcome {
	if !b.IsTransactional() {
		return outcomeCommitted
	}
	if b.LastOffset() < m.start { // its marker may precede the index
		return outcomeUnknown
	}
	return m.nextOutcome(b.ProducerID(), b.BaseOffset())
}

// hasEnded reports whether the producer's transaction that was open at an offset is known to have ended.
func (m *markerIndex) hasEnded(producer ident.ProducerID, at moldau.Offset) bool {
	return m.nextOutcome(producer, at) != outcomeUnknown
}

func (m *markerIndex) nextOutcome(producer ident.ProducerID, at moldau.Offset) transactionOutcome {
	markers := m.byProducer[producer]
	compare := func(one indexedMarker, at moldau.Offset) int { return cmp.Compare(one.offset, at) }
	n, _ := slices.BinarySearchFunc(markers, at, compare)
	if n == len(markers) {
		return outcomeUnknown
	}
	return markers[n].outcome
}
