package txn

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

var (
	ordersPartition  = moldau.TopicPartition{Topic: "orders"}
	ordersID         = ident.TopicID{1}
	newerOrdersID    = ident.TopicID{2}
	ordersAndAnother = []moldau.TopicPartition{{Topic: "another"}, ordersPartition}
)

// modelTxn is a transaction as its producer knows it.
type modelTxn struct {
	producer    rsm.Producer
	startMs     int64
	isCommitted bool
	isLate      bool // it has added the newer topic, but written to the deleted one
}

// deletionModel runs one producer while the topic orders is deleted. The controller dates the deletion, and
// the coordinator and the partition's leader learn of it later, in any order.
type deletionModel struct {
	deletionScenario
	random   *rand.Rand
	now      time.Time
	image    *metadata.Image // of the coordinator
	ts       *Transactions
	log      []loggedRecord
	end      moldau.Offset // of the log
	producer rsm.Producer

	deletedMs     int64
	leaderKnows   bool
	last          *modelTxn
	withoutMarker []*modelTxn // that have records in the deleted log
}

type loggedRecord struct {
	Record
	offset moldau.Offset
}

type deletionScenario struct {
	version     int16
	aborts      bool // the producer aborts some transactions
	abortsLater bool // it begins to abort a minute after the deletion
	recreates   bool // a newer topic takes the name
	reloads     bool
	reloadsLast bool          // just before the restore is resolved
	compacts    bool          // before some reloads
	lags        bool          // the compacted records follow older ones that the replica had copied before
	skew        time.Duration // of the controller's clock
}

func newDeletionModel(s deletionScenario, seed uint64) *deletionModel {
	m := &deletionModel{
		deletionScenario: s,
		random:           rand.New(rand.NewPCG(seed, 0)),
		now:              time.Unix(1_000_000, 0),
		image:            metadata.Empty(),
	}
	m.change(&staterecord.Topic{Name: "orders", ID: ordersID})
	m.change(&staterecord.Topic{Name: "another", ID: ident.TopicID{3}})
	m.reload()
	m.initProducer()
	return m
}

func newInstance() *Init {
	return &Init{ID: "shop", Timeout: time.Hour, Expected: rsm.NoProducer(), NewProducerID: 7}
}

func (m *deletionModel) initProducer() {
	m.producer = m.apply(m.ts.InitProducer(m.now, 1, newInstance())).(ProducerReply).Producer
}

func (m *deletionModel) change(r staterecord.Record) {
	m.image, _ = m.image.Apply(m.image.Offset()+1, 1, []staterecord.Record{r})
}

// apply replays the records of out, and returns its response, if any.
func (m *deletionModel) apply(out Output) any {
	for _, r := range out.Records {
		m.end += moldau.Offset(m.random.IntN(3)) // records of other IDs, which a load no longer finds
		m.ts.Replay(m.end, r)
		if r.Value != nil {
			m.log = append(m.log, loggedRecord{r, m.end})
		}
		m.end++
	}
	if len(out.Replies) == 0 {
		return nil
	}
	return out.Replies[0].Response
}

func (m *deletionModel) reload() {
	if m.compacts && len(m.log) > 0 && m.random.IntN(2) == 0 {
		from, end := 0, m.random.IntN(len(m.log))
		if m.lags {
			from = m.random.IntN(end + 1)
		}
		m.log = slices.Delete(m.log, from, end)
	}
	m.ts = New(Config{TimeoutMax: time.Hour, Expiration: time.Hour, Image: func() *metadata.Image { return m.image }})
	for _, r := range m.log {
		m.ts.Replay(r.offset, r.Record)
	}
	m.ts.Loaded(m.now)
}

// pass lets time pass, in which the deletion may take a step.
func (m *deletionModel) pass() {
	m.now = m.now.Add(time.Millisecond)
	topic := m.image.Topic("orders")
	switch n := m.random.IntN(12); {
	case n == 0 && m.reloads:
		m.reload()
	case m.deletedMs == 0:
		if n == 1 {
			m.deletedMs = m.now.Add(m.skew).UnixMilli()
		}
	case n == 1:
		m.leaderKnows = true
	case n <= 4 && topic != nil && topic.ID == ordersID:
		m.change(&staterecord.RemoveTopic{TopicID: ordersID, DeletedMs: m.deletedMs})
	case n <= 7 && topic == nil && m.recreates:
		m.change(&staterecord.Topic{Name: "orders", ID: newerOrdersID})
	}
	m.now = m.now.Add(time.Millisecond)
}

func (m *deletionModel) add(partitions []moldau.TopicPartition) bool {
	request := &Add{ID: "shop", Producer: m.producer, Partitions: partitions, Version: m.version}
	return m.apply(m.ts.AddPartitions(m.now, 1, request)).([]errcode.Code)[0] == errcode.None
}

