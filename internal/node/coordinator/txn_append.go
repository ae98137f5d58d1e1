package coordinator

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/record"
)

// txnBatch is a batch that stands alone, since it belongs to a producer: records of a transaction, or its marker.
type txnBatch[R rsm.Record] struct {
	batch   record.Batch
	opts    partition.AppendOptions
	records []R // as they are replayed from the batch's first offset on
	output  pendingOutput
}

// buildTxnBatch makes the batch of records in the transaction of by.
func (s *shard[M, R]) buildTxnBatch(producer rsm.Producer, guard partition.VerificationGuard, out rsm.Output[R], now time.Time) (txnBatch[R], error) {
	o := txnBatch[R]{opts: partition.AppendOptions{FromCoordinator: true, Guard: guard}}
	b := s.newBuilder(s.next)
	b.ProducerID, b.ProducerEpoch, b.BaseSequence, b.Transactional = producer.ID, producer.Epoch, 0, true // the sequence is as Kafka has it: it says nothing
	for _, r := range out.Records {
		key, value := rsm.Encode(r)
		b.Add(record.Record{Timestamp: moldau.Timestamp(now.UnixMilli()), Key: key, Value: value})
		o.records = append(o.records, s.kind.InTransaction(r, producer))
	}
	o.output = pendingOutput{s.next + moldau.Offset(len(out.Records)), out.Replies, out.Effects}
	var err error
	o.batch, err = b.Build(&s.codecs)
	return o, err
}

// buildMarkerBatch makes the batch of a marker.
func (s *shard[M, R]) buildMarkerBatch(m Marker, to rsm.Ticket, now time.Time) txnBatch[R] {
	return txnBatch[R]{
		batch: record.BuildMarker(s.next, moldau.Timestamp(now.UnixMilli()), m.Producer.ID, m.Producer.Epoch,
			record.Marker{Commit: m.Commit, CoordinatorEpoch: m.CoordinatorEpoch}),
		opts:    m.AppendOptions(),
		records: []R{s.kind.Marker(m.Producer, m.Commit)},
		output:  pendingOutput{end: s.next + 1, replies: []rsm.Reply{{To: to}}},
	}
}

// appendAndReplay appends a batch of its own, where nothing is gathered, and replays it. One that is refused touches no machine.
func (s *shard[M, R]) appendAndReplay(l *loop[M, R], o txnBatch[R]) error {
	must.True(s.batch.Count() == 0, "%d records of %v wait in front of a batch that stands alone", s.batch.Count(), s.p.Name)
	at := s.next
	if err := s.write(l, o.batch, o.opts); err != nil {
		return err
	}
	for i, r := range o.records {
		s.machine.Replay(at+moldau.Offset(i), r)
	}
	s.uncommitted = append(s.uncommitted, o.output)
	return nil
}
