package source

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/admin"
)

// verifyTablesAndTopics looks for changes of the tables' definitions and topics that replication
// does not show. It stops each table whose topic may no longer match it: its changes are skipped
// until an operator has it copied again. No Kafka transaction may be open.
func (s *session) verifyTablesAndTopics(ctx context.Context) error {
	for _, t := range s.tablesIn(phaseStreaming) {
		if err := s.verifyDefinition(ctx, t); err != nil {
			return err
		}
	}
	tables := s.tablesIn(phaseStreaming)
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
	findings := state.checkConfigs()
	for _, t := range tables {
		topic := topics[t.topic]
		problem := t.topicProblem(topic)
		if problem == "" && isStable {
			if problem, err = s.verifyRecords(ctx, t, topic); err != nil {
				return err
			}
		}
		if problem != "" {
			s.stop(t, problem)
		} else {
			findings = append(findings, topic.checkConfigs()...)
		}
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

// topicProblem says why a topic may lack records that were written to it, or returns "".
// t.VerifiedEnds has the end offsets at the last check.
func (t *table) topicProblem(topic *topicInfo) string {
	if topic.id != t.TopicID {
		return fmt.Sprintf("its topic %s was deleted, or is a mirror's copy that may lack changes", t.topic)
	}
	if len(topic.ends) != len(t.VerifiedEnds) {
		return fmt.Sprintf("partitions were added to its topic %s, which must be deleted", t.topic)
	}
	for p := range topic.ends {
		if topic.starts[p] > t.StartsAtCopy[p] || topic.ends[p] < t.VerifiedEnds[p] {
			return fmt.Sprintf("records were deleted from partition %d of its topic %s", p, t.topic)
		}
	}
	return ""
}

// verifyRecords looks for records of other producers, which lack the source's header. It reads a
// partition only if it is longer than the session's own records and markers explain.
func (s *session) verifyRecords(ctx context.Context, t *table, topic *topicInfo) (problem string, err error) {
	isOwn := func(h moldau.Header) bool { return string(h.Key) == positionHeader }
	for p, end := range topic.ends {
		if end <= t.output.ends[p] {
			continue
		}
		unverified := admin.OffsetRange{Start: t.VerifiedEnds[p], End: end}
		err := s.kafka.admin.ReadCommittedRecords(ctx, t.topic, int32(p), unverified, func(r admin.Record) bool {
			if !slices.ContainsFunc(r.Headers, isOwn) {
				problem = fmt.Sprintf("another producer has written offset %d of partition %d of its topic %s",
					r.Offset, p, t.topic)
			}
			return problem == ""
		})
		if err != nil || problem != "" {
			return problem, err
		}
	}
	copy(t.output.ends, topic.ends)
	if !slices.Equal(t.VerifiedEnds, topic.ends) {
		t.VerifiedEnds = topic.ends
		t.hasUnsavedState = true
	}
	return "", nil
}

// verifyDefinition stops a table, or adopts its current definition.
func (s *session) verifyDefinition(ctx context.Context, t *table) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	next, err := readDefinition(ctx, s.db, t.Name, s.publicationName())
	if err != nil {
		return err
	}
	if next != nil {
		// The same query has read the database's 64-bit transaction counter, with which the stream
		// widens its 32-bit IDs.
		s.nextTransaction = next.NextTransaction
	}
	problem := t.Definition.incompatibility(next)
	if problem == "" && next.Kind == kindPartitioned {
		if problem, err = s.verifyPartitions(ctx, t, next); err != nil {
			return err
		}
	}
	if problem != "" {
		s.stop(t, problem)
		return nil
	}
	// A definition notes which transaction last altered each enum value and composite type, to
	// reveal streamed rows that are older. The IDs that are already known are kept, because the
	// catalog has only 32 bits of them, which wrap around.
	next.inheritTypeChanges(t.Definition)
	if t.Definition.isSame(next) {
		return nil
	}
	s.logWarnings(next.objectNameWarnings(t.Name, t.Definition))
	t.Definition = next
	// The length or the precision of a key column may have changed without changing the existing
	// keys. A later copy compares its key types with these, and must not report that difference.
	t.KeyTypes = next.describeKeyTypes(t.Encoding)
	t.hasUnsavedState = true
	return nil
}

// awaitVisible waits until queries see a transaction that replication has already sent. A commit
// reaches the WAL before it becomes visible, and long before if it waits for a synchronous standby.
func (s *session) awaitVisible(ctx context.Context, xid uint32) error {
	const query = `SELECT EXISTS (SELECT FROM pg_locks
		WHERE transactionid = $1::text::xid AND mode = 'ExclusiveLock' AND granted)`
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for {
		var isRunning bool
		err := s.db.QueryRow(ctx, query, strconv.FormatUint(uint64(xid), 10)).Scan(&isRunning)
		if err == nil && isRunning {
			err = pause(ctx)
		}
		if err != nil {
			return fmt.Errorf("wait for the end of transaction %d: %w", xid, err)
		}
		if !isRunning {
			return nil
		}
	}
}
