package history

import (
	"bytes"
	"slices"
	"strings"
	"testing"
)

// validHistory returns a sequential history that satisfies every rule. A producer writes three
// records. One copier copies two of them in a transaction and is killed, a second copier copies the
// third, and a consumer reads the copies.
func validHistory() []Event {
	in := func(offset int64) Location { return Location{"in", 0, offset} }
	out := func(offset int64) Location { return Location{"out", 0, offset} }
	events := []Event{
		{Kind: Position, Client: "admin", Group: "g", Location: in(-1)},
		{Kind: Send, Client: "producer", Location: in(0), Value: "a", Result: OK},
		{Kind: Send, Client: "producer", Location: in(1), Value: "b", Result: OK},
		{Kind: Send, Client: "producer", Location: in(2), Value: "c", Result: OK},

		{Kind: Begin, Client: "copier-1", ID: "x", Result: OK},
		{Kind: Assign, Client: "copier-1", Group: "g", Location: in(0)},
		{Kind: Read, Client: "copier-1", Location: in(0), Value: "a"},
		{Kind: Read, Client: "copier-1", Location: in(1), Value: "b"},
		{Kind: Send, Client: "copier-1", ID: "x", Txn: 1, Location: out(0), Value: "A", Result: OK},
		{Kind: Send, Client: "copier-1", ID: "x", Txn: 1, Location: out(1), Value: "B", Result: OK},
		{Kind: Commit, Client: "copier-1", Txn: 1, Group: "g", Generation: 1, Location: in(2), Result: OK},
		{Kind: End, Client: "copier-1", ID: "x", Txn: 1, Result: OK},
		{Kind: Position, Client: "admin", Group: "g", Location: in(2)},
		{Kind: Bounds, Client: "admin", Location: out(3), Until: 3},

		{Kind: Begin, Client: "copier-2", ID: "x", Result: OK},
		{Kind: Assign, Client: "copier-2", Group: "g", Location: in(0)},
		{Kind: Read, Client: "copier-2", Location: in(2), Value: "c"},
		{Kind: Send, Client: "copier-2", ID: "x", Txn: 1, Location: out(3), Value: "lost"},
		{Kind: End, Client: "copier-2", ID: "x", Txn: 1, Abort: true, Result: OK},
		{Kind: Send, Client: "copier-2", ID: "x", Txn: 2, Location: out(5), Value: "C", Result: OK},
		{Kind: Commit, Client: "copier-2", Txn: 2, Group: "g", Generation: 2, Location: in(3), Result: OK},
		{Kind: End, Client: "copier-2", ID: "x", Txn: 2, Result: OK},
		{Kind: Calm, Client: "admin", Group: "g"},
		{Kind: Revoke, Client: "copier-2", Group: "g", Location: in(0), Result: OK},

		{Kind: Read, Client: "reader", Location: out(0), Value: "A"},
		{Kind: Read, Client: "reader", Location: out(1), Value: "B"},
		{Kind: Read, Client: "reader", Location: out(5), Value: "C"},
		{Kind: Position, Client: "admin", Group: "g", Location: in(3)},
		{Kind: Bounds, Client: "admin", Location: out(7), Until: 7},
		{Kind: Log, Client: "end", Location: in(0), Value: "a"},
		{Kind: Log, Client: "end", Location: in(1), Value: "b"},
		{Kind: Log, Client: "end", Location: in(2), Value: "c"},
		{Kind: Log, Client: "end", Location: out(0), Value: "A", Source: "a"},
		{Kind: Log, Client: "end", Location: out(1), Value: "B", Source: "b"},
		{Kind: Log, Client: "end", Location: out(5), Value: "C", Source: "c"},
		{Kind: Batch, Client: "end", Location: out(0), Until: 2, Producer: &ProducerInfo{ID: 7, Epoch: 0, Sequence: 0}},
		{
			Kind:     Batch,
			Client:   "end",
			Location: out(2),
			Until:    3,
			Producer: &ProducerInfo{ID: 7, Epoch: 0, Marker: true, Sequence: -1},
		},
		{Kind: Batch, Client: "end", Location: out(3), Until: 4, Producer: &ProducerInfo{ID: 7, Epoch: 1, Sequence: 0}},
		{
			Kind:     Batch,
			Client:   "end",
			Location: out(4),
			Until:    5,
			Producer: &ProducerInfo{ID: 7, Epoch: 1, Marker: true, Sequence: -1},
		},
		{Kind: Batch, Client: "end", Location: out(5), Until: 6, Producer: &ProducerInfo{ID: 7, Epoch: 1, Sequence: 1}},
		{
			Kind:     Batch,
			Client:   "end",
			Location: out(6),
			Until:    7,
			Producer: &ProducerInfo{ID: 7, Epoch: 1, Marker: true, Sequence: -1},
		},
	}
	events = append(events, validQueueHistory()...)
	for i := range events {
		events[i].From, events[i].To = int64(10*i+1), int64(10*i+5)
	}
	return events
}

