package history

import (
	"fmt"
	"slices"
)

// The IDs of the rules. The tables in rules_*.go describe them.
const (
	ConsistentReads         = "INV-R1"
	NoLostWrites            = "INV-R2"
	NoPhantomRecords        = "INV-R3"
	NoDuplicates            = "INV-R4"
	SendOrder               = "INV-R5"
	ReadOrder               = "INV-R6"
	DurableReads            = "INV-R7"
	MonotonicBounds         = "INV-R8"
	HighWatermarkCoversAcks = "INV-R9"
	AtomicTransactions      = "INV-T1"
	NoUncommittedReads      = "INV-T2"
	ProducerFencing         = "INV-T4"
	ExactlyOnceCopy         = "INV-T5"
	NoHangingTransactions   = "INV-T6"
	ContiguousSequences     = "INV-T7"
	LatestCommittedOffset   = "INV-O1"
	AtomicOffsetCommits     = "INV-O3"
	SingleOwner             = "INV-G1"
	EveryPartitionOwned     = "INV-G2"
	GenerationFencing       = "INV-G3"
	NoSkippedRecords        = "INV-G4"
	NoLostDeliveries        = "INV-Q1"
	SingleLock              = "INV-Q2"
	FinalAcceptance         = "INV-Q3"
)

// Rule is an invariant that every history must satisfy.
type Rule struct {
	Name        string // ID in docs/internals/verification.md
	Description string
	check       func(*index, reportFunc)
}

// reportFunc reports one violation of a rule, with the events that prove it.
type reportFunc func(message string, evidence ...*Event)

// Rules returns all rules.
func Rules() []Rule { return slices.Concat(recordRules, transactionRules, groupRules, queueRules) }

// maxViolationsPerRule limits the output, because one bug can cause thousands of violations.
const maxViolationsPerRule = 5

// Check evaluates all rules and returns a description of each violation.
func (h *History) Check() (violations []string) { return h.check(Rules()) }

// CheckOnly is like Check for the rules with the given IDs. It suits a workload to which the others
// do not apply, such as one with retention. An unknown ID is reported as a violation.
func (h *History) CheckOnly(ids ...string) (violations []string) {
	all := Rules()
	var selected []Rule
	for _, id := range ids {
		i := slices.IndexFunc(all, func(r Rule) bool { return r.Name == id })
		if i < 0 {
			return []string{"no rule has the ID " + id}
		}
		selected = append(selected, all[i])
	}
	return h.check(selected)
}

func (h *History) check(rules []Rule) (violations []string) {
	ix := buildIndex(h.sorted())
	for _, r := range rules {
		n := 0
		r.check(ix, func(message string, evidence ...*Event) {
			n++
			if n > maxViolationsPerRule {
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

// index organizes the events of a history for the rules. The request of an event began at the time
// From and ended at To. Log events are the records that the final read of the log has found.
type index struct {
	byKind map[Kind][]*Event   // ordered by request time
	sent   map[string]*Event   // Send events by value
	log    map[string]*Event   // first Log event with each value
	logAt  map[Location]*Event // Log events by location
	ends   map[txn]*Event      // latest End event of each transaction
}

// txn identifies the n-th transaction of a client.
type txn struct {
	client string
	n      int
}

func buildIndex(events []*Event) *index {
	ix := &index{
		byKind: map[Kind][]*Event{},
		sent:   map[string]*Event{},
		log:    map[string]*Event{},
		logAt:  map[Location]*Event{},
		ends:   map[txn]*Event{},
	}
	for _, e := range events {
		ix.byKind[e.Kind] = append(ix.byKind[e.Kind], e)
		switch e.Kind {
		case Send:
			ix.sent[e.Value] = e
		case Log:
			ix.logAt[e.Location] = e
			if ix.log[e.Value] == nil {
				ix.log[e.Value] = e
			}
		case End:
			ix.ends[txn{e.Client, e.Txn}] = e
		}
	}
	return ix
}

// commitPoint returns the event at which e takes effect: e itself, or the commit of its
// transaction. It returns nil if the transaction was aborted or its commit was never requested.
func (ix *index) commitPoint(e *Event) *Event {
	if e.Txn == 0 { // outside a transaction
		return e
	}
	if end := ix.ends[txn{e.Client, e.Txn}]; end != nil && !end.Abort {
		return end
	}
	return nil
}

// tookEffect reports whether e and its commit point were both acknowledged.
func (ix *index) tookEffect(e *Event) bool {
	end := ix.commitPoint(e)
	return e.Result == OK && end != nil && end.Result == OK
}
