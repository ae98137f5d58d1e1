package txn

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// TestScripts runs the data-driven tests in testdata. Among them, exhausted.txt covers epoch
// exhaustion (KAFKA-9666, KAFKA-18660, KAFKA-19367), late.txt covers clients that return after
// their ID has expired (KAFKA-18019), and ends.txt covers the commit of an empty transaction
// (librdkafka 3575). -rewrite updates the expected output. The input of a "run" directive is a list
// of these commands:
//
//	init ID [current=PRODUCER/EPOCH] [timeout=]  InitProducerId
//	add ID PRODUCER/EPOCH [v=] PARTITION…        v: the client's transaction version, 2 by default
//	verify ID PRODUCER/EPOCH PARTITION…
//	commit, abort ID PRODUCER/EPOCH [v=]
//	markers-written ID [PARTITION…]              report the last requested markers as written
//	describe ID, list [min-duration=] [STATE…]
//	check-participants PRODUCER PARTITION…
//	wait DURATION                                advance time and handle deadlines
//	reload                                       rebuild the state machine from its log
//	crash [intact=1] [restored=1] [LOST…]        reload after a machine crash; see parseDataLoss
//	exhaust-epoch ID                             set the epoch to maxClientEpoch
//
// Each request prints its ticket number. Replies follow "N ←", records follow "+" and effects
// follow "!". New producer IDs are allocated from 100. After each command, the harness handles due
// deadlines and compares the state machine with one rebuilt from the records (INV-O4).
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		if strings.HasSuffix(path, "encodings.txt") { // belongs to TestEncodings
			return
		}
		s := newHarness(t)
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd != "run" {
				d.Fatalf(t, "unknown directive %q", d.Cmd)
			}
			var out strings.Builder
			for command := range strings.SplitSeq(d.Input, "\n") {
				out.WriteString(s.run(command))
			}
			return out.String()
		})
	})
}

// harness drives a state machine and keeps its log.
type harness struct {
	t              rapid.TB
	cfg            Config
	m              *Transactions
	log            []Record
	now            time.Time
	tickets        rsm.Ticket
	lastProducerID ident.ProducerID
	lastMarkers    map[string]*Markers // the last Markers effect per transactional ID
	epochs         map[ident.ProducerID]ident.ProducerEpoch
}

func newHarness(t rapid.TB) *harness {
	s := &harness{
		t:              t,
		now:            time.Unix(1_000_000, 0),
		lastProducerID: 99,
		lastMarkers:    map[string]*Markers{},
		epochs:         map[ident.ProducerID]ident.ProducerEpoch{},
		cfg: Config{
			TimeoutMax:    15 * time.Minute,
			Expiration:    7 * 24 * time.Hour,
			MaxMarkerWait: 5 * time.Second,
		},
	}
	s.m = New(s.cfg)
	s.m.Loaded(s.now)
	return s
}

func (h *harness) run(command string) string {
	keys := map[string]string{}
	var words []string
	for _, word := range strings.Fields(command) {
		if k, v, ok := strings.Cut(word, "="); ok {
			keys[k] = v
		} else {
			words = append(words, word)
		}
	}
	switch words[0] {
	case "wait":
		return h.wait(duration(h.t, words[1]))
	case "crash":
		h.m = h.reload()
		return h.apply(h.m.Recover(h.now, rsm.NoTicket, h.parseDataLoss(words[1:], keys))) + h.wait(0)
	case "reload":
		h.m = h.reload()
		return h.wait(0)
	case "exhaust-epoch":
		v := *h.log[h.m.byID[words[1]].lastOffset].Value
		v.ProducerEpoch = int16(maxClientEpoch)
		return h.apply(Output{Records: []Record{{words[1], &v}}, After: noOffset})
	}
	h.tickets++
	out := fmt.Sprintf("%d %s\n", h.tickets, words[0])
	o := h.request(words, keys, h.tickets)
	if len(o.Replies) == 1 {
		if reply, ok := o.Replies[0].Response.(ProducerReply); ok && reply.NeedsProducerID {
			h.lastProducerID++
			keys["fresh"] = strconv.Itoa(int(h.lastProducerID))
			o = h.request(words, keys, h.tickets)
		}
	}
	return out + h.apply(o) + h.wait(0)
}

