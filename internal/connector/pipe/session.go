package pipe

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
)

const (
	// commitIntervalMin keeps a trickle of records from causing a transaction each.
	commitIntervalMin = 50 * time.Millisecond
	// idleInterval is how often a pipe without input checks whether its range has ended.
	idleInterval = 200 * time.Millisecond
	// endlessIdleInterval replaces it after the first poll of a pipe without an end.
	endlessIdleInterval = 2 * time.Second
	// recoveryTime is how long a session may take to get its partitions and their records.
	recoveryTime = 2 * sessionTimeout
)

// A session is the work between two errors.
type session struct {
	*Pipe
	transformer *transformer
	source      *admin.Client
	delivery    delivery
	opened      time.Time
	hasRecords  bool // a poll has returned some
}

// A batch is what one poll has led to.
type batch struct {
	outputs, rejects []kgo.Record
	last             []*kgo.Record // of each partition, the last record that is processed
	counts           map[string]count
	metadata         func(topic string, partition int32) string // of the offsets
	failure          error                                      // ends the pipe once the batch is committed
}

func (b *batch) resultBytes() (n int64) {
	for _, records := range [...][]kgo.Record{b.outputs, b.rejects} {
		for i := range records {
			n += int64(len(records[i].Key) + len(records[i].Value) + recordOverheadBytes)
		}
	}
	return n
}

func (p *Pipe) openSession(ctx context.Context, c clusters, t *transformer) (*session, error) {
	open := p.openTransactions
	guarantee := "exactly-once"
	if !c.areOne() {
		open = p.openRelay
		guarantee = "at-least-once, so a failure may repeat records in the other cluster"
	}
	d, err := open(ctx, c, t)
	if err != nil {
		return nil, err
	}
	p.runner.Log.Info("the pipe is running", "to", p.options.Destination, "delivery", guarantee)
	return &session{Pipe: p, transformer: t, source: c.source, delivery: d, opened: time.Now()}, nil
}

func (s *session) close() { s.delivery.close() }

func (s *session) run(ctx context.Context) error {
	for wait := idleInterval; ctx.Err() == nil; {
		polled, limit := time.Now(), s.pollRecords
		fetches, err := s.poll(ctx, s.delivery.consumer(), limit, wait)
		if err != nil {
			return err
		}
		if s.stops == nil {
			wait = endlessIdleInterval
		}
		s.fetchSizer.adjust(s.delivery.consumer())
		b, err := s.deliver(ctx, fetches)
		if err != nil {
			return err
		}
		if len(b.last) == 0 && s.stops != nil {
			if isDone, err := s.hasReachedStops(ctx, s.source); isDone || err != nil {
				return err
			}
		}
		isTrickle := len(b.last) > 0 && fetches.NumRecords() < min(limit, pollRecordsMax/10)
		if isTrickle {
			_ = env.Sleep(ctx, env.RealClock{}, commitIntervalMin-time.Since(polled)) // the loop checks ctx
		}
	}
	return nil
}

// deliver processes and commits one poll, and sets the size of the next, also for a later session.
func (s *session) deliver(ctx context.Context, fetches kgo.Fetches) (*batch, error) {
	records := fetches.NumRecords()
	if !s.hasRecords && records > 0 {
		s.hasRecords = true
		// Pipes that have started together with this one have stored their definitions and reports by now.
		if err := s.confirmDestination(ctx, s.source); err != nil {
			return nil, err
		}
		if err := s.checkNeighbors(ctx, s.source); err != nil && ctx.Err() == nil {
			s.runner.Log.Warn("cannot compare this pipe with the others", "error", err)
		}
	}
	if err := s.deletions.CheckPoll(ctx, fetches); err != nil {
		return nil, err
	}
	b, err := s.process(ctx, fetches)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	// An interrupt lets the batch finish, so that a relay does not repeat it.
	err = s.commit(context.WithoutCancel(ctx), b)
	if records > 0 {
		s.pollRecords = nextPollRecords(s.pollRecords, records, b.resultBytes(), time.Since(began))
	}
	return b, err
}

