package taskrunner

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// An asynchronous operator may suspend a record: the task continues with later records, and resumes
// that one when its result is ready. A poison record is one whose store updates make the commit
// fail. The task searches for it by committing ever fewer records at a time.

// Task runs one partition of a sub-topology. Only its worker's goroutine may use it once it is
// open.
//
// A task is restored, opened and closed once each. A rollback closes it and creates another Task
// from the last commit, so nothing here is ever undone. State that must survive a rollback belongs
// to the Worker.
type Task struct {
	ID     TaskID
	sub    *Subtopology
	worker *Worker

	// The results of the restore. The inputs start from here, and commits do not update these
	// fields.
	committed []cluster.Offset // the group's offsets of the inputs
	bounds    partitionBounds  // of the inputs, at the end of the restore
	// initialPartitions says which partitions are new to each topic of a source with Source.Latest.
	initialPartitions map[string]int32
	// savedLanes says how far the task had read beyond the committed offset in the records of each
	// upstream task (a lane). It has only the partitions with too many lanes for the offset
	// metadata.
	savedLanes map[moldau.TopicPartition][]moldau.Offset
	// tableTopics describes the topics with Source.FeedsStoredTable.
	tableTopics map[string]cluster.Description

	initializers []func() // from AfterOperatorsOpen; nil once the task is open

	// The inputs and outputs.
	inputs []*inputPartition
	merge  merge            // chooses the input of the next record
	wait   inputWait        // how long the task has waited for an empty input
	sinks  []*sinkWatermark // the watermarks of the outputs

	unreadRows []*UnreadRows // of the tables that may have been loaded after their streams

	sorters         []*sorter // of the inputs that have one
	bufferedInRound int       // the records that they have read; those count as work, but not as processed

	// The state. A commit makes the stores, the metadata and the input positions durable together.
	stores     []*Store
	caches     []registeredCache            // at most one per store; sorted upstream first when the task opens
	checkpoint taskCheckpoint               // records in the metadata which state belongs to the offsets
	metadata   map[string]*moldau.Timestamp // committed with the offsets
	budget     *metadataBudget              // which entries of metadata have room
	// unusedEntries has the restored entries of metadata for which no operator has asked.
	unusedEntries map[string]bool

	// StreamTime is the highest timestamp processed so far (ST-4). While a suspended record is
	// resumed, it has the value that it had for that record.
	StreamTime      moldau.Timestamp
	clocks          []*Clock          // the event times of the operators, in topological order
	processorClocks []*ProcessorClock // those of the clocks that drive the user's processors

	timers []*Timer // periodic
	alarms []*Alarm // one-shot

	recordWaiters []recordWaiter // usually none

	// In is the input of the current record. It is nil outside record processing, for example
	// during a commit.
	In *Input

	// More context of the current record. Resume and RunIsolated process other work in the middle
	// of a record, and put back the fields that they replace.
	update           bufferedUpdate
	emittingBuffered bool // the update was buffered until a commit or until a clock advanced
	inWallClockTimer bool // the work was started by a wall-clock timer or alarm
	failure          operatorFailure

	// The work since the last commit. A commit includes the task's offsets only if commitNeeded is
	// set, so any code that changes its positions, output or metadata must set it.
	commitNeeded bool
	uncommitted  uncommittedWork
	lastInput    *Input           // of the record that was processed last
	processed    *atomic.Int64    // all records, for metrics
	openedAt     moldau.Timestamp // wall-clock time

	counts      recordCounts
	lateRecords []lateRecord // those whose warnings wait for the next poll

	// Failures that outlast a record. retry and search point into the worker's maps. Once fatal is
	// set, the task is closed without a commit, and the worker rolls back or stops.
	retry  *pendingRetry       // nil if no failure was retried by rollback
	search *poisonRecordSearch // nil if no search is in progress
	fatal  error

	// The registrations of the operators. close cancels ctx, waits for the goroutines, sets closed
	// and then runs the closers.
	singletons map[any]any     // values that are created once per task
	drainers   []drainer       // complete the records of asynchronous operators, upstream first
	ctx        context.Context // of the calls that operators make
	cancel     context.CancelFunc
	goroutines sync.WaitGroup // that operators have started
	closers    []closer
	closed     bool
}

