// Package history records what clients of a broker see, and checks it against what must hold (docs/verification.md: R1, T1, O1, G1 …).
//
// A client notes an event for each answer, and for each request that never had one. The rules know nothing of the broker, of how it
// was disturbed, or of what the clients are for; each is a few lines in rules_*.go, and history_test.go shows each of them fail. A
// history that is found wrong can be read by a person: it is a file with an event a line.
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
)

// Kind is what an event tells of.
type Kind string

// The kinds of events, with the fields that they have beside Kind, Client, From and To.
const (
	Send     Kind = "send"     // a record was sent: Place, Value, Result; ID and Txn
	Begin    Kind = "begin"    // a client took a transactional id, and whoever had it is fenced: ID, Result
	End      Kind = "end"      // a transaction is to be committed, or with Abort aborted: ID, Txn, Result. Noted before it is asked for too
	Read     Kind = "read"     // a consumer of committed records was given one: Place, Value
	Assign   Kind = "assign"   // a member of a group was given a partition: Group, Place
	Revoke   Kind = "revoke"   // it gives the partition back: Group, Place; Result is Unknown where it had lost it before
	Rewind   Kind = "rewind"   // it goes back to what is committed, of its own accord: Place
	Commit   Kind = "commit"   // a group's position in a partition was committed: Group, Generation, Place, Result; Txn
	Position Kind = "position" // a group's position was asked for, and waited for transactions; -1 for none: Group, Place
	Log      Kind = "log"      // a record that consumers of committed records find when all is over: Place, Value, Of
	Bounds   Kind = "bounds"   // of a partition: Place has the last stable offset, Until the high watermark
	Batch    Kind = "batch"    // of a producer, as it is in the log when all is over: Place, Until is behind its last record, Producer
	Stable   Kind = "calm"     // nothing has disturbed a group for so long that all its partitions have members: Group
)

// Result is what a client knows of the outcome. An answer that never came, and each error that does not prove the contrary, is
// Unknown: what was asked for may have happened, and may still happen.
type Result string

// The results.
const (
	Unknown Result = ""
	OK      Result = "ok"
	Failed  Result = "failed"
)

