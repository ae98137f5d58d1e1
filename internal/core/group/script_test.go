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
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// TestScripts runs the data-driven tests in testdata; -rewrite updates their expected output. The
// input of a "run" directive is a list of these commands, in which MEMBER "-" is an empty ID:
//
//	set KEY=VALUE…
//	    Change the config: delay, max-size, retention, retention-check, assignment-interval, policy,
//	    keep-overdue.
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
//	drop-overdue [limit=] [TOPIC-PARTITION=LOG-START…]
//	    Do the broker's check of the offsets that were kept past their retention.
//	positions
//	    Print the offsets that have a metric.
//	wait DURATION
//	    Advance the clock and process timeouts.
//	reload
//	    Discard the state machine and load it from the log.
//
// harness.shareRequest lists the commands for share groups. Their tasks follow "!".
//
// A request prints its ticket number N. Replies follow "N ←" and records follow "+". After each
// command, the state machine is compared with one loaded from the log (INV-O4, KAFKA-20254).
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
		if filepath.Base(file) == "encodings.txt" { // belongs to TestEncodings
			continue
		}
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
	shareTasks    []*ShareTask
	txnProducer   *rsm.Producer // set while running a transactional command
	cluster       *metadata.Image
	groupConfig   config.Group
	compareEvery  int // steps between reload checks; 0 checks every step
	steps         int
	sentResponses map[kmsg.Response][]byte // each response's encoding when it was returned
}

func newHarness(t rapid.TB) *harness {
	s := &harness{t: t, sentResponses: map[kmsg.Response][]byte{}, now: time.Unix(1_000_000, 0), cfg: config.Groups{
		SessionTimeoutMin:      6 * time.Second,
		SessionTimeoutMax:      30 * time.Minute,
		InitialDelay:           3 * time.Second,
		MembersMax:             100,
		OffsetMetadataBytesMax: 20,
		OffsetRetention:        time.Hour,
		OffsetRetentionCheck:   10 * time.Minute,
	}}
	s.cluster = metadata.Empty()
	s.groupConfig = config.Group{SessionTimeout: 45 * time.Second, HeartbeatInterval: 5 * time.Second}
	s.cfg.Consumers = config.Consumers{
		Assignors:            []string{"uniform", rangeAssignor},
		MembersMax:           100,
		Upgrade:              true,
		Downgrade:            true,
		RegexRefreshInterval: 10 * time.Minute,
	}
	s.cfg.Shares.MembersMax = 3
	s.cfg.Streams.MembersMax = 100
	s.m = New(s.cfg, s.lookupConfig)
	s.m.Loaded(s.now)
	return s
}

func (h *harness) lookupConfig(*metadata.Image, string, config.GroupType) config.Group {
	return h.groupConfig
}

// commandArgs is a parsed script command: positional words and KEY=VALUE options.
type commandArgs struct {
	t          rapid.TB
	positional []string
	keys       map[string]string
}

func (h *harness) parse(command string, keys ...string) commandArgs {
	w := commandArgs{t: h.t, keys: map[string]string{}}
	for _, word := range strings.Fields(command) {
		if k, v, ok := strings.Cut(word, "="); ok && slices.Contains(keys, k) {
			w.keys[k] = v
		} else {
			w.positional = append(w.positional, word)
		}
	}
	return w
}

func (ca commandArgs) number(text string) int64 {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		ca.t.Fatal(err)
	}
	return n
}

func (ca commandArgs) int(key string, fallback int64) int64 {
	if text, ok := ca.keys[key]; ok {
		return ca.number(text)
	}
	return fallback
}

func (ca commandArgs) millis(key string, fallback time.Duration) int32 {
	if text, ok := ca.keys[key]; ok {
		d, err := time.ParseDuration(text)
		if err != nil {
			ca.t.Fatal(err)
		}
		fallback = d
	}
	return int32(fallback.Milliseconds())
}