func (h *harness) request(words []string, keys map[string]string, ticket rsm.Ticket) Output {
	id := ""
	if len(words) > 1 {
		id = words[1]
	}
	newID := ident.NoProducer
	if text, ok := keys["fresh"]; ok {
		newID = ident.ProducerID(number(h.t, text))
	}
	version := int16(2)
	if text, ok := keys["v"]; ok {
		version = int16(number(h.t, text))
	}
	switch words[0] {
	case "init":
		q := &Init{ID: id, Timeout: time.Minute, Expected: rsm.NoProducer(), NewProducerID: newID}
		if text, ok := keys["timeout"]; ok {
			q.Timeout = duration(h.t, text)
		}
		if text, ok := keys["current"]; ok {
			q.Expected = producer(h.t, text)
		}
		return h.m.InitProducer(h.now, ticket, q)
	case "add", "verify":
		return h.m.AddPartitions(h.now, ticket, &Add{
			ID:         id,
			Producer:   producer(h.t, words[2]),
			Partitions: partitions(h.t, words[3:]),
			VerifyOnly: words[0] == "verify",
			Version:    version,
		})
	case "commit", "abort":
		return h.m.EndTransaction(h.now, ticket, &End{
			ID:            id,
			Producer:      producer(h.t, words[2]),
			Commit:        words[0] == "commit",
			Version:       version,
			NewProducerID: newID,
		})
	case "markers-written":
		m := h.lastMarkers[id]
		written := m.Partitions
		if len(words) > 2 {
			written = partitions(h.t, words[2:])
		}
		return h.m.OnMarkersWritten(h.now, ticket, m, written)
	case "describe":
		return h.m.Describe(h.now, ticket, id)
	case "check-participants":
		var open []Participant
		for _, tp := range partitions(h.t, words[2:]) {
			open = append(open, Participant{ident.ProducerID(number(h.t, id)), tp})
		}
		return h.m.CheckParticipants(h.now, ticket, open)
	case "list":
		f := &Filter{States: words[1:], MinDuration: -1}
		if text, ok := keys["min-duration"]; ok {
			f.MinDuration = duration(h.t, text)
		}
		return h.m.List(h.now, ticket, f)
	}
	h.t.Fatalf("unknown command %q", words)
	return Output{}
}

// parseDataLoss reads the partitions that are not intact: PARTITION is empty, PARTITION:offline
// cannot be read, and PARTITION:PRODUCER/EPOCH:HOW knows one producer, whose transaction is "open",
// was "ended" just now, or ended "earlier".
func (h *harness) parseDataLoss(words []string, keys map[string]string) *DataLoss {
	loss := &DataLoss{
		StateIntact:        keys["intact"] != "",
		Restored:           keys["restored"] != "",
		ProducerExpiration: 24 * time.Hour,
		Partitions:         map[moldau.TopicPartition]map[ident.ProducerID]ProducerState{},
	}
	for _, word := range words {
		parts := strings.Split(word, ":")
		producers := map[ident.ProducerID]ProducerState{}
		switch len(parts) {
		case 2:
			producers = nil
		case 3:
			p := producer(h.t, parts[1])
			state := ProducerState{Epoch: p.Epoch, Open: parts[2] == "open"}
			if parts[2] != "earlier" {
				state.Timestamp = moldau.Timestamp(h.now.UnixMilli())
			}
			producers[p.ID] = state
		}
		loss.Partitions[partitions(h.t, parts[:1])[0]] = producers
	}
	return loss
}

