package sink

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/connector"
)

// idleInspectionInterval is the longest time between two inspections of a table that seems unchanged.
const idleInspectionInterval = 10 * time.Minute

// discoverTopics adds a feed for each new topic that a pattern matches. Whoever may create a topic
// chooses its table, so the catalog and the sink's own tables are left out.
func (s *session) discoverTopics(ctx context.Context) error {
	topics, err := connector.MatchTopics(ctx, s.kafka, s.options.Patterns)
	if err != nil {
		return err
	}
	reserved := []string{`"pg_*`, `"information_schema".*`, `*"` + offsetsTable + `"`, `*"` + deadLettersTable + `"`, `*""*`}
	for _, topic := range topics {
		route := DefaultRoute(topic)
		isReserved := func(pattern string) bool { return connector.Matches(pattern, route.Table) }
		if s.feedsByTopic[topic] != nil || slices.ContainsFunc(reserved, isReserved) {
			continue
		}
		f := s.addFeed(route)
		f.isMatched = true
		f.added = time.Now()
	}
	return nil
}

// describeTopics updates what is known about the topic of each feed, which is one topic with its
// table.
func (s *session) describeTopics(ctx context.Context) error {
	var names []string
	for _, f := range s.feeds {
		names = append(names, f.Topic)
	}
	topics, err := connector.DescribeTopics(ctx, s.kafka, names...)
	if err != nil {
		return err
	}
	for _, f := range s.feeds {
		if f.isMatched && f.topicInfo.Exists && !topics[f.Topic].Exists {
			return fmt.Errorf("the topic %s was deleted", f.Topic) // the next session has no feed for it
		}
		f.topicInfo = topics[f.Topic]
	}
	return nil
}

// inspect notices changes of the topics and of idle tables, and makes the lag visible.
func (s *session) inspect(ctx context.Context) error {
	if err := s.discoverTopics(ctx); err != nil {
		return err
	}
	if err := s.describeTopics(ctx); err != nil {
		return err
	}
	if err := s.findChangedFeeds(ctx); err != nil {
		return err
	}
	s.listFeeds()
	for _, log := range s.layouts {
		log.isCurrent = false
	}
	for _, f := range s.feeds {
		isIdle := f.problem == "" && time.Now().Before(f.nextInspection)
		if isIdle && f.topicInfo.Exists && len(s.checkLog(f)) == 0 && s.wantedLayout(ctx, f) == f.layout {
			continue
		}
		if err := s.inspectTable(ctx, f); err != nil {
			return err
		}
		interval := f.withinTombstoneLifetime(idleInspectionInterval)
		f.nextInspection = time.Now().Add(interval/2 + rand.N(interval/2)) // the tables take turns
	}
	s.publishStatus()
	return s.commitToGroup(ctx)
}

// findChangedFeeds makes the inspection of a feed due if somebody has changed its offsets, or its table's
// row in pg_class, as by a TRUNCATE, a rename or a REVOKE. That takes one statement for all feeds, where
// an inspection takes a dozen for each.
func (s *session) findChangedFeeds(ctx context.Context) error {
	query := `SELECT topic, sum(next_offset)::int8, coalesce(max((
			SELECT c.xmin::text FROM pg_catalog.pg_class c WHERE oid = (witness ->> 'tableOid')::oid)), ''),
			count(*) FILTER (WHERE coalesce(pg_catalog.pg_relation_filenode((witness #>> '{row,table}')::oid), 0)
				<> (witness #>> '{row,file}')::oid) > 0
		FROM ` + s.ownTable(offsetsTable) + ` WHERE sink = $1 GROUP BY topic`
	type summary struct {
		offsetSum    int64
		tableVersion string
		isFileGone   bool // that of the witness, which may be in a partition
	}
	stored := map[string]summary{}
	var topic string
	var row summary
	rows, _ := s.conn.Query(ctx, query, s.runner.Name) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&topic, &row.offsetSum, &row.tableVersion, &row.isFileGone}, func() error {
		stored[topic] = row
		return nil
	})
	if err != nil {
		return fmt.Errorf("read the offsets: %w", err)
	}
	for _, f := range s.feeds {
		known := summary{tableVersion: f.tableVersion}
		for _, p := range f.positions {
			known.offsetSum += p.next
		}
		if stored[f.Topic] != known {
			f.nextInspection = time.Time{}
		}
	}
	return nil
}

// commitToGroup copies the offsets from the database to a consumer group without members. The sink
// never reads them there. They are only for tools that show lag.
func (s *session) commitToGroup(ctx context.Context) error {
	var offsets kadm.Offsets
	for _, f := range s.feeds {
		if !f.topicInfo.Exists {
			continue
		}
		for partition, p := range f.positions {
			offsets.AddOffset(f.Topic, partition, p.next, p.leaderEpoch)
		}
	}
	if len(offsets) == 0 {
		return nil
	}
	committing, cancel := context.WithTimeout(ctx, inspectionInterval)
	defer cancel()
	err := kadm.NewClient(s.kafka).CommitAllOffsets(committing, s.runner.ID(), offsets)
	if err != nil && ctx.Err() == nil {
		s.runner.Log.Warn("cannot show the lag in the group", "group", s.runner.ID(), "error", err.Error())
	}
	return ctx.Err()
}

func (f *feed) lag() (lag int64) {
	for partition, p := range f.positions {
		lag += f.topicInfo.Lag(partition, p.next)
	}
	return lag
}

// hasAllCommitted reports whether the feed has reached the last stable offsets.
func (f *feed) hasAllCommitted() bool {
	for partition, p := range f.positions {
		if p.next < f.topicInfo.Partitions[partition].Stable {
			return false
		}
	}
	return true
}