func (ca commandArgs) instance() *string {
	if id, ok := ca.keys["instance"]; ok {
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

func (ca commandArgs) partition(text string) moldau.TopicPartition {
	at, err := ident.ParseTopicPartition(text)
	if err != nil {
		ca.t.Fatal(err)
	}
	return at
}

func (h *harness) run(command string) string {
	w := h.parse(command, "keep-overdue", "limit",
		"topics", "regex", "owned", "assignor", "assignment-interval", "policy", "instance", "client",
		"v", "session", "rebalance", "waited", "type", "delay", "max-size", "retention", "retention-check",
		"producer", "stable", "member", "epoch", "ago", "slow", "as-of", "watch")
	name := w.positional[0]
	switch name {
	case "set":
		h.set(w)
		return ""
	case "wait":
		return h.wait(w.positional[1])
	case "journal":
		return h.formatJournal(w.positional[1])
	case "drop-overdue":
		return h.dropOverdue(w)
	case "positions":
		return h.formatPositions()
	case "reload":
		h.m = h.loadAll()
		return ""
	case "topic":
		h.setTopic(w.positional[1], int(w.number(w.positional[2])))
		return ""
	case "backup-copy":
		h.cluster, _ = h.cluster.Apply(h.cluster.Offset()+1, 0, []staterecord.Record{metadata.MarkAsBackupCopy()})
		h.m.OnMetadataUpdate(h.now, h.cluster)
		return ""
	case "write-marker":
		e := &TxnMarker{
			Producer: rsm.Producer{ID: ident.ProducerID(w.number(w.positional[1]))},
			Commit:   w.positional[2] == "commit",
		}
		h.replay(e, e)
		h.checkReload()
		return ""
	}
	h.txnProducer = nil
	if w.keys["producer"] != "" {
		h.txnProducer = &rsm.Producer{ID: ident.ProducerID(w.int("producer", 0))}
	}
	h.tickets++
	return fmt.Sprintf("%d %s\n", h.tickets, name) + h.applyOutput(h.request(w, h.tickets))
}

func (h *harness) set(w commandArgs) {
	duration := func(key string, into *time.Duration) { *into = time.Duration(w.millis(key, *into)) * time.Millisecond }
	duration("delay", &h.cfg.InitialDelay)
	duration("retention", &h.cfg.OffsetRetention)
	duration("retention-check", &h.cfg.OffsetRetentionCheck)
	duration("assignment-interval", &h.groupConfig.AssignmentInterval)
	if policy, ok := w.keys["policy"]; ok {
		h.cfg.Consumers.Upgrade, h.cfg.Consumers.Downgrade = policy == "both", policy == "both"
	}
	if keep, ok := w.keys["keep-overdue"]; ok {
		h.cfg.KeepsOverdueOffsets = keep == "yes"
	}
	h.cfg.MembersMax = int(w.int("max-size", int64(h.cfg.MembersMax)))
	h.cfg.Consumers.MembersMax = h.cfg.MembersMax
	h.m = h.loadAll()
}

func (h *harness) request(w commandArgs, to rsm.Ticket) Output {
	h.m.OnMetadataUpdate(h.now, h.cluster)
	switch group := w.positional[min(1, len(w.positional)-1)]; w.positional[0] {
	case "join":
		return h.join(w, to)
	case "resolve-regex":
		r := h.resolveRegex(w.positional[2])
		if asOf := w.keys["as-of"]; asOf != "" { // the result of another metadata image
			r.AsOf, r.Topics = moldau.Offset(w.number(asOf)), strings.Split(w.keys["topics"], ",")
		}
		return h.m.UpdateRegex(h.now, to, group, r)
	case "sync":
		req := kmsg.NewPtrSyncGroupRequest()
		req.Group = group
		req.MemberID = w.positional[2]
		req.Generation = int32(w.number(w.positional[3]))
		req.InstanceID = w.instance()
		for _, word := range w.positional[4:] {
			m, a, _ := strings.Cut(word, "=")
			req.GroupAssignment = append(req.GroupAssignment, kmsg.SyncGroupRequestGroupAssignment{
				MemberID:         m,
				MemberAssignment: w.assignment(a),
			})
		}
		return h.m.Sync(h.now, to, req)
	case "heartbeat":
		req := kmsg.NewPtrHeartbeatRequest()
		req.Group = group
		req.MemberID = w.positional[2]
		req.Generation = int32(w.number(w.positional[3]))
		req.InstanceID = w.instance()
		if connection := w.keys["watch"]; connection != "" {
			return h.m.HeartbeatWithWatch(h.now, to, req, Watch{Connection: connection})
		}
		return h.m.Heartbeat(h.now, to, req)
	case "disconnect":
		watch := Watch{Group: group, Member: w.positional[2], Connection: w.keys["watch"], Timeout: time.Second}
		return h.m.Disconnect(h.now, to, watch)
	case "leave":
		req := kmsg.NewPtrLeaveGroupRequest()
		req.Version, req.Group = 5, group
		req.Members = []kmsg.LeaveGroupRequestMember{{MemberID: memberID(w.positional[2]), InstanceID: w.instance()}}
		return h.m.Leave(h.now, to, req)
	case "commit":
		return h.commit(w, to)
	case "fetch":
		f := &Fetch{
			Group:  group,
			All:    len(w.positional) == 2,
			Stable: w.keys["stable"] != "",
			Epoch:  int32(w.int("epoch", -1)),
		}
		if member, ok := w.keys["member"]; ok {
			f.Member = &member
		}
		for _, word := range w.positional[2:] {
			f.Partitions = append(f.Partitions, w.partition(word))
		}
		return h.m.FetchOffsets(h.now, to, f)
	case "delete-offsets":
		var list []moldau.TopicPartition
		for _, word := range w.positional[2:] {
			list = append(list, w.partition(word))
		}
		return h.m.DeleteOffsets(h.now, to, group, list)
	case "share-check":
		return h.m.CheckShareGroups(h.now, to, h.cluster)
	case "topics-deleted":
		return h.m.OnTopicsDeleted(h.now, to, h.cluster)
	case "describe":
		return h.m.Describe(h.now, to, group, int16(w.int("v", 6)))
	case "list":
		return h.m.List(to, Filter{States: w.positional[1:]})
	case "delete":
		return h.m.Delete(h.now, to, group)
	case "consumer-heartbeat":
		return h.consumerHeartbeat(w, to)
	case "consumer-describe":
		return h.m.DescribeConsumerGroup(h.now, to, group)
	}
	return h.shareRequest(w, to)
}

func (h *harness) join(w commandArgs, to rsm.Ticket) Output {
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version = int16(w.int("v", 9))
	req.Group = w.positional[1]
	req.MemberID = memberID(w.positional[2])
	req.InstanceID = w.instance()
	req.SessionTimeoutMillis = w.millis("session", 10*time.Second)
	req.RebalanceTimeoutMillis = w.millis("rebalance", time.Minute)
	req.ProtocolType = "consumer"
	if kind, ok := w.keys["type"]; ok {
		req.ProtocolType = kind
	}
	for _, word := range w.positional[3:] {
		name, metadata, _ := strings.Cut(word, ":")
		req.Protocols = append(req.Protocols, kmsg.JoinGroupRequestProtocol{
			Name:     name,
			Metadata: w.subscription(metadata),
		})
	}
	client := "c"
	if c, ok := w.keys["client"]; ok {
		client = c
	}
	h.ids++
	n := NewMember{IDSuffix: strconv.Itoa(h.ids), Waited: time.Duration(w.millis("waited", 0)) * time.Millisecond}
	return h.m.Join(h.now, to, Client{client, "/host"}, req, n)
}

func (h *harness) commit(w commandArgs, to rsm.Ticket) Output {
	version := int64(9) // of OffsetCommit
	if h.txnProducer != nil {
		version = 5 // of TxnOffsetCommit
	}
	c := &Commit{
		Group:         w.positional[1],
		Member:        memberID(w.positional[2]),
		Generation:    int32(w.number(w.positional[3])),
		Version:       int16(w.int("v", version)),
		Retention:     -1,
		Transactional: h.txnProducer != nil,
	}
	if _, ok := w.keys["retention"]; ok {
		c.Retention = time.Duration(w.millis("retention", 0)) * time.Millisecond
	}
	for _, word := range w.positional[4:] {
		at, position, _ := strings.Cut(word, "=")
		next, metadata, _ := strings.Cut(position, "/")
		c.Offsets = append(c.Offsets, CommitOffset{
			Partition: w.partition(at),
			Topic:     h.topicID(w.partition(at).Topic),
			Next:      moldau.Offset(w.number(next)),
			Epoch:     7,
			Metadata:  metadata,
		})
	}
	return h.m.CommitOffsets(h.now, to, c)
}

// wait advances the clock by the given duration, calling Tick at each deadline.
func (h *harness) wait(text string) string {
	d, err := time.ParseDuration(text)
	if err != nil {
		h.t.Fatal(err)
	}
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
		out.WriteString(h.applyOutput(h.m.Tick(h.now)))
	}
	h.t.Fatal("the deadline never advances: Tick is in a busy loop")
	return ""
}

// applyOutput acts as the coordinator runtime: it replays the records and collects the effects and
// replies. It returns the script output.
func (h *harness) applyOutput(o Output) string {
	var out strings.Builder
	for _, r := range o.Records {
		key, value := rsm.Encode(r)
		decoded, known, err := Decode(key, value)
		if err != nil || !known {
			h.t.Fatalf("record %+v cannot be read back: %v", r, err)
		}
		if h.txnProducer != nil {
			r, decoded = InTransaction(r, *h.txnProducer), InTransaction(decoded, *h.txnProducer)
		}
		h.replay(r, decoded)
		out.WriteString("+ " + h.formatRecord(r) + "\n")
	}
	if o.After >= moldau.Offset(len(h.log)) {
		h.t.Errorf("replies wait for offset %d of a log of %d records", o.After, len(h.log))
	}
	for _, e := range o.Effects {
		switch e := e.(type) {
		case *StaleRegex:
			fmt.Fprintf(&out, "! %s resolve %q\n", e.Group, e.Expression)
		case *ShareTask:
			h.shareTasks = append(h.shareTasks, e)
			fmt.Fprintf(&out, "! %s task %d: %s\n", e.Group, len(h.shareTasks), h.formatShareTask(e))
		default:
			h.journal = append(h.journal, e.(Rebalance))
		}
	}
	for _, r := range o.Replies {
		fmt.Fprintf(&out, "%d ← %s\n", r.To, h.formatReply(r.Response))
		if response, ok := r.Response.(kmsg.Response); ok {
			response.SetVersion(response.MaxVersion())
			h.sentResponses[response] = response.AppendTo(nil)
		}
	}
	h.checkReload()
	return out.String()
}

// checkResponsesUnchanged verifies that no response aliases group state that changed later. In the
// broker, another goroutine encodes the response.
func (h *harness) checkResponsesUnchanged() {
	for response, encoded := range h.sentResponses {
		if !bytes.Equal(response.AppendTo(nil), encoded) {
			h.t.Errorf("a response changed after it was returned: %+v", response)
		}
	}
}

// replay applies r to the state machine and appends its decoded form to the log.
func (h *harness) replay(r, decoded Record) {
	h.m.Replay(moldau.Offset(len(h.log)), r)
	h.log, h.keys = append(h.log, decoded), append(h.keys, string(decoded.AppendKey(nil)))
}

// loadAll returns a new state machine loaded from the whole log.
func (h *harness) loadAll() *Groups { return h.load(func(int) bool { return true }) }

// load returns a new state machine loaded from the records whose index satisfies keep.
func (h *harness) load(keep func(i int) bool) *Groups {
	m := New(h.cfg, h.lookupConfig)
	for i, r := range h.log {
		if keep(i) {
			m.Replay(moldau.Offset(i), r)
		}
	}
	m.Loaded(h.now)
	return m
}

// survivesCompaction reports whether compaction keeps record i. Below the last stable offset it
// keeps the latest non-aborted record of each key, and from there on everything (KAFKA-5247,
// KAFKA-14505).
func (h *harness) survivesCompaction(i int) bool {
	return h.survivesCompactionTo(i, h.lastStableOffset())
}

// survivesCompactionTo is survivesCompaction for a log cleaner that has reached offset end.
func (h *harness) survivesCompactionTo(i, end int) bool {
	if i >= end {
		return true
	}
	c, ok := h.log[i].(*OffsetCommitRecord)
	if !ok {
		return h.keys[i] == "" || !slices.Contains(h.keys[i+1:end], h.keys[i])
	}
	aborted := func(c *OffsetCommitRecord, i int) bool {
		return c.TxnProducer != nil && !h.findMarker(c.TxnProducer.ID, i).Commit
	}
	for j, r := range h.log[i+1 : end] {
		later, ok := r.(*OffsetCommitRecord)
		if ok && later.ID == c.ID && later.Partition == c.Partition && !aborted(later, i+1+j) {
			return false
		}
	}
	return !aborted(c, i)
}

// lastStableOffset returns the offset of the first record of an open transaction, or the log end
// offset.
func (h *harness) lastStableOffset() int {
	for i, r := range h.log {
		if c, ok := r.(*OffsetCommitRecord); ok && c.TxnProducer != nil && h.findMarker(c.TxnProducer.ID, i) == nil {
			return i
		}
	}
	return len(h.log)
}

// findMarker returns the producer's first marker at or after index i, or nil.
func (h *harness) findMarker(id ident.ProducerID, i int) *TxnMarker {
	for _, r := range h.log[i:] {
		if e, ok := r.(*TxnMarker); ok && e.Producer.ID == id {
			return e
		}
	}
	return nil
}

// checkReload verifies that a restart would recover the current state, from the full log and from
// several stages of compaction (INV-O4).
func (h *harness) checkReload() {
	h.steps++
	if h.compareEvery > 0 && h.steps%h.compareEvery != 0 {
		return
	}
	h.compareWith(h.loadAll())
	h.compareWith(h.load(h.survivesCompaction))
	h.compareWith(h.load(func(i int) bool { return h.survivesCompactionTo(i, h.lastStableOffset()/2) }))
	h.compareWith(h.load(func(i int) bool { // with tombstones removed as well
		_, value := rsm.Encode(h.log[i])
		return h.survivesCompaction(i) && (value != nil || i >= h.lastStableOffset() || h.log[i].Group() == "")
	}))
	// a compaction finished halfway through the load
	h.compareWith(h.load(func(i int) bool { return i < h.lastStableOffset()/2 || h.survivesCompaction(i) }))
}

func (h *harness) compareWith(reloaded *Groups) {
	for _, g := range h.m.sorted() {
		other := reloaded.getOrNew(g.id)
		// a generation is not persisted during a rebalance
		persisted := g.classicGroup.state == Stable || g.classicGroup.state == Empty
		live := h.formatPersistentState(g, persisted)
		loaded := h.formatPersistentState(other, persisted)
		if live != loaded {
			h.t.Fatalf("group %s is\n%s\nand after a load\n%s", g.id, live, loaded)
		}
	}
	for _, g := range reloaded.sorted() {
		if h.m.byID[g.id] == nil {
			h.t.Fatalf("deleted group %s reappears after a load", g.id)
		}
	}
}

// formatPersistentState formats the state of g that must survive a load. It includes the classic
// generation only if generation is true.
func (h *harness) formatPersistentState(g *group, generation bool) string {
	var out strings.Builder
	for _, at := range g.offsets.committedPartitions() {
		o := g.offsets.byPartition[at]
		fmt.Fprintf(&out, "%v=%d/%d/%q/%v/%v\n",
			at, o.Next, o.Epoch, o.Metadata(), o.CommitMs, o.Expires().UnixMilli())
	}
	for _, at := range g.offsets.allPartitions() {
		for _, id := range []ident.ProducerID{1, 2, 3} {
			if o, ok := g.offsets.pending[id][at]; ok {
				fmt.Fprintf(&out, "%v=%d by %d\n", at, o.Next, id)
			}
		}
	}
	if g.consumerGroup() != nil {
		out.WriteString(h.formatConsumerGroup(g.consumerGroup()))
	}
	out.WriteString(formatShareGroup(g))
	out.WriteString(formatStreamsGroup(g.streamsGroup()))
	if c := g.classicGroup; generation && c.persisted {
		fmt.Fprintf(&out, "%s %d %s %q %q\n", c.state, c.generation, c.protocolType, c.protocol, c.leader)
		for _, m := range c.members {
			fmt.Fprintf(&out, "%s %q %v %v %v %q %q\n", m.id, deref(m.instance), m.client,
				m.sessionTimeout, m.rebalanceTimeout, m.metadata(c.protocol), m.assignment)
		}
	}
	return out.String()
}

func (h *harness) formatRecord(r Record) string {
	switch r := r.(type) {
	case *ConsumerGroupRecord:
		return h.formatConsumerRecord(r)
	case *ShareGroupRecord:
		return h.formatShareRecord(r)
	case *OffsetCommitRecord:
		if r.Value == nil {
			return fmt.Sprintf("%s %v deleted", r.ID, r.Partition)
		}
		if r.TxnProducer != nil {
			return fmt.Sprintf("%s %v=%d pending for producer %d", r.ID, r.Partition, r.Value.Offset, r.TxnProducer.ID)
		}
		if r.Value.UnknownTags.Len() > 0 && h.m.offsetOf(r, 0).isOverdue {
			return fmt.Sprintf("%s %v=%d overdue", r.ID, r.Partition, r.Value.Offset)
		}
		return fmt.Sprintf("%s %v=%d v%d", r.ID, r.Partition, r.Value.Offset, r.Value.Version)
	case *GroupMetadataRecord:
		if r.Value == nil {
			return r.ID + " classic metadata deleted"
		}
		out := fmt.Sprintf("%s generation %d protocol %q leader %q",
			r.ID, r.Value.Generation, deref(r.Value.Protocol), deref(r.Value.Leader))
		for _, m := range r.Value.Members {
			out += fmt.Sprintf(" %s=%s", m.MemberID, formatClassicAssignment(m.Assignment))
		}
		return out
	}
	return "?"
}

func (h *harness) formatReply(response any) string {
	switch r := response.(type) {
	case bool:
		return fmt.Sprint(r)
	case *kmsg.ConsumerGroupHeartbeatResponse:
		return h.formatHeartbeatResponse(r)
	case kmsg.ConsumerGroupDescribeResponseGroup:
		return h.formatConsumerDescribe(r)
	case *kmsg.ShareGroupHeartbeatResponse:
		return h.formatShareHeartbeat(r)
	case kmsg.ShareGroupDescribeResponseGroup:
		return formatShareDescribe(r)
	case []SharePartition:
		return formatSharePartitions(r)
	case ShareOffsetsResult:
		return formatShareOffsetsResult(r)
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
			out += fmt.Sprintf(" %s:%s=%s",
				m.MemberID, formatClassicAssignment(m.ProtocolMetadata), formatClassicAssignment(m.MemberAssignment))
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
