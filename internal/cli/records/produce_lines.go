package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// lineProducer produces the records of a source and counts the outcomes.
type lineProducer struct {
	client   *kgo.Client
	source   *recordSource
	started  time.Time
	progress *command.Progress

	stopReading context.CancelFunc

	mu struct {
		sync.Mutex
		read, acked, failed int64        // records; those that are read but neither of the others are in flight
		bytes               int64        // acknowledged key and value bytes
		open                []*sentChunk // from the first that has an unacknowledged record
		err                 error        // that of the earliest record among those that have failed
		errIndex            int64        // of that record
	}
}

// sentChunk tracks the records of consecutive lines.
type sentChunk struct {
	lines   []line
	first   int64 // the number of records that were sent before
	isAcked []bool
	unacked int
}

func newLineProducer(client *kgo.Client, source *recordSource, progress *command.Progress) *lineProducer {
	return &lineProducer{client: client, source: source, started: time.Now(), progress: progress}
}

func (p *lineProducer) summary() produceSummary {
	p.mu.Lock()
	defer p.mu.Unlock()
	complete := p.mu.read
	if len(p.mu.open) > 0 {
		complete = p.mu.open[0].first + int64(slices.Index(p.mu.open[0].isAcked, false))
	}
	return produceSummary{
		Topic:    p.source.topic,
		Read:     p.mu.read,
		Written:  p.mu.acked,
		Failed:   p.mu.failed,
		Unknown:  p.mu.read - p.mu.acked - p.mu.failed,
		Bytes:    p.mu.bytes,
		Seconds:  time.Since(p.started).Seconds(),
		Skip:     p.source.skip + complete,
		repeated: p.mu.read - p.mu.failed - complete,
	}
}

// run produces until the input ends, an error occurs or ctx is done, and then waits for the
// in-flight records.
func (p *lineProducer) run(ctx context.Context, timeout time.Duration) error {
	// Records use a separate context, so that an interrupt stops reading but lets in-flight records
	// complete.
	sendCtx, cancelSend := context.WithCancelCause(context.WithoutCancel(ctx))
	readCtx, stopReading := context.WithCancel(ctx)
	defer stopReading()
	p.stopReading = stopReading
	context.AfterFunc(sendCtx, stopReading)
	var watcher sync.WaitGroup
	watcher.Go(func() { p.monitor(ctx, sendCtx, cancelSend, timeout) }) // exits when sendCtx is cancelled below
	err := p.source.forEachChunk(readCtx, func(lines []line) error { return p.produceChunk(ctx, sendCtx, lines) })
	_ = p.client.Flush(sendCtx) // fails only if sendCtx is cancelled
	err = cmp.Or(context.Cause(sendCtx), err)
	cancelSend(nil)
	watcher.Wait()
	return cmp.Or(p.firstError(), err) // a failed record precedes the line that was read last
}

func (p *lineProducer) firstError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.err
}

// monitor prints the progress. It cancels the in-flight records if none is acknowledged for timeout, or
// once timeout has passed since an interrupt.
func (p *lineProducer) monitor(
	ctx, sendCtx context.Context, cancelSend context.CancelCauseFunc, timeout time.Duration,
) {
	tick := time.NewTicker(min(time.Second, max(timeout/2, time.Millisecond)))
	defer tick.Stop()
	interrupted := ctx.Done()
	var last produceSummary // when a record was last acknowledged, or none was in flight
	var log progressLog
	for {
		select {
		case <-sendCtx.Done():
			p.progress.Clear()
			return
		case <-interrupted:
			interrupted = nil // a nil channel is not selected again
			giveUp := time.AfterFunc(timeout, func() {
				cancelSend(errors.New("interrupted before all records were acknowledged"))
			})
			defer giveUp.Stop() // this case runs only once
		case <-tick.C:
			now := p.summary()
			if p.progress.Terminal || log.isDue(now) {
				p.progress.Show(now.progressLine())
			}
			if now.Written > last.Written || last.Unknown == 0 {
				last = now
			} else if now.Seconds-last.Seconds >= timeout.Seconds() {
				cancelSend(&admin.Error{
					Message: fmt.Sprintf("no acknowledgement from the broker for %v", timeout),
					Hint: "check the partition leaders with: moldau topic describe " +
						humanize.ShellWord(p.source.topic),
					Err: errStalled,
				})
			}
		}
	}
}

// errStalled is the cause of an error for records that were not acknowledged in time.
var errStalled = errors.New("no acknowledgement")

