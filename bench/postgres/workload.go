package postgres

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/moldau/moldau/bench/subject"
)

const (
	transactionRows     = 100 // of each transaction of the backlog
	transactionInterval = time.Millisecond
	writers             = 8
	sampleInterval      = 50 * time.Millisecond // of the memory
	measureTimeout      = 15 * time.Minute
)

type workload struct {
	rows           int
	duration, idle time.Duration
}

type cost struct {
	cpu    time.Duration
	memory int64 // the highest resident set size, in bytes
}

type result struct {
	firstCopy, backlog cost
	p99                time.Duration
}

// A trial is one table, and a consumer of its topic.
type trial struct {
	*bench
	table    string
	consumer *kgo.Client
}

func (b *bench) newTrial(ctx context.Context) (*trial, error) {
	b.tables++
	t := &trial{bench: b, table: fmt.Sprintf("orders%d", b.tables)}
	_, err := b.conn.Exec(ctx, "CREATE TABLE "+t.table+
		" (id bigint PRIMARY KEY, customer int, cents bigint, placed_at timestamptz, note varchar(40))")
	if err != nil {
		return nil, err
	}
	topic := t.table + ".public." + t.table
	t.consumer, err = kgo.NewClient(kgo.SeedBrokers(b.broker), kgo.ConsumeTopics(topic),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.MetadataMinAge(sampleInterval))
	if err != nil {
		return nil, err
	}
	configs := map[string]*string{"cleanup.policy": new("compact"), "flush.messages": new("1")}
	admin := kadm.NewClient(t.consumer)
	if _, err := admin.CreateTopic(ctx, 1 /* partitions */, 1 /* replicas */, configs, topic); err != nil {
		t.consumer.Close()
		return nil, err
	}
	return t, nil
}

// insert adds the rows from first to last in one transaction.
func (t *trial) insert(ctx context.Context, conn *pgx.Conn, first, last int) error {
	_, err := conn.Exec(ctx, "INSERT INTO "+t.table+
		" SELECT i, i % 1000, 7 * i, now(), md5(i::text) FROM generate_series($1::bigint, $2) i", first, last)
	return err
}

// measure runs a connector on a new table in three phases: the first copy of the rows, a backlog of
// updates that were made while it was stopped, and live inserts.
func (b *bench) measure(ctx context.Context, c connector, size workload) (r result, err error) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	t, err := b.newTrial(ctx)
	if err != nil {
		return r, err
	}
	defer t.consumer.Close()
	if err := t.insert(ctx, b.conn, 1, size.rows); err != nil {
		return r, err
	}
	if r.firstCopy, err = t.catchUp(ctx, c, size.rows); err != nil {
		return r, fmt.Errorf("first copy: %w", err)
	}
	// One streamed change shows that the connector has stored the end of its first copy.
	if err := t.insert(ctx, b.conn, 0, 0); err != nil {
		return r, err
	}
	if err := t.consume(ctx, 1, nil /* visit */); err != nil {
		return r, err
	}
	if err := t.stop(ctx, c); err != nil {
		return r, err
	}
	update := fmt.Sprintf(`DO $$ BEGIN FOR i IN 1..%d BY %d LOOP
		UPDATE %s SET cents = cents + 1 WHERE id >= i AND id < i + %[2]d; COMMIT; END LOOP; END $$`,
		size.rows, transactionRows, t.table)
	if _, err := b.conn.Exec(ctx, update); err != nil {
		return r, err
	}
	if r.backlog, err = t.catchUp(ctx, c, size.rows); err != nil {
		return r, fmt.Errorf("backlog: %w", err)
	}
	if r.p99, err = t.measureLatency(ctx, size); err != nil {
		return r, fmt.Errorf("latency: %w", err)
	}
	return r, t.finish(ctx, c)
}

// stop waits until the connector has let go of its replication slot.
func (t *trial) stop(ctx context.Context, c connector) error {
	if err := c.stop(ctx, t.table); err != nil {
		return err
	}
	return subject.Retry(ctx, func() error {
		active, err := t.conn.Exec(ctx, "SELECT FROM pg_replication_slots WHERE active")
		if active.RowsAffected() > 0 {
			return errors.New("the slot is still active")
		}
		return err
	})
}

// finish removes the table, so that no vacuum disturbs the next trial.
func (t *trial) finish(ctx context.Context, c connector) error {
	if err := t.stop(ctx, c); err != nil {
		return err
	}
	_, err := t.conn.Exec(ctx,
		"SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots; DROP TABLE "+t.table)
	return err
}

