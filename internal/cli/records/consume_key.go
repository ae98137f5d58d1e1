package records

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
)

const keyHelp = `--key prints the records of one key. Type it as it is shown when decoded: text, a
number, or JSON for a key with a schema. A binary key is 0xHEX, base64 or a UUID. The
command reads only the key's partition, and says which. It reads all if the topic's
keys fit no single partitioner, or if that partition lacks the key. --partition
overrides this choice. --latest searches backward, prints the key's last record and
exits, with 1 if there is none.`

// checkKeyFlags validates --key and --latest. hasKey is also true for an empty --key.
func (o *consumeOptions) checkKeyFlags(hasKey bool, topics []string) error {
	switch {
	case !hasKey && o.latest:
		return command.Usagef("--latest needs --key; for the last record of each partition, use --from -1")
	case !hasKey:
		return nil
	case o.key == "":
		return command.Usagef("--key must not be empty; for records without a key, use --filter '.key == null'")
	case o.latest && (o.output.filter != "" || o.output.search != ""):
		return command.Usagef("--latest cannot be combined with --filter or --search; use --until end instead")
	case o.group != "":
		return command.Usagef("--group and --key are mutually exclusive")
	case len(topics) > 1 || o.topics.IsRegex:
		return command.Usagef("--key searches one topic; for several, use --filter")
	}
	return nil
}

// keySearch is the state of `consume --key`.
type keySearch struct {
	key      *recordjson.Key
	text     string
	isLatest bool
	notes    io.Writer
	timeout  time.Duration // for a partition that returns no data

	topic string
	scope *admin.KeyScope
	// omitted has the start offsets of the partitions outside the scope, which are not fetched.
	omitted admin.Offsets
	// ends has the offsets up to which the search can tell that the key is absent.
	ends    map[int32]int64
	foundIn []int32 // the partitions that have the key
	example string  // another key of the topic
}

func newKeySearch(ctx context.Context, c *command.CLI, o consumeOptions) (_ *keySearch, err error) {
	decoder := &recordjson.Decoder{Schemas: c.Schemas(ctx)}
	if decoder.Key, decoder.KeySchema, err = o.output.keys.decoding(); err != nil {
		return nil, err
	}
	return &keySearch{
		key:      recordjson.NewKey(o.key, decoder),
		text:     o.key,
		isLatest: o.latest,
		notes:    c.Stderr,
		timeout:  c.Timeout,
		scope:    new(admin.KeyScope), // omits nothing
		omitted:  admin.Offsets{},
	}, nil
}

// match reports whether r has the key. It may widen the scope.
func (s *keySearch) match(ctx context.Context, r *kgo.Record) (bool, error) {
	s.scope.Observe(r.Key, r.Partition)
	if s.example == "" {
		s.example = s.key.TextOf(ctx, r)
	}
	matches, err := s.key.Match(ctx, r)
	if err != nil {
		return false, &admin.Error{
			Message: "cannot compare the key: " + err.Error(),
			Hint:    command.RegistryHint + ", or compare bytes with --key-format raw",
			Err:     err,
		}
	}
	return matches, nil
}

// restrict returns a writer that passes only the records of the key to write.
func (s *keySearch) restrict(ctx context.Context, write recordWriteFunc) recordWriteFunc {
	return func(dst []byte, r *kgo.Record) ([]byte, error) {
		matches, err := s.match(ctx, r)
		if err != nil {
			return dst, err
		}
		if !matches {
			return dst, errFilteredOut
		}
		s.noteFound(r.Partition)
		if s.isLatest && r.Value == nil {
			fmt.Fprintf(s.notes, "the key was deleted: its last record, at offset %d of partition %d, is a tombstone\n",
				r.Offset, r.Partition)
		}
		return write(dst, r)
	}
}

func (s *keySearch) noteFound(partition int32) {
	if slices.Contains(s.foundIn, partition) {
		return
	}
	s.foundIn = append(s.foundIn, partition)
	if len(s.foundIn) == 2 {
		fmt.Fprintln(s.notes, "the key is in several partitions, so its records may be out of order; "+
			"-o json shows their times")
	}
}

func (s *keySearch) announceScope() {
	fmt.Fprintf(s.notes, "reading %v\n", s.scope)
}

// planSearch narrows co.next and co.until to the offsets that the search reads first.
func (co *directConsumer) planSearch(ctx context.Context, bounds admin.OffsetBounds) (err error) {
	s := co.search
	s.topic = co.topics[0]
	s.ends = maps.Clone(bounds.End[s.topic])
	for p, until := range co.until[s.topic] {
		s.ends[p] = min(s.ends[p], until)
	}
	if co.selected == nil {
		if s.scope, err = co.client.Admin.LocateKey(ctx, s.topic, s.key.EncodeLike); err != nil {
			return err
		}
		s.announceScope()
	}
	if s.isLatest {
		return co.seekToLatest(ctx)
	}
	for p, from := range co.next[s.topic] {
		if s.scope.IsNarrow() && p != s.scope.Partition {
			s.omitted.Set(s.topic, p, from)
		}
	}
	return nil
}

// reviseSearch starts reading the omitted partitions if the key's own has proved insufficient, and
// otherwise finishes them together with it.
func (co *directConsumer) reviseSearch() {
	s := co.search
	if s == nil || len(s.omitted) == 0 {
		return
	}
	own := s.scope.Partition
	if len(co.next[s.topic]) > len(s.ends) {
		s.scope.Widen("partitions were added")
	}
	if len(s.foundIn) == 0 && co.next[s.topic][own] >= s.ends[own] {
		s.scope.Miss()
	}
	_, isUnfinished := co.until[s.topic][own]
	switch {
	case !s.scope.IsNarrow():
		s.announceScope()
		co.client.AddConsumePartitions(s.omitted.ToConsumeOffsets())
		s.omitted = nil
	case !isUnfinished:
		clear(co.until)
	}
}

