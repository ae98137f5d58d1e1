package source

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
)

// A TRUNCATE and a resync write tombstones for keys that they read back from the topic. Deleting the
// records instead would leave the rows in the consumers. If either is interrupted, it can be repeated.

const (
	// liveKeyBytesMax limits the memory for the keys that readLiveKeys collects at a time.
	liveKeyBytesMax = 8 << 20
	// liveKeyTimeMax limits its time, so that an open Kafka transaction does not time out.
	liveKeyTimeMax = transactionAgeMax / 2
	// hashesMax limits the hashes that a sweep holds at a time, to about 64 MiB.
	hashesMax = 8 << 20
	// mapEntryBytes is roughly what a map needs for a key, besides its bytes.
	mapEntryBytes = 64
)

type keySet = map[string]struct{}

// emptyTopic deletes all keys for the current TRUNCATE. All earlier records must be committed.
func (s *stream) emptyTopic(ctx context.Context, t *table) error {
	topic, err := s.describeOwnTopic(ctx, t)
	if err != nil {
		return err
	}
	c := change{op: opTruncate, origin: s.change.origin, since: formatOffsets(topic.ends)}
	all := func([]byte) bool { return true }
	for p := range t.output.ends {
		from := partitionReader{s.kafka, t.Topic, int32(p)}
		err := from.visitLiveKeys(ctx, topic.offsets(p), all, func(keys keySet) error {
			err := s.writer.writeTombstones(ctx, t, from.partition, keys, &c)
			if err == nil && (s.writer.isFull() || s.writer.isOlderThan(time.Second)) {
				return s.split(ctx)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// readVanishedKeys returns the work of a reader of the keys that were live when a copy began, and have
// had no record since.
func (s *stream) readVanishedKeys(ctx context.Context, t *table) (readFunc, error) {
	if err := s.commitAndConfirm(ctx); err != nil {
		return nil, err
	}
	topic, err := s.describeOwnTopic(ctx, t)
	if err != nil {
		return nil, err
	}
	s.Runner.Log.Info("looking for keys that the table no longer has", "table", t.Name.String())
	var sweeps []sweep
	for p, start := range t.Copy.Starts {
		shares := uint64(max(topic.ends[p]-start, 0))/hashesMax + 1
		for share := uint64(0); share < shares && topic.starts[p] < start; share++ {
			sweeps = append(sweeps, sweep{
				partitionReader: partitionReader{s.kafka, t.Topic, int32(p)},
				older:           admin.OffsetRange{Start: topic.starts[p], End: start},
				share:           share,
				shares:          shares,
			})
		}
	}
	seed := maphash.MakeSeed()
	return func(reading context.Context, emit func(*piece)) error {
		for _, sw := range sweeps {
			err := sw.run(reading, seed, func(keys keySet, next int64) {
				write := func() error { return s.deleteVanishedKeys(ctx, t, sw.partitionReader, keys, next) }
				emit(&piece{write: write})
			})
			if err != nil {
				return err
			}
		}
		return nil
	}, nil
}

// deleteVanishedKeys deletes the keys, unless the stream has written them from the offset next on.
func (s *stream) deleteVanishedKeys(
	ctx context.Context, t *table, from partitionReader, keys keySet, next int64,
) error {
	if err := s.commitAndConfirm(ctx); err != nil {
		return err
	}
	if _, err := from.readToEnd(ctx, next, func(r admin.Record) { delete(keys, string(r.Key)) }); err != nil {
		return err
	}
	c := s.newCopyChange(t, opTruncate)
	if t.HasOldKeyForms {
		c.op = opRekey
	}
	t.Copy.tombstones += int64(len(keys))
	return s.writer.writeTombstones(ctx, t, from.partition, keys, &c)
}

// A sweep finds the live keys among the older records of a partition that no later record has. It
// compares 64-bit hashes, of which it takes one share.
type sweep struct {
	partitionReader
	older         admin.OffsetRange
	share, shares uint64
}

// run visits sets of keys that have no later record below the offset next.
func (sw sweep) run(ctx context.Context, seed maphash.Seed, visit func(keys keySet, next int64)) error {
	var later []uint64
	add := func(r admin.Record) {
		if hash := maphash.Bytes(seed, r.Key); hash%sw.shares == sw.share {
			later = append(later, hash)
		}
	}
	isVanished := func(key []byte) bool {
		hash := maphash.Bytes(seed, key)
		_, isLater := slices.BinarySearch(later, hash)
		return hash%sw.shares == sw.share && !isLater
	}
	next, err := sw.readToEnd(ctx, sw.older.End, add)
	if err != nil {
		return err
	}
	slices.Sort(later)
	return sw.visitLiveKeys(ctx, sw.older, isVanished, func(keys keySet) (err error) {
		if len(keys) == 0 {
			return nil
		}
		// Catching up here leaves little for the stream to read.
		next, err = sw.readToEnd(ctx, next, func(r admin.Record) {
			delete(keys, string(r.Key))
			if r.Value != nil { // the sweep's own tombstones would exceed hashesMax
				add(r)
			}
		})
		if err != nil {
			return err
		}
		slices.Sort(later)
		visit(keys, next)
		return nil
	})
}

// A partitionReader reads the committed records of a partition.
type partitionReader struct {
	kafka     *cluster
	topic     string
	partition int32
}

func (p partitionReader) read(ctx context.Context, offsets admin.OffsetRange, visit func(admin.Record) bool) error {
	if err := p.kafka.admin.ReadCommittedRecords(ctx, p.topic, p.partition, offsets, visit); err != nil {
		return fmt.Errorf("read the keys of the topic %s: %w", p.topic, err)
	}
	return nil
}

// readToEnd reads up to the high watermark, which it returns. It waits for an open transaction.
func (p partitionReader) readToEnd(ctx context.Context, start int64, visit func(admin.Record)) (int64, error) {
	ends, err := p.kafka.kadm.ListEndOffsets(ctx, p.topic)
	if err = cmp.Or(err, ends.Error()); err != nil {
		return 0, fmt.Errorf("list the end offsets of the topic %s: %w", p.topic, err)
	}
	end, isListed := ends.Lookup(p.topic, p.partition)
	if !isListed {
		return 0, fmt.Errorf("partition %d of the topic %s is not known", p.partition, p.topic)
	}
	return end.Offset, p.read(ctx, admin.OffsetRange{Start: start, End: end.Offset}, func(r admin.Record) bool {
		visit(r)
		return true
	})
}

// visitLiveKeys visits the selected keys whose last record in a range is not a tombstone. A large range
// is read in parts. A key that is live in one part may be deleted in a later one, but a second
// tombstone does no harm.
func (p partitionReader) visitLiveKeys(
	ctx context.Context, rest admin.OffsetRange, isSelected func(key []byte) bool, visit func(keySet) error,
) error {
	for rest.Start < rest.End {
		keys, next, err := p.readLiveKeys(ctx, rest, isSelected)
		if err != nil {
			return err
		}
		if err := visit(keys); err != nil {
			return err
		}
		rest.Start = next
	}
	return nil
}

// readLiveKeys reads one part, and returns the offset at which to continue.
func (p partitionReader) readLiveKeys(
	ctx context.Context, offsets admin.OffsetRange, isSelected func(key []byte) bool,
) (keys keySet, next int64, err error) {
	keys, next = keySet{}, offsets.End
	began := time.Now()
	bytes := 0
	err = p.read(ctx, offsets, func(r admin.Record) bool {
		before := len(keys)
		if r.Value == nil {
			delete(keys, string(r.Key))
		} else if isSelected(r.Key) {
			keys[string(r.Key)] = struct{}{}
		}
		bytes += (len(keys) - before) * (len(r.Key) + mapEntryBytes)
		if bytes >= liveKeyBytesMax || time.Since(began) >= liveKeyTimeMax {
			next = int64(r.Offset) + 1
			return false
		}
		return true
	})
	return keys, next, err
}
