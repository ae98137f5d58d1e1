package postgres

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/moldau/moldau/bench/subject"
)

const (
	baselineName = "baseline"
	idleTables   = 200
	// rowColumns make a record of about 300 bytes.
	rowColumns = "id bigint PRIMARY KEY, customer int, cents bigint, placed_at timestamptz, note text"
	rowValues  = "i, i % 1000, 7 * i, now(), repeat(md5(i::text), 6)"
)

// compareBuilds measures this build and the baseline in turns.
func (b *bench) compareBuilds(ctx context.Context, size workload) (*subject.Metrics, error) {
	var rates, delays, idle subject.Runs
	for range b.flags.Reps {
		for name, binary := range map[string]string{moldauName: b.flags.Moldau, baselineName: b.baseline} {
			fmt.Fprintln(b.progress, "measuring", name)
			took, p99, err := b.copyBesideChanges(ctx, binary, size.rows)
			if err != nil {
				return nil, fmt.Errorf("%s: copy: %w", name, err)
			}
			cpu, err := b.idleCPU(ctx, binary, size.idle)
			if err != nil {
				return nil, fmt.Errorf("%s: idle tables: %w", name, err)
			}
			rates.Add(name, float64(size.rows)/took.Seconds())
			delays.Add(name, p99.Seconds())
			idle.Add(name, 100*cpu.Seconds()/size.idle.Seconds())
		}
	}
	metrics := &subject.Metrics{}
	for _, name := range []string{moldauName, baselineName} {
		metrics.Add("copy, "+name, rates.Median[name], "rows/s")
		metrics.Add("database's CPU for idle tables, "+name, idle.Median[name], "%")
	}
	metrics.Add("p99 delay of another table, baseline", delays.Median[baselineName], "s")
	metrics.AtMost(2, "p99 delay of another table, moldau", delays.Median[moldauName], "s")
	metrics.AtLeast(0.7, "copy, moldau / baseline", rates.Ratio(moldauName, baselineName), "x")
	metrics.AtMost(0.05, "idle tables, moldau / baseline", idle.Ratio(moldauName, baselineName), "x")
	return metrics, nil
}

// inSchema runs work with the name of a new schema, and then removes that and the replication slot.
// The context of work ends with it, and so do its connectors.
func (b *bench) inSchema(ctx context.Context, work func(ctx context.Context, schema string) error) error {
	b.tables++
	schema := fmt.Sprint("shop", b.tables)
	if _, err := b.conn.Exec(ctx, fmt.Sprintf("CREATE SCHEMA %s; SET search_path = %[1]s", schema)); err != nil {
		return err
	}
	working, cancel := context.WithTimeout(ctx, measureTimeout)
	err := work(working, schema)
	cancel()
	if err != nil {
		return err
	}
	const drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots; DROP SCHEMA %s CASCADE"
	return subject.Retry(ctx, func() error {
		_, err := b.conn.Exec(ctx, fmt.Sprintf(drop, schema))
		return err
	})
}

// copyBesideChanges gives a running source a large table, while a small one gets 100 rows a second.
func (b *bench) copyBesideChanges(ctx context.Context, binary string, rows int) (took, p99 time.Duration, err error) {
	err = b.inSchema(ctx, func(ctx context.Context, schema string) error {
		const create = `CREATE TABLE small (id serial PRIMARY KEY); CREATE TABLE later (%s);
			INSERT INTO later SELECT %s FROM generate_series(1, %d) i`
		for _, sql := range []string{fmt.Sprintf(create, rowColumns, rowValues, rows), "VACUUM ANALYZE", "CHECKPOINT"} {
			if _, err := b.conn.Exec(ctx, sql); err != nil {
				return err
			}
		}
		tables := schema + ".small," + schema + ".large"
		if _, err := b.startConnector(ctx, binary, "source", schema, "--tables", tables); err != nil {
			return err
		}
		writing, stop := context.WithCancel(ctx)
		var writer errgroup.Group
		writer.Go(func() error { return b.trickle(writing, schema+".small") })
		took, p99, err = b.watchCopy(ctx, schema, rows)
		stop()
		return cmp.Or(writer.Wait(), err)
	})
	return took, p99, err
}

