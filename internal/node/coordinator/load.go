package coordinator

import (
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// loader reads a log into a machine.
type loader[M rsm.Machine[R], R rsm.Record] struct {
	kind   Kind[M, R]
	codecs record.Codecs
	// first is the command that Kind.Prepare returned.
	first func(M, time.Time) rsm.Output[R]
	// Records that it could not read, and why the first of them.
	unreadable int
	causes     []error
}

// load reads the log of p into a new machine and returns it with the offset at which the log ends.
//
// places bounds how many are read at a time. Errors: ErrNotCoordinator once stopping is closed; the damage of a log that has some. What was
// said last may stand behind that: how far a group has read, or that a transaction is committed.
func (ld *loader[M, R]) load(p *partition.Partition, slots chan struct{}, stopping <-chan struct{}) (m M, end moldau.Offset, err error) {
	select {
	case <-p.Loaded():
	case <-stopping:
		return m, 0, ErrNotCoordinator
	}
	select {
	case <-p.Writable(): // the loop that is going to append does not wait
	case <-stopping:
		return m, 0, ErrNotCoordinator
	}
	select {
	case slots <- struct{}{}:
	case <-stopping:
		return m, 0, ErrNotCoordinator
	}
	defer func() { <-slots }()
	log := p.Log()
	if log == nil {
		return m, 0, fmt.Errorf("partition %v: %w", p.Name, partition.ErrOffline)
	}
	if m, end, err = ld.read(log); err != nil {
		return m, 0, err
	}
	if p.HighWatermark() < end {
		// What the machine does first builds upon these records, and nobody would tell the loop that they are committed. Where this fails,
		// the partition is offline, or its flusher tries again.
		_ = p.Flush()
	}
	return m, end, nil
}

// prepare calls Kind.Prepare. Errors: ErrNotCoordinator once stopping is closed.
func (ld *loader[M, R]) prepare(p *partition.Partition, stopping <-chan struct{}) error {
	if ld.kind.Prepare != nil {
		ld.first = ld.kind.Prepare(p, stopping)
	}
	select {
	case <-stopping:
		return ErrNotCoordinator
	default:
		return nil
	}
}

// read reads the log into a new machine.
func (ld *loader[M, R]) read(log *commitlog.Log) (m M, end moldau.Offset, err error) {
	if corruption := log.Corruption(); corruption != nil {
		return m, 0, corruption
	}
	m = ld.kind.New()
	var buf []byte
	at, end := log.Start(), log.End()
	for at < end {
		region, err := log.Read(at, loadChunkBytes, end, true)
		if err != nil {
			return m, 0, err
		}
		if region.Len == 0 {
			break // compaction has emptied the end
		}
		buf, err = region.Append(buf[:0])
		at = region.Next
		region.Release()
		if err == nil {
			err = ld.replay(m, buf)
		}
		if err != nil {
			return m, 0, err
		}
	}
	return m, end, nil
}

// loadChunkBytes is how much of a log is read at a time.
const loadChunkBytes = 1 << 20

// causesMax is how many unreadable records of a load are told one by one.
const causesMax = 5

// recordUnreadable notes what cannot be read.
func (ld *loader[M, R]) recordUnreadable(cause error) {
	if ld.unreadable++; ld.unreadable <= causesMax {
		ld.causes = append(ld.causes, cause)
	}
}

// replay takes in the records of whole batches. What cannot be read costs what it said, and not all that is in the partition: Apache Kafka
// serves no group of it then, and of transactional ids those that stand before it.
func (ld *loader[M, R]) replay(m M, batches []byte) error {
	for len(batches) > 0 {
		b, rest, err := record.Split(batches)
		if err != nil {
			return err
		}
		batches = rest
		if !b.CRCValid() { // a start does not look at what was synced before
			ld.recordUnreadable(fmt.Errorf("batch at offset %d: its checksum is wrong", b.BaseOffset()))
			continue
		}
		producer := rsm.Producer{ID: b.ProducerID(), Epoch: b.ProducerEpoch()}
		if b.IsControl() {
			if marker, err := b.Marker(); err == nil && ld.kind.Marker != nil { // other control records end no transaction
				m.Replay(b.LastOffset(), ld.kind.Marker(producer, marker.Commit))
			}
			continue
		}
		for r, err := range b.Records(&ld.codecs) {
			if err != nil {
				ld.recordUnreadable(fmt.Errorf("batch at offset %d: %w", b.BaseOffset(), err))
				break
			}
			rec, known, err := ld.kind.Decode(r.Key, r.Value)
			if err != nil {
				ld.recordUnreadable(fmt.Errorf("record at offset %d: %w", r.Offset, err))
			}
			if known && b.IsTransactional() && ld.kind.InTransaction != nil {
				rec = ld.kind.InTransaction(rec, producer)
			}
			if known {
				m.Replay(r.Offset, rec)
			}
		}
	}
	return nil
}