// validQueueHistory returns what a share group does with the producer's records. Member m1 loses its
// locks, and its late acceptance is confirmed because the record is below the start offset.
func validQueueHistory() []Event {
	return []Event{
		queueEvent(Deliver, "m1", "a", Unknown),
		queueEvent(Deliver, "m1", "b", Unknown),
		queueEvent(Deliver, "m2", "a", Unknown),
		queueEvent(Deliver, "m2", "b", Unknown),
		queueEvent(Deliver, "m2", "c", Unknown),
		queueEvent(Release, "m1", "a", Unknown),
		queueEvent(Accept, "m2", "a", OK),
		queueEvent(Accept, "m2", "b", OK),
		queueEvent(Accept, "m1", "b", OK),
		queueEvent(Reject, "m2", "c", OK),
		queueEvent(DeadLetter, "end", "c", Unknown),
		{Kind: Drained, Client: "end", Group: "q", Location: Location{Topic: "in"}},
	}
}

func queueEvent(kind Kind, client, value string, result Result) Event {
	return Event{
		Kind:     kind,
		Client:   client,
		Group:    "q",
		Location: Location{"in", 0, int64(value[0] - 'a')},
		Value:    value,
		Result:   result,
	}
}

// mutations lists changes to the valid history, each with the rule that it violates.
var mutations = []struct {
	rule, name string
	apply      func(*editableHistory)
}{
	{"INV-R1", "two consumers read different records at one offset", func(s *editableHistory) {
		s.add(Event{Kind: Read, Client: "other", Location: Location{"out", 0, 0}, Value: "B"})
	}},
	{"INV-R2", "an acknowledged record is lost", func(s *editableHistory) { s.drop(Log, "b") }},
	{"INV-R2", "a record that was acknowledged without an offset is lost", func(s *editableHistory) {
		s.find(Send, "b").Offset = -1
		s.drop(Log, "b")
	}},
	{"INV-R2", "a record is not at its acknowledged offset", func(s *editableHistory) { s.find(Send, "c").Offset = 7 }},
	{"INV-R2", "a retry is acknowledged with another record's offset (INV-T8)", func(s *editableHistory) {
		s.find(Send, "B").Offset = 0
	}},
	{"INV-R3", "the log has a record that was never sent", func(s *editableHistory) {
		s.add(Event{Kind: Log, Location: Location{"in", 0, 3}, Value: "?"})
	}},
	{"INV-R3", "the log has a rejected record", func(s *editableHistory) { s.find(Send, "c").Result = Failed }},
	{"INV-R4", "a record is duplicated", func(s *editableHistory) {
		s.add(Event{Kind: Log, Location: Location{"in", 0, 3}, Value: "c"})
	}},
	{"INV-R5", "two records are reordered", func(s *editableHistory) { s.swap(Log, "a", "b") }},
	{"INV-R6", "a reader skips a record", func(s *editableHistory) { s.drop(Read, "B") }},
	{"INV-R6", "a consumer moves backwards", func(s *editableHistory) {
		s.add(Event{Kind: Read, Client: "reader", Location: Location{"out", 0, 0}, Value: "A"})
	}},
	{"INV-R7", "a consumed record is missing from the final log", func(s *editableHistory) { s.drop(Log, "C") }},
	{"INV-R7", "a consumed record has another key", func(s *editableHistory) { s.find(Log, "C").Key = "k" }},
	{"INV-R7", "a consumed record has another timestamp", func(s *editableHistory) { s.find(Log, "C").Timestamp = 1 }},
	{"INV-R8", "the high watermark decreases", func(s *editableHistory) {
		s.add(Event{Kind: Bounds, Location: Location{"out", 0, 6}, Until: 6})
	}},
	{"INV-R8", "the last stable offset exceeds the high watermark", func(s *editableHistory) {
		s.add(Event{Kind: Bounds, Location: Location{"out", 0, 9}, Until: 8})
	}},
	{"INV-R9", "an acknowledged record is beyond the high watermark", func(s *editableHistory) {
		s.add(Event{Kind: Bounds, Location: Location{"in", 0, 2}, Until: 2})
	}},
	{"INV-T1", "a transaction with an unknown outcome is partly visible", func(s *editableHistory) {
		s.end("copier-1", 1).Result = Unknown
		s.drop(Log, "B")
	}},
	{"INV-T1", "an aborted record is visible", func(s *editableHistory) {
		s.add(Event{Kind: Log, Location: Location{"out", 0, 3}, Value: "lost", Source: "c"})
	}},
	{"INV-T1", "a record of an unfinished transaction is visible", func(s *editableHistory) {
		s.end("copier-2", 2).Txn = 9
	}},
	{"INV-T2", "a record is read before its commit", func(s *editableHistory) {
		s.find(Read, "A").From, s.find(Read, "A").To = 91, 95
	}},
	{"INV-T2", "an aborted record is read", func(s *editableHistory) {
		s.add(Event{Kind: Read, Client: "other", Location: Location{"out", 0, 3}, Value: "lost"})
	}},
	{"INV-T2", "two transactions read each other (INV-T3)", func(s *editableHistory) {
		s.add(Event{Kind: Begin, Client: "y", ID: "y", Result: OK})
		s.add(Event{Kind: Read, Client: "y", Location: Location{"in", 1, 0}, Value: "of z"})
		s.add(Event{Kind: Read, Client: "z", Location: Location{"in", 1, 1}, Value: "of y"})
		s.add(Event{
			Kind:     Send,
			Client:   "z",
			ID:       "z",
			Txn:      1,
			Location: Location{"in", 1, 0},
			Value:    "of z",
			Result:   OK,
		})
		s.add(Event{
			Kind:     Send,
			Client:   "y",
			ID:       "y",
			Txn:      1,
			Location: Location{"in", 1, 1},
			Value:    "of y",
			Result:   OK,
		})
		s.add(Event{Kind: End, Client: "y", ID: "y", Txn: 1, Result: OK})
		s.add(Event{Kind: End, Client: "z", ID: "z", Txn: 1, Result: OK})
	}},
	{"INV-T4", "a client that was fenced commits a record", func(s *editableHistory) { s.find(Send, "B").From = 1000 }},
	{"INV-T5", "a record is copied twice", func(s *editableHistory) { s.find(Log, "B").Source = "a" }},
	{"INV-T5", "a record is not copied", func(s *editableHistory) { s.drop(Log, "B") }},
	{"INV-T5", "the group would read a record again", func(s *editableHistory) {
		s.add(Event{Kind: Position, Group: "g", Location: Location{"in", 0, 2}})
	}},
	{"INV-T6", "a transaction never completes", func(s *editableHistory) {
		s.add(Event{Kind: Bounds, Location: Location{"out", 0, 7}, Until: 9})
	}},
	{"INV-T7", "a producer epoch decreases", func(s *editableHistory) { s.batch(5).Producer.Epoch = 0 }},
	{"INV-T7", "an older coordinator writes a marker", func(s *editableHistory) {
		s.batch(4).Producer.CoordinatorEpoch = 1
	}},
	{"INV-T7", "a batch is missing", func(s *editableHistory) { s.batch(5).Producer.Sequence = 2 }},
	{"INV-O1", "an offset commit is lost", func(s *editableHistory) {
		s.add(Event{Kind: Position, Group: "g", Location: Location{"in", 0, -1}})
	}},
	{"INV-O1", "the committed offset reverts to an older one", func(s *editableHistory) {
		s.add(Event{Kind: Position, Group: "g", Location: Location{"in", 0, 2}})
	}},
	{"INV-O1", "a fetched offset was never committed", func(s *editableHistory) {
		s.add(Event{Kind: Position, Group: "g", Location: Location{"in", 0, 1}})
	}},
	{"INV-O3", "an offset from an aborted transaction is visible", func(s *editableHistory) {
		s.end("copier-2", 2).Abort = true
	}},
	{"INV-G1", "two members own the same partition", func(s *editableHistory) {
		s.add(Event{Kind: Revoke, Client: "copier-1", Group: "g", Location: Location{"in", 0, 0}, Result: OK})
	}},
	{"INV-G2", "a partition has no member", func(s *editableHistory) {
		s.add(Event{Kind: Calm, Group: "g"})
	}},
	{"INV-G3", "a commit from an older generation is accepted", func(s *editableHistory) {
		s.add(Event{
			Kind:       Commit,
			Client:     "copier-1",
			Group:      "g",
			Generation: 1,
			Location:   Location{"in", 0, 3},
			Result:     OK,
		})
	}},
	{"INV-G4", "an offset is committed past an unread record", func(s *editableHistory) { s.drop(Read, "a") }},
	{"INV-Q1", "a record is skipped", func(s *editableHistory) { s.drop(Accept, "a") }},
	{"INV-Q1", "a rejected record has no dead letter", func(s *editableHistory) { s.drop(DeadLetter, "c") }},
	{"INV-Q1", "a dead letter has no content", func(s *editableHistory) { s.find(DeadLetter, "c").Value = "" }},
	{"INV-Q2", "a lost lock is honoured", func(s *editableHistory) { s.find(Release, "a").Result = OK }},
	{"INV-Q2", "two members accept above the start offset", func(s *editableHistory) {
		s.find(Accept, "a").From, s.find(Accept, "a").To = 1e6, 1e6
	}},
	{"INV-Q3", "an accepted record returns", func(s *editableHistory) { s.add(queueEvent(Deliver, "m1", "b", OK)) }},
}