func duration(t rapid.TB, text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func number(t rapid.TB, text string) int64 {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func producer(t rapid.TB, text string) rsm.Producer {
	id, epoch, _ := strings.Cut(text, "/")
	return rsm.Producer{ID: ident.ProducerID(number(t, id)), Epoch: ident.ProducerEpoch(number(t, epoch))}
}

func partitions(t rapid.TB, words []string) (list []moldau.TopicPartition) {
	for _, word := range words {
		tp, err := ident.ParseTopicPartition(word)
		if err != nil {
			t.Fatal(err)
		}
		list = append(list, tp)
	}
	return list
}

// wait advances time by d and handles each deadline on the way.
func (h *harness) wait(d time.Duration) string {
	var out strings.Builder
	end := h.now.Add(d)
	for range 10_000 {
		at, ok := h.m.Deadline()
		if !ok || at.After(end) {
			h.now = end
			return out.String()
		}
		if at.After(h.now) {
			h.now = at
		}
		out.WriteString(h.apply(h.m.Tick(h.now)))
	}
	h.t.Fatal("deadlines do not stop firing")
	return ""
}

// apply processes an output as the coordinator does: it replays the records and then delivers the
// replies and effects. It returns a transcript.
func (h *harness) apply(o Output) string {
	var out strings.Builder
	for _, r := range o.Records {
		decoded, known, err := Decode(rsm.Encode(r))
		if err != nil || !known {
			h.t.Fatalf("record %+v cannot be read back: %v", r, err)
		}
		h.m.Replay(moldau.Offset(len(h.log)), r)
		h.log = append(h.log, decoded)
		out.WriteString("+ " + formatRecord(r) + "\n")
		h.checkEpoch(r)
	}
	if o.Sync && len(o.Effects) == 0 {
		out.WriteString("synced\n")
	}
	if o.After >= moldau.Offset(len(h.log)) {
		h.t.Errorf("replies wait for offset %d of a log of %d records", o.After, len(h.log))
	}
	for _, r := range o.Replies {
		fmt.Fprintf(&out, "%d ← %s\n", r.To, formatReply(r.Response))
	}
	for _, e := range o.Effects {
		m, ok := e.(*Markers)
		if !ok {
			continue
		}
		h.lastMarkers[m.ID] = m
		fmt.Fprintf(&out, "! %s %d/%d commit=%t v%d %v\n",
			m.ID, m.Producer.ID, m.Producer.Epoch, m.Commit, m.Version, m.Partitions)
	}
	h.checkReplay()
	return out.String()
}

// checkEpoch checks that the epoch of a producer ID never decreases (INV-T7).
func (h *harness) checkEpoch(r Record) {
	if r.Value == nil {
		return
	}
	id, epoch := ident.ProducerID(r.Value.ProducerID), ident.ProducerEpoch(r.Value.ProducerEpoch)
	if before, ok := h.epochs[id]; ok && epoch < before {
		h.t.Fatalf("the epoch of producer %d decreased from %d to %d", id, before, epoch)
	}
	h.epochs[id] = epoch
}

// reload returns a new state machine built from the log.
func (h *harness) reload() *Transactions {
	m := New(h.cfg)
	for i, r := range h.log {
		m.Replay(moldau.Offset(i), r)
	}
	m.Loaded(h.now)
	return m
}

// checkReplay checks that the live state equals the state rebuilt from the log, with and without
// compaction (INV-O4).
func (h *harness) checkReplay() {
	reloaded := h.reload()
	compacted := New(h.cfg)
	newest := map[string]int{}
	for i, r := range h.log {
		newest[r.ID] = i
	}
	for i, r := range h.log {
		if newest[r.ID] == i {
			compacted.Replay(moldau.Offset(i), r)
		}
	}
	live := persistentState(h.m)
	for _, m := range []*Transactions{reloaded, compacted} {
		if replayed := persistentState(m); replayed != live {
			h.t.Fatalf("live state:\n%s\ndiffers from the reloaded state:\n%s", live, replayed)
		}
	}
}

// persistentState formats the persisted fields of all transactional IDs.
func persistentState(m *Transactions) string {
	var out strings.Builder
	for _, x := range m.sorted() {
		fmt.Fprintf(&out, "%s %d %v %d %d %v %v %v %v %v v%d\n",
			x.id, x.lastOffset, x.producer, x.previous, x.next, x.timeout, x.state, x.partitions,
			x.started.UnixMilli(), x.updated.UnixMilli(), x.version)
	}
	return out.String()
}

func formatRecord(r Record) string {
	if r == leadershipProof() {
		return "leadership proof"
	}
	if r.Value == nil {
		return r.ID + " deleted"
	}
	v := r.Value
	out := fmt.Sprintf("%s %d/%d %s", r.ID, v.ProducerID, v.ProducerEpoch, v.State)
	for _, t := range v.Topics {
		for _, p := range t.Partitions {
			out += fmt.Sprintf(" %s-%d", t.Topic, p)
		}
	}
	if v.NextProducerID >= 0 {
		out += fmt.Sprintf(" next %d", v.NextProducerID)
	}
	return out
}

func formatReply(response any) string {
	switch r := response.(type) {
	case ProducerReply:
		if r.Code != errcode.None {
			return r.Code.String()
		}
		if r.NeedsProducerID {
			return "needs a new producer ID"
		}
		return fmt.Sprintf("%d/%d", r.Producer.ID, r.Producer.Epoch)
	case kmsg.DescribeTransactionsResponseTransactionState:
		out := fmt.Sprintf("%s %s %d/%d", errcode.Code(r.ErrorCode), r.State, r.ProducerID, r.ProducerEpoch)
		for _, t := range r.Topics {
			out += fmt.Sprintf(" %s%v", t.Topic, t.Partitions)
		}
		return out
	case []kmsg.ListTransactionsResponseTransactionState:
		var out []string
		for _, l := range r {
			out = append(out, l.TransactionalID+" "+l.TransactionState)
		}
		return strings.Join(out, ", ")
	case []bool:
		return fmt.Sprint(r)
	case []errcode.Code:
		if len(r) > 0 && len(slices.Compact(slices.Clone(r))) == 1 {
			return r[0].String()
		}
	}
	return fmt.Sprint(response)
}