// progressLog limits the progress that is written to a log: none while nothing happens, and ever less of
// it, down to a line an hour, because a command may follow a file for months.
type progressLog struct{ last produceSummary }

func (l *progressLog) isDue(now produceSummary) bool {
	isIdle := now.Read == l.last.Read && now.Written == l.last.Written
	pause := min(max(l.last.Seconds, 1), time.Hour.Seconds())
	if isIdle || now.Seconds < l.last.Seconds+pause {
		return false
	}
	l.last = now
	return true
}

// produceChunk produces the lines up to the first that fails.
func (p *lineProducer) produceChunk(ctx, sendCtx context.Context, lines []line) error {
	records, err := p.makeRecords(ctx, lines)
	if len(records) == 0 {
		return err
	}
	chunk := &sentChunk{lines: lines, isAcked: make([]bool, 0, len(records))}
	for i := range records {
		if !p.admit(chunk) {
			return p.firstError()
		}
		p.client.Produce(sendCtx, &records[i], func(r *kgo.Record, err error) {
			p.onDelivery(sendCtx, chunk, i, r, err)
		})
	}
	return err
}

// makeRecords returns the records before the first line that fails.
func (p *lineProducer) makeRecords(ctx context.Context, lines []line) ([]kgo.Record, error) {
	records := make([]kgo.Record, len(lines))
	now := time.Now()
	for i := range lines {
		r := &records[i]
		err := p.source.makeRecord(ctx, &lines[i], now, r)
		if err == nil && r.Key != nil && r.Partition == anyPartition {
			// This is also the first call, which the client must not make with its locks held.
			_, err = p.source.keyHash()
		}
		if err != nil {
			return records[:i], err
		}
		if r.Timestamp.IsZero() {
			r.Timestamp = now
		}
	}
	return records, nil
}

// admit counts the next record of chunk as in flight, unless an earlier one has failed.
func (p *lineProducer) admit(chunk *sentChunk) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.err != nil {
		return false
	}
	if len(chunk.isAcked) == 0 {
		chunk.first = p.mu.read
	}
	if len(p.mu.open) == 0 || p.mu.open[len(p.mu.open)-1] != chunk {
		p.mu.open = append(p.mu.open, chunk)
	}
	chunk.isAcked = append(chunk.isAcked, false)
	chunk.unacked++
	p.mu.read++
	return true
}

// onDelivery records the outcome of record i of chunk. The client calls it exactly once per record.
func (p *lineProducer) onDelivery(ctx context.Context, chunk *sentChunk, i int, r *kgo.Record, err error) {
	if err != nil {
		p.onFailure(ctx, chunk, i, err)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.acked++
	p.mu.bytes += int64(len(r.Key) + len(r.Value))
	chunk.isAcked[i] = true
	chunk.unacked--
	for len(p.mu.open) > 0 && p.mu.open[0].unacked == 0 {
		p.mu.open[0] = nil
		p.mu.open = p.mu.open[1:]
	}
}

func (p *lineProducer) onFailure(ctx context.Context, chunk *sentChunk, i int, err error) {
	// The cause says why monitor has cancelled the record.
	if errors.Is(err, context.Canceled) {
		err = context.Cause(ctx)
	}
	defer p.stopReading()
	p.mu.Lock()
	defer p.mu.Unlock()
	if isDefiniteFailure(err) {
		p.mu.failed++
	}
	if index := chunk.first + int64(i); p.mu.err == nil || index < p.mu.errIndex {
		location := chunk.lines[i].location()
		isOfBatch := errors.Is(err, kerr.InvalidRecord) || errors.Is(err, kerr.InvalidTimestamp)
		if isOfBatch && index < p.mu.read-1 {
			location += " or a later line of its batch"
		}
		p.mu.err = command.WithLocation(location, admin.TranslateFor(err, p.source.topic))
		p.mu.errIndex = index
	}
}

// isDefiniteFailure reports whether err guarantees that the record was not written. After a timeout
// or a lost connection the outcome is unknown.
func isDefiniteFailure(err error) bool {
	code, isFromBroker := errors.AsType[*kerr.Error](err)
	switch code {
	case kerr.RequestTimedOut, kerr.NotEnoughReplicasAfterAppend, kerr.NotLeaderForPartition,
		kerr.KafkaStorageError, kerr.UnknownServerError:
		return false // these can follow the append
	}
	return isFromBroker
}