// transact runs a transaction, which includes orders if isAdmitted. It returns what the request handler
// decides for the next one, whose request may arrive before the markers are written.
func (m *deletionModel) transact(isAdmitted bool) (isNextAdmitted bool) {
	tx := &modelTxn{producer: m.producer, startMs: m.now.UnixMilli()}
	m.last = tx
	hasOrders := isAdmitted && m.add(ordersAndAnother)
	tx.isLate = m.isDeleted()
	if !hasOrders {
		m.add(ordersAndAnother[:1])
	}
	m.pass()
	// A partition accepts no other epoch while a transaction is open.
	isFenced := len(m.withoutMarker) > 0 && m.withoutMarker[0].producer != tx.producer
	if hasOrders && !m.leaderKnows && !isFenced {
		m.withoutMarker = append(m.withoutMarker, tx)
	}
	m.pass()
	tx.isCommitted = !m.aborts || m.random.IntN(3) > 0
	isReplaced := !tx.isCommitted && m.random.IntN(4) == 0
	if isReplaced { // a new instance fences the producer, which aborts the transaction as a timeout does
		m.apply(m.ts.InitProducer(m.now, rsm.NoTicket, newInstance()))
		m.ts.byID["shop"].deferred = nil // it repeats its request below
	} else {
		end := &End{ID: "shop", Producer: m.producer, Commit: tx.isCommitted, Version: m.version}
		m.producer = m.apply(m.ts.EndTransaction(m.now, 1, end)).(ProducerReply).Producer
	}
	isNextAdmitted = m.image.Topic("orders") != nil
	m.pass()
	for hasOrders && !m.isDeleted() && m.leaderKnows { // the marker fails, and is retried
		m.pass()
	}
	if hasOrders && !m.isDeleted() {
		m.withoutMarker = nil
	}
	m.pass()
	markers := m.ts.Tick(m.now).Effects[0].(*Markers)
	m.apply(m.ts.OnMarkersWritten(m.now, 1, markers, markers.Partitions))
	if isReplaced {
		m.initProducer()
	}
	m.pass()
	if m.random.IntN(2) == 0 {
		return isNextAdmitted
	}
	return m.image.Topic("orders") != nil
}

func (m *deletionModel) isDeleted() bool { return m.image.DeletedTopic(ordersID) != nil }

// run returns the outcome for the records without a marker. ok is false if there are none.
func (m *deletionModel) run() (outcome Outcome, ok bool) {
	isAdmitted := true
	for !m.isDeleted() {
		isAdmitted = m.transact(isAdmitted)
	}
	for range m.random.IntN(4) {
		isAdmitted = m.transact(isAdmitted)
	}
	if m.abortsLater {
		m.now = m.now.Add(time.Minute)
		m.leaderKnows = true
		m.aborts = true
		for range 10 {
			isAdmitted = m.transact(isAdmitted)
		}
	}
	if len(m.withoutMarker) == 0 {
		return OutcomeUnknown, false
	}
	if m.image.Topic("orders") != nil {
		m.change(&staterecord.RemoveTopic{TopicID: newerOrdersID, DeletedMs: m.now.UnixMilli()})
	}
	m.change(&staterecord.Topic{Name: "orders", ID: ordersID, Restoration: &staterecord.Restoration{DeletedMs: m.deletedMs}})
	if m.reloadsLast || (m.reloads && m.random.IntN(2) == 0) {
		m.reload()
	}
	query := []Interrupted{{Producer: m.withoutMarker[0].producer, Partition: ordersPartition, DeletedMs: m.deletedMs}}
	return m.apply(m.ts.FindOutcomes(1, query)).([]Outcome)[0], true
}

// mustBeKnown reports whether the coordinator has to remember a commit.
func (s deletionScenario) mustBeKnown() bool {
	if s.version >= transactionV2 {
		return !s.compacts
	}
	return !s.reloads && !(s.aborts && s.recreates)
}

// passesByWrongClock reports the exception of docs/internals/set-aside.md: the producer's last
// transaction has committed, and seems to have begun before the deletion.
func (m *deletionModel) passesByWrongClock() bool {
	return m.version < transactionV2 && m.skew > 0 && m.last.isCommitted && m.last.startMs <= m.deletedMs
}

func deletionScenarios() (all []deletionScenario) {
	for bits := range 64 {
		s := deletionScenario{
			version:   int16(1 + bits&1),
			aborts:    bits&2 != 0,
			recreates: bits&4 != 0,
			reloads:   bits&8 != 0,
			compacts:  bits&16 != 0,
			lags:      bits&32 != 0,
		}
		for _, s.skew = range []time.Duration{0, -20 * time.Millisecond, 20 * time.Millisecond} {
			if (s.reloads || !s.compacts) && (s.compacts || !s.lags) {
				all = append(all, s)
			}
		}
	}
	return all
}

