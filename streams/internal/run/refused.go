package run

import (
	"errors"
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// refused is a record that the brokers do not take: it is larger than its topic allows, or older, or lacks a key that it must have.
type refused struct {
	to  moldau.TopicPartition
	raw record.Record
	err error
}

// forRecords reports whether a batch was refused for records in it, so that the others may be taken without them.
func forRecords(code moldau.Code) bool {
	return tooLarge(code) || code == moldau.InvalidRecord || code == moldau.InvalidTimestamp
}

func tooLarge(code moldau.Code) bool {
	return code == moldau.MessageTooLarge || code == moldau.RecordListTooLarge
}

// divide puts others into the place of a batch that was refused: one without the records that the broker complains of, or where it names none, two
// halves. So what is to blame stands alone in the end, and the transaction goes on without it.
func (o *Outlet) divide(b record.Batch, complaints []cluster.RefusedRecord, why error) error {
	said := make(map[int32]string)
	for _, c := range complaints {
		said[c.Index] = ": " + c.Why
	}
	if _, named := said[0]; b.Count() == 1 && !named {
		said[0] = "" // nothing else can be to blame
	}
	var codecs record.Codecs
	var rest []record.Record
	var bad []refused
	at := int32(0)
	for r, err := range b.Records(&codecs) {
		if err != nil {
			return err
		}
		if reason, ok := said[at]; ok {
			bad = append(bad, refused{o.TopicPartition, r.Clone(), fmt.Errorf("%w%s", why, reason)})
		} else {
			rest = append(rest, r.Clone())
		}
		at++
	}
	parts := [][]record.Record{rest}
	if len(bad) == 0 {
		parts = [][]record.Record{rest[:len(rest)/2], rest[len(rest)/2:]}
	}
	var instead []record.Batch
	for _, part := range parts {
		if len(part) == 0 {
			continue
		}
		next := record.NewBuilder(0)
		for _, r := range part {
			next.Add(r)
		}
		built, err := o.producer.build(next, o.next, &codecs)
		if err != nil {
			return err
		}
		instead = append(instead, built)
	}
	o.written.Add(-int64(len(bad)))
	p := o.producer
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, one := range instead {
		p.mu.bytes += len(one)
	}
	o.batches = append(o.batches[:1:1], append(instead, o.batches[1:]...)...) // the first is the one that was refused
	o.smaller = o.smaller || len(bad) == 0 && tooLarge(cluster.CodeOf(why))
	p.mu.refused = append(p.mu.refused, bad...)
	return nil
}

// refuses reports whether records were refused since the last flush.
func (p *Producer) refuses() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.mu.refused) > 0
}

// flush has everything appended that the tasks have written. What brokers refuse is left out where the user says so.
func (w *Worker) flush() error {
	for {
		left, err := w.producer.flush()
		if err != nil || len(left) == 0 {
			return err
		}
		for i := range left {
			if err := w.spoils(&left[i]); err != nil { // before anybody is asked about what is done again
				return err
			}
		}
		for i := range left {
			if err := w.leaveOut(&left[i]); err != nil {
				return err
			}
		}
	}
}

// spoils returns an error for a row of a store: it has to be in its changelog, or a restore would not have it.
func (w *Worker) spoils(r *refused) error {
	for _, k := range w.keepers {
		if k.store.changelog == nil || k.store.changelog.TopicPartition != r.to {
			continue
		}
		err := fmt.Errorf("the changelog refuses the row of key %.100q, which takes %d bytes: %w", r.raw.Key, r.size(), r.err)
		if tooLarge(cluster.CodeOf(err)) {
			err = fmt.Errorf("%w: keep less in a row, or raise max.message.bytes of topic %s", err, r.to.Topic)
		}
		return &spoiled{k.task, k.store.spec.Name, err}
	}
	return nil
}

func (r *refused) size() int { return len(r.raw.Key) + len(r.raw.Value) }

// leaveOut decides what becomes of a record that was refused.
func (w *Worker) leaveOut(r *refused) error {
	err := fmt.Errorf("a record of %d bytes with the key %.100q: %w", r.size(), r.raw.Key, r.err)
	if w.letters[r.to.Topic] {
		if r.raw.Value == nil {
			return fmt.Errorf("topic %s does not take dead letters: %w", r.to.Topic, err)
		}
		w.instance.note("a dead letter is written without its value", err)
		r.raw.Value = nil
		return w.putAside(r.to.Topic, &r.raw)
	}
	f := Failure{Node: "topic " + r.to.Topic, Err: err, To: r.to, Raw: &r.raw}
	how, known := w.judge(f)
	if !how.Skip {
		if tooLarge(cluster.CodeOf(err)) {
			err = fmt.Errorf("%w: the topic's max.message.bytes is less", err)
		}
		if !known {
			err = fmt.Errorf("%w (Config.OnFailure can leave out such a record, or put it aside)", err)
		}
		return err
	}
	w.instance.losses(f.Node).Failed.Add(1)
	if how.DeadLetter == "" {
		return nil
	}
	return w.putAside(how.DeadLetter, letter(f))
}

// putAside writes a dead letter.
func (w *Worker) putAside(topic string, letter *record.Record) error {
	to, err := w.topic(topic)
	if err != nil {
		return errors.Join(errors.New("there is a dead letter, and no place for it"), err)
	}
	if w.letters == nil {
		w.letters = make(map[string]bool)
	}
	w.letters[topic] = true
	to.Send(letter)
	return nil
}
