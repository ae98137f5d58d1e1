package sink

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/connector"
)

const gapHint = "continue with what the topic has by running the sink once with --allow-missing"

var (
	errTopicReplaced = errors.New("the ID of the topic has changed")
	errNoTopic       = errors.New("does not exist")
)

func (s *session) describeTopic(ctx context.Context) error {
	topics, err := connector.DescribeTopics(ctx, s.kafka, s.Topic)
	if err != nil {
		return err
	}
	if !topics[s.Topic].Exists {
		return fmt.Errorf("the topic %s %w", s.Topic, errNoTopic)
	}
	s.topic = topics[s.Topic]
	return nil
}

// checkPosition stops the table unless the topic continues at its position. With AllowMissing, it
// moves the position instead.
func (s *session) checkPosition(ctx context.Context) error {
	switch {
	case s.next.Topic != s.Topic:
		return connector.Stopf(newTableHint, "the table has the records of the topic %s", s.next.Topic)
	case s.next.Upsert != s.Upsert:
		return connector.Stopf("use the same setting, or "+newTableHint,
			"the table was created with --upsert=%t", s.next.Upsert)
	case s.next.TopicID != s.topic.ID.String():
		err := s.noteGap("the topic %s was deleted and created again, or this is another cluster", s.Topic)
		if err != nil {
			return err
		}
		s.next.TopicID = s.topic.ID.String()
		clear(s.next.Partitions)
	}
	for partition, b := range s.topic.Partitions {
		at, isBegun := s.next.Partitions[partition]
		if !isBegun || (b.Start <= at.Next && at.Next <= b.End) {
			continue
		}
		err := s.noteGap("the table needs offset %d of %s-%d, whose log starts at %d and ends at %d",
			at.Next, s.Topic, partition, b.Start, b.End)
		if err != nil {
			return err
		}
		s.next.Partitions[partition] = offset{Next: min(max(at.Next, b.Start), b.End), LeaderEpoch: noEpoch}
	}
	return s.checkTombstones(ctx)
}

// checkTombstones finds out whether compaction may have removed deletions while the sink was down.
func (s *session) checkTombstones(ctx context.Context) error {
	if !s.Upsert || s.topic.TombstoneLifetime == 0 {
		return nil
	}
	// The sink may have had a backlog at its last commit, so every tombstone counts that still existed then.
	since := s.next.Time.Add(-s.topic.TombstoneLifetime)
	for partition, at := range s.next.Partitions {
		isMissed, err := s.runner.HasMissedDeletion(ctx, s.kafka, connector.Unread{
			Topic:     s.Topic,
			Partition: partition,
			Start:     at.Next,
			End:       s.topic.Partitions[partition].Stable,
			Since:     since,
			IsOverdue: time.Since(s.next.Time) >= s.topic.TombstoneLifetime,
		})
		if isMissed {
			err = s.noteGap("the table may miss deletions, because %s-%d was compacted beyond offset %d "+
				"and has kept its tombstones only for delete.retention.ms", s.Topic, partition, at.Next)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// noteGap returns an error that stops the table, unless the operator accepts gaps.
func (s *session) noteGap(format string, args ...any) error {
	if !s.AllowMissing {
		return connector.Stopf(gapHint, format, args...)
	}
	s.log.Warn("accepting a gap", "cause", fmt.Sprintf(format, args...))
	return nil
}

// consumeNewPartitions starts to fetch the partitions that the client does not have yet.
func (s *session) consumeNewPartitions() {
	for partition, b := range s.topic.Partitions {
		if s.isConsumed[partition] {
			continue
		}
		s.isConsumed[partition] = true
		at, isBegun := s.next.Partitions[partition]
		if !isBegun {
			at = offset{Next: b.Start, LeaderEpoch: noEpoch}
		}
		// Retention may delete old records before the first one is read, but no new ones.
		if b.Start == b.End {
			s.next.Partitions[partition] = at
		}
		// With the epoch, the client notices a log that was truncated and has grown again.
		from := kgo.NoResetOffset().At(at.Next).WithEpoch(at.LeaderEpoch)
		s.kafka.AddConsumePartitions(map[string]map[int32]kgo.Offset{s.Topic: {partition: from}})
	}
}

// checkFetches returns an error if the records of a poll must not be used.
func (s *session) checkFetches(fetches kgo.Fetches) error {
	for _, failed := range fetches.Errors() {
		if failed.Topic == "" && errors.Is(failed.Err, context.DeadlineExceeded) {
			continue // the poll has found no records
		}
		lost, isLoss := errors.AsType[*kgo.ErrDataLoss](failed.Err)
		if !isLoss { // the next session compares an offset that is out of range with the log
			return fmt.Errorf("fetch %s-%d: %w", s.Topic, failed.Partition, failed.Err)
		}
		err := s.noteGap("%s-%d has lost the records from offset %d on", s.Topic, failed.Partition, lost.ResetTo)
		if err != nil {
			return err
		}
		s.next.Partitions[failed.Partition] = offset{Next: lost.ResetTo, LeaderEpoch: noEpoch}
	}
	for _, fetch := range fetches {
		for _, topic := range fetch.Topics {
			if topic.TopicID != [16]byte{} && topic.TopicID != s.topic.ID {
				return errTopicReplaced
			}
		}
	}
	return nil
}
