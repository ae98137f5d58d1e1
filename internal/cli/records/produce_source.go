package records

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/text/encoding"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/partitioning"
)

// recordSource reads the input of `produce`, and makes records of it that the topic will accept.
type recordSource struct {
	input   *recordInput
	split   splitter
	charset encoding.Encoding // may be nil
	stdin   io.Reader
	files   []string
	skip    int64

	topic         string
	partitions    int32 // 0 if the topic does not exist yet
	rules         admin.RecordRules
	batchBytesMax atomic.Int32                      // the client reads it
	keyHash       func() (partitioning.Hash, error) // its first call may read the topic
	warnings      io.Writer                         // for checkKeyPartition; nil if it is off or has warned
}

// forEachChunk visits the lines that --skip leaves, until the input ends, visit fails or ctx is done.
func (s *recordSource) forEachChunk(ctx context.Context, visit func([]line) error) error {
	readCtx, stopReading := context.WithCancel(ctx)
	defer stopReading()
	chunks := make(chan []line, 2)
	readErr := make(chan error, 1)
	// This goroutine exits at the end of the input or when readCtx is done. It is not awaited,
	// because a read from a terminal can block until the process exits.
	go func() {
		reader := lineReader{stdin: s.stdin, split: s.split, charset: s.charset, to: chunks}
		readErr <- reader.readFiles(readCtx, s.files)
		close(chunks)
	}()
	toSkip := s.skip
	for {
		select {
		case lines, ok := <-chunks:
			if !ok {
				return s.explainEnd(ctx, <-readErr, toSkip)
			}
			skipped := min(toSkip, int64(len(lines)))
			toSkip -= skipped
			if err := visit(lines[skipped:]); err != nil {
				return err
			}
		case <-ctx.Done():
			return s.explainEnd(ctx, ctx.Err(), toSkip)
		}
	}
}

func (s *recordSource) explainEnd(ctx context.Context, err error, toSkip int64) error {
	switch {
	case err != nil && ctx.Err() != nil:
		return errors.New("interrupted before the end of the input")
	case err == nil && toSkip > 0:
		return fmt.Errorf("--skip is %d, but the input has only %s", s.skip, humanize.Plural(s.skip-toSkip, "record"))
	}
	return err
}

// makeRecord sets r to the record of l. The error names the line.
func (s *recordSource) makeRecord(ctx context.Context, l *line, now time.Time, r *kgo.Record) error {
	err := l.err
	if err == nil {
		err = s.input.parse(ctx, l.text, r)
	}
	if err == nil {
		err = s.check(r, now)
	}
	if err != nil {
		return command.WithLocation(l.location(), s.input.explain(err, l.text))
	}
	s.checkKeyPartition(l, r)
	return nil
}

func (s *recordSource) check(r *kgo.Record, now time.Time) error {
	if s.partitions > 0 && r.Partition >= s.partitions {
		return &admin.Error{
			Message: fmt.Sprintf("partition %d does not exist: %s has %s",
				r.Partition, s.topic, humanize.Plural(int64(s.partitions), "partition")),
			Hint: fmt.Sprintf("use 0 to %d, partition by key with -p -1, or add partitions with: "+
				"moldau topic alter %s --partitions %d", s.partitions-1, humanize.ShellWord(s.topic), r.Partition+1),
		}
	}
	size, limit := admin.RecordSize(r), int(s.batchBytesMax.Load())
	switch {
	case size <= limit:
		return s.rules.Check(r, now)
	case limit == s.rules.BatchBytesMax:
		return &admin.Error{
			Message: fmt.Sprintf("record size of %s bytes exceeds the topic's max.message.bytes of %d",
				humanize.Count(int64(size)), limit),
			Hint: "compress it with --compression, or raise the limit with: moldau topic alter " +
				humanize.ShellWord(s.topic) +
				" -c max.message.bytes=SIZE",
		}
	}
	return &admin.Error{
		Message: fmt.Sprintf("record size of %s bytes exceeds --max-message-bytes %d",
			humanize.Count(int64(size)), limit),
		Hint: "increase --max-message-bytes, up to the topic's max.message.bytes",
	}
}

// checkKeyPartition warns once if a line names another partition than the hash of its key, as after a
// copy to a topic with more partitions.
func (s *recordSource) checkKeyPartition(l *line, r *kgo.Record) {
	if s.warnings == nil || s.partitions == 0 || r.Key == nil || r.Partition == anyPartition {
		return
	}
	hash, err := s.keyHash()
	if err != nil {
		return // the record goes where its line says in any case
	}
	byKey := hash.Partition(r.Key, s.partitions)
	if byKey != r.Partition {
		fmt.Fprintf(s.warnings, "moldau: %s goes to partition %d as it says, but other producers would put its key "+
			"in partition %d; to partition by key, use -p -1\n", l.location(), r.Partition, byKey)
		s.warnings = nil
	}
}