// catchUp starts the connector, and returns its cost until the topic has n more records. If the
// connector has a process of its own, that is killed when ctx ends.
func (t *trial) catchUp(ctx context.Context, c connector, n int) (spent cost, err error) {
	process, err := c.start(ctx, t.table)
	if err != nil {
		return spent, err
	}
	var before time.Duration // a new process counts from its start
	if _, isShared := c.(*debezium); isShared {
		if before, err = process.CPUTime(); err != nil {
			return spent, err
		}
	}
	if spent.memory, err = t.consumeAndSample(ctx, process, n); err != nil {
		return spent, err
	}
	after, err := process.CPUTime()
	spent.cpu = after - before
	return spent, err
}

// consumeAndSample returns the highest memory of the process until n records have arrived.
func (t *trial) consumeAndSample(ctx context.Context, process *subject.Process, n int) (highest int64, err error) {
	done := make(chan error, 1)
	go func() { done <- t.consume(ctx, n, nil /* visit */) }()
	for {
		memory, err := process.Memory()
		if err != nil {
			return 0, fmt.Errorf("the connector has exited: %w", err)
		}
		highest = max(highest, memory)
		select {
		case err := <-done:
			return highest, err
		case <-time.After(sampleInterval):
		}
	}
}

// consume reads exactly n records. visit may be nil.
func (t *trial) consume(ctx context.Context, n int, visit func(*kgo.Record)) error {
	for n > 0 {
		fetches := t.consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("%d records are missing: %w", n, err)
		}
		n -= fetches.NumRecords()
		if visit != nil {
			fetches.EachRecord(visit)
		}
	}
	if n < 0 {
		return fmt.Errorf("the topic has %d records too many", -n)
	}
	return nil
}

// measureLatency commits single rows on a fixed schedule, and returns the 99th percentile.
func (t *trial) measureLatency(ctx context.Context, size workload) (time.Duration, error) {
	n := int(size.duration / transactionInterval)
	firstID := size.rows + 1
	committed := make([]time.Time, n)
	received := make([]time.Time, n)
	group, ctx := errgroup.WithContext(ctx)
	start := time.Now().Add(time.Second) // after the writers have connected
	for writer := range writers {
		group.Go(func() error {
			conn, err := pgx.Connect(ctx, t.url)
			if err != nil {
				return err
			}
			defer conn.Close(ctx)
			for i := writer; i < n && err == nil; i += writers {
				time.Sleep(time.Until(start.Add(time.Duration(i) * transactionInterval)))
				err = t.insert(ctx, conn, firstID+i, firstID+i)
				committed[i] = time.Now()
			}
			return err
		})
	}
	group.Go(func() error {
		return t.consume(ctx, n, func(r *kgo.Record) {
			var key struct{ ID int }
			if json.Unmarshal(r.Key, &key) == nil && key.ID >= firstID {
				received[key.ID-firstID] = time.Now()
			}
		})
	})
	if err := group.Wait(); err != nil {
		return 0, err
	}
	latencies := make([]time.Duration, n)
	for i := range latencies {
		if received[i].IsZero() {
			return 0, fmt.Errorf("row %d is missing", firstID+i)
		}
		latencies[i] = received[i].Sub(committed[i])
	}
	fmt.Fprintf(t.progress, "%.0f transactions a second\n", float64(n)/committed[n-1].Sub(start).Seconds())
	slices.Sort(latencies)
	return latencies[n*99/100], nil
}

// followHugeTransaction returns the peak memory of Moldau's source in MiB.
func (b *bench) followHugeTransaction(ctx context.Context, rows int) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	fmt.Fprintln(b.progress, "measuring one transaction of", rows, "rows")
	t, err := b.newTrial(ctx)
	if err != nil {
		return 0, err
	}
	defer t.consumer.Close()
	if err := t.insert(ctx, b.conn, 0, 0); err != nil {
		return 0, err
	}
	s := &source{bench: b}
	if _, err := t.catchUp(ctx, s, 1); err != nil {
		return 0, err
	}
	defer s.process.Kill()
	if err := t.insert(ctx, b.conn, 1, rows); err != nil {
		return 0, err
	}
	if _, err := t.consumeAndSample(ctx, s.process, rows); err != nil {
		return 0, err
	}
	peak, err := s.process.MemoryPeak()
	return float64(peak) / mebibyte, err
}
