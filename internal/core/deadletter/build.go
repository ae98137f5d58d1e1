package deadletter

import (
	"errors"
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/proto/dlq"
	"github.com/moldau/moldau/internal/proto/record"
)

const (
	// batchBytesMax limits a batch of several dead letters, before compression.
	batchBytesMax = 1 << 20
	// letterBytesMax limits the batch of a single dead letter to what a follower can fetch.
	letterBytesMax = 1000 << 20
	// A record of more than decodedBytesMax, or with decodedHeadersMax headers, is copied as a stream.
	// A small compressed batch can hold a record of 2 GiB.
	decodedBytesMax   = 8 << 20
	decodedHeadersMax = 100_000
)

// Batch is the outcome for some waiting offsets.
type Batch struct {
	// Offsets may be archived once Records is replicated.
	Offsets []share.DeadLetter
	// Records is nil if none of the offsets needs a dead letter, because all are transaction markers.
	Records record.Batch
	// Missing is the number of dead letters in Records whose original could not be copied.
	Missing int
}

// Builder turns the offsets of one share partition that wait for a dead letter into batches, in
// order. The caller sets the exported fields and calls one method once.
type Builder struct {
	Waiting []share.DeadLetter // ascending
	Source  dlq.Origin         // the topic, its ID, the partition and the group
	// Destination is the config of the dead-letter topic. Batches respect its size limits, except that a
	// dead letter that exceeds them is a batch of its own.
	Destination config.Topic
	Now         moldau.Timestamp
	Codecs      *record.Codecs
	// Emit receives each batch and owns it. Its error ends the building and is returned.
	Emit func(Batch) error

	next    moldau.Offset // the first offset of Waiting[0] that has no outcome yet
	records *record.Builder
	pending Batch
}

// BuildReferences emits a dead letter without key and value for every waiting offset.
func (b *Builder) BuildReferences() error {
	b.start()
	for len(b.Waiting) > 0 {
		if err := b.addReference("" /* missing */); err != nil {
			return err
		}
	}
	return b.flush()
}

// BuildCopies emits the dead letters of the waiting offsets that one read of the log covers. batches
// are the result of a read at the first waiting offset. If there are none, the log has no records from
// that offset up to gapEnd, which is exclusive. An offset that the log lacks gets a dead letter that says so.
func (b *Builder) BuildCopies(batches []byte, gapEnd moldau.Offset) error {
	b.start()
	var err error
	if len(batches) == 0 {
		err = b.addMissing(gapEnd, dlq.Deleted)
	}
	for err == nil && len(batches) > 0 && len(b.Waiting) > 0 {
		var source record.Batch
		source, batches, err = record.Split(batches)
		if err == nil {
			err = b.addBatch(source)
		}
	}
	// A source batch that fails must not hold back the dead letters before it.
	return errors.Join(err, b.flush())
}

func (b *Builder) start() {
	b.records = record.NewBuilder(0 /* base offset */)
	b.records.Compression = b.topicCompression()
	if len(b.Waiting) > 0 {
		b.next = b.Waiting[0].First
	}
}

// topicCompression returns the codec that compression.type prescribes, or none.
func (b *Builder) topicCompression() record.Compression {
	codec, err := record.ParseCodec(b.Destination.CompressionType)
	if err != nil {
		return record.Compression{} // the type is "producer"
	}
	return record.Compression{Codec: codec}
}

func (b *Builder) bytesMax() int {
	return int(min(batchBytesMax, b.Destination.MaxMessageBytes, b.Destination.SegmentBytes))
}

// waitsBelow reports whether an offset below end has no outcome yet.
func (b *Builder) waitsBelow(end moldau.Offset) bool { return len(b.Waiting) > 0 && b.next < end }

// advance makes the next offset part of the pending batch.
func (b *Builder) advance() {
	done := b.Waiting[0]
	done.First, done.Last = b.next, b.next
	n := len(b.pending.Offsets)
	if n > 0 && b.next > b.Waiting[0].First { // the offset continues the last pending range
		b.pending.Offsets[n-1].Last = b.next
	} else {
		b.pending.Offsets = append(b.pending.Offsets, done)
	}
	if b.next < b.Waiting[0].Last {
		b.next++
		return
	}
	b.Waiting = b.Waiting[1:]
	if len(b.Waiting) > 0 {
		b.next = b.Waiting[0].First
	}
}

// addBatch gives an outcome to every waiting offset up to the last one of source.
func (b *Builder) addBatch(source record.Batch) error {
	end := source.LastOffset() + 1
	// The copies get a new checksum, which would hide the damage. A damaged header could also make later
	// offsets look deleted, so skipped batches are checked too.
	if !source.CRCValid() {
		return fmt.Errorf("the batch at offset %d is corrupt; see moldau log verify", source.BaseOffset())
	}
	if err := b.addMissing(source.BaseOffset(), dlq.Deleted); err != nil {
		return err
	}
	if source.IsControl() { // a transaction marker needs no dead letter
		for b.waitsBelow(end) {
			b.advance()
		}
	}
	if !b.waitsBelow(end) {
		return nil
	}
	err := b.addRecords(source)
	switch {
	case errors.Is(err, record.ErrUnreadable): // no retry and no other replica can help
		return b.addMissing(end, dlq.Unreadable)
	case err != nil:
		return err
	}
	return b.addMissing(end, dlq.Deleted)
}

