package sharestate

import (
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

var testKey = staterecord.ShareKey{Group: "g", Topic: ident.TopicID{15: 7}}

// harness runs a state machine over a log in memory, as the coordinator runtime does.
type harness struct {
	t *testing.T
	*States
	im         *metadata.Image
	now        time.Time
	log        [][2][]byte // keys and values from offset 0
	logStart   moldau.Offset
	sequence   int64
	withholds  bool // commits
	lastOutput Output
}

func newHarness(t *testing.T) *harness {
	h := &harness{t: t, now: time.UnixMilli(1_700_000_000_000)}
	h.im, _ = metadata.Empty().Apply(1, 1, []staterecord.Record{
		&staterecord.Topic{Name: "t", ID: testKey.Topic},
		&staterecord.Partition{TopicID: testKey.Topic},
	})
	h.reload()
	return h
}

// reload replaces the state machine with one that is loaded from the log.
func (h *harness) reload() {
	h.States = New()
	for at := h.logStart; int(at) < len(h.log); at++ {
		r, known, err := staterecord.DecodeShareRecord(h.log[at][0], h.log[at][1])
		if !known {
			h.t.Fatalf("record %d: %v", at, err)
		}
		h.Replay(at, r)
	}
	h.Committed(moldau.Offset(len(h.log)))
	h.Loaded(h.now)
	h.DeleteOrphans(h.im)
}

func (h *harness) apply(out Output) {
	h.lastOutput = out
	for _, r := range out.Records {
		key, value := rsm.Encode(r)
		h.Replay(moldau.Offset(len(h.log)), r)
		h.log = append(h.log, [2][]byte{key, value})
	}
	if !h.withholds {
		h.Committed(moldau.Offset(len(h.log)))
	}
	for _, e := range out.Effects {
		h.logStart = e.(Prune).End
	}
}

// tick runs one Tick, and reports whether one was due.
func (h *harness) tick() bool {
	at, ok := h.Deadline()
	if !ok || h.now.Before(at) {
		return false
	}
	h.apply(h.Tick(h.now))
	return true
}

func (h *harness) advance(d time.Duration) {
	h.now = h.now.Add(d)
	for h.tick() {
	}
}

// request returns the next request of a sender in the given leader epoch.
func (h *harness) request(
	op staterecord.ShareOp, epoch ident.LeaderEpoch, start moldau.Offset,
) staterecord.ShareRequest {
	h.sequence++
	return staterecord.ShareRequest{
		Op:    op,
		Key:   testKey,
		Token: staterecord.FencingToken{Epoch: epoch, Sequence: h.sequence},
		State: staterecord.NewShareState(start),
	}
}

func (h *harness) write(
	epoch ident.LeaderEpoch, stateEpoch int32, start moldau.Offset, batches ...staterecord.StateBatch,
) staterecord.ShareRequest {
	req := h.request(staterecord.ReplaceShare, epoch, start)
	req.StateEpoch = stateEpoch
	req.State.Batches = batches
	return req
}

func (h *harness) send(req staterecord.ShareRequest) staterecord.ShareResult {
	h.apply(h.Execute(h.now, 1, h.im, &req))
	return h.lastOutput.Replies[0].Response.(staterecord.ShareResult)
}

func (h *harness) expect(want errcode.Code, req staterecord.ShareRequest) staterecord.ShareResult {
	h.t.Helper()
	got := h.send(req)
	if got.Code != want {
		h.t.Fatalf("%+v: got %v (%s), want %v", req, got.Code, got.Message, want)
	}
	return got
}

func (h *harness) expectStart(want moldau.Offset) {
	h.t.Helper()
	if got := h.expect(errcode.None, h.request(staterecord.SummarizeShare, 0, 0)).State.Start; got != want {
		h.t.Fatalf("the start offset is %d, want %d", got, want)
	}
}

// open creates the state, reads it in the given leader epoch and returns the state epoch.
func (h *harness) open(epoch ident.LeaderEpoch) int32 {
	h.t.Helper()
	h.expect(errcode.None, h.request(staterecord.CreateShare, 0, staterecord.NoStartOffset))
	return h.expect(errcode.None, h.request(staterecord.ReadShare, epoch, 0)).StateEpoch
}

func TestDelayedRequestsOfALeaderAreFenced(t *testing.T) {
	h := newHarness(t)
	staleRead := h.request(staterecord.ReadShare, 1, 0)
	epoch := h.open(1)
	older := h.write(1, epoch, 10)
	newer := h.write(1, epoch, 20)
	h.expect(errcode.None, newer)
	h.reload()
	h.expect(errcode.FencedLeaderEpoch, older)
	h.expect(errcode.FencedLeaderEpoch, staleRead)
	h.expect(errcode.None, newer) // a retry
	h.expectStart(20)

	h.sequence = 0 // the next leader counts for itself
	h.expect(errcode.None, h.request(staterecord.ReadShare, 2, 0))
	h.reload()
	h.expect(errcode.FencedLeaderEpoch, newer)
	h.expect(errcode.None, h.write(2, epoch, 5)) // its log is shorter
	h.expectStart(5)
}

// A group that is deleted and created again starts with the same group epoch.
func TestLeaderIsFencedByEachInitialization(t *testing.T) {
	h := newHarness(t)
	first := h.open(1)
	h.expect(errcode.None, h.request(staterecord.DeleteShare, 0, 0))
	h.expect(errcode.FencedStateEpoch, h.write(1, first, 10))
	h.expect(errcode.GroupIDNotFound, h.request(staterecord.ReadShare, 1, 0))
	h.advance(time.Hour)
	h.reload() // from an empty log
	second := h.open(1)
	h.expect(errcode.FencedStateEpoch, h.write(1, first, 10))
	h.expect(errcode.None, h.request(staterecord.InitializeShare, 0, 3))
	h.expect(errcode.FencedStateEpoch, h.write(1, second, 10))
	h.expectStart(3)
}

func TestResetOfAStateThatKafkaWrote(t *testing.T) {
	h := newHarness(t)
	value := &staterecord.ShareValue{StateEpoch: 1, State: staterecord.NewShareState(8)}
	h.apply(Output{Records: []staterecord.ShareRecord{{Key: testKey, Value: value}}})
	epoch := h.open(1)
	reset := h.request(staterecord.InitializeShare, 0, 0)
	reset.StateEpoch = 1
	h.expect(errcode.None, reset)
	h.expect(errcode.FencedStateEpoch, h.write(1, epoch, 10))
	h.expectStart(0)
}

func TestRepeatedInitializationKeepsProgress(t *testing.T) {
	h := newHarness(t)
	h.expect(errcode.None, h.request(staterecord.InitializeShare, 0, 3))
	epoch := h.open(1)
	repetition := h.request(staterecord.InitializeShare, 1, 3) // by the next group coordinator
	h.expect(errcode.None, repetition)
	h.expect(errcode.None, h.write(1, epoch, 10))
	h.reload()
	h.expect(errcode.None, repetition)
	h.expect(errcode.None, h.request(staterecord.CreateShare, 1, 0))
	h.expect(errcode.None, h.write(1, epoch, 11))

	reset := h.request(staterecord.InitializeShare, 1, 3)
	reset.StateEpoch = 1
	h.expect(errcode.None, reset)
	h.expectStart(3)
}

// A restore can leave state without its group. The next group of that name has the same epochs.
func TestInitializationReplacesTheProgressOfAnEarlierGroup(t *testing.T) {
	h := newHarness(t)
	h.expect(errcode.None, h.request(staterecord.InitializeShare, 0, 3))
	h.expect(errcode.None, h.write(1, h.open(1), 10))
	h.reload()
	h.expect(errcode.None, h.request(staterecord.InitializeShare, 1, 3))
	h.expectStart(3)
}

func TestDelayedRequestsOfAGroupCoordinatorAreFenced(t *testing.T) {
	h := newHarness(t)
	initialize := h.request(staterecord.InitializeShare, 0, 7)
	deletion := h.request(staterecord.DeleteShare, 0, 0)
	h.now = h.now.Add(pruneInterval)
	h.expect(errcode.None, deletion)
	h.advance(time.Minute) // prunes
	h.reload()
	h.expect(errcode.FencedLeaderEpoch, initialize)
	h.expectStart(staterecord.NoStartOffset)

	h.expect(errcode.None, h.request(staterecord.CreateShare, 1, 9))
	h.expect(errcode.FencedLeaderEpoch, deletion)
	h.expectStart(9)
}

func TestStartOffsetIsSyncedOnce(t *testing.T) {
	h := newHarness(t)
	epoch := h.open(1)
	for i, want := range []bool{true, false} {
		h.expect(errcode.None, h.write(1, epoch, 10))
		if h.lastOutput.Sync != want {
			t.Errorf("write %d: Sync is %v", i, !want)
		}
	}
}

func TestRedriveIsSynced(t *testing.T) {
	h := newHarness(t)
	epoch := h.open(1)
	h.expect(errcode.None, h.write(1, epoch, 10))
	failed := func(first, last moldau.Offset) staterecord.StateBatch {
		return staterecord.StateBatch{First: first, Last: last, DeliveryCount: 1}
	}
	archived := func(first, last moldau.Offset) staterecord.StateBatch {
		return staterecord.StateBatch{First: first, Last: last, State: staterecord.Archived}
	}
	type batches = []staterecord.StateBatch
	for _, step := range []struct {
		name              string
		redriven, batches batches
		want              bool
	}{
		{name: "below the start offset", redriven: batches{{First: 2, Last: 3}}, want: true},
		{name: "a redriven record fails", redriven: batches{failed(2, 2), {First: 3, Last: 3}}},
		{name: "its neighbour fails too", redriven: batches{failed(2, 3)}},
		{name: "one is accepted", redriven: batches{failed(3, 3)}},
		{name: "it is exchanged for another", redriven: batches{failed(4, 4)}, want: true},
		{name: "records are archived", batches: batches{failed(10, 10), archived(11, 14)}},
		{name: "above the start offset", batches: batches{archived(11, 11), archived(13, 14)}, want: true},
		{name: "the last archived one", batches: batches{archived(11, 11), archived(13, 13)}, want: true},
		{name: "all are archived", batches: batches{archived(11, 15)}},
	} {
		req := h.write(1, epoch, 10, step.batches...)
		req.State.Redriven = step.redriven
		h.expect(errcode.None, req)
		if h.lastOutput.Sync != step.want {
			t.Errorf("%s: Sync is %v", step.name, !step.want)
		}
	}
}

func TestSummaryShowsCommittedState(t *testing.T) {
	h := newHarness(t)
	epoch := h.open(1)
	h.expect(errcode.None, h.write(1, epoch, 10))
	h.withholds = true
	h.expect(errcode.None, h.write(1, epoch, 20))
	h.expectStart(10)
	h.withholds = false
	h.apply(Output{})
	h.expectStart(20)
}

// Each acknowledged range between unacknowledged records survives a load, however many there are,
// and a state that could not be stored is rejected instead of being cut (apache/pulsar#742).
func TestLargestState(t *testing.T) {
	h := newHarness(t)
	var batches []staterecord.StateBatch
	for i := range moldau.Offset(BatchesMax + 1) {
		batches = append(batches, staterecord.StateBatch{First: 2 * i, Last: 2 * i, AvailableAt: 1, Cause: 1})
	}
	epoch := h.open(1)
	h.expect(errcode.InvalidRequest, h.write(1, epoch, 0, batches...))
	h.expect(errcode.None, h.write(1, epoch, 0, batches[1:]...))
	if size := len(h.log[len(h.log)-1][1]) + math.MaxInt16; size > SnapshotBytesMax {
		t.Errorf("the record can have %d bytes", size)
	}
	h.reload()
	if got := h.send(h.request(staterecord.ReadShare, 2, 0)).State.Batches; !slices.Equal(got, batches[1:]) {
		t.Errorf("%d of %d batches were loaded, or they differ", len(got), BatchesMax)
	}
}

func TestMalformedRequestsChangeNothing(t *testing.T) {
	h := newHarness(t)
	epoch := h.open(1)
	type request = staterecord.ShareRequest
	batches := func(b ...staterecord.StateBatch) func(*request) { return func(r *request) { r.State.Batches = b } }
	for name, change := range map[string]func(*request){
		"no group":              func(r *request) { r.Key.Group = "" },
		"a long group":          func(r *request) { r.Key.Group = strings.Repeat("g", math.MaxInt16+1) },
		"an unknown operation":  func(r *request) { r.Op = 99 },
		"a negative epoch":      func(r *request) { r.Token.Epoch = -1 },
		"no state epoch":        func(r *request) { r.StateEpoch = -1 },
		"a negative start":      func(r *request) { r.State.Start = -2 },
		"a reversed range":      batches(staterecord.StateBatch{First: 2, Last: 1}),
		"the largest offset":    batches(staterecord.StateBatch{Last: math.MaxInt64}),
		"a lock":                batches(staterecord.StateBatch{State: staterecord.Acquired}),
		"an unknown state":      batches(staterecord.StateBatch{State: 5}),
		"a negative count":      batches(staterecord.StateBatch{DeliveryCount: -1}),
		"overlapping batches":   batches(staterecord.StateBatch{Last: 1}, staterecord.StateBatch{First: 1, Last: 2}),
		"a bad redriven offset": func(r *request) { r.State.Redriven = []staterecord.StateBatch{{First: -1}} },
	} {
		req := h.write(1, epoch, 0)
		change(&req)
		if got := h.send(req); got.Code != errcode.InvalidRequest || len(h.lastOutput.Records) > 0 {
			t.Errorf("%s: got %v and %d records", name, got.Code, len(h.lastOutput.Records))
		}
	}
}

func TestStateOfADeletedTopicIsDeleted(t *testing.T) {
	for _, isLoading := range []bool{false, true} {
		h := newHarness(t)
		h.open(1)
		stale := h.im
		h.im, _ = h.im.Apply(2, 1, []staterecord.Record{&staterecord.RemoveTopic{TopicID: testKey.Topic}})
		if isLoading {
			h.reload()
		} else {
			h.DeleteOrphans(h.im)
		}
		h.advance(0)
		h.im = stale
		h.expect(errcode.UnknownTopicOrPartition, h.request(staterecord.CreateShare, 0, 0))
		h.reload()
		if h.Len() != 0 {
			t.Errorf("loading %v: the state remains", isLoading)
		}
	}
}

// An idle share partition must not keep the log from being pruned (KAFKA-18170), and an idle log is
// not written.
func TestLogStaysBounded(t *testing.T) {
	h := newHarness(t)
	idle := h.request(staterecord.CreateShare, 0, 42)
	idle.Key.Group = "idle"
	h.expect(errcode.None, idle)
	epoch := h.open(1)
	batches := make([]staterecord.StateBatch, 1000)
	for i := range batches {
		batches[i] = staterecord.StateBatch{First: moldau.Offset(2 * i), Last: moldau.Offset(2 * i)}
	}
	for range 300 {
		h.expect(errcode.None, h.write(1, epoch, 0, batches...))
		h.advance(0)
	}
	if kept := len(h.log) - int(h.logStart); kept > 220 {
		t.Errorf("%d of %d records are kept", kept, len(h.log))
	}
	h.advance(pruneInterval)
	if kept := len(h.log) - int(h.logStart); kept != 2 {
		t.Errorf("%d records are kept for two share partitions", kept)
	}
	h.reload()
	if at, ok := h.Deadline(); ok {
		t.Errorf("an idle log has work at %v", at)
	}
	idle.Op = staterecord.SummarizeShare
	if got := h.send(idle).State.Start; got != 42 {
		t.Errorf("the idle share partition starts at %d", got)
	}
}

func TestStatesThatNeedTheirLeader(t *testing.T) {
	h := newHarness(t)
	epoch := h.open(1)
	archiving := []staterecord.StateBatch{{State: staterecord.Archiving}}
	for _, c := range []struct {
		state staterecord.ShareState
		want  int
	}{
		{staterecord.ShareState{Batches: archiving}, 1},
		{staterecord.ShareState{Batches: []staterecord.StateBatch{{HandBacks: 3}}}, 1},
		{staterecord.ShareState{Arrivals: []staterecord.Arrival{{End: 1}}}, 1},
		{staterecord.ShareState{Start: 5, Redriven: archiving}, 1},
		{staterecord.ShareState{Batches: []staterecord.StateBatch{{State: staterecord.Archived}}}, 0},
	} {
		req := h.write(1, epoch, 0)
		req.State = c.state
		h.expect(errcode.None, req)
		needsLeader := func(_ staterecord.ShareKey, s *staterecord.ShareState) bool { return share.NeedsLeader(s) }
		if got := h.Find(needsLeader); len(got) != c.want {
			t.Errorf("%+v: got %v", c.state, got)
		}
	}
}

// TestRandomRequests delays and repeats the requests of successive leaders, while the coordinator
// prunes and fails over at any step. The state must be that of the latest write that succeeded, and
// a loaded state machine must equal the running one (INV-O4).
func TestRandomRequests(t *testing.T) {
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		h := newHarness(t)
		stateEpoch := h.open(0)
		var epoch ident.LeaderEpoch
		var inFlight []staterecord.ShareRequest
		fence := staterecord.NoToken()
		want := staterecord.NoStartOffset
		for step := range 300 {
			switch random.IntN(8) {
			case 0:
				epoch++
				inFlight = append(inFlight, h.request(staterecord.ReadShare, epoch, 0))
			case 1, 2:
				sender := max(epoch-ident.LeaderEpoch(random.IntN(2)), 0)
				inFlight = append(inFlight, h.write(sender, stateEpoch, moldau.Offset(step)))
			case 3:
				other := h.request([]staterecord.ShareOp{
					staterecord.CreateShare,
					staterecord.DeleteShare,
				}[random.IntN(2)], 0, 0)
				other.Key.Group = fmt.Sprint("other-", random.IntN(3))
				h.expect(errcode.None, other)
			case 4:
				h.now = h.now.Add(time.Duration(random.IntN(4)) * time.Minute)
				h.tick()
			case 5:
				running := h.States
				h.reload()
				if !reflect.DeepEqual(running.byKey, h.byKey) {
					t.Fatalf("seed %d, step %d: the loaded state differs", seed, step)
				}
			}
			if len(inFlight) == 0 {
				continue
			}
			req := inFlight[max(len(inFlight)-1-random.IntN(4), 0)]
			if req.Token.Compare(fence) < 0 {
				h.expect(errcode.FencedLeaderEpoch, req)
			} else {
				h.expect(errcode.None, req)
				fence = req.Token
			}
			if fence == req.Token && req.Op == staterecord.ReplaceShare {
				want = req.State.Start
			}
			h.expectStart(want)
		}
	}
}

// TestCombine compares Kafka's merge rule with its definition for single offsets.
func TestCombine(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	rank := func(b staterecord.StateBatch) int { return 10*int(b.DeliveryCount) + int(b.State) }
	for range 2000 {
		start := moldau.Offset(random.IntN(10))
		var batches []staterecord.StateBatch
		var want, got [30]int
		for range random.IntN(7) {
			first := moldau.Offset(random.IntN(20))
			b := staterecord.StateBatch{
				First:         first,
				Last:          first + moldau.Offset(random.IntN(10)),
				State:         staterecord.DeliveryState(2 * random.IntN(3)),
				DeliveryCount: int16(1 + random.IntN(2)),
			}
			batches = append(batches, b)
			for at := max(b.First, start); at <= b.Last; at++ {
				want[at] = max(want[at], rank(b))
			}
		}
		combined := combine(slices.Clone(batches), start)
		for _, b := range combined {
			for at := b.First; at <= b.Last; at++ {
				got[at] = rank(b)
			}
		}
		if got != want || !isOrdered(combined) {
			t.Fatalf("from %d, %+v became %+v", start, batches, combined)
		}
	}
}
