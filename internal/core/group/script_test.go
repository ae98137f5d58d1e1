package group

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// TestScripts runs the data-driven tests in testdata; -rewrite updates their expected output. The
// input of a "run" directive is a list of these commands, in which MEMBER "-" is an empty ID:
//
//	set KEY=VALUE…
//	    Change the config: delay, max-size, retention, retention-check, assignment-interval, policy.
//	join GROUP MEMBER [KEY=VALUE…] PROTOCOL:METADATA…
//	    JoinGroup. Keys: instance, client, v, session, rebalance, type. A consumer's METADATA is
//	    @TOPIC+…/TOPIC-PARTITION+…, its subscription and its owned partitions.
//	sync GROUP MEMBER GENERATION [instance=] [MEMBER=ASSIGNMENT…]
//	    SyncGroup. A consumer's ASSIGNMENT is @TOPIC-PARTITION+….
//	heartbeat GROUP MEMBER GENERATION [instance=] [watch=CONNECTION]
//	disconnect GROUP MEMBER watch=CONNECTION
//	    The connection closes. The member has asked to be removed one second later.
//	leave GROUP MEMBER [instance=]
//	consumer-heartbeat GROUP MEMBER EPOCH [KEY=VALUE…]
//	    ConsumerGroupHeartbeat. Keys: topics, regex, owned, instance, assignor, rebalance, slow.
//	resolve-regex GROUP EXPRESSION [as-of=OFFSET topics=]
//	    Finish the background resolution that a heartbeat with slow=1 requested.
//	commit GROUP MEMBER GENERATION [v=] [retention=] [producer=] TOPIC-PARTITION=OFFSET…
//	    OffsetCommit, or TxnOffsetCommit if a producer is given.
//	write-marker PRODUCER commit|abort
//	fetch GROUP [stable=yes] [member= epoch=] [TOPIC-PARTITION…]
//	delete-offsets GROUP TOPIC-PARTITION…
//	describe GROUP, consumer-describe GROUP, list [STATE…], delete GROUP
//	topic NAME PARTITIONS
//	    Create or expand a topic, or delete it if PARTITIONS is 0.
//	topic-deleted TOPIC [ago=]
//	    Notify the coordinator of a topic deletion.
//	journal GROUP
//	    Print the rebalances since the last journal command.
//	wait DURATION
//	    Advance the clock and process timeouts.
//	reload
//	    Discard the state machine and load it from the log.
//
// A request prints its ticket number N. Replies follow "N ←" and records follow "+". After each
// command, the state machine is compared with one loaded from the log (O4, KAFKA-20254).
//
// Regression cases: transactions.txt checks that an offset with a pending replacement does not
// expire (Redpanda CORE-16998, CORE-17000). limits.txt covers KAFKA-9844, expiry.txt KAFKA-8069 and
// KAFKA-13636, and versions.txt KAFKA-14422. In consumer_static.txt a fenced static member rejoins
// (KAFKA-19233).
func TestScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatal("found no scripts", err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			s := newHarness(t)
			t.Cleanup(s.checkResponsesUnchanged)
			datadriven.RunTest(t, file, func(t *testing.T, d *datadriven.TestData) string {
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
}

// harness drives a state machine with an in-memory log and a fake clock.
type harness struct {
	t             rapid.TB
	cfg           config.Groups
	m             *Groups
	log           []Record
	keys          []string // parallel to log; empty for a marker
	now           time.Time
	tickets       rsm.Ticket
	ids           int
	journal       []Rebalance
	txnProducer   *rsm.Producer // set while running a transactional command
	cluster       *metadata.Image
	groupConfig   config.Group
	compareEvery  int // steps between reload checks; 0 checks every step
	steps         int
	sentResponses map[kmsg.Response][]byte // each response's encoding when it was returned
}

func newHarness(t rapid.TB) *harness {
	s := &harness{t: t, sentResponses: map[kmsg.Response][]byte{}, now: time.Unix(1_000_000, 0), cfg: config.Groups{
		SessionTimeoutMin: 6 * time.Second, SessionTimeoutMax: 30 * time.Minute, InitialDelay: 3 * time.Second, MembersMax: 100,
		OffsetMetadataBytesMax: 20, OffsetRetention: time.Hour, OffsetRetentionCheck: 10 * time.Minute,
	}}
	s.cluster = metadata.Empty()
	s.groupConfig = config.Group{SessionTimeout: 45 * time.Second, HeartbeatInterval: 5 * time.Second}
	s.cfg.Consumers = config.Consumers{
		Assignors: []string{uniformAssignor, rangeAssignor}, MembersMax: 100, Upgrade: true, Downgrade: true, RegexRefreshInterval: 10 * time.Minute,
	}
	s.m = New(s.cfg, s.lookupConfig)
	s.m.Loaded(s.now)
	return s
}

func (s *harness) lookupConfig(*metadata.Image, string) config.Group { return s.groupConfig }

// commandArgs is a parsed script command: positional words and KEY=VALUE options.
type commandArgs struct {
	t          rapid.TB
	positional []string
	keys       map[string]string
}

func (s *harness) parse(command string, keys ...string) commandArgs {
	w := commandArgs{t: s.t, keys: map[string]string{}}
	for _, word := range strings.Fields(command) {
		if k, v, ok := strings.Cut(word, "="); ok && slices.Contains(keys, k) {
			w.keys[k] = v
		} else {
			w.positional = append(w.positional, word)
		}
	}
	return w
}

func (w commandArgs) number(text string) int64 {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		w.t.Fatal(err)
	}
	return n
}

func (w commandArgs) int(key string, fallback int64) int64 {
	if text, ok := w.keys[key]; ok {
		return w.number(text)
	}
	return fallback
}

func (w commandArgs) millis(key string, fallback time.Duration) int32 {
	if text, ok := w.keys[key]; ok {
		d, err := time.ParseDuration(text)
		if err != nil {
			w.t.Fatal(err)
		}
		fallback = d
	}
	return int32(fallback.Milliseconds())
}

func (w commandArgs) instance() *string {
	if id, ok := w.keys["instance"]; ok {
		return &id
	}
	return nil
}

func memberID(word string) string {
	if word == "-" {
		return ""
	}
	return word
}

func (w commandArgs) partition(text string) moldau.TopicPartition {
	at, err := ident.ParseTopicPartition(text)
	if err != nil {
		w.t.Fatal(err)
	}
	return at
}

func (s *harness) run(command string) string {
	w := s.parse(command, "topics", "regex", "owned", "assignor", "assignment-interval", "policy", "instance", "client", "v", "session", "rebalance", "type", "delay", "max-size", "retention", "retention-check", "producer", "stable", "member", "epoch", "ago", "slow", "as-of", "watch")
	name := w.positional[0]
	switch name {
	case "set":
		s.set(w)
		return ""
	case "wait":
		return s.wait(w.positional[1])
	case "journal":
		return s.formatJournal(w.positional[1])
	case "reload":
		s.m = s.loadAll()
		return ""
	case "topic":
		s.setTopic(w.positional[1], int(w.number(w.positional[2])))
		return ""
	case "write-marker":
		e := &TxnMarker{Producer: rsm.Producer{ID: ident.ProducerID(w.number(w.positional[1]))}, Commit: w.positional[2] == "commit"}
		s.replay(e, e)
		s.checkReload()
		return ""
	}
	if s.txnProducer = nil; w.keys["producer"] != "" {
		s.txnProducer = &rsm.Producer{ID: ident.ProducerID(w.int("producer", 0))}
	}
	s.tickets++
	return fmt.Sprintf("%d %s\n", s.tickets, name) + s.applyOutput(s.request(w, s.tickets))
}

func (s *harness) set(w commandArgs) {
	duration := func(key string, into *time.Duration) { *into = time.Duration(w.millis(key, *into)) * time.Millisecond }
	duration("delay", &s.cfg.InitialDelay)
	duration("retention", &s.cfg.OffsetRetention)
	duration("retention-check", &s.cfg.OffsetRetentionCheck)
	duration("assignment-interval", &s.groupConfig.AssignmentInterval)
	if policy, ok := w.keys["policy"]; ok {
		s.cfg.Consumers.Upgrade, s.cfg.Consumers.Downgrade = policy == "both", policy == "both"
	}
	s.cfg.MembersMax = int(w.int("max-size", int64(s.cfg.MembersMax)))
	s.m = s.loadAll()
}

func (s *harness) request(w commandArgs, to rsm.Ticket) Output {
	s.m.OnMetadataUpdate(s.now, s.cluster)
	switch group := w.positional[min(1, len(w.positional)-1)]; w.positional[0] {
	case "join":
		return s.join(w, to)
	case "resolve-regex":
		r := s.resolveRegex(w.positional[2])
		if asOf := w.keys["as-of"]; asOf != "" { // the result of another metadata image
			r.AsOf, r.Topics = moldau.Offset(w.number(asOf)), strings.Split(w.keys["topics"], ",")
		}
		return s.m.UpdateRegex(s.now, to, group, r)
	case "sync":
		req := kmsg.NewPtrSyncGroupRequest()
		req.Group, req.MemberID, req.Generation, req.InstanceID = group, w.positional[2], int32(w.number(w.positional[3])), w.instance()
		for _, word := range w.positional[4:] {
			m, a, _ := strings.Cut(word, "=")
			req.GroupAssignment = append(req.GroupAssignment, kmsg.SyncGroupRequestGroupAssignment{MemberID: m, MemberAssignment: w.assignment(a)})
		}
		return s.m.Sync(s.now, to, req)
	case "heartbeat":
		req := kmsg.NewPtrHeartbeatRequest()
		req.Group, req.MemberID, req.Generation, req.InstanceID = group, w.positional[2], int32(w.number(w.positional[3])), w.instance()
		if connection := w.keys["watch"]; connection != "" {
			return s.m.HeartbeatWithWatch(s.now, to, req, Watch{Connection: connection})
		}
		return s.m.Heartbeat(s.now, to, req)
	case "disconnect":
		watch := Watch{Group: group, Member: w.positional[2], Connection: w.keys["watch"], Timeout: time.Second}
		return s.m.Disconnect(s.now, to, watch)
	case "leave":
		req := kmsg.NewPtrLeaveGroupRequest()
		req.Version, req.Group = 5, group
		req.Members = []kmsg.LeaveGroupRequestMember{{MemberID: memberID(w.positional[2]), InstanceID: w.instance()}}
		return s.m.Leave(s.now, to, req)
	case "commit":
		return s.commit(w, to)
	case "fetch":
		f := &Fetch{Group: group, All: len(w.positional) == 2, Stable: w.keys["stable"] != "", Epoch: int32(w.int("epoch", -1))}
		if member, ok := w.keys["member"]; ok {
			f.Member = &member
		}
		for _, word := range w.positional[2:] {
			f.Partitions = append(f.Partitions, w.partition(word))
		}
		return s.m.FetchOffsets(s.now, to, f)
	case "delete-offsets":
		var list []moldau.TopicPartition
		for _, word := range w.positional[2:] {
			list = append(list, w.partition(word))
		}
		return s.m.DeleteOffsets(s.now, to, group, list)
	case "topics-deleted":
		return s.m.OnTopicsDeleted(s.now, to, s.cluster)
	case "describe":
		return s.m.Describe(s.now, to, group, int16(w.int("v", 6)))
	case "list":
		return s.m.List(to, Filter{States: w.positional[1:]})
	case "delete":
		return s.m.Delete(s.now, to, group)
	case "consumer-heartbeat":
		return s.consumerHeartbeat(w, to)
	case "consumer-describe":
		return s.m.DescribeConsumerGroup(s.now, to, group)
	}
	s.t.Fatalf("no command %q", w.positional)
	return Output{}
}

func (s *harness) join(w commandArgs, to rsm.Ticket) Output {
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version, req.Group, req.MemberID, req.InstanceID = int16(w.int("v", 9)), w.positional[1], memberID(w.positional[2]), w.instance()
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = w.millis("session", 10*time.Second), w.millis("rebalance", time.Minute)
	req.ProtocolType = "consumer"
	if kind, ok := w.keys["type"]; ok {
		req.ProtocolType = kind
	}
	for _, word := range w.positional[3:] {
		name, metadata, _ := strings.Cut(word, ":")
		req.Protocols = append(req.Protocols, kmsg.JoinGroupRequestProtocol{Name: name, Metadata: w.subscription(metadata)})
	}
	client := "c"
	if c, ok := w.keys["client"]; ok {
		client = c
	}
	s.ids++
	return s.m.Join(s.now, to, Client{client, "/host"}, req, strconv.Itoa(s.ids))
}

func (s *harness) commit(w commandArgs, to rsm.Ticket) Output {
	version := int64(9) // of OffsetCommit
	if s.txnProducer != nil {
		version = 5 // of TxnOffsetCommit
	}
	c := &Commit{Group: w.positional[1], Member: memberID(w.positional[2]), Generation: int32(w.number(w.positional[3])), Version: int16(w.int("v", version)), Retention: -1, Transactional: s.txnProducer != nil}
	if _, ok := w.keys["retention"]; ok {
		c.Retention = time.Duration(w.millis("retention", 0)) * time.Millisecond
	}
	for _, word := range w.positional[4:] {
		at, position, _ := strings.Cut(word, "=")
		next, metadata, _ := strings.Cut(position, "/")
		c.Offsets = append(c.Offsets, CommitOffset{Partition: w.partition(at), Topic: s.topicID(w.partition(at).Topic), Next: moldau.Offset(w.number(next)), Epoch: 7, Metadata: metadata})
	}
	return s.m.CommitOffsets(s.now, to, c)
}

// wait advances the clock by the given duration, calling Tick at each deadline.
func (s *harness) wait(text string) string {
	d, err := time.ParseDuration(text)
	if err != nil {
		s.t.Fatal(err)
	}
	var out strings.Builder
	end := s.now.Add(d)
	for range 10_000 {
		at, ok := s.m.Deadline()
		if !ok || at.After(end) {
			s.now = end
			return out.String()
		}
		if at.After(s.now) {
			s.now = at
		}
		out.WriteString(s.applyOutput(s.m.Tick(s.now)))
	}
	s.t.Fatal("the deadline never advances: Tick is in a busy loop")
	return ""
}

// applyOutput acts as the coordinator runtime: it replays the records and collects the effects and
// replies. It returns the script output.
func (s *harness) applyOutput(o Output) string {
	var out strings.Builder
	for _, r := range o.Records {
		key, value := rsm.Encode(r)
		decoded, known, err := Decode(key, value)
		if err != nil || !known {
			s.t.Fatalf("record %+v cannot be read back: %v", r, err)
		}
		if s.txnProducer != nil {
			r, decoded = InTransaction(r, *s.txnProducer), InTransaction(decoded, *s.txnProducer)
		}
		s.replay(r, decoded)
		out.WriteString("+ " + s.formatRecord(r) + "\n")
	}
	if o.After >= moldau.Offset(len(s.log)) {
		s.t.Errorf("replies wait for offset %d of a log of %d records", o.After, len(s.log))
	}
	for _, e := range o.Effects {
		if stale, ok := e.(*StaleRegex); ok {
			fmt.Fprintf(&out, "! %s resolve %q\n", stale.Group, stale.Expression)
			continue
		}
		s.journal = append(s.journal, e.(Rebalance))
	}
	for _, r := range o.Replies {
		fmt.Fprintf(&out, "%d ← %s\n", r.To, s.formatReply(r.Response))
		if response, ok := r.Response.(kmsg.Response); ok {
			response.SetVersion(response.MaxVersion())
			s.sentResponses[response] = response.AppendTo(nil)
		}
	}
	s.checkReload()
	return out.String()
}

// checkResponsesUnchanged verifies that no response aliases group state that changed later. In the
// broker, another goroutine encodes the response.
func (s *harness) checkResponsesUnchanged() {
	for response, encoded := range s.sentResponses {
		if !bytes.Equal(response.AppendTo(nil), encoded) {
			s.t.Errorf("a response changed after it was returned: %+v", response)
		}
	}
}

// replay applies r to the state machine and appends its decoded form to the log.
func (s *harness) replay(r, decoded Record) {
	s.m.Replay(moldau.Offset(len(s.log)), r)
	s.log, s.keys = append(s.log, decoded), append(s.keys, string(decoded.AppendKey(nil)))
}

// loadAll returns a new state machine loaded from the whole log.
func (s *harness) loadAll() *Groups { return s.load(func(int) bool { return true }) }

// load returns a new state machine loaded from the records whose index satisfies keep.
func (s *harness) load(keep func(i int) bool) *Groups {
	m := New(s.cfg, s.lookupConfig)
	for i, r := range s.log {
		if keep(i) {
			m.Replay(moldau.Offset(i), r)
		}
	}
	m.Loaded(s.now)
	return m
}

// survivesCompaction reports whether compaction keeps record i. Below the last stable offset it
// keeps the latest non-aborted record of each key, and from there on everything (KAFKA-5247,
// KAFKA-14505).
func (s *harness) survivesCompaction(i int) bool {
	return s.survivesCompactionTo(i, s.lastStableOffset())
}

// survivesCompactionTo is survivesCompaction for a log cleaner that has reached offset end.
func (s *harness) survivesCompactionTo(i, end int) bool {
	if i >= end {
		return true
	}
	c, ok := s.log[i].(*OffsetCommitRecord)
	if !ok {
		return s.keys[i] == "" || !slices.Contains(s.keys[i+1:end], s.keys[i])
	}
	aborted := func(c *OffsetCommitRecord, i int) bool {
		return c.TxnProducer != nil && !s.findMarker(c.TxnProducer.ID, i).Commit
	}
	for j, r := range s.log[i+1 : end] {
		if later, ok := r.(*OffsetCommitRecord); ok && later.ID == c.ID && later.Partition == c.Partition && !aborted(later, i+1+j) {
			return false
		}
	}
	return !aborted(c, i)
}

// lastStableOffset returns the offset of the first record of an open transaction, or the log end
// offset.
func (s *harness) lastStableOffset() int {
	for i, r := range s.log {
		if c, ok := r.(*OffsetCommitRecord); ok && c.TxnProducer != nil && s.findMarker(c.TxnProducer.ID, i) == nil {
			return i
		}
	}
	return len(s.log)
}

// findMarker returns the producer's first marker at or after index i, or nil.
func (s *harness) findMarker(id ident.ProducerID, i int) *TxnMarker {
	for _, r := range s.log[i:] {
		if e, ok := r.(*TxnMarker); ok && e.Producer.ID == id {
			return e
		}
	}
	return nil
}

// checkReload verifies that a restart would recover the current state, from the full log and from
// several stages of compaction (O4).
func (s *harness) checkReload() {
	if s.steps++; s.compareEvery > 0 && s.steps%s.compareEvery != 0 {
		return
	}
	s.compareWith(s.loadAll())
	s.compareWith(s.load(s.survivesCompaction))
	s.compareWith(s.load(func(i int) bool { return s.survivesCompactionTo(i, s.lastStableOffset()/2) }))
	s.compareWith(s.load(func(i int) bool { // with tombstones removed as well
		_, value := rsm.Encode(s.log[i])
		return s.survivesCompaction(i) && (value != nil || i >= s.lastStableOffset() || s.log[i].Group() == "")
	}))
	s.compareWith(s.load(func(i int) bool { return i < s.lastStableOffset()/2 || s.survivesCompaction(i) })) // a compaction finished halfway through the load
}

func (s *harness) compareWith(reloaded *Groups) {
	for _, g := range s.m.sorted() {
		other := reloaded.getOrNew(g.id)
		persisted := g.classicGroup.state == Stable || g.classicGroup.state == Empty // a generation is not persisted during a rebalance
		if live, loaded := s.formatPersistentState(g, persisted), s.formatPersistentState(other, persisted); live != loaded {
			s.t.Fatalf("group %s is\n%s\nand after a load\n%s", g.id, live, loaded)
		}
	}
	for _, g := range reloaded.sorted() {
		if s.m.byID[g.id] == nil {
			s.t.Fatalf("deleted group %s reappears after a load", g.id)
		}
	}
}

// formatPersistentState formats the state of g that must survive a load. It includes the classic
// generation only if generation is true.
func (s *harness) formatPersistentState(g *group, generation bool) string {
	var out strings.Builder
	for _, at := range g.offsets.committedPartitions() {
		o := g.offsets.byPartition[at]
		fmt.Fprintf(&out, "%v=%d/%d/%q/%v/%v\n", at, o.Next, o.Epoch, o.Metadata, o.CommitTime.UnixMilli(), o.Expires.UnixMilli())
	}
	for _, at := range g.offsets.allPartitions() {
		for _, id := range []ident.ProducerID{1, 2, 3} {
			if o, ok := g.offsets.pending[id][at]; ok {
				fmt.Fprintf(&out, "%v=%d by %d\n", at, o.Next, id)
			}
		}
	}
	if g.consumerGroup != nil {
		out.WriteString(s.formatConsumerGroup(g.consumerGroup))
	}
	if c := g.classicGroup; generation && c.persisted {
		fmt.Fprintf(&out, "%s %d %s %q %q\n", c.state, c.generation, c.protocolType, c.protocol, c.leader)
		for _, m := range c.members {
			fmt.Fprintf(&out, "%s %q %v %v %v %q %q\n", m.id, deref(m.instance), m.client, m.sessionTimeout, m.rebalanceTimeout, m.metadata(c.protocol), m.assignment)
		}
	}
	return out.String()
}

func (s *harness) formatRecord(r Record) string {
	switch r := r.(type) {
	case *ConsumerGroupRecord:
		return s.formatConsumerRecord(r)
	case *OffsetCommitRecord:
		if r.Value == nil {
			return fmt.Sprintf("%s %v deleted", r.ID, r.Partition)
		}
		if r.TxnProducer != nil {
			return fmt.Sprintf("%s %v=%d pending for producer %d", r.ID, r.Partition, r.Value.Offset, r.TxnProducer.ID)
		}
		return fmt.Sprintf("%s %v=%d v%d", r.ID, r.Partition, r.Value.Offset, r.Value.Version)
	case *GroupMetadataRecord:
		if r.Value == nil {
			return r.ID + " classic metadata deleted"
		}
		out := fmt.Sprintf("%s generation %d protocol %q leader %q", r.ID, r.Value.Generation, deref(r.Value.Protocol), deref(r.Value.Leader))
		for _, m := range r.Value.Members {
			out += fmt.Sprintf(" %s=%s", m.MemberID, formatClassicAssignment(m.Assignment))
		}
		return out
	}
	return "?"
}

func (s *harness) formatReply(response any) string {
	switch r := response.(type) {
	case bool:
		return fmt.Sprint(r)
	case *kmsg.ConsumerGroupHeartbeatResponse:
		return s.formatHeartbeatResponse(r)
	case kmsg.ConsumerGroupDescribeResponseGroup:
		return s.formatConsumerDescribe(r)
	case *kmsg.JoinGroupResponse:
		return formatJoinResponse(r)
	case *kmsg.SyncGroupResponse:
		return fmt.Sprintf("%s %s", errcode.Code(r.ErrorCode), formatClassicAssignment(r.MemberAssignment))
	case *kmsg.HeartbeatResponse:
		return errcode.Code(r.ErrorCode).String()
	case *kmsg.LeaveGroupResponse:
		out := errcode.Code(r.ErrorCode).String()
		for _, m := range r.Members {
			out += " " + errcode.Code(m.ErrorCode).String()
		}
		return out
	case FetchResult:
		if r.Code != errcode.None {
			return r.Code.String()
		}
		out := "offsets"
		for i, at := range r.Partitions {
			out += fmt.Sprintf(" %v=%d", at, r.Offsets[i].Next)
			if r.Codes[i] != errcode.None {
				out += " " + r.Codes[i].String()
			}
		}
		return out
	case kmsg.DescribeGroupsResponseGroup:
		out := fmt.Sprintf("%s %s %q %q", errcode.Code(r.ErrorCode), r.State, r.ProtocolType, r.Protocol)
		for _, m := range r.Members {
			out += fmt.Sprintf(" %s:%s=%s", m.MemberID, formatClassicAssignment(m.ProtocolMetadata), formatClassicAssignment(m.MemberAssignment))
		}
		return out
	case []kmsg.ListGroupsResponseGroup:
		var out []string
		for _, g := range r {
			out = append(out, g.Group+" "+g.GroupState)
		}
		return strings.Join(out, ", ")
	case DeleteOffsetsResult:
		return fmt.Sprint(r.Code, " ", r.Codes)
	}
	return fmt.Sprint(response)
}

func formatJoinResponse(r *kmsg.JoinGroupResponse) string {
	if r.ErrorCode != 0 {
		return fmt.Sprintf("%s %q", errcode.Code(r.ErrorCode), r.MemberID)
	}
	out := fmt.Sprintf("generation %d %s as %s, led by %s", r.Generation, deref(r.Protocol), r.MemberID, r.LeaderID)
	if r.SkipAssignment {
		out += ", skip assignment"
	}
	for _, m := range r.Members {
		out += fmt.Sprintf(" %s:%s", m.MemberID, formatClassicAssignment(m.ProtocolMetadata))
	}
	return out
}