// uncommittedWork describes the work of a task since its last commit.
type uncommittedWork struct {
	records        int
	wallClockFired bool           // a wall-clock timer or alarm has fired
	poisonHandled  bool           // the poison record was passed to the failure handler
	retried        []failedRecord // the buffered records that were released again after a failure
}

// operatorFailure is the first error of the current record, timer or buffered update.
type operatorFailure struct {
	err  error  // nil if nothing has failed
	node string // the operator that failed; meaningless if err is nil
	// isClassified says that CallOperator has set isUnskippable for the operator that failed. The
	// operators upstream of it then leave it as it is.
	isClassified  bool
	isUnskippable bool
}

// Store returns the task's store with the given name, or nil.
func (t *Task) Store(name string) *Store {
	for _, s := range t.stores {
		if s.Spec().Name == name {
			return s
		}
	}
	return nil
}

// registeredCache is a StoreCache with its store, task and topological order.
type registeredCache struct {
	StoreCache
	store *Store
	task  *Task
	order int
	bytes int // its CachedBytes after the last commit
}

// RegisterCache registers the single cache of store s. An upstream cache must have a lower order
// than a downstream one. A processor may open its store at any time, also after commits. Such a
// cache stays at the end of t.caches, which is harmless because nothing is downstream of a
// processor's store.
func (t *Task) RegisterCache(order int, s *Store, cache StoreCache) {
	t.caches = append(t.caches, registeredCache{StoreCache: cache, store: s, task: t, order: order})
	t.worker.caches = nil // the next commit collects them again
}

// markCachesCommitted tells the caches and the sinks behind them of a commit, and updates the metric
// of their size.
func (t *Task) markCachesCommitted() {
	for n := range t.caches {
		cache := &t.caches[n]
		cache.Committed()
		bytes := cache.CachedBytes()
		cache.store.AddCachedBytes(bytes - cache.bytes)
		cache.bytes = bytes
	}
	for _, s := range t.sinks {
		s.flushed = *s.entry
	}
}

// closer is an operator's callback for when the task closes.
type closer struct {
	node string
	f    func() error
}

// OnClose registers f to run when the task closes. An error from f is only logged.
func (t *Task) OnClose(node string, f func() error) { t.closers = append(t.closers, closer{node, f}) }

// AssertOpen panics if the task is closed. Later writes would be lost, or committed with the work
// of other tasks.
func (t *Task) AssertOpen() {
	if t.closed {
		panic("processor's task is closed: a ProcessorContext cannot forward records or use stores during or " +
			"after Close")
	}
}

// Trace returns Config.Trace, which may be nil.
func (t *Task) Trace() func(node string, record any) { return t.worker.instance.config.Trace }

// VerifiesUserCode returns Config.VerifyUserCode.
func (t *Task) VerifiesUserCode() bool { return t.worker.instance.config.VerifyUserCode }

// Once returns the task's value for key, calling create on first use.
func Once[T any](t *Task, key any, create func() T) T {
	if v, ok := t.singletons[key]; ok {
		return v.(T)
	}
	v := create()
	t.singletons[key] = v
	return v
}

// A round is limited in records and in time, so that other tasks and the commit get their turn.
const (
	maxRoundRecords = 4096
	maxRoundTime    = 10 * time.Millisecond
)