// Location is an offset of a partition.
type Location struct {
	Topic     string `json:"topic,omitempty"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

func (p Location) String() string { return fmt.Sprintf("%s-%d@%d", p.Topic, p.Partition, p.Offset) }

// partition is the place without its offset.
func (p Location) partition() Location { p.Offset = 0; return p }

// Event is something that a client saw. Values are unique: a value names the record that was sent with it.
type Event struct {
	Kind   Kind   `json:"kind"`
	Client string `json:"client"`
	From   int64  `json:"from"` // when it was asked for, in nanoseconds of this machine's clock
	To     int64  `json:"to"`   // when the answer was there, or it was given up
	Result Result `json:"result,omitempty"`
	Location
	Value      string        `json:"value,omitempty"`
	Source     string        `json:"of,omitempty"`  // the value of the record that this one was made of
	ID         string        `json:"id,omitempty"`  // transactional
	Txn        int           `json:"txn,omitempty"` // number among the client's transactions, from 1 on; 0: none
	Abort      bool          `json:"abort,omitempty"`
	Group      string        `json:"group,omitempty"`
	Generation int32         `json:"generation,omitempty"` // 0: not known
	Until      int64         `json:"until,omitempty"`
	Producer   *ProducerInfo `json:"producer,omitempty"`
}

// ProducerInfo is what a producer marks its batches with.
type ProducerInfo struct {
	ID       int64 `json:"id"`
	Epoch    int16 `json:"epoch"`
	Sequence int32 `json:"sequence"` // of the first record
	Marker   bool  `json:"marker,omitempty"`
	// CoordinatorEpoch is of who wrote the marker.
	CoordinatorEpoch int32 `json:"coordinator_epoch,omitempty"`
}

func (e *Event) String() string {
	line, _ := json.Marshal(e) // numbers and strings always can be
	return string(line)
}

// History is the events of all clients.
type History struct {
	mu     sync.Mutex
	events []Event
	out    io.Writer
}

// New returns an empty history. Where out is not nil each event is written there at once, so that it outlives a kill of the client.
func New(out io.Writer) *History { return &History{out: out} }

// Now is the time for From and To.
func Now() int64 { return time.Now().UnixNano() }

// Record adds events; those without a To have ended now.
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
			fmt.Fprintln(h.out, &e)
			continue
		}
		h.events = append(h.events, e)
	}
}

// Load adds events that were written by the history of another process. A last line that was cut off by its end is left out.
func (h *History) Load(in io.Reader) error {
	lines := bufio.NewScanner(in)
	for n := 1; lines.Scan(); n++ {
		var e Event
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			if !lines.Scan() {
				return nil
			}
			return fmt.Errorf("event %d: %w", n, err)
		}
		h.Record(e)
	}
	return lines.Err()
}

// Write writes the events in the order of time.
func (h *History) Write(out io.Writer) error {
	for _, e := range h.sorted() {
		if _, err := fmt.Fprintln(out, e); err != nil {
			return err
		}
	}
	return nil
}

// sorted lists the events by when they were asked for.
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

// Rule is something that must hold of every history.
type Rule struct {
	Name        string // in docs/verification.md
	Description string
	check       func(*index, reportFunc)
}

// reportFunc tells of one way in which a rule is broken, with the events that show it.
type reportFunc func(message string, evidence ...*Event)

// Rules are all rules.
func Rules() []Rule { return slices.Concat(recordRules, transactionRules, groupRules) }

// maxViolationsPerRule is how many complaints of a rule are kept: one bug makes thousands.
const maxViolationsPerRule = 5

// Check says how the rules are broken; nothing where they hold.
func (h *History) Check() (violations []string) {
	s := buildIndex(h.sorted())
	for _, r := range Rules() {
		n := 0
		r.check(s, func(message string, evidence ...*Event) {
			if n++; n > maxViolationsPerRule {
				return
			}
			text := r.Name + " (" + r.Description + "): " + message
			for _, e := range evidence {
				text += "\n\t" + e.String()
			}
			violations = append(violations, text)
		})
		if n > maxViolationsPerRule {
			violations = append(violations, fmt.Sprintf("%s: and %d more", r.Name, n-maxViolationsPerRule))
		}
	}
	return violations
}

// index is a history as rules look at it.
type index struct {
	byKind map[Kind][]*Event   // each kind by time
	sent   map[string]*Event   // by value
	log    map[string]*Event   // by value, the first with it
	logAt  map[Location]*Event // the log by place
	ends   map[txn]*Event      // with what is known at last
}

// txn is a transaction: the n-th of a client.
type txn struct {
	client string
	n      int
}

func buildIndex(events []*Event) *index {
	s := &index{byKind: map[Kind][]*Event{}, sent: map[string]*Event{}, log: map[string]*Event{}, logAt: map[Location]*Event{}, ends: map[txn]*Event{}}
	for _, e := range events {
		s.byKind[e.Kind] = append(s.byKind[e.Kind], e)
		switch e.Kind {
		case Send:
			s.sent[e.Value] = e
		case Log:
			s.logAt[e.Location] = e
			if s.log[e.Value] == nil {
				s.log[e.Value] = e
			}
		case End:
			s.ends[txn{e.Client, e.Txn}] = e
		}
	}
	return s
}

// commitPoint is when what e did was to take effect: e itself, or the end of its transaction. nil where that was never asked for, or is an
// abort.
func (s *index) commitPoint(e *Event) *Event {
	if e.Txn == 0 {
		return e
	}
	if end := s.ends[txn{e.Client, e.Txn}]; end != nil && !end.Abort {
		return end
	}
	return nil
}

// tookEffect reports whether what e did is known to have taken effect.
func (s *index) tookEffect(e *Event) bool {
	end := s.commitPoint(e)
	return e.Result == OK && end != nil && end.Result == OK
}