// omits reports whether a partition is left out for now. s may be nil.
func (s *keySearch) omits(partition int32) bool {
	return s != nil && s.omitted.Lookup(s.topic, partition) != nil
}

// keyRecord locates a record of the key.
type keyRecord struct {
	partition int32
	offset    int64
	timestamp moldau.Timestamp
}

// seekToLatest restricts the consumer to the key's last record. Between partitions, the timestamp decides.
func (co *directConsumer) seekToLatest(ctx context.Context) (err error) {
	s := co.search
	var latest *keyRecord
	partitions := slices.Sorted(maps.Keys(s.ends))
	if s.scope.IsNarrow() {
		if latest, err = co.findLast(ctx, s.scope.Partition, moldau.NoTimestamp); err != nil {
			return err
		}
		if latest == nil {
			s.scope.Miss()
		} else if err := co.observeAlternatives(ctx, latest.timestamp); err != nil {
			return err
		}
		if s.scope.IsNarrow() {
			partitions = nil
		} else {
			s.announceScope()
			partitions = slices.DeleteFunc(partitions, func(p int32) bool { return p == s.scope.Partition })
		}
	}
	for _, p := range partitions {
		last, err := co.findLast(ctx, p, moldau.NoTimestamp)
		if err != nil {
			return err
		}
		if last != nil && (latest == nil || last.timestamp > latest.timestamp) {
			latest = last
		}
	}
	clear(co.next)
	clear(co.until)
	if latest != nil {
		co.next.Set(s.topic, latest.partition, latest.offset)
		co.until.Set(s.topic, latest.partition, latest.offset+1)
	}
	return nil
}

// observeAlternatives widens the scope if another client may have written the key since a given time.
func (co *directConsumer) observeAlternatives(ctx context.Context, since moldau.Timestamp) error {
	for _, p := range co.search.scope.Alternatives {
		if !co.search.scope.IsNarrow() {
			break
		}
		if _, err := co.findLast(ctx, p, since); err != nil {
			return err
		}
	}
	return nil
}

// findLast returns the key's last record in a partition, or nil. It gives up at a record from before since.
func (co *directConsumer) findLast(ctx context.Context, partition int32, since moldau.Timestamp) (*keyRecord, error) {
	s := co.search
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	scan := admin.Scan[*keyRecord]{
		Topic:     s.topic,
		Ranges:    map[int32]admin.OffsetRange{partition: {Start: co.next[s.topic][partition], End: s.ends[partition]}},
		Backward:  true,
		Isolation: co.isolation,
		Limit:     1,
		Budget:    s.timeout,
		Match: func(r admin.Record) (*keyRecord, bool) {
			matches, err := s.match(ctx, r.ToKafka(s.topic))
			if r.TooLarge {
				err = &admin.Error{Message: "it is too large for --latest", Hint: "use --until end instead"}
			}
			if err != nil {
				abort(command.WithLocation(fmt.Sprintf("record %d of partition %d", r.Offset, partition), err))
			}
			if !matches || !co.times.Contains(int64(r.Timestamp)) {
				return nil, r.Timestamp < since
			}
			return &keyRecord{partition, int64(r.Offset), r.Timestamp}, true
		},
	}
	for len(scan.Ranges) > 0 {
		result := admin.ScanRecords(ctx, co.client.Admin, scan)
		isStuck := maps.Equal(result.Remaining, scan.Ranges)
		switch err := result.Errors[partition]; {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case len(result.Matches) > 0:
			return result.Matches[0], nil
		case err != nil && isStuck:
			return nil, err
		}
		scan.Ranges = result.Remaining
	}
	return nil, nil
}

// finishSearch says what a completed search has not found or could not see.
func (co *directConsumer) finishSearch(ctx context.Context) error {
	s := co.search
	if co.isolation == admin.ReadCommitted {
		co.noteOpenTransactions(ctx)
	}
	if len(s.foundIn) > 0 {
		return nil
	}
	if s.isLatest && len(co.next) > 0 {
		return &admin.Error{Message: "the key's last record was removed during the search", Hint: "try again"}
	}
	message := fmt.Sprintf("no record that was read has the key %#q", s.text)
	if s.example != "" {
		message += fmt.Sprintf("; one of the keys is %#.200q", s.example)
	}
	if s.isLatest {
		return &admin.Error{Message: message}
	}
	fmt.Fprintln(s.notes, message)
	return nil
}

// noteOpenTransactions says if the search has ended at a transaction that is still open, because
// committed records of the key may follow it.
func (co *directConsumer) noteOpenTransactions(ctx context.Context) {
	s := co.search
	// In this order, a record that is written between the requests does not look like a transaction.
	ends := co.client.Admin.OptionalOffsets(ctx, co.stoppingAtEnd, admin.TimestampLatest)
	stable, _ := co.client.Admin.ListOffsets(ctx, co.stoppingAtEnd, admin.TimestampLatest, admin.ReadCommitted)
	for _, p := range slices.Sorted(maps.Keys(stable[s.topic])) { // empty after an error
		wasRead := !s.scope.IsNarrow() || p == s.scope.Partition
		if at := stable[s.topic][p]; wasRead && at == s.ends[p] && at < ends[s.topic][p] {
			fmt.Fprintf(s.notes, "an open transaction hides the records from offset %d of partition %d on; "+
				"--isolation read_uncommitted shows them\n", at, p)
		}
	}
}
