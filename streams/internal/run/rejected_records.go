package run

import (
	"errors"
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// rejectedRecord is a record that the brokers do not take: it is larger than its topic allows, or older, or lacks a key that it must have.
type rejectedRecord struct {
	to  moldau.TopicPartition
	raw record.Record
	err error
}

// isRecordError reports whether a batch was refused for records in it, so that the others may be taken without them.
func isRecordError(code moldau.Code) bool {
	return isTooLarge(code) || code == moldau.InvalidRecord || code == moldau.InvalidTimestamp
}

func isTooLarge(code moldau.Code) bool {
	return code == moldau.MessageTooLarge || code == moldau.RecordListTooLarge
}

// splitRejected puts others into the place of a batch that was refused: one without the records that the broker complains of, or where it names none, two
// halves. So what is to blame stands alone in the end, and the transaction goes on without it.
func (o *PartitionBuffer) splitRejected(b record.Batch, recordErrors []cluster.RecordError, cause error) error {
	reasons := make(map[int32]string)
	for _, c := range recordErrors {
		reasons[c.Index] = ": " + c.Message
	}
	if _, named := reasons[0]; b.Count() == 1 && !named {
		reasons[0] = "" // nothing else can be to blame
	}
	var codecs record.Codecs
	var rest []record.Record
	var bad []rejectedRecord
	at := int32(0)
	for r, err := range b.Records(&codecs) {
		if err != nil {
			return err
		}
		if reason, ok := reasons[at]; ok {
			bad = append(bad, rejectedRecord{o.TopicPartition, r.Clone(), fmt.Errorf("%w%s", cause, reason)})
		} else {
			rest = append(rest, r.Clone())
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
	o.batches = append(o.batches[:1:1], append(replacements, o.batches[1:]...)...) // the first is the one that was refused
	o.shrink = o.shrink || len(bad) == 0 && isTooLarge(cluster.CodeOf(cause))
	p.mu.rejected = append(p.mu.rejected, bad...)
	return nil
}

// hasRejected reports whether records were refused since the last flush.
func (p *Producer) hasRejected() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.mu.rejected) > 0
}

// flush has everything appended that the tasks have written. What brokers refuse is left out where the user says so.
func (w *Worker) flush() error {
	for {
		rejected, err := w.producer.flush()
		if err != nil || len(rejected) == 0 {
			return err
		}
		for i := range rejected {
			if err := w.checkChangelogRejection(&rejected[i]); err != nil { // before anybody is asked about what is done again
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

// checkChangelogRejection returns an error for a row of a store: it has to be in its changelog, or a restore would not have it.
func (w *Worker) checkChangelogRejection(r *rejectedRecord) error {
	for _, k := range w.caches {
		if k.store.changelog == nil || k.store.changelog.TopicPartition != r.to {
			continue
		}
		err := fmt.Errorf("the changelog refuses the row of key %.100q, which takes %d bytes: %w", r.raw.Key, r.size(), r.err)
		if isTooLarge(cluster.CodeOf(err)) {
			err = fmt.Errorf("%w: keep less in a row, or raise max.message.bytes of topic %s", err, r.to.Topic)
		}
		return &storeCommitError{k.task, k.store.spec.Name, err}
	}
	return nil
}

func (r *rejectedRecord) size() int { return len(r.raw.Key) + len(r.raw.Value) }

// handleRejected decides what becomes of a record that was refused.
func (w *Worker) handleRejected(r *rejectedRecord) error {
	err := fmt.Errorf("a record of %d bytes with the key %.100q: %w", r.size(), r.raw.Key, r.err)
	if w.deadLetterTopics[r.to.Topic] {
		if r.raw.Value == nil {
			return fmt.Errorf("topic %s does not take dead letters: %w", r.to.Topic, err)
		}
		w.instance.log("a dead letter is written without its value", err)
		r.raw.Value = nil
		return w.sendDeadLetter(r.to.Topic, &r.raw)
	}
	f := Failure{Node: "topic " + r.to.Topic, Err: err, To: r.to, Raw: &r.raw}
	action, handled := w.callFailureHandler(f)
	if !action.Skip {
		if isTooLarge(cluster.CodeOf(err)) {
			err = fmt.Errorf("%w: the topic's max.message.bytes is less", err)
		}
		if !handled {
			err = fmt.Errorf("%w (Config.OnFailure can leave out such a record, or put it aside)", err)
		}
		return err
	}
	w.instance.dropCounters(f.Node).Failed.Add(1)
	if action.DeadLetter == "" {
		return nil
	}
	return w.sendDeadLetter(action.DeadLetter, newDeadLetter(f))
}

// sendDeadLetter writes a dead letter.
func (w *Worker) sendDeadLetter(topic string, letter *record.Record) error {
	to, err := w.topic(topic)
	if err != nil {
		return errors.Join(errors.New("there is a dead letter, and no place for it"), err)
	}
	if w.deadLetterTopics == nil {
		w.deadLetterTopics = make(map[string]bool)
	}
	w.deadLetterTopics[topic] = true
	to.Send(letter)
	return nil
}
