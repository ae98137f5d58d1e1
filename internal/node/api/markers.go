package api

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/record"
)

// WriteMarkers does the effect txn.Markers of the machine of a partition of __transaction_state that is led at epoch: it writes
// the markers and tells the machine which of them are committed. It does not block.
func (b *Broker) WriteMarkers(index int32, epoch moldau.LeaderEpoch, m *txn.Markers) {
	b.markers.enter(func() { b.writeMarkers(index, epoch, m) })
}

func (b *Broker) writeMarkers(index int32, epoch moldau.LeaderEpoch, m *txn.Markers) {
	b.appendMarkers(coordinator.Marker{
		Producer: m.Producer, Commit: m.Commit, CoordinatorEpoch: int32(epoch), Bumped: m.Version >= transactionV2,
	}, m.Partitions, func(codes []moldau.Code) {
		var written []moldau.TopicPartition
		for i, at := range m.Partitions {
			switch codes[i] {
			case moldau.None, moldau.UnknownTopicOrPartition, moldau.InvalidProducerEpoch:
				// What was deleted needs no marker. Nor does a partition that has a later epoch: while the transaction is open there, none is
				// taken but at the coordinator's word.
				written = append(written, at)
			case moldau.NotLeaderOrFollower, moldau.CoordinatorLoadInProgress, moldau.NotCoordinator: // it is on its way
			default:
				if m.Attempt%markerWarnAttempts == 0 {
					b.Logger.Warn("the marker of a transaction is not written, and its transactional id waits for it; it is tried again and again",
						"transactional-id", m.ID, "partition", at.String(), "code", codes[i].String())
				}
			}
		}
		b.reportMarkersWritten(index, m, written)
	})
}

// markerWarnAttempts is after how many attempts the log tells of a missing marker again: about a minute.
const markerWarnAttempts = 60

// markerReportBackoff is how long the outcome of markers waits where the machine cannot be told of it.
const markerReportBackoff = time.Second

// reportMarkersWritten tells the machine the outcome. One that is loaded again meanwhile asks for the markers itself.
func (b *Broker) reportMarkersWritten(index int32, m *txn.Markers, written []moldau.TopicPartition) {
	b.Transactions.Do(index, coordinator.Command[*txn.Transactions, txn.Record]{
		Internal: true,
		Execute: func(s *txn.Transactions, now time.Time, to rsm.Ticket) txn.Output {
			return s.OnMarkersWritten(now, to, m, written)
		},
		Done: func(_ any, err error) {
			if errors.Is(err, coordinator.ErrAppendFailed) {
				b.Env.Clock.AfterFunc(markerReportBackoff, func() { b.reportMarkersWritten(index, m, written) })
				return
			}
			b.markers.leave() // not sooner: a cut that has the markers has the record that they are written
		},
	})
}

// markerWrite is markers on their way to several partitions.
type markerWrite struct {
	codes   []moldau.Code
	pending atomic.Int32
	done    func([]moldau.Code)
}

// appendMarkers writes the marker m to partitions and calls done once with the codes of all, on whatever goroutine. It does not block: a
// partition that is not ready yet is NOT_LEADER_OR_FOLLOWER, and who wants the marker there comes again.
func (b *Broker) appendMarkers(m coordinator.Marker, partitions []moldau.TopicPartition, done func([]moldau.Code)) {
	k := &markerWrite{codes: make([]moldau.Code, len(partitions)), done: done}
	k.pending.Store(int32(len(partitions)) + 1)
	for i, at := range partitions {
		b.routeMarker(k, i, m, at)
	}
	k.completeOne()
}

func (k *markerWrite) completeOne() {
	if k.pending.Add(-1) == 0 {
		k.done(k.codes)
	}
}

// Committed implements partition.Waiter.
func (k *markerWrite) Committed(index int, code moldau.Code) {
	k.codes[index] = code
	k.completeOne()
}

func (b *Broker) routeMarker(k *markerWrite, i int, m coordinator.Marker, tp moldau.TopicPartition) {
	topic := b.Metadata.Image().Topic(tp.Topic)
	p, code := b.leaderPartition(topic, tp.Partition)
	switch {
	case code != moldau.None:
	case tp.Topic == moldau.OffsetsTopic:
		// Only the coordinator of the groups there appends to it, and its machine has to see the marker.
		b.Groups.WriteMarker(tp.Partition, m, func(err error) { k.Committed(i, markerErrorCode(err)) })
		return
	case moldau.IsInternalTopic(tp.Topic):
		code = moldau.InvalidTopicException
	default:
		code = b.appendMarker(k, i, m, p)
		if code == moldau.None {
			return
		}
	}
	k.Committed(i, code)
}

// appendMarker appends the marker. None: k is told.
func (b *Broker) appendMarker(k *markerWrite, i int, m coordinator.Marker, p *partition.Partition) moldau.Code {
	select {
	case <-p.Writable():
	default:
		return moldau.NotLeaderOrFollower
	}
	batch := record.BuildMarker(0, moldau.Timestamp(b.Env.Clock.Now().UnixMilli()), m.Producer.ID, m.Producer.Epoch,
		record.Marker{Commit: m.Commit, CoordinatorEpoch: m.CoordinatorEpoch})
	appended, code, err := p.AppendWith(m.AppendOptions(), batch, true, k, i)
	if err != nil && code != moldau.KafkaStorageError && m.SilentSince.IsZero() { // else the producer was heard of meanwhile
		b.Logger.Warn("a marker was refused", "partition", p.Name.String(), "error", err)
	}
	if code == moldau.None && !appended.Pending {
		k.Committed(i, moldau.None)
	}
	return code
}

// markerErrorCode is the wire's word for what became of a marker for groups.
func markerErrorCode(err error) moldau.Code {
	var rejection *coordinator.AppendError
	switch {
	case err == nil:
		return moldau.None
	case errors.As(err, &rejection):
		return rejection.Code
	}
	return coordinatorCode(err)
}