func (b *Builder) addRecords(source record.Batch) error {
	end := source.LastOffset() + 1
	limits := record.Limits{RecordBytes: decodedBytesMax, Headers: decodedHeadersMax}
	// An excerpt is a record that is decoded only within the limits.
	for r, err := range source.Excerpts(b.Codecs, limits) {
		if err != nil {
			return err
		}
		// A record beyond the batch's last offset means that the batch is malformed.
		if r.Offset >= end {
			return record.ErrUnreadable
		}
		if err := b.addMissing(r.Offset, dlq.Deleted); err != nil {
			return err
		}
		if b.waitsBelow(end) && b.next == r.Offset {
			if err := b.addCopy(source, r); err != nil {
				return err
			}
		}
		if !b.waitsBelow(end) {
			return nil
		}
	}
	return nil
}

// origin describes the next offset.
func (b *Builder) origin() dlq.Origin {
	o := b.Source
	o.Offset = b.next
	o.DeliveryCount = b.Waiting[0].DeliveryCount
	o.Failure = b.Waiting[0].Failure
	switch b.Waiting[0].Cause {
	case share.LimitReached:
		o.Message = dlq.LimitExceeded
	case share.InvalidDelay:
		o.Message = dlq.InvalidDelay
	case share.ReportedAsGap:
		o.Message = dlq.ReportedAsGap
	default:
		o.Message = dlq.Rejected
	}
	return o
}

// addMissing adds a dead letter without content for each waiting offset below end.
func (b *Builder) addMissing(end moldau.Offset, reason string) error {
	for b.waitsBelow(end) {
		if err := b.addReference(reason); err != nil {
			return err
		}
		b.pending.Missing++
	}
	return nil
}

// addReference adds a dead letter that only names the next offset. missing says why the original
// could not be copied, and is empty if no copy was wanted.
func (b *Builder) addReference(missing string) error {
	o := b.origin()
	o.Missing = missing
	return b.add(record.Record{Timestamp: b.Now, Headers: o.AppendHeaders(nil)})
}

func (b *Builder) addCopy(source record.Batch, original record.Excerpt) error {
	o := b.origin()
	o.IsCopy = true
	o.Timestamp = original.Timestamp
	// The excerpt lacks a part of the record.
	if original.TooLarge || len(original.Headers) == decodedHeadersMax {
		return b.addStreamed(source, o)
	}
	letter := original.Record
	letter.Timestamp = b.Now
	letter.Headers = o.AppendHeaders(withoutLastLap(letter.Headers, o))
	if err := b.add(letter); err != nil {
		return err
	}
	// With the original's codec, a copy is about as large as the original. One that exceeds the limit gets
	// it whatever the topic prescribes, and is alone in its batch.
	isTooLarge := b.records.Size() > b.bytesMax()
	inheritsCodec := isTooLarge || b.Destination.CompressionType == "producer"
	if inheritsCodec && source.Codec() != record.Uncompressed {
		b.records.Compression = record.Compression{Codec: source.Codec()}
	}
	if isTooLarge {
		return b.flush()
	}
	return nil
}

// addStreamed emits the copy of a record that is too large to decode, as a batch of its own. The
// record's headers are not decoded, so it keeps all of them, also those of its earlier dead
// letters.
func (b *Builder) addStreamed(source record.Batch, o dlq.Origin) error {
	if err := b.flush(); err != nil {
		return err
	}
	letter, err := source.Extract(b.Codecs, record.Extraction{
		Offset:    o.Offset,
		Timestamp: b.Now,
		Headers:   o.AppendHeaders(nil),
		MaxBytes:  letterBytesMax,
	})
	if errors.Is(err, record.ErrTooLarge) {
		return fmt.Errorf("the copy of offset %d would be too large to fetch; set the group's %s=false until its "+
			"dead letter is written", o.Offset, config.DeadLetterCopyKey)
	}
	if err != nil {
		return err
	}
	b.advance()
	b.pending.Records = letter
	return b.flush()
}

// add appends the dead letter of the next offset, to a new batch if it does not fit into the pending one.
func (b *Builder) add(letter record.Record) error {
	if b.records.SizeWith(letter) > b.bytesMax() {
		if err := b.flush(); err != nil {
			return err
		}
	}
	b.records.Add(letter)
	b.advance()
	return nil
}

// flush emits the pending batch, if it has offsets. It discards the batch also if that fails.
func (b *Builder) flush() (err error) {
	batch := b.pending
	if b.records.Count() > 0 {
		batch.Records, err = b.records.Build(b.Codecs)
	}
	b.pending = Batch{}
	b.records.Reset(0 /* base offset */)
	b.records.Compression = b.topicCompression()
	if err != nil || len(batch.Offsets) == 0 {
		return err
	}
	return b.Emit(batch)
}

// withoutLastLap keeps a record from growing while it circles, as it does if a group reads its own
// dead-letter topic. Each time that a record becomes a dead letter, it gets another set of headers,
// which names the group and the topic. If two sets already name those of o, the later one and all
// after it are left out. The first set stays, with the original's offset and timestamp. Appending
// to the result does not change headers.
func withoutLastLap(headers []moldau.Header, o dlq.Origin) []moldau.Header {
	kept := headers
	passes := 0 // sets that name the group and topic of o, counted from the last header backwards
	for rest := headers; passes < 2; {
		earlier, before, err := dlq.Parse(rest)
		if err != nil || !isBrokersSet(rest[len(before):]) {
			return slices.Clip(headers)
		}
		if earlier.Group == o.Group && earlier.TopicID == o.TopicID {
			passes++
			if passes == 1 {
				kept = before
			}
		}
		rest = before
	}
	return slices.Clip(kept)
}

// isBrokersSet reports whether a set has only headers that the broker adds, and none of an
// application.
func isBrokersSet(headers []moldau.Header) bool {
	return !slices.ContainsFunc(headers, func(h moldau.Header) bool { return !dlq.IsAdded(h) })
}