// trickle inserts rows until ctx ends.
func (b *bench) trickle(ctx context.Context, table string) error {
	conn, err := pgx.Connect(ctx, b.url)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	for err == nil {
		time.Sleep(10 * time.Millisecond)
		_, err = conn.Exec(ctx, "INSERT INTO "+table+" DEFAULT VALUES")
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// watchCopy lets the large table appear once the small one streams. It returns the time from the first
// copied row until a consumer has all, and the delay of the changes that were committed in that time.
func (b *bench) watchCopy(ctx context.Context, schema string, rows int) (took, p99 time.Duration, err error) {
	prefix := schema + "." + schema + "."
	consumer, err := kgo.NewClient(kgo.SeedBrokers(b.broker), kgo.ConsumeTopics(prefix+"small", prefix+"large"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(sampleInterval),
		kgo.MetadataMinAge(sampleInterval), kgo.MetadataMaxAge(2*sampleInterval))
	if err != nil {
		return 0, 0, err
	}
	defer consumer.Close()
	err = consumer.PollFetches(ctx).Err()
	if err == nil {
		_, err = b.conn.Exec(ctx, "ALTER TABLE later RENAME TO large")
	}
	var began, ended time.Time
	var delays []time.Duration
	for err == nil {
		fetches := consumer.PollFetches(ctx)
		now := time.Now()
		for r := range fetches.RecordsAll() {
			switch {
			case r.Topic == prefix+"large":
				began, ended = cmp.Or(began, r.Timestamp), now
				rows--
			case rows <= 0 && r.Timestamp.After(ended) && len(delays) > 0:
				slices.Sort(delays)
				return ended.Sub(began), delays[len(delays)*99/100], nil
			case !began.IsZero():
				delays = append(delays, now.Sub(r.Timestamp))
			}
		}
		err = fetches.Err()
	}
	return 0, 0, err
}

// idleCPU returns the CPU time of the server processes of a source and a sink whose tables do not change.
func (b *bench) idleCPU(ctx context.Context, binary string, period time.Duration) (cpu time.Duration, err error) {
	err = b.inSchema(ctx, func(ctx context.Context, schema string) error {
		if err := b.startIdlePipeline(ctx, binary, schema); err != nil {
			return err
		}
		before, err := b.connectorBackendsCPU(ctx)
		if err != nil {
			return err
		}
		time.Sleep(period)
		after, err := b.connectorBackendsCPU(ctx)
		cpu = after - before
		return err
	})
	return cpu, err
}

func (b *bench) startIdlePipeline(ctx context.Context, binary, schema string) error {
	const create = `CREATE TABLE %s (%s); CREATE TABLE %[1]s_copy (%[2]s);
		INSERT INTO %[1]s SELECT %[3]s FROM generate_series(1, 10) i`
	var tables, routes []string
	for i := range idleTables {
		table := fmt.Sprintf("%s.t%d", schema, i)
		if _, err := b.conn.Exec(ctx, fmt.Sprintf(create, table, rowColumns, rowValues)); err != nil {
			return err
		}
		tables = append(tables, table)
		routes = append(routes, fmt.Sprintf("%s.%s=%[2]s_copy", schema, table))
	}
	if _, err := b.startConnector(ctx, binary, "source", schema, "--tables", strings.Join(tables, ",")); err != nil {
		return err
	}
	if _, err := b.startConnector(ctx, binary, "sink", schema, "--topics", strings.Join(routes, ",")); err != nil {
		return err
	}
	for _, table := range tables {
		hasRow := func() error { return b.conn.QueryRow(ctx, "SELECT FROM "+table+"_copy").Scan() }
		if err := subject.Retry(ctx, hasRow); err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) connectorBackendsCPU(ctx context.Context) (sum time.Duration, err error) {
	var backend subject.Process
	rows, _ := b.conn.Query(ctx, "SELECT pid FROM pg_stat_activity WHERE application_name = 'moldau'")
	_, err = pgx.ForEachRow(rows, []any{&backend.PID}, func() error { // it returns the query's error
		cpu, err := backend.CPUTime()
		sum += cpu
		return err
	})
	return sum, err
}