// runRound fires due wall-clock timers, processes one round of available records and returns their
// number.
func (t *Task) runRound() (n int, err error) {
	if err := t.fireWallClock(); err != nil {
		return 0, err
	}
	i := t.worker.instance
	began := i.now()
	limit := t.recordBudget()
	// The clock is read once per chunk of records. The chunks double, so that this is rare.
	for chunk := 1; n < limit && i.now().Sub(began) < maxRoundTime; chunk *= 2 {
		chunkLimit := min(chunk, limit-n)
		failed, done, err := t.process(chunkLimit, n == 0 /* startsRound */)
		n += done
		t.commitNeeded = t.commitNeeded || done > 0
		stoppedEarly := failed == nil && done < chunkLimit
		if err != nil {
			return n, err
		}
		if stoppedEarly {
			return n, nil
		}
		if failed != nil { // an operator has failed; the record is skipped unless that is fatal
			if err := t.handleFailure(failed); err != nil {
				return n, err
			}
			failed.advance() // handleFailure has set commitNeeded
			n++
		}
		if t.worker.pacer.due.Load() { // it is time to commit
			break
		}
	}
	return n, nil
}

// process processes up to limit records. It stops early if none is available, if a commit is due,
// or if a record fails, in which case it returns that record's input.
func (t *Task) process(limit int, startsRound bool) (failed *Input, n int, err error) {
	defer func() {
		if p := recover(); p != nil {
			t.failWithPanic("a function", p)
			failed = t.In
			// Between records, timers recover from their own panics. That leaves the operators that
			// prefetch state when nextInput opens a batch, for which no record is at fault.
			if failed == nil {
				err = t.handleFailure(nil /* input */)
			}
		}
		t.In = nil
	}()
	if startsRound {
		if err := t.startRound(); err != nil {
			return nil, 0, err
		}
		if t.uncommitted.poisonHandled { // the skipped record must be committed first
			return nil, 0, nil
		}
	}
	for ; n < limit && (n == 0 || !t.worker.pacer.due.Load()); n++ {
		in, err := t.nextInput()
		if err != nil {
			return nil, n, err
		}
		if in == nil {
			err = t.bufferRecords(limit, &n)
			return nil, n, err
		}
		if err := t.advanceToRecord(in); err != nil {
			return nil, n, err
		}
		t.In = in
		t.lastInput = in
		// The watchdog reports this record if user code does not return.
		t.worker.activity.at(in)
		in.handler.Process()
		t.In = nil
		if t.failure.err != nil {
			return in, n, nil
		}
		if t.fatal != nil {
			return nil, n, t.fatal
		}
		in.advance()
		if err := t.fireAfterRecord(); err != nil {
			return nil, n + 1, err
		}
	}
	return nil, n, nil
}

// advanceToRecord updates the task's times for the record that it is about to process, and fires the
// alarms that precede it.
func (t *Task) advanceToRecord(in *Input) error {
	t.StreamTime = max(t.StreamTime, in.Time)
	in.observe(t.worker.now)
	if len(t.recordWaiters) > 0 {
		if err := t.notifyRecordWaiters(in); err != nil {
			return err
		}
	}
	// Watermarks start at the input topics, so only their records move a source's time.
	if !in.source.Internal && !in.isFromSorter {
		t.advanceSource(in)
	}
	if !t.mayHaveSuspendedRecords() {
		t.updateWatermarks()
	}
	for _, c := range t.processorClocks {
		c.Observe(in.Time)
		if c.Now() < c.nextAlarm {
			continue
		}
		if err := t.fireAlarms(c, c.Now()); err != nil {
			return err
		}
	}
	return nil
}

// StreamTimeOf returns StreamTime for the processor node. It leaves out the sources that run ahead
// of the processor's own, because how far they have got depends on timing. A source runs ahead if
// the task reads it at once, while the records that result from it reach the processor only after a
// commit, through an internal topic. The processor's own sources are then those topics.
func (t *Task) StreamTimeOf(node string) moldau.Timestamp {
	own := t.sub.Operators[node].Sources
	// Start from the event time that all the task's processors have in common.
	highest := t.findProcessorClock(StreamTimeOperator).Now()
	hasInputAhead := false
	for _, p := range t.inputs {
		isBehindInput := func(source *Flow) bool { return slices.Contains(p.source.Flow.RunsAheadOf, source) }
		if slices.ContainsFunc(own, isBehindInput) {
			hasInputAhead = true
		} else {
			highest = max(highest, p.time)
		}
	}
	switch {
	case !hasInputAhead:
		return t.StreamTime
	case t.In != nil && t.In.suspended: // the partitions have moved on since this record
		return t.In.Time
	}
	return highest
}

