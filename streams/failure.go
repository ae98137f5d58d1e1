package streams

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
)

// Failure is what goes wrong with a record: it cannot be read, a function panics, a processor returns an error, or brokers refuse what was
// written.
type Failure struct {
	Err      error
	Operator string // that complained

	// Refused: brokers do not take the record, which is too large for its topic, say. It was to be written to Topic, and has no Offset yet. What
	// else was done with the records that it was made of stays done.
	Rejected bool

	// The record, as it was read. All are zero where none was at hand: in a timer, and behind what held a change back until the commit, or until
	// its time was over (EmitFinal, Suppress, unmatched records of a join). Bytes and headers are borrowed: clone what you keep.
	Topic      string
	Partition  int32
	Offset     moldau.Offset
	Key, Value []byte
	Timestamp  moldau.Timestamp
	Headers    []Header
}

// String says what went wrong and where, and not what the record has.
func (f Failure) String() string {
	switch {
	case f.Topic == "":
		return fmt.Sprintf("%s: %v", f.Operator, f.Err)
	case f.Rejected:
		return fmt.Sprintf("%s, a record for %s-%d: %v", f.Operator, f.Topic, f.Partition, f.Err)
	}
	return fmt.Sprintf("%s at offset %d of %s-%d: %v", f.Operator, f.Offset, f.Topic, f.Partition, f.Err)
}

// FailureAction says what becomes of the record. What operators before the failing one did with it stays done, but for what a store cannot keep, which the
// commit notices: of such a record nothing stays.
type FailureAction struct{ action run.FailureAction }

// Fail ends the application with the error. It is what happens where Config.OnFailure says nothing.
func Fail() FailureAction { return FailureAction{} }

// Continue goes on with the next record.
func Continue() FailureAction { return FailureAction{run.FailureAction{Skip: true}} }

// DeadLetter puts the record into a topic, as it was read, with headers that tell what went wrong and where, and goes on with the next
// one. It is there exactly once, as all output is. The topic must exist. Where no record was at hand it is as Skip.
func DeadLetter(topic string) FailureAction {
	return FailureAction{run.FailureAction{Skip: true, DeadLetter: topic}}
}

// adaptFailureHandler is f as the runtime takes it.
func adaptFailureHandler(f func(Failure) FailureAction) func(run.Failure) run.FailureAction {
	if f == nil {
		return nil
	}
	return func(r run.Failure) run.FailureAction {
		failure := Failure{Err: r.Err, Operator: r.Node}
		if r.In != nil {
			failure.Topic, failure.Partition, failure.Offset = r.In.Topic, r.In.Partition, r.In.Offset
		} else if r.Raw != nil {
			failure.Rejected, failure.Topic, failure.Partition, failure.Offset = true, r.To.Topic, r.To.Partition, -1
		}
		if r.Raw != nil {
			failure.Key, failure.Value, failure.Timestamp, failure.Headers = r.Raw.Key, r.Raw.Value, r.Raw.Timestamp, r.Raw.Headers
		}
		return f(failure).action
	}
}
