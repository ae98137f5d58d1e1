package source

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector/postgres"
	"github.com/moldau/moldau/internal/kit/humanize"
)

const (
	transactionTimeout = time.Minute
	// A Kafka transaction that reaches one of these limits is committed, even within a database transaction.
	transactionBytesMax = 64 << 20
	transactionAgeMax   = transactionTimeout / 2

	// bufferBytesMax limits the memory of the records that the brokers have not acknowledged.
	bufferBytesMax = 4 << 20
	// recordMemoryBytes is roughly what the client needs for a record besides its content.
	recordMemoryBytes = 400
	// batchOverheadBytes is more than a batch with one record needs besides the record's content.
	batchOverheadBytes = 200
	// pooledBytesMax is the largest buffer that is used again.
	pooledBytesMax = 4 << 10
)

var errRowTooLarge = errors.New("the row is larger than max.message.bytes")

// An output is a topic to which a writer writes.
type output struct {
	topic         string
	id            string
	batchBytesMax int32
	partitions    int // including those that were added later, and are not used
	// ends has the end offset that each partition reaches if nobody else writes to it.
	ends            []int64
	isInTransaction []bool // by partition; the commit marker takes an offset there
}

// matches reports whether the topic is still as it was opened.
func (o *output) matches(topic *topicInfo) bool {
	return topic.id == o.id && topic.batchBytesMax() == o.batchBytesMax && len(topic.ends) == o.partitions
}

// A writer is the transactional producer of a source. It is unusable after any error, and the
// source restarts with a new one.
type writer struct {
	client      *kgo.Client
	partitioner kgo.TopicPartitioner
	outputs     sync.Map                 // topic to *output; the client's goroutines read it
	pool        sync.Pool                // of *kgo.Record
	onDone      func(*kgo.Record, error) // the method finish, bound once to save an allocation per record
	failure     atomic.Pointer[error]    // the first error of a record

	began            time.Time // zero outside a transaction
	transactionBytes int
	bufferBytes      int // the memory of the records since the last flush
	// lsnText caches the start of postgres.PositionHeader for lsn.
	lsn     pglogrepl.LSN
	lsnText string
}

// newWriter fences all earlier writers of the source, and aborts their open transaction.
func newWriter(ctx context.Context, runner *postgres.Runner) (*writer, error) {
	w := &writer{partitioner: kgo.StickyKeyPartitioner(nil /* Java's hash */).ForTopic("")}
	w.pool.New = func() any {
		return &kgo.Record{Headers: []kgo.RecordHeader{{Key: postgres.OperationHeader}, {Key: postgres.PositionHeader}}}
	}
	w.onDone = w.finish
	var err error
	w.client, err = runner.Kafka(ctx,
		kgo.TransactionalID(runner.ID()),
		kgo.TransactionTimeout(transactionTimeout),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), // added partitions must not move a key
		kgo.ProducerLinger(commitInterval),             // consumers see nothing before the commit, which flushes
		kgo.MaxBufferedRecords(bufferBytesMax),         // never reached, because write flushes first
		kgo.ProducerBatchMaxBytesFn(w.batchBytesMax),
	)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if _, _, err := w.client.ProducerID(ctx); err != nil {
		w.client.Close()
		return nil, fmt.Errorf("take over the transactional ID %s: %w", runner.ID(), err)
	}
	return w, nil
}

func (w *writer) batchBytesMax(topic string) int32 {
	if o, isOpen := w.outputs.Load(topic); isOpen {
		return o.(*output).batchBytesMax
	}
	return 1 << 20 // the client asks once to validate its options
}

// open returns an output for as many partitions as there are ends.
func (w *writer) open(topic *topicInfo, ends []int64) *output {
	o := &output{
		topic:           topic.name,
		id:              topic.id,
		batchBytesMax:   topic.batchBytesMax(),
		partitions:      len(topic.ends),
		ends:            slices.Clone(ends),
		isInTransaction: make([]bool, len(ends)),
	}
	w.outputs.Store(topic.name, o)
	return o
}

// close aborts the open transaction if it can, so that consumers need not wait for its timeout.
func (w *writer) close(log *slog.Logger) {
	if w.isInTransaction() {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		if w.client.AbortBufferedRecords(ctx) == nil {
			_ = w.client.EndTransaction(ctx, kgo.TryAbort) // otherwise the successor aborts it
		}
		if ctx.Err() != nil {
			log.Warn("cannot abort the open transaction in time; the next start or its timeout aborts it")
		}
	}
	w.client.Close()
}

// writeChange writes the record with the key of r. Its value describes c, unless it is a tombstone.
func (w *writer) writeChange(ctx context.Context, t *table, e *encoder, c *change, r row, isTombstone bool) error {
	record := w.pool.Get().(*kgo.Record)
	buffer := e.appendKey(record.Key[:0], r)
	keyLength := len(buffer)
	record.Value = nil
	if !isTombstone {
		buffer = e.appendValue(buffer, c)
		record.Value = buffer[keyLength:]
	}
	record.Key = buffer[:keyLength] // its capacity keeps the whole buffer for reuse
	record.Partition = int32(w.partitioner.Partition(record, len(t.output.ends)))
	size := len(buffer) + batchOverheadBytes
	if !isTombstone && c.after != nil {
		for _, header := range e.extraHeaders(c.after, record.Partition) {
			record.Headers = append(record.Headers, header)
			size += len(header.Key) + len(header.Value)
		}
	}
	if size > int(t.output.batchBytesMax) {
		return &admin.Error{
			Message: fmt.Sprintf("the row %s of %s needs %d bytes, and its topic accepts only %d",
				e.describeKey(nil, r), t.Name, size, t.output.batchBytesMax),
			Hint: fmt.Sprintf("raise the limit with: moldau topic alter %s -c max.message.bytes=%d",
				humanize.ShellWord(t.Topic), 2*size),
			Err: errRowTooLarge,
		}
	}
	return w.writeWithHeaders(ctx, t, record, c)
}