func (p *Pipe) poll(ctx context.Context, client *kgo.Client, limit int, wait time.Duration) (kgo.Fetches, error) {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	fetches := client.PollRecords(ctx, limit)
	for _, failed := range fetches.Errors() {
		if failed.Topic != "" || ctx.Err() == nil || !errors.Is(failed.Err, ctx.Err()) {
			return nil, p.explainFetchError(failed)
		}
	}
	return fetches, nil
}

func (p *Pipe) explainFetchError(failed kgo.FetchError) error {
	_, isTruncated := errors.AsType[*kgo.ErrDataLoss](failed.Err)
	if isTruncated || errors.Is(failed.Err, kerr.OffsetOutOfRange) {
		return p.lostRecordsError(failed.Topic, failed.Partition)
	}
	if failed.Topic == "" {
		return admin.GroupError(p.group(), failed.Err)
	}
	return fmt.Errorf("fetch partition %d of %s: %w", failed.Partition, failed.Topic, failed.Err)
}

// process transforms the fetched records, up to the first that stops the pipe.
func (s *session) process(ctx context.Context, fetches kgo.Fetches) (b *batch, err error) {
	b = &batch{outputs: make([]kgo.Record, 0, fetches.NumRecords()), counts: map[string]count{}}
	b.metadata = s.deletions.Metadata
	now := time.Now()
	fetches.EachPartition(func(p kgo.FetchTopicPartition) {
		if err == nil && b.failure == nil {
			err = s.processPartition(ctx, b, s.withinRange(p), now)
		}
	})
	return b, err
}

// withinRange returns the records before the partition's stop, and pauses it there.
func (s *session) withinRange(p kgo.FetchTopicPartition) []*kgo.Record {
	if s.stops == nil {
		return p.Records
	}
	stop := s.stops[p.Topic][p.Partition] // 0 for a new partition
	for i, r := range p.Records {
		if r.Offset >= stop {
			s.delivery.consumer().PauseFetchPartitions(map[string][]int32{p.Topic: {p.Partition}})
			return p.Records[:i]
		}
	}
	return p.Records
}

func (s *session) processPartition(ctx context.Context, b *batch, records []*kgo.Record, now time.Time) error {
	outputs, rejects := len(b.outputs), len(b.rejects)
	for i, r := range records {
		err := s.processRecord(ctx, b, r, now)
		if _, isRecords := errors.AsType[recordError](err); isRecords {
			b.failure = s.stopAt(r, err)
			records = records[:i]
			break
		}
		if err != nil {
			return err
		}
	}
	if len(records) > 0 {
		last := records[len(records)-1]
		b.last = append(b.last, last)
		b.counts[last.Topic] = b.counts[last.Topic].add(count{len(b.outputs) - outputs, len(b.rejects) - rejects})
	}
	return nil
}

func (s *session) processRecord(ctx context.Context, b *batch, r *kgo.Record, now time.Time) (err error) {
	if r.Attrs.IsControl() {
		return nil
	}
	if s.recentKeys.isOvertaken(r) && !s.isOvertaken[r.Topic] {
		s.isOvertaken[r.Topic] = true
		s.warnOfOrder(r.Topic)
	}
	b.outputs, err = s.transformer.transform(ctx, b.outputs, r, now)
	if _, isRecords := errors.AsType[recordError](err); !isRecords || s.options.Rejects == "" {
		return err
	}
	rejected, err := s.transformer.reject(ctx, r, err, now)
	if err == nil {
		b.rejects = append(b.rejects, rejected)
	}
	return err
}

func (s *session) commit(ctx context.Context, b *batch) error {
	isCommitted, err := s.delivery.commit(ctx, b)
	if err != nil {
		return err
	}
	if !isCommitted { // the records are polled again, unless another copy has got their partitions
		s.delivery.consumer().ResumeFetchPartitions(s.delivery.consumer().PauseFetchPartitions(nil))
		return nil
	}
	s.counts.add(b.counts)
	// After an error, an empty poll proves nothing at first. The state would flap, and reset an alert.
	if len(b.last) > 0 || !s.isRetry || time.Since(s.opened) > recoveryTime {
		s.runner.Report(func(status *admin.ConnectorStatus) { status.State = admin.ConnectorRunning })
	}
	return b.failure
}