func TestOutcomesOfInterruptedTransactions(t *testing.T) {
	seeds := uint64(150)
	if testing.Short() {
		seeds = 20
	}
	for _, s := range deletionScenarios() {
		commits := 0
		for seed := range seeds {
			m := newDeletionModel(s, seed)
			outcome, ok := m.run()
			if !ok {
				continue
			}
			isCommitted := !slices.ContainsFunc(m.withoutMarker, func(tx *modelTxn) bool { return !tx.isCommitted })
			name := fmt.Sprintf("%+v, seed %d", s, seed)
			switch {
			case outcome == OutcomeCommitted && isCommitted:
				commits++
			case outcome == OutcomeCommitted && !m.passesByWrongClock():
				t.Fatalf("%s: aborted records become visible", name)
			case isCommitted && !m.withoutMarker[0].isLate && s.mustBeKnown():
				t.Fatalf("%s: the outcome of a commit is %d", name, outcome)
			}
		}
		if commits == 0 {
			t.Errorf("%+v: no commit was found", s)
		}
	}
}

// Under version 1, an abort that compaction has removed from the middle of the epoch must not let the
// earlier commits pass for the outcome.
func TestLoadWithoutTheAbortFindsNoCommit(t *testing.T) {
	for seed := range uint64(3000) {
		s := deletionScenario{version: 1, aborts: true, reloadsLast: true, compacts: true, lags: true}
		m := newDeletionModel(s, seed)
		outcome, _ := m.run()
		hasAbort := slices.ContainsFunc(m.withoutMarker, func(tx *modelTxn) bool { return !tx.isCommitted })
		if outcome == OutcomeCommitted && hasAbort {
			t.Fatalf("seed %d: aborted records become visible", seed)
		}
	}
}

// Under version 1, a load finds the commit if the producer has aborted no transaction in the topic. The
// gaps that the records of other transactional IDs have left do not prevent that.
func TestLoadFindsMissedCommit(t *testing.T) {
	for seed := range uint64(100) {
		m := newDeletionModel(deletionScenario{version: 1, recreates: true, reloadsLast: true}, seed)
		if outcome, ok := m.run(); ok && outcome != OutcomeCommitted {
			t.Errorf("seed %d: the outcome is %d", seed, outcome)
		}
	}
}

// The operator stops the producer before the newer topic is replaced, which aborts a transaction there.
func TestLaterAbortInNewerTopicKeepsTheCommit(t *testing.T) {
	for seed := range uint64(100) {
		m := newDeletionModel(deletionScenario{version: 1, recreates: true, abortsLater: true}, seed)
		if outcome, ok := m.run(); ok && !m.withoutMarker[0].isLate && outcome != OutcomeCommitted {
			t.Errorf("seed %d: the outcome is %d", seed, outcome)
		}
	}
}

// One partition of the restored topic still has no leader when the producer aborts a transaction in another.
func TestAbortInRestoredTopicKeepsTheCommit(t *testing.T) {
	for seed := range uint64(100) {
		m := newDeletionModel(deletionScenario{version: 1}, seed)
		if _, ok := m.run(); !ok {
			continue
		}
		m.add([]moldau.TopicPartition{{Topic: "orders", Partition: 1}})
		m.apply(m.ts.EndTransaction(m.now, 1, &End{ID: "shop", Producer: m.producer, Version: m.version}))
		markers := m.ts.Tick(m.now).Effects[0].(*Markers)
		m.apply(m.ts.OnMarkersWritten(m.now, 1, markers, markers.Partitions))

		query := []Interrupted{{Producer: m.producer, Partition: ordersPartition, DeletedMs: m.deletedMs}}
		if outcome := m.apply(m.ts.FindOutcomes(1, query)).([]Outcome)[0]; outcome != OutcomeCommitted {
			t.Fatalf("seed %d: the outcome is %d", seed, outcome)
		}
	}
}

// The controller's clock is ahead, so the producer's next transaction seems to have begun before the deletion.
// The records of the missed commit must not wait for its outcome.
func TestNextTransactionDoesNotTakeOverMissedCommit(t *testing.T) {
	for seed := range uint64(100) {
		m := newDeletionModel(deletionScenario{version: 1, skew: time.Second}, seed)
		if _, ok := m.run(); !ok {
			continue
		}
		m.add(ordersAndAnother)
		query := []Interrupted{{Producer: m.producer, Partition: ordersPartition, DeletedMs: m.deletedMs}}
		if outcome := m.apply(m.ts.FindOutcomes(1, query)).([]Outcome)[0]; outcome != OutcomeCommitted {
			t.Fatalf("seed %d: the outcome is %d", seed, outcome)
		}
	}
}
