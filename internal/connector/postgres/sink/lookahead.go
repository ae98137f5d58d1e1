package sink

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/connector/postgres"
	"github.com/moldau/moldau/internal/kit/humanize"
)

const (
	// These limit how long the other tables wait: until the first record, which needs a new connection,
	// and from then on. The next attempt continues from there.
	lookaheadStartMax = 10 * time.Second
	lookaheadTimeMax  = 3 * time.Second

	deletedKeysMax = 100_000
)

// A lookahead is what the sink knows about the records that follow an obstacle in a source's
// partition. Rows from before a migration may never fit the migrated table. A resync or a TRUNCATE
// writes or deletes each live key, so the table needs only the deletions that precede it.
type lookahead struct {
	next      int64 // the first offset that has not been read
	copyStart int64 // the offset at which the last resync or TRUNCATE began
	// deleted has the offsets of later deletions, by key. A resync writes nothing to a partition
	// whose rows are all deleted.
	deleted map[string]int64
}

func (l *lookahead) add(r *kgo.Record) {
	l.next = r.Offset + 1
	if since, err := strconv.ParseInt(header(r, postgres.SinceHeader), 10, 64); err == nil && since > l.copyStart {
		l.copyStart = min(since, r.Offset)
		clear(l.deleted)
	}
	if header(r, postgres.OperationHeader) == "d" && len(l.deleted) < deletedKeysMax {
		l.deleted[string(r.Key)] = r.Offset
	}
}

// isOutdated reports whether r is known to precede a resync, or a deletion of its key.
func (f *feed) isOutdated(r *kgo.Record) bool {
	l := f.lookaheads[r.Partition]
	return l != nil && f.canResync(r) && r.Offset < max(l.copyStart, l.deleted[string(r.Key)])
}

func (f *feed) canResync(r *kgo.Record) bool {
	return f.table.hasKey() && header(r, postgres.PositionHeader) != ""
}

// lookAhead reads on in the partition of r, and reports whether that has shown r to be outdated.
func (s *session) lookAhead(ctx context.Context, f *feed, r *kgo.Record) (bool, error) {
	if !f.canResync(r) || f.isOutdated(r) {
		return false, nil
	}
	l := f.lookaheads[r.Partition]
	if l == nil || l.next < r.Offset {
		l = &lookahead{next: r.Offset, deleted: map[string]int64{}}
		f.lookaheads[r.Partition] = l
	}
	end := f.topicInfo.Partitions[r.Partition].Stable
	if l.next >= end {
		return false, nil
	}
	reading, cancel := context.WithCancel(ctx)
	defer cancel()
	limit := time.AfterFunc(lookaheadStartMax, cancel)
	defer limit.Stop()
	hasStarted := false
	err := s.runner.Scan(reading, f.Topic, r.Partition, l.next, kgo.ReadCommitted(), func(later *kgo.Record) bool {
		if !hasStarted {
			hasStarted = true
			limit.Reset(lookaheadTimeMax)
		}
		l.add(later)
		return l.next < end
	})
	if err != nil && reading.Err() == nil {
		return false, fmt.Errorf("look for a resync in %s-%d: %w", f.Topic, r.Partition, err)
	}
	if !hasStarted && ctx.Err() == nil {
		s.runner.Log.Warn("cannot look for a resync yet, because the brokers have sent no record in time",
			"topic", f.Topic, "partition", r.Partition, "waited", lookaheadStartMax.String())
	}
	return f.isOutdated(r), nil
}

// deleteByFormerKey applies an outdated deletion whose key does not fit the table, if it can. The
// resync does not repeat it. If the primary key was widened, its former columns identify the row.
func (w *writer) deleteByFormerKey(ctx context.Context, c change) (isDone bool, err error) {
	if row, err := w.findRow(ctx, w.table); err != nil || row == (dataFile{}) {
		return true, err // a new sink has nothing to delete
	}
	var conditions []string
	var texts []any
	for _, i := range w.table.key {
		if column := &w.table.columns[i]; c.texts[i] != nil {
			texts = append(texts, string(c.texts[i]))
			value := column.keyValue(fmt.Sprintf("$%d::text", len(texts)))
			conditions = append(conditions, column.quotedName()+" "+column.KeyEquals+" "+value)
		}
	}
	isWidened := len(texts) > 0 && len(texts) == c.keyFields && len(texts) < len(w.table.key)
	if !isWidened {
		return false, nil
	}
	_, err = w.conn.Exec(ctx, "DELETE FROM "+w.table.name+" WHERE "+strings.Join(conditions, " AND "), texts...)
	if bad := asBadRecord(err); bad != nil {
		return false, &obstacle{record: c.record, problem: bad.problem, remedy: bad.remedy}
	}
	return true, err
}

// migratedRemedy is the remedy for a source's record that is older than a migration of the table.
func (f *feed) migratedRemedy(r *kgo.Record) string {
	if f.isOutdated(r) { // a deletion
		return "If the table's key is already migrated, truncate the table and let the sink fill it again."
	}
	source, table, _ := strings.Cut(f.Topic, ".")
	schema, name, isQualified := strings.Cut(table, ".")
	if !isQualified || strings.Contains(name, ".") { // a source would not name a topic so, but a pipe may
		return "If the table is already migrated, run `moldau pg resync` for the table that these records come from."
	}
	table = postgres.ParseTopicPart(schema) + "." + postgres.ParseTopicPart(name)
	return fmt.Sprintf("If the table is already migrated, run `moldau pg resync %s --tables %s`.",
		humanize.ShellWord(source), humanize.ShellWord(table))
}
