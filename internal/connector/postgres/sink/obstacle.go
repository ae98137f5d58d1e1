package sink

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/connector/postgres"
)

// An obstacle is a record that its table does not accept. The table waits at that record while the
// other tables continue.
type obstacle struct {
	record          *kgo.Record
	problem, remedy string
	alteration      string // an ALTER TABLE statement that replaces the remedy, or empty
	isCollision     bool   // in a unique index, which a resync may repeat
}

func (o *obstacle) Error() string {
	r := o.record
	return fmt.Sprintf("the record at offset %d of %s-%d with the key %.200q: %s",
		r.Offset, r.Topic, r.Partition, r.Key, o.problem)
}

// alterOrHold alters the table if the sink may. Otherwise it moves the records from the obstacle on
// out of the batch. Neither is needed if the record turns out to be outdated.
func (s *session) alterOrHold(ctx context.Context, b batch, o *obstacle) error {
	f := s.feedsByTopic[o.record.Topic]
	isOutdated, err := s.lookAhead(ctx, f, o.record)
	if err != nil {
		return err
	}
	if isOutdated {
		s.runner.Log.Info("skipping rows that later records replace", "table", f.Table, "cause", o.Error())
		return nil
	}
	if o.alteration != "" {
		o.remedy = "The sink continues after: " + o.alteration
	}
	// A statement can succeed without an effect, as with a precision above PostgreSQL's limit.
	if o.alteration != "" && s.options.AlterTables && o.alteration != s.lastAlteration {
		err := s.alterTable(ctx, o.alteration)
		if postgres.SQLState(err) == "" { // it has succeeded, or the connection has failed
			s.lastAlteration = o.alteration
			return err
		}
		o.problem += ", and altering the table has failed: " + err.Error()
	}
	if f.canResync(o.record) && !o.isCollision {
		o.remedy = f.migratedRemedy(o.record) + " Otherwise: " + o.remedy
	}
	i := slices.Index(b[f], o.record)
	f.held = slices.Concat(b[f][i:], f.held)
	b[f] = b[f][:i]
	s.pause(f, o.Error()+". "+o.remedy)
	return nil
}

func (s *session) alterTable(ctx context.Context, statement string) error {
	s.runner.Log.Info("altering a table", "statement", statement)
	// Readers queue behind a statement that waits for its lock. The timeout is longer than the
	// second after which autovacuum yields.
	_, err := s.conn.Exec(ctx, "SET LOCAL lock_timeout = '2s'; "+statement)
	return err
}

// indexRemedy is a query for the remedy if the unique index $1 rejects a row. The sink does not delete
// the other row, because that may be a live one if the source lacks the index. The index of a
// partition can only be dropped through its root.
const indexRemedy = `
SELECT format('The sink continues after: %s; Create it again when the table has caught up, if its source has it.',
  coalesce('ALTER TABLE ' || conrelid::regclass || ' DROP CONSTRAINT ' || quote_ident(conname), 'DROP INDEX ' || root))
FROM coalesce(pg_partition_root(to_regclass($1)), to_regclass($1)) root
LEFT JOIN pg_constraint ON conindid = root AND contype IN ('p', 'u')`

func (s *session) pause(f *feed, problem string) {
	f.problem = problem
	s.kafka.PauseFetchTopics(f.Topic) // polls also omit the records that are already buffered
}

// checkFeed returns the reasons for which a feed has to wait.
func (s *session) checkFeed(ctx context.Context, f *feed) (postgres.Findings, error) {
	load := s.loadPositions
	if f.isStarted {
		load = s.reloadPositions // an operator may have applied a remedy
	}
	if err := load(ctx, f); err != nil {
		return nil, err
	}
	findings, err := s.checkTable(ctx, f)
	f.absence = ""
	if slices.Contains(findings, s.missingTable(f)) {
		f.absence = s.explainAbsence(ctx, f)
	}
	if err == nil && f.absence == "" && s.canCreate(f) && f.topicInfo.Exists {
		findings, err = s.createTable(ctx, f)
	}
	switch {
	case err != nil:
		return nil, err
	case !f.topicInfo.Exists:
		return postgres.Findings{missingTopic(f)}, nil
	case len(findings) > 0:
		return findings, nil
	case len(s.checkLog(f)) > 0 && f.isMatched && !f.isStarted:
		return s.checkLog(f), nil
	case len(s.checkLog(f)) > 0: // the sink restarts, and checks again with fresh metadata
		return nil, fmt.Errorf("the topic %s no longer matches the stored offsets", f.Topic)
	}
	if findings, err := s.followLayout(ctx, f); err != nil || len(findings) > 0 {
		return findings, err
	}
	return s.checkPositions(ctx, f)
}

// inspectTable checks the feed's table, and lets it continue if it no longer has to wait.
func (s *session) inspectTable(ctx context.Context, f *feed) error {
	findings, err := s.checkFeed(ctx, f)
	if err != nil {
		return err
	}
	if len(findings) > 0 {
		s.pause(f, findings[0].Problem+". "+findings[0].Fix())
		s.report(f, outcome{})
		return nil
	}
	if !f.isStarted {
		if err := s.startFeed(ctx, f); err != nil {
			return err
		}
	}
	f.problem = ""
	// The obstacle is tried alone, which keeps a long wait cheap.
	for count := min(len(f.held), 1); ; count = len(f.held) {
		records := f.held[:count]
		f.held = f.held[count:]
		if err := s.commit(ctx, batch{f: records}); err != nil || f.problem != "" {
			return err
		}
		if len(f.held) == 0 {
			f.held = nil // frees the records
			s.kafka.ResumeFetchTopics(f.Topic)
			return nil
		}
	}
}
