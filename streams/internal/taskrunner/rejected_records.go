package taskrunner

import (
	"errors"
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// rejectedRecord is a record that a broker rejected, for example for its size, its timestamp or a
// missing key.
type rejectedRecord struct {
	to  moldau.TopicPartition
	raw record.Record
	err error
}

// isRecordError reports whether code blames individual records, so that the rest of the batch may
// be accepted without them.
func isRecordError(code moldau.Code) bool {
	return isTooLarge(code) || code == moldau.InvalidRecord || code == moldau.InvalidTimestamp
}

func isTooLarge(code moldau.Code) bool {
	return code == moldau.MessageTooLarge || code == moldau.RecordListTooLarge
}

// splitRejected requeues a rejected batch without the records that the broker named. If the broker
// named none, it requeues the two halves. Repeated splitting isolates the bad records, and the
// transaction continues without them.
func (o *PartitionBuffer) splitRejected(b record.Batch, recordErrors []cluster.RecordError, cause error) error {
	reasons := make(map[int32]string)
	for _, c := range recordErrors {
		reasons[c.Index] = ": " + c.Message
	}
	if _, named := reasons[0]; b.Count() == 1 && !named {
		reasons[0] = "" // the only record must be the cause
	}
	var codecs record.Codecs
	var rest []record.Record
	var bad []rejectedRecord
	var writer []moldau.Header
	at := int32(0)
	for r, err := range b.Records(&codecs) {
		if err != nil {
			return err
		}
		r = r.Clone()
		writer = spreadWriterHeader(&r, writer)
		if reason, ok := reasons[at]; ok {
			r.Headers = r.Headers[:len(r.Headers)-len(writer)]
			bad = append(bad, rejectedRecord{o.TopicPartition, r, fmt.Errorf("%w%s", cause, reason)})
		} else {
			rest = append(rest, r)
		}
		at++
	}
	parts := [][]record.Record{rest}
	if len(bad) == 0 {
		parts = [][]record.Record{rest[:len(rest)/2], rest[len(rest)/2:]}
	}
	var replacements []record.Batch
	for _, part := range parts {
		if len(part) == 0 {
			continue
		}
		next := record.NewBuilder(0)
		for _, r := range part {
			next.Add(r)
		}
		built, err := o.producer.build(next, o.sendSequence, &codecs)
		if err != nil {
			return err
		}
		replacements = append(replacements, built)
	}
	o.written.Add(-int64(len(bad)))
	p := o.producer
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, one := range replacements {
		p.mu.bytes += len(one)
	}
	o.batches = append(o.batches[:1:1], append(replacements, o.batches[1:]...)...) // send removes the first, which is the rejected batch
	o.shrink = o.shrink || len(bad) == 0 && isTooLarge(cluster.CodeOf(cause))
	p.mu.rejected = append(p.mu.rejected, bad...)
	return nil
}

// hasRejected reports whether records were rejected since the last flush.
func (p *Producer) hasRejected() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.mu.rejected) > 0
}

// flush waits until all of the tasks' output is acknowledged, and passes rejected records to the
// failure handler.
func (w *Worker) flush() error {
	for {
		rejected, err := w.producer.flush()
		if err != nil || len(rejected) == 0 {
			return err
		}
		for i := range rejected {
			if err := w.checkChangelogRejection(&rejected[i]); err != nil { // check first: a rollback would call the handler twice for a record
				return err
			}
		}
		for i := range rejected {
			if err := w.handleRejected(&rejected[i]); err != nil {
				return err
			}
		}
	}
}

// checkChangelogRejection returns a storeCommitError if r is a changelog record. Those cannot be
// skipped, because a restore would then miss the entry.
func (w *Worker) checkChangelogRejection(r *rejectedRecord) error {
	for _, k := range w.caches {
		if k.store.changelog == nil || k.store.changelog.TopicPartition != r.to {
			continue
		}
		err := fmt.Errorf("changelog rejected the entry for key %.100q (%d bytes): %w", r.raw.Key, r.size(), r.err)
		if isTooLarge(cluster.CodeOf(err)) {
			err = fmt.Errorf("%w: store smaller values or raise max.message.bytes of topic %s", err, r.to.Topic)
		}
		return &storeCommitError{k.task, k.store.spec.Name, err}
	}
	return nil
}

func (r *rejectedRecord) size() int { return len(r.raw.Key) + len(r.raw.Value) }

// handleRejected applies the failure handler to a rejected record. A rejected dead letter is
// retried once without its value.
func (w *Worker) handleRejected(r *rejectedRecord) error {
	err := fmt.Errorf("record of %d bytes with key %.100q: %w", r.size(), r.raw.Key, r.err)
	if w.deadLetterTopics[r.to.Topic] {
		if r.raw.Value == nil {
			return fmt.Errorf("topic %s rejected a dead letter: %w", r.to.Topic, err)
		}
		w.instance.log("dead letter was rejected; retrying without its value", err)
		r.raw.Value = nil
		return w.sendDeadLetter(r.to.Topic, &r.raw)
	}
	f := Failure{Node: "topic " + r.to.Topic, Err: err, To: r.to, Raw: &r.raw, Attempt: 1}
	action := w.instance.decide(f)
	if !action.Skip {
		if isTooLarge(cluster.CodeOf(err)) {
			err = fmt.Errorf("%w: the record exceeds the topic's max.message.bytes", err)
		}
		if w.instance.config.OnFailure == nil {
			err = fmt.Errorf("%w (set Config.OnFailure to skip such records or send them to a dead letter topic)", err)
		}
		return err
	}
	w.instance.dropCounters(f.Node).Failed.Add(1)
	if action.DeadLetter == "" {
		return nil
	}
	return w.sendDeadLetter(action.DeadLetter, newDeadLetter(f))
}

// sendDeadLetter adds letter to the current transaction.
func (w *Worker) sendDeadLetter(topic string, letter *record.Record) error {
	to, err := w.topic(topic)
	if err != nil {
		return errors.Join(errors.New("cannot write to the dead letter topic"), err)
	}
	if w.deadLetterTopics == nil {
		w.deadLetterTopics = make(map[string]bool)
	}
	w.deadLetterTopics[topic] = true
	to.Send(letter)
	return nil
}