// editableHistory is a list of events with helpers for mutating it.
type editableHistory struct{ events []Event }

// add appends an event that happens after all others.
func (h *editableHistory) add(e Event) {
	e.From, e.To = h.events[len(h.events)-1].To+1, h.events[len(h.events)-1].To+5
	h.events = append(h.events, e)
}

func (h *editableHistory) find(kind Kind, value string) *Event {
	return &h.events[slices.IndexFunc(h.events, func(e Event) bool { return e.Kind == kind && e.Value == value })]
}

// batch returns the Batch event with the given base offset.
func (h *editableHistory) batch(at int64) *Event {
	return &h.events[slices.IndexFunc(h.events, func(e Event) bool { return e.Kind == Batch && e.Offset == at })]
}

func (h *editableHistory) end(client string, n int) *Event {
	return &h.events[slices.IndexFunc(h.events, func(e Event) bool {
		return e.Kind == End && e.Client == client && e.Txn == n
	})]
}

func (h *editableHistory) drop(kind Kind, value string) {
	h.events = slices.DeleteFunc(h.events, func(e Event) bool { return e.Kind == kind && e.Value == value })
}

func (h *editableHistory) swap(kind Kind, a, b string) {
	x, y := h.find(kind, a), h.find(kind, b)
	x.Value, y.Value = y.Value, x.Value
}

