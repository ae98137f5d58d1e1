package taskrunner

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/metric"
)

// stats holds an instance's counters. Callers look a counter up once and keep the pointer, so that
// a record costs at most one atomic add (ST-P7).
type stats struct {
	commits            metric.Histogram
	rollbacks, retries atomic.Int64

	mu struct {
		sync.Mutex
		drops     map[string]*dropCounters // by operator
		written   map[string]*atomic.Int64 // records, by topic
		processed map[TaskID]*atomic.Int64 // records
	}
}

// DropCounters counts the records that an operator drops in one task.
type DropCounters struct {
	*dropCounters
	task *Task
	node string
}

// dropCounters counts the records that an operator dropped, by reason. Records that are reprocessed
// after a failed commit are counted again.
type dropCounters struct {
	nullKey, nullValue, noBranch, failed loggedCounter

	duplicate, late, partlyLate, noMatch atomic.Int64
	// The records that were late for at least a part of their results, by cause.
	// A jump is a large step of the operator's watermark that has passed the record's timestamp.
	lateAfterJump, lateOutOfOrder, lateOtherwise atomic.Int64

	nextJumpLog atomic.Int64                     // wall-clock time of the next warning about a jump
	logFirst    func(reason string, cause error) // logs the first drop for a reason
}

// Late counts a record that is dropped because its window has closed.
func (d *DropCounters) Late() {
	d.countLate()
	if d.late.Add(1) == 1 {
		d.logFirst("late", d.describeLate())
	}
}

// PartlyLate counts a record that is processed although it is behind the watermark by more than the
// grace period. Closed windows or expired join partners may have missed it.
func (d *DropCounters) PartlyLate() {
	d.countLate()
	if d.partlyLate.Add(1) == 1 {
		d.task.worker.instance.log("results may be incomplete because records are late", d.describeLate(),
			"operator", d.node)
	}
}

// countLate counts a late record by its cause.
func (d *DropCounters) countLate() {
	c := d.clock()
	if in := d.task.In; c == nil || in == nil || !c.jump.covers(in.Time) {
		d.lateOtherwise.Add(1)
		return
	}
	d.lateAfterJump.Add(1)
	d.logJump(c)
}

// clock returns the event time of the operator, or nil if it has none. Of several, it returns the
// first.
func (d *DropCounters) clock() *Clock {
	at := slices.IndexFunc(d.task.clocks, func(c *Clock) bool { return c.node == d.node })
	if at < 0 {
		return nil
	}
	return d.task.clocks[at]
}

// describeLate names the current record and the operator's watermark.
func (d *DropCounters) describeLate() error {
	t := d.task
	which := t.describeFirstRecord()
	if c := d.clock(); c != nil {
		which += fmt.Sprintf("; the watermark in task %v is %s", t.ID, formatTime(c.reportedWatermark()))
	}
	return fmt.Errorf("%s: %w", which, errLate)
}

// describeFirstRecord names the current record, as the first one that a warning concerns.
func (t *Task) describeFirstRecord() string {
	// There is no input record while the task emits an update that it has buffered, for example a
	// table's at a commit, or while a timer runs.
	in := t.In
	if in == nil {
		return "the first is a deferred update"
	}
	return fmt.Sprintf("the first is at offset %d of %s-%d and has timestamp %s",
		in.Offset, in.Topic, in.Partition, formatTime(in.Time))
}

func formatTime(t moldau.Timestamp) string {
	return time.UnixMilli(int64(t)).UTC().Format(time.RFC3339Nano)
}

// NoMatch counts a record whose key has no row in the table of a join. The log message for the
// first one includes the lookup key and the record's timestamp and position.
func NoMatch[K any](counters *DropCounters, key K, timestamp moldau.Timestamp) {
	if counters.noMatch.Add(1) > 1 {
		return
	}
	which := fmt.Sprintf("key %.200q at %s", fmt.Sprint(key), formatTime(timestamp))
	if in := counters.task.In; in != nil {
		which += fmt.Sprintf(", offset %d of %s-%d", in.Offset, in.Topic, in.Partition)
	}
	counters.logFirst("no matching row in the table", fmt.Errorf("%s: %w", which, errNoMatch))
}

// DropCounters returns the counters of the named operator.
func (t *Task) DropCounters(node string) *DropCounters {
	return &DropCounters{t.worker.instance.dropCounters(node), t, node}
}

func (i *Instance) dropCounters(node string) *dropCounters {
	i.stats.mu.Lock()
	defer i.stats.mu.Unlock()
	counters := getOrCreate(&i.stats.mu.drops, node)
	if counters.logFirst == nil {
		counters.logFirst = func(reason string, cause error) {
			i.log("operator is dropping records", cause, "operator", node, "reason", reason)
		}
	}
	return counters
}

var (
	errLate = errors.New("their windows were already closed, their rows had expired, or a sort had passed them; " +
		"increase streams.Grace if a partition is out of order, increase Config.IdleTimeout if its producer pauses, " +
		"set Config.MaxTimestampLead if timestamps are too far ahead, or use App.CatchUp if RunToEnd closed them; " +
		"to take back a watermark that is too far ahead, as after offsets were moved back, reset the application")
	errNoMatch = errors.New("the table does not have the key, or receives it with a later timestamp; " +
		"a left join keeps " +
		"such records, and a GlobalTable is fully loaded before processing starts")
)

// getOrCreate returns (*m)[key], allocating the map and the value if necessary.
func getOrCreate[K comparable, V any](m *map[K]*V, key K) *V {
	if *m == nil {
		*m = make(map[K]*V)
	}
	if (*m)[key] == nil {
		(*m)[key] = new(V)
	}
	return (*m)[key]
}

func (s *stats) writtenTo(topic string) *atomic.Int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return getOrCreate(&s.mu.written, topic)
}

func (s *stats) processedBy(t TaskID) *atomic.Int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return getOrCreate(&s.mu.processed, t)
}