// InWallClockTimer reports whether the task is running a wall-clock timer, or processing a record that
// such a timer has forwarded.
func (t *Task) InWallClockTimer() bool { return t.inWallClockTimer }

// InStreamTimeTimer is like InWallClockTimer for a timer on stream time, and for the Init of a processor.
func (t *Task) InStreamTimeTimer() bool {
	return t.In == nil && !t.inWallClockTimer && !t.emittingBuffered
}

// RecordOrigin returns the position of the current input record. ok is false if there is none.
func (t *Task) RecordOrigin() (topic string, partition int32, offset moldau.Offset, ok bool) {
	if t.In == nil {
		return "", 0, 0, false
	}
	return t.In.Topic, t.In.Partition, t.In.Offset, true
}

// EmittingBuffered reports whether the task is emitting updates that were buffered until a commit
// or until a clock advanced without a record. Such updates can date from any time since the last
// commit, so lookups for them must see the state as of that time. It is false in timers and Init,
// which also have no current record but act on the present state.
func (t *Task) EmittingBuffered() bool { return t.emittingBuffered }

// emitBuffered completes the suspended records and emits the buffered updates of all caches,
// upstream first. It returns the time that the caches took.
func (t *Task) emitBuffered() (took time.Duration, err error) {
	t.worker.activity.enter(t)
	defer t.worker.activity.enter(nil)
	if err := t.Drain(); err != nil {
		return 0, err
	}
	t.emittingBuffered = true
	defer func() { t.emittingBuffered = false }()
	for _, cache := range t.caches {
		begun := t.worker.instance.now()
		cache.Emit()
		took += t.worker.instance.now().Sub(begun)
		if err := t.Drain(); err != nil {
			return took, err
		}
	}
	return took, nil
}

// RunIsolated calls send to emit a buffered update. The update is unrelated to the current record,
// so a failure is handled on its own and does not fail that record. If the failure is fatal, later
// calls do nothing.
func (t *Task) RunIsolated(node string, send func()) { t.RunBuffered(node, nil /* buffered */, send) }

// RunBuffered is like RunIsolated for a whole record that an operator has buffered, and which can thus
// become a dead letter. The task may keep buffered until the next commit.
func (t *Task) RunBuffered(node string, buffered *record.Record, send func()) {
	// Give up if emitting has taken so long that the transaction cannot commit in time.
	if t.fatal == nil && t.worker.pacer.overdue.Load() {
		t.fatal = errSlowCommit
	}
	if t.fatal != nil {
		return
	}
	t.worker.pacer.emitted++ // the pacer sizes the next commit by this count
	t.noteHandled(nil /* input */, buffered)
	recordFailure := t.failure
	outer := t.update
	t.failure = operatorFailure{}
	// The emitting cache has left the row's key with Store.NameRow, so that an error can name it.
	t.update = bufferedUpdate{active: true, row: t.worker.pending.TakeRowName(), record: buffered}
	callback := func(moldau.Timestamp) error {
		send()
		return nil
	}
	fatal := t.runCallback(node, callback, 0 /* now */)
	if t.fatal == nil {
		t.fatal = fatal
	}
	t.failure = recordFailure
	t.update = outer
}

// bufferedUpdate describes the update that RunIsolated is emitting.
type bufferedUpdate struct {
	active bool           // false if no update is being emitted
	row    string         // serialized key, if known
	record *record.Record // nil unless the update is a buffered record
}