// writeTombstones deletes keys that were read from a partition. c has the operation and its origin.
func (w *writer) writeTombstones(ctx context.Context, t *table, partition int32, keys keySet, c *change) error {
	for key := range keys {
		record := w.pool.Get().(*kgo.Record)
		record.Key = append(record.Key[:0], key...)
		record.Value = nil
		record.Partition = partition
		if err := w.writeWithHeaders(ctx, t, record, c); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) writeWithHeaders(ctx context.Context, t *table, record *kgo.Record, c *change) error {
	if w.lsnText == "" || c.lsn != w.lsn {
		w.lsn, w.lsnText = c.lsn, c.lsn.String()+":"
	}
	headers := record.Headers
	headers[0].Value = append(headers[0].Value[:0], byte(c.op))
	headers[1].Value = strconv.AppendInt(append(headers[1].Value[:0], w.lsnText...), c.index, 10)
	if c.since != nil {
		record.Headers = append(headers, kgo.RecordHeader{Key: postgres.SinceHeader, Value: c.since[record.Partition]})
	}
	record.Timestamp = c.time
	t.rows++
	return w.write(ctx, t.output, record)
}

// loadTopics has the client load the metadata of the tables' topics together. It would otherwise load that
// of all its topics again at the first record of each. franz-go has no call for this, so each topic gets a
// record without a valid partition, which the client drops once it has the metadata.
func (w *writer) loadTopics(tables []*table) error {
	if err := w.begin(); err != nil {
		return err
	}
	for _, t := range tables {
		if t.Copy != nil {
			w.client.Produce(context.Background(), &kgo.Record{Topic: t.Topic, Partition: -1}, nil /* promise */)
		}
	}
	return nil
}

// begin begins a transaction, unless one is open.
func (w *writer) begin() error {
	if w.isInTransaction() {
		return nil
	}
	if err := w.client.BeginTransaction(); err != nil {
		return fmt.Errorf("begin a Kafka transaction: %w", err)
	}
	w.began = time.Now()
	return nil
}

// write adds a record to the transaction, which it begins if necessary.
func (w *writer) write(ctx context.Context, o *output, record *kgo.Record) error {
	if err := w.begin(); err != nil {
		return err
	}
	o.ends[record.Partition]++
	o.isInTransaction[record.Partition] = true
	size := len(record.Key) + len(record.Value)
	w.transactionBytes += size
	w.bufferBytes += size + recordMemoryBytes
	record.Topic = o.topic
	w.client.Produce(context.Background(), record, w.onDone) // it does not block, and flush has a timeout
	if w.bufferBytes < bufferBytesMax {
		return nil
	}
	return w.flush(ctx)
}

func (w *writer) finish(record *kgo.Record, err error) {
	if errors.Is(err, kerr.TopicAuthorizationFailed) { // the cause is not wrapped, because it would end the source
		const hint = "allow the source's user to write to it: see moldau acl create --help"
		err = &admin.Error{Message: err.Error(), Hint: hint}
	}
	if err != nil {
		w.failure.CompareAndSwap(nil, new(fmt.Errorf("write to the topic %s: %w", record.Topic, err)))
		return
	}
	// Records from the pool start with the same two headers.
	isPooled := len(record.Headers) > 0 && cap(record.Key) <= pooledBytesMax
	if isPooled {
		*record = kgo.Record{Key: record.Key, Headers: record.Headers[:2]}
		w.pool.Put(record)
	}
}

func (w *writer) flush(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := w.client.Flush(ctx); err != nil {
		return fmt.Errorf("wait for the brokers to acknowledge records: %w", err)
	}
	w.bufferBytes = 0
	if failure := w.failure.Load(); failure != nil {
		return *failure
	}
	return nil
}

func (w *writer) isInTransaction() bool { return !w.began.IsZero() }

func (w *writer) isFull() bool { return w.transactionBytes >= transactionBytesMax }

func (w *writer) isFilling() bool { return w.transactionBytes >= transactionBytesMax/4 }

func (w *writer) isOlderThan(age time.Duration) bool {
	return w.isInTransaction() && time.Since(w.began) >= age
}

func (w *writer) commit(ctx context.Context) error {
	if err := w.flush(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	w.began, w.transactionBytes = time.Time{}, 0
	if err := w.client.EndTransaction(ctx, kgo.TryCommit); err != nil {
		return fmt.Errorf("commit the Kafka transaction, which may have succeeded: %w", err)
	}
	for _, value := range w.outputs.Range {
		o := value.(*output)
		for p, hasMarker := range o.isInTransaction {
			if hasMarker {
				o.ends[p]++
			}
		}
		clear(o.isInTransaction)
	}
	return nil
}
