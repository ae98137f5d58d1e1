// Package history records what the clients of a broker observe and checks it against the invariants
// in docs/internals/verification.md (INV-R1, INV-T1, INV-O1, INV-G1 and so on).
//
// A client records an event for each response and for each request that got none. The rules know
// nothing about the broker, the injected faults or the workload. Each rule is a short function in
// rules_*.go, and history_test.go shows that each can fail. A history is written as one JSON event
// per line, so that a person can inspect a violation.
package history

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Kind is the type of an event.
type Kind string

// The event kinds. Each comment lists the fields that are set in addition to Kind, Client, From and
// To.
const (
	Send  Kind = "send"  // a record was produced: Location, Value, Result; ID and Txn if transactional
	Begin Kind = "begin" // a client took over a transactional ID, fencing its previous owner: ID, Result
	// a commit or abort, recorded both before and after the request: ID, Txn, Abort, Result
	End    Kind = "end"
	Read   Kind = "read"   // a read_committed consumer received a record: Location, Value
	Assign Kind = "assign" // a group member was assigned a partition: Group, Location
	// a member released a partition: Group, Location; Result is Unknown if it was lost
	Revoke Kind = "revoke"
	Rewind Kind = "rewind" // a member rewound to the committed offset: Location
	// a group offset was committed: Group, Generation, Location, Result; Txn if transactional
	Commit   Kind = "commit"
	Position Kind = "position" // a stable committed offset was fetched (-1 if none): Group, Location
	Log      Kind = "log"      // a committed record in the final log: Location, Value, Source
	Bounds   Kind = "bounds"   // Location has the last stable offset, Until the high watermark
	Batch    Kind = "batch"    // a batch in the final log: Location, Until (exclusive end offset), Producer
	Calm     Kind = "calm"     // faults have stopped and every partition should have an owner: Group

	// The events of share groups. All have Group and Location, and all but Drained have Value.

	Deliver    Kind = "deliver"     // a member received a record from a fetch that it sent at From or later: Attempt
	Accept     Kind = "accept"      // a member accepted a record: Attempt, Result
	Release    Kind = "release"     // a member released a record: Attempt, Result
	Reject     Kind = "reject"      // a member rejected a record: Attempt, Result
	DeadLetter Kind = "dead-letter" // the final dead-letter topic has a copy of the record
	Drained    Kind = "drained"     // the group has no unfinished records in the topic
)

// Result is the outcome of a request as known to the client. A missing response, or an error that
// does not prove failure, is Unknown: the request may have taken effect or may still do so.
type Result string

// The possible results.
const (
	Unknown Result = ""
	OK      Result = "ok"
	Failed  Result = "failed"
)

// Location identifies an offset in a topic partition.
type Location struct {
	Topic     string `json:"topic,omitempty"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

func (l Location) String() string { return fmt.Sprintf("%s-%d@%d", l.Topic, l.Partition, l.Offset) }

// partition returns l with a zero offset, for use as a per-partition map key.
func (l Location) partition() Location { l.Offset = 0; return l }

// Event is one observation by a client. Record values must be unique, because the rules identify a
// record by its value.
type Event struct {
	Kind   Kind   `json:"kind"`
	Client string `json:"client"`
	From   int64  `json:"from"` // request time, in Unix nanoseconds
	To     int64  `json:"to"`   // time of the response, or of giving up
	Result Result `json:"result,omitempty"`
	Location
	Value      string        `json:"value,omitempty"`
	Key        string        `json:"key,omitempty"`       // optional; if one event of a record has it, all must
	Timestamp  int64         `json:"timestamp,omitempty"` // of the record, in Unix milliseconds; optional like Key
	Source     string        `json:"of,omitempty"`        // value of the record that this one was copied from
	ID         string        `json:"id,omitempty"`        // transactional ID
	Txn        int           `json:"txn,omitempty"`       // the client's transaction number, from 1; 0 if none
	Abort      bool          `json:"abort,omitempty"`
	Group      string        `json:"group,omitempty"`
	Generation int32         `json:"generation,omitempty"` // 0 if unknown
	Attempt    int32         `json:"attempt,omitempty"`    // the delivery count
	Until      int64         `json:"until,omitempty"`
	Producer   *ProducerInfo `json:"producer,omitempty"`
}

// ProducerInfo holds the producer fields of a batch.
type ProducerInfo struct {
	ID       int64 `json:"id"`
	Epoch    int16 `json:"epoch"`
	Sequence int32 `json:"sequence"` // of the first record
	Marker   bool  `json:"marker,omitempty"`
	// CoordinatorEpoch is the epoch of the transaction coordinator that wrote the marker.
	CoordinatorEpoch int32 `json:"coordinator_epoch,omitempty"`
}

// hasSameRecord reports whether two events show a record with the same content.
func (e *Event) hasSameRecord(other *Event) bool {
	return e.Value == other.Value && e.Key == other.Key && e.Timestamp == other.Timestamp
}

func (e *Event) String() string {
	line, _ := json.Marshal(e) // cannot fail for numbers and strings
	return string(line)
}

// History collects the events of all clients. It is safe for concurrent use.
type History struct {
	// ClientOptions are added to the clients with which RecordFinalState, RecordBounds and
	// RecordPositions query a broker.
	ClientOptions []kgo.Opt

	mu     sync.Mutex
	events []Event
	out    io.Writer
}

// New returns an empty history. If out is not nil, each event is written to out immediately instead
// of being kept in memory, so that it survives a kill of the client.
func New(out io.Writer) *History { return &History{out: out} }

// Now returns the current time in the unit of Event.From and Event.To.
func Now() int64 { return time.Now().UnixNano() }

// Record adds events to the history. A zero To defaults to now, and a zero From defaults to To.
func (h *History) Record(events ...Event) {
	now := Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, e := range events {
		if e.To == 0 {
			e.To = now
		}
		if e.From == 0 {
			e.From = e.To
		}
		if h.out != nil {
			if _, err := fmt.Fprintln(h.out, &e); err != nil {
				panic(err) // the rules would judge an incomplete history
			}
			continue
		}
		h.events = append(h.events, e)
	}
}

// Load adds the events that another process wrote. It ignores a malformed last line, which a kill
// may have truncated.
func (h *History) Load(in io.Reader) error {
	lines := bufio.NewScanner(in)
	for n := 1; lines.Scan(); n++ {
		var e Event
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			if !lines.Scan() {
				return lines.Err()
			}
			return fmt.Errorf("event %d: %w", n, err)
		}
		h.Record(e)
	}
	return lines.Err()
}

// Merge adds the events of another history.
func (h *History) Merge(other *History) {
	other.mu.Lock()
	defer other.mu.Unlock()
	h.Record(other.events...)
}

// Count returns the number of events of a kind that have the given result.
func (h *History) Count(kind Kind, result Result) (n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range h.events {
		if h.events[i].Kind == kind && h.events[i].Result == result {
			n++
		}
	}
	return n
}

// Write writes the events as JSON lines, ordered by request time.
func (h *History) Write(out io.Writer) error {
	for _, e := range h.sorted() {
		if _, err := fmt.Fprintln(out, e); err != nil {
			return err
		}
	}
	return nil
}

// sorted returns the events ordered by request time.
func (h *History) sorted() []*Event {
	h.mu.Lock()
	defer h.mu.Unlock()
	list := make([]*Event, len(h.events))
	for i := range h.events {
		list[i] = &h.events[i]
	}
	slices.SortStableFunc(list, func(a, b *Event) int { return cmp.Compare(a.From, b.From) })
	return list
}
