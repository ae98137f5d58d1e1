package source

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector/postgres"
)

// openTopics creates the topics of tables unless they exist, and prepares to write to them.
func (s *session) openTopics(ctx context.Context, tables ...*table) error {
	tables = slices.DeleteFunc(slices.Clone(tables), func(t *table) bool { return t.output != nil })
	topics, err := s.kafka.ensureTableTopics(ctx, topicsOf(tables), s.Partitions, s.MaxCompactionLag)
	if err != nil {
		return err
	}
	for _, t := range tables {
		s.openOutput(t, topics[t.Topic])
	}
	return nil
}

func (s *session) openOutput(t *table, topic *topicInfo) {
	if topic.id != t.TopicID {
		if t.TopicID != "" {
			s.requestCopy(t, "its topic was deleted, or is a mirror's copy")
		}
		t.TopicID = topic.id
		t.VerifiedStarts, t.VerifiedEnds = topic.starts, topic.ends
		t.hasUnsavedState = true
	}
	if len(topic.ends) > len(t.VerifiedEnds) {
		s.Runner.Log.Warn("the partitions that were added to the topic stay empty, so that keys do not move",
			"topic", t.Topic, "remedy", "to use more, delete the topic and restart the source with --partitions")
	}
	// The records above VerifiedEnds may be from another producer, so the next comparison must read them.
	t.output = s.writer.open(topic, t.VerifiedEnds)
}

// compareTopics warns of each topic that somebody else has changed, and ends the session if it must
// open a topic again. No Kafka transaction may be open.
func (s *session) compareTopics(ctx context.Context) error {
	tables := s.tablesWhere(func(t *table) bool { return t.output != nil })
	names := append(topicsOf(tables), s.stateOutput.topic)
	isStable, err := s.awaitMarkers(ctx, names)
	if err != nil {
		return err
	}
	topics, err := s.kafka.describe(ctx, names...)
	if err != nil {
		return err
	}
	for _, name := range names {
		if topics[name] == nil { // the next session finds out whether only this broker lacks it
			return fmt.Errorf("the topic %s does not exist", name)
		}
	}
	// The source's state topic must have only what this session has written.
	state := topics[s.stateOutput.topic]
	if state.id != s.stateOutput.id || state.ends[0] > s.stateOutput.ends[0] {
		return errStateChanged
	}
	findings := state.requireConfigs(baseConfigs())
	for _, t := range tables {
		topic := topics[t.Topic]
		if !t.output.matches(topic) {
			return errStateChanged
		}
		if isStable {
			if err := s.compareRecords(ctx, t, topic); err != nil {
				return err
			}
		}
		findings = append(findings, topic.checkConfigs()...)
	}
	return findings.Err()
}

// awaitMarkers waits briefly until the topics have no open transaction. A commit returns before its
// markers are written.
func (s *session) awaitMarkers(ctx context.Context, topics []string) (isStable bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	const attemptsMax = 50
	for range attemptsMax {
		stable, err := s.kafka.kadm.ListCommittedOffsets(ctx, topics...)
		ends, endsErr := s.kafka.kadm.ListEndOffsets(ctx, topics...)
		if err := cmp.Or(err, endsErr, stable.Error(), ends.Error()); err != nil {
			return false, fmt.Errorf("list the end offsets of the topics: %w", err)
		}
		isStable = true
		ends.Each(func(end kadm.ListedOffset) {
			isStable = isStable && stable[end.Topic][end.Partition].Offset == end.Offset
		})
		if isStable || pause(ctx) != nil {
			break
		}
	}
	return isStable, nil
}

// compareRecords looks for deleted records, and for those of other producers, which lack the source's
// header. It reads a partition only if it is longer than the session's own records and markers explain.
func (s *session) compareRecords(ctx context.Context, t *table, topic *topicInfo) error {
	isOwnHeader := func(h moldau.Header) bool { return string(h.Key) == postgres.PositionHeader }
	for p, verifiedEnd := range t.VerifiedEnds {
		start, end := topic.starts[p], topic.ends[p]
		isTrimmed := start > t.VerifiedStarts[p] && !topic.hasRetention()
		if isTrimmed || end < verifiedEnd {
			s.warn(t, fmt.Sprintf("%s %d of its topic", causeDeletedRecords, p))
		} else if end > t.output.ends[p] {
			unverified := admin.OffsetRange{Start: max(verifiedEnd, start), End: end}
			err := s.kafka.admin.ReadCommittedRecords(ctx, t.Topic, int32(p), unverified, func(r admin.Record) bool {
				isOwn := slices.ContainsFunc(r.Headers, isOwnHeader)
				if !isOwn {
					s.warn(t, fmt.Sprintf("%s offset %d of partition %d", causeOtherProducer, r.Offset, p))
				}
				return isOwn
			})
			if err != nil {
				return err
			}
		}
		t.output.ends[p] = end
		t.VerifiedStarts[p], t.VerifiedEnds[p] = start, end
		t.hasUnsavedState = t.hasUnsavedState || end != verifiedEnd
	}
	return nil
}

// describeOwnTopic fails if the table's topic was replaced.
func (s *session) describeOwnTopic(ctx context.Context, t *table) (*topicInfo, error) {
	topics, err := s.describeOwnTopics(ctx, t)
	return topics[t.Topic], err
}

func (s *session) describeOwnTopics(ctx context.Context, tables ...*table) (map[string]*topicInfo, error) {
	topics, err := s.kafka.describe(ctx, topicsOf(tables)...)
	if err != nil {
		return nil, err
	}
	for _, t := range tables {
		if topic := topics[t.Topic]; topic == nil || topic.id != t.TopicID {
			return nil, fmt.Errorf("the topic %s was deleted", t.Topic)
		}
	}
	return topics, nil
}