func check(events []Event) []string {
	h := New(nil)
	h.Record(events...)
	return h.Check()
}

// TestRulesDetectViolations checks that every rule has a mutation and detects each of its
// mutations.
func TestRulesDetectViolations(t *testing.T) {
	if violations := check(validHistory()); len(violations) > 0 {
		t.Fatalf("violations reported for a valid history:\n%s", strings.Join(violations, "\n"))
	}
	for _, r := range Rules() {
		found := false
		for _, p := range mutations {
			if p.rule != r.Name {
				continue
			}
			found = true
			s := &editableHistory{validHistory()}
			p.apply(s)
			violations := check(s.events)
			if !slices.ContainsFunc(violations, func(line string) bool { return strings.HasPrefix(line, r.Name+" ") }) {
				t.Errorf("%s does not detect that %s; violations:\n%s", r.Name, p.name, strings.Join(violations, "\n"))
			}
		}
		if !found {
			t.Errorf("no mutation shows that %s can fail", r.Name)
		}
	}
}

func TestCheckOnly(t *testing.T) {
	h := New(nil)
	h.Record(Event{Kind: Log, Value: "never sent"})
	for id, want := range map[string]int{NoDuplicates: 0, NoPhantomRecords: 1, "no such rule": 1} {
		if got := h.CheckOnly(id); len(got) != want {
			t.Errorf("%s: got the violations %q, want %d", id, got, want)
		}
	}
}

// TestLoad checks that a written history can be loaded again, ignoring a truncated last line.
func TestLoad(t *testing.T) {
	var file bytes.Buffer
	New(&file).Record(validHistory()...)
	whole := file.String()
	for _, text := range []string{whole, whole + `{"kind":"se`} {
		h := New(nil)
		if err := h.Load(strings.NewReader(text)); err != nil {
			t.Fatal(err)
		}
		var again bytes.Buffer
		if err := h.Write(&again); err != nil || again.String() != whole {
			t.Errorf("%v: the history changed in a round trip:\n%s", err, again.String())
		}
	}
	if err := New(nil).Load(strings.NewReader("{\n" + whole)); err == nil {
		t.Error("Load ignored a corrupt line in the middle of the file")
	}
}
